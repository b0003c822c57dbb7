//! The bars of a simulated node, with the real code that saves, loads and reads them.

use std::{sync::Arc, time::Duration};

use futures_util::{
    FutureExt as _,
    future::{BoxFuture, join3},
};
use tickwire_history::{Acquisition, BarChanges, Extent, Host, query_for_stores, read_history, save_changes};
use tickwire_market::{
    Clock, Market, MarketSeams, Symbol,
    bars::{BarPrice, Bars, BarsConfig, BarsQuery, CompactBars, TradeBar},
    stepped_bars,
};
use tickwire_pubsub::requests::{Handlers, PeerClient};
use tickwire_store::Store;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use super::BarDisks;
use crate::disks::Storage;

const STEP_INTERVAL: Duration = Duration::from_millis(50);
const SAVE_INTERVAL: Duration = Duration::from_millis(100);

/// So few that charts need the disks. Only the hours cover a whole run, because days are rebuilt from them.
const BARS_IN_MEMORY: [usize; 7] = [20, 20, 20, 20, 20, 4_000, 183];

pub(crate) struct NodeBars {
    pub(super) acquisition: Arc<Acquisition>,
    mid: Bars,
    trades: Bars<TradeBar>,
    disks: Arc<BarDisks>,
    peers: PeerClient,
    clock: Clock,
    /// A node makes one save at a time.
    saving: tokio::sync::Mutex<()>,
}

/// What a reader gets.
pub(super) struct Chart {
    pub(super) bars: CompactBars,
    pub(super) names_missing_node: bool,
    pub(super) has_all_stores: bool,
}

impl NodeBars {
    /// Adds both series to the taps of a market.
    pub(crate) fn series(seams: &mut MarketSeams) -> (Bars, Bars<TradeBar>) {
        let (mid, trades) = stepped_bars(&BarsConfig { bars: BARS_IN_MEMORY, is_saved: true, ..BarsConfig::default() });
        seams.taps = vec![Arc::new(mid.clone()), Arc::new(trades.clone())];
        (mid, trades)
    }

    pub(crate) fn new(
        disks: Arc<BarDisks>,
        (mid, trades): (Bars, Bars<TradeBar>),
        market: &Market,
        peers: &PeerClient,
        clock: &Clock,
        handlers: &mut Handlers,
    ) -> Arc<Self> {
        let acquisition = Arc::new(Acquisition::new(market.clone(), peers.clone(), mid.clone(), trades.clone(), true));
        let (peers, clock) = (peers.clone(), clock.clone());
        let bars =
            Arc::new(Self { acquisition, mid, trades, disks, peers, clock, saving: tokio::sync::Mutex::default() });
        bars.acquisition.register(bars.clone(), handlers);
        bars
    }

    pub(crate) async fn run(self: Arc<Self>, ended: CancellationToken) {
        let build = async {
            loop {
                sleep(STEP_INTERVAL).await;
                self.mid.step();
                self.trades.step();
            }
        };
        let save = async {
            loop {
                sleep(SAVE_INTERVAL).await;
                self.save(Extent::Due).await;
            }
        };
        ended.run_until_cancelled(join3(build, save, self.acquisition.run(&*self))).await;
    }

    pub(crate) async fn save_last(&self) {
        self.save(Extent::Last).await;
    }

    async fn save(&self, extent: Extent) {
        let _turn = self.saving.lock().await;
        let now_us = self.clock.now().unix_us;
        let mut unsaved = BarChanges::default();
        unsaved.add(BarPrice::Mid, self.acquisition.take_unsaved(&self.mid, now_us, extent));
        unsaved.add(BarPrice::Trade, self.acquisition.take_unsaved(&self.trades, now_us, extent));

        save_changes(&*self.store().unwrap(), unsaved.changes, unsaved.unread).await.unwrap();
    }

    /// Reads the memory of this node, and if necessary the disks of the nodes that it sees.
    pub(super) async fn chart(&self, symbol: &Symbol, price: BarPrice, query: BarsQuery) -> Chart {
        let recent = match price {
            BarPrice::Mid => self.acquisition.read(&self.mid, symbol, query),
            BarPrice::Trade => self.acquisition.read(&self.trades, symbol, query),
        };
        let older = query_for_stores(query, &recent.prices);
        let has_all_stores = !self.lacks_stores();
        let names_missing_node = older.is_some() && !has_all_stores;

        let mut parts = Vec::new();
        if let Some(older) = older {
            for member in self.peers.view().members() {
                let disk = self.disks.of(&member.node.name);
                parts.push(read_history(&*disk, price, symbol, older, self.clock.now()).await.unwrap().bars);
            }
        }
        parts.push(recent.bars().collect());

        let time = query.from.unwrap_or(i64::MIN)..query.to.unwrap_or(i64::MAX);
        Chart { bars: CompactBars::unite(parts, time, query.limit), names_missing_node, has_all_stores }
    }
}

impl Host for NodeBars {
    fn has_store(&self) -> bool {
        true
    }

    fn is_shared(&self) -> bool {
        self.disks.storage == Storage::Shared
    }

    fn store(&self) -> Option<Arc<dyn Store>> {
        Some(self.disks.of(&self.peers.local().name))
    }

    fn lacks_stores(&self) -> bool {
        let is_absent = self.peers.view().members().len() < self.disks.by_name.lock().len();
        is_absent || !self.disks.lost.lock().is_empty()
    }

    fn lacks_recent_bars(&self) -> bool {
        self.lacks_stores()
    }

    fn removals_applied(&self) -> BoxFuture<'_, ()> {
        async {}.boxed()
    }
}
