//! The bars of a simulated node, with the real code that saves, loads and reads them.

use std::{sync::Arc, time::Duration};

use futures_util::{
    FutureExt as _,
    future::{BoxFuture, join4},
};
use tickwire_bars::{Bar, BarPrice, BarSeries, Bars, BarsConfig, BarsQuery, CompactBars, TradeBar, stepped_bars};
use tickwire_history::{
    Acquisition, BarChanges, Extent, Host, SeriesSaves, query_for_stores, read_history, save_changes,
};
use tickwire_market::{Clock, Market, MarketSeams, Symbol};
use tickwire_pubsub::requests::{Handlers, PeerClient};
use tickwire_store::Store;
use tokio::{sync::Notify, time::sleep};
use tokio_util::sync::CancellationToken;

use super::BarDisks;
use crate::disks::Storage;

const STEP_INTERVAL: Duration = Duration::from_millis(50);

pub(crate) struct NodeBars {
    pub(super) acquisition: Arc<Acquisition>,
    mid: Bars,
    trades: Bars<TradeBar>,
    disks: Arc<BarDisks>,
    peers: PeerClient,
    clock: Clock,
    /// A node makes one save at a time.
    saves: tokio::sync::Mutex<(SeriesSaves<Bar>, SeriesSaves<TradeBar>)>,
    values_saved: Notify,
    market: Market,
}

/// What a reader gets.
pub(crate) struct Chart {
    pub(crate) bars: CompactBars,
    pub(super) names_missing_node: bool,
    pub(super) has_all_stores: bool,
}

impl NodeBars {
    /// Gives a market both series instead of its taps.
    pub(crate) fn series(disks: &BarDisks, seams: &mut MarketSeams) -> (Bars, Bars<TradeBar>) {
        let is_saved = disks.storage.is_some();
        let (mid, trades) = stepped_bars(&BarsConfig { bars: disks.bars_in_memory, is_saved, ..BarsConfig::default() });
        seams.bars = Some(BarSeries { mid: mid.clone(), trades: trades.clone() });
        seams.taps.clear();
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
        let is_saved = disks.storage.is_some();
        let acquisition = Acquisition::new(market.clone(), peers.clone(), mid.clone(), trades.clone(), is_saved);
        let bars = Arc::new(Self {
            acquisition: Arc::new(acquisition),
            saves: (SeriesSaves::new(mid.clone()), SeriesSaves::new(trades.clone())).into(),
            mid,
            trades,
            disks,
            peers: peers.clone(),
            clock: clock.clone(),
            values_saved: Notify::new(),
            market: market.clone(),
        });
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
                self.values_saved.notified().await;
                self.save(Extent::Due).await;
            }
        };
        let days = self.market.check_summaries(&self.mid, &self.trades, |symbol| self.acquisition.answers_for(symbol));
        ended.run_until_cancelled(join4(build, save, days, self.acquisition.run(&*self))).await;
    }

    /// Collects the changed bars, unless a save is under way. As in a real node, they are saved after the values.
    pub(crate) fn collect(&self) {
        if let Ok(mut saves) = self.saves.try_lock() {
            let now_us = self.clock.now().unix_us;
            saves.0.collect(&self.acquisition, now_us, Extent::Due);
            saves.1.collect(&self.acquisition, now_us, Extent::Due);
        }
    }

    pub(crate) fn save_collected(&self) {
        self.values_saved.notify_one();
    }

    pub(crate) async fn save_last(&self) {
        self.save(Extent::Last).await;
    }

    async fn save(&self, extent: Extent) {
        let Some(store) = self.store() else { return };
        let (mid, trades) = &mut *self.saves.lock().await;
        let now_us = self.clock.now().unix_us;
        let mut unsaved = BarChanges::default();
        if extent == Extent::Last {
            mid.take_last(&self.acquisition, now_us, &mut unsaved);
            trades.take_last(&self.acquisition, now_us, &mut unsaved);
        } else {
            mid.take(&mut unsaved);
            trades.take(&mut unsaved);
        }

        // Empty commits to a slow disk would leave no time for collecting bars.
        if !unsaved.changes.is_empty() {
            save_changes(&*store, unsaved.changes, unsaved.unread).await.unwrap();
        }
        trades.confirm(true);
    }

    /// Reads the memory of this node, and if necessary the disks of the nodes that it sees.
    pub(crate) async fn chart(&self, symbol: &Symbol, price: BarPrice, query: BarsQuery) -> Chart {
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
        self.disks.storage.is_some()
    }

    fn is_shared(&self) -> bool {
        self.disks.storage == Some(Storage::Shared)
    }

    fn store(&self) -> Option<Arc<dyn Store>> {
        self.has_store().then(|| self.disks.of(&self.peers.local().name) as _)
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
