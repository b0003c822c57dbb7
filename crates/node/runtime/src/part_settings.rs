//! Converts the configuration to the settings of the parts of a node, which are types of other crates.

use std::{num::NonZeroU32, time::Duration};

use rustix::process::{Resource, Rlimit};
use tickwire_bars::BarsConfig;
use tickwire_channels::{MountLimits, WorkersConfig, websocket};
use tickwire_config::{Config, SocketMount, StoreSettings};
use tickwire_market::{AttractionConfig, BooksConfig};
use tickwire_store::{EmbeddedConfig, StoreConfig};

use crate::{layout::Layout, memory_budget::MemoryBudget};

/// Raises the soft limit of open files to the hard limit, because each connection needs a file descriptor. Only the
/// binary calls this: a library must not change the limits of its process.
pub fn raise_open_files() {
    let limit = rustix::process::getrlimit(Resource::Nofile);
    let raised = Rlimit { current: limit.maximum, maximum: limit.maximum };
    if let Err(error) = rustix::process::setrlimit(Resource::Nofile, raised) {
        tracing::debug!(%error, "cannot raise the limit of open files");
    }
}

/// The maximum number of open files of the process.
pub fn open_files() -> u64 {
    rustix::process::getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX)
}

/// The number of symbols whose bars need at most a quarter of the memory. `None` if the system does not report its
/// memory.
fn symbols_fitting_memory(config: &Config) -> Option<usize> {
    /// The most memory for the bars of a symbol.
    const SYMBOL_BYTES: u64 = 180 << 10;
    MemoryBudget::of(config).map(|memory| usize::try_from(memory.limit / 4 / SYMBOL_BYTES).unwrap_or(usize::MAX))
}

/// Limits the symbols that move to the node where their quotes arrive. A node can own 50 % more than the limit before
/// it gives them back, and all of them need memory for bars.
pub fn attraction(config: &Config) -> AttractionConfig {
    let mut attraction = AttractionConfig::default();
    let fitting =
        symbols_fitting_memory(config).unwrap_or(BarsConfig::default().symbols).min(config.market.symbols_max);
    attraction.symbols_max = config.attract_max.min(fitting / 2);
    attraction
}

/// Books cannot shrink when the memory is short, so they get at most a quarter of it.
pub fn books(config: &Config) -> BooksConfig {
    let share = MemoryBudget::of(config).map(|memory| memory.part(4));
    BooksConfig { bytes_max: config.books.bytes_max.min(share.unwrap_or(usize::MAX)), ..config.books }
}

/// The cache and the journal of the embedded store cannot shrink either, so each gets at most a 16th. An operator who
/// has raised the cache has planned for it.
pub fn store(config: &Config) -> StoreSettings {
    let mut store = config.store.clone();
    if let Some(StoreConfig::Embedded(embedded)) = &mut store.place
        && let Some(memory) = MemoryBudget::of(config)
        && embedded.cache_bytes <= EmbeddedConfig::new(&embedded.path).cache_bytes
    {
        embedded.cache_bytes = embedded.cache_bytes.min(memory.part(16));
    }
    store
}

pub fn bars(config: &Config, layout: &Layout) -> BarsConfig {
    let default = BarsConfig::default();
    BarsConfig {
        // The memory budget decides. This only bounds the bars of symbols that the market does not count.
        symbols: default.symbols.max(config.market.symbols_max.saturating_mul(2)),
        threads: layout.compute_threads(),
        is_saved: config.store.place.is_some(),
        calendar: config.bars.calendar.clone(),
        ..default
    }
}

/// Trades come in larger bursts than quotes, and one that does not fit into the queue is missing in a volume.
pub fn trade_bars(config: &Config, layout: &Layout) -> BarsConfig {
    let bars = bars(config, layout);
    BarsConfig { queue: 4 * bars.queue, ..bars }
}

pub fn workers(config: &Config, layout: &Layout) -> WorkersConfig {
    /// The market answers a slow join with local data at its own deadline. The workers' deadline is later and only ends
    /// joins that hang.
    const JOIN_GRACE: Duration = Duration::from_secs(3);
    WorkersConfig {
        workers: layout.workers(),
        conflate_after: config.delivery.conflate_after,
        outbox_bytes_max: config.limits.outbox_bytes,
        join_timeout: config.delivery.join_deadline + JOIN_GRACE,
        joins_per_second: NonZeroU32::new(config.limits.joins_per_second),
        on_thread_start: layout.on_worker_start(),
        ..WorkersConfig::default()
    }
}

/// The limits of the sockets of a mount.
pub fn mount_limits(config: &Config, mount: &SocketMount) -> MountLimits {
    MountLimits {
        idle_timeout: mount.idle_timeout,
        websocket: websocket::Limits { frame_max: mount.max_frame, message_max: mount.max_message },
        channels_max: mount.max_channels,
        messages_per_second: NonZeroU32::new(config.limits.messages_per_second),
    }
}
