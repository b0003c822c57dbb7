//! Bars without threads, for the simulator.

use std::{hash::RandomState, sync::Arc};

use super::{Apply, Bars, BarsConfig, Lane, inputs, trades};
use crate::{BarPrices, SeriesBar, TradeBar};

/// Both series. Their updates wait for [`Bars::step`].
#[must_use]
pub fn stepped_bars(config: &BarsConfig) -> (Bars, Bars<TradeBar>) {
    (series(config, inputs::apply_updates), series(config, trades::apply_trades))
}

fn series<B: SeriesBar>(config: &BarsConfig, apply: Apply<B>) -> Bars<B> {
    let lane = Lane::new(config, &BarPrices::default(), apply);
    // A closed queue still takes updates, but never lets its worker wait.
    lane.queue.close();
    Bars { lanes: Arc::new([lane]), hasher: RandomState::new(), unconfirmed: Arc::default() }
}

impl<B: SeriesBar> Bars<B> {
    /// Adds the waiting updates to the bars.
    pub fn step(&self) {
        self.lanes.iter().for_each(Lane::work);
    }
}
