//! The side of the core cluster: serves the edge nodes that have connected to this node. An edge node is not trusted
//! like a peer, so all that it sends is checked against the key of its location.

mod devices;
mod interest;
mod link;
mod messages;
mod report;
mod updates;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, atomic::AtomicU32},
    time::{Duration, Instant},
};

use parking_lot::Mutex;
use tickwire_access::{permissions::Action, settings::ActiveSettings};
use tickwire_devices::messages::{Devices, fingerprint_of_symbols};
use tickwire_market::Symbol;
use tickwire_node::Node;
use tickwire_shared::state::States;
use tokio::sync::Semaphore;

pub(crate) use self::link::LinkEnd;
pub(super) use self::{interest::FOLLOWS_MAX, link::Link, messages::may_be_forwarded};
use super::EdgeParts;
use crate::EdgeScripts;

/// For this long, all links use the same list of symbols.
const SYMBOLS_FRESH: Duration = Duration::from_millis(200);

/// All links of edge nodes to this node.
#[derive(Debug)]
pub(crate) struct EdgeLinks {
    node: Arc<Node>,
    devices: Arc<Devices>,
    states: Arc<States>,
    scripts: Arc<dyn EdgeScripts>,
    links: Mutex<BTreeMap<u32, Arc<Link>>>,
    /// Limits the links of each edge location.
    link_permits: Mutex<BTreeMap<Arc<str>, Arc<Semaphore>>>,
    /// The number of the next link. It begins at random, because receipts also tell the links of different nodes apart
    /// by it.
    last_link: AtomicU32,
    symbols: Mutex<Option<KnownSymbols>>,
}

#[derive(Debug)]
struct KnownSymbols {
    read_at: Instant,
    fingerprint: u64,
    symbols: Arc<BTreeSet<Symbol>>,
}

impl EdgeLinks {
    pub(crate) fn new(EdgeParts { node, devices, states, scripts }: EdgeParts) -> Arc<Self> {
        let last_link = AtomicU32::new(fastrand::u32(..));
        let links = Arc::new(Self {
            node,
            devices,
            states,
            scripts,
            links: Mutex::default(),
            link_permits: Mutex::default(),
            last_link,
            symbols: Mutex::default(),
        });
        links.devices.broker.set_edge_devices(Arc::downgrade(&links) as _);
        links
    }

    fn all(&self) -> Vec<Arc<Link>> {
        self.links.lock().values().map(Arc::clone).collect()
    }

    /// The symbols of the cluster. The pointer stays the same while they do.
    fn symbols(&self) -> Arc<BTreeSet<Symbol>> {
        let mut known = self.symbols.lock();
        if let Some(known) = known.as_ref().filter(|known| known.read_at.elapsed() < SYMBOLS_FRESH) {
            return Arc::clone(&known.symbols);
        }
        let symbols = self.node.market.known_symbols();
        let fingerprint = fingerprint_of_symbols(&symbols);
        let same = known.take().filter(|known| known.fingerprint == fingerprint);
        let symbols = same.map_or_else(|| Arc::new(symbols.into_iter().collect()), |same| same.symbols);
        Arc::clone(&known.insert(KnownSymbols { read_at: Instant::now(), fingerprint, symbols }).symbols)
    }
}

/// Whether an edge node may read a ticker, and so its trades, bars and statistics.
fn may_read_ticker(settings: &ActiveSettings, location: &str, topic: &str) -> bool {
    settings.authorize(settings.edge_node(location), Action::Read, topic).is_ok()
}
