//! Tells a publisher how many of its late trades have reached no bar. Only the worker knows which bars can still change.

use std::sync::{
    Arc,
    atomic::{AtomicU64, Ordering},
};

use tokio::sync::oneshot;

/// Resolves to the number of those trades.
pub type Receipt = oneshot::Receiver<u64>;

/// Sends the receipt when the last of the trades has left the queue.
#[derive(Debug)]
pub struct MissedTrades {
    count: AtomicU64,
    receipt: Option<oneshot::Sender<u64>>,
}

impl MissedTrades {
    /// Adds its receipt to a list.
    #[cold]
    pub(super) fn new(receipts: &mut Vec<Receipt>) -> Arc<Self> {
        let (sender, receipt) = oneshot::channel();
        receipts.push(receipt);
        Arc::new(Self { count: AtomicU64::new(0), receipt: Some(sender) })
    }

    pub(super) fn add(&self) {
        self.count.fetch_add(1, Ordering::Relaxed);
    }
}

impl Drop for MissedTrades {
    fn drop(&mut self) {
        let count = *self.count.get_mut();
        crate::metrics::without_bar(count);
        if let Some(receipt) = self.receipt.take() {
            // The publisher may not wait for it.
            let _ = receipt.send(count);
        }
    }
}
