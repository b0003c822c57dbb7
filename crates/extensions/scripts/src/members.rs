//! Maintains the member list of a script, and calls `leave` for listed clients whose node or connection is gone.

use std::{sync::Arc, time::Duration};

use futures_util::{FutureExt as _, future::join_all};
use hashbrown::HashSet;
use tickwire_logic::Receipt;
use tickwire_state::Key;
use tokio_util::sync::{CancellationToken, DropGuard};

use super::{
    Scripts,
    commit_host::INTERNAL_BYTES_MAX,
    runner::{Caller, Job, Member, Recording, Script},
    singleton::SINGLETON_PREFIX,
    states::StateCopy,
};

/// How often the list is compared with the live nodes and clients. The comparison is skipped while they match and
/// nothing has changed.
const INTERVAL: Duration = Duration::from_secs(1);

/// The most calls of `leave` that are queued at once, because the guards of connected clients have to wait behind them.
const LEAVES_MAX: usize = 256;

/// Beyond this size, new members are left off the list. The remaining room is for clients that join before the next
/// check.
const BYTES_MAX: usize = INTERNAL_BYTES_MAX / 8 * 7;

/// The node in the key of a member. `None` for the record of the timer.
fn node_of(key: &str) -> Option<&str> {
    key.split_once('/').map(|(node, _)| node)
}

impl Scripts {
    /// Records the members of a script until the result is dropped.
    pub(super) fn record_members(self: &Arc<Self>, script: &Arc<Script>, receipts: &Arc<StateCopy>) -> DropGuard {
        self.update_recording(script, receipts);
        let ending = self.draining.child_token();
        let list = MemberList { scripts: Arc::clone(self), script: Arc::clone(script), receipts: Arc::clone(receipts) };
        self.spawn("script members", list.run(ending.clone()));
        ending.drop_guard()
    }

    fn update_recording(&self, script: &Script, receipts: &StateCopy) {
        let has_room = receipts.bytes() < BYTES_MAX;
        *script.members.recording.lock() =
            if has_room { Recording::On(self.local_tag().into()) } else { Recording::Unavailable };
    }
}

#[derive(Clone)]
struct MemberList {
    scripts: Arc<Scripts>,
    script: Arc<Script>,
    receipts: Arc<StateCopy>,
}

impl MemberList {
    async fn run(self, ending: CancellationToken) {
        let election = self.scripts.core.singletons.enter(&format!("{SINGLETON_PREFIX}{}/leave", self.script.name));
        let start =
            |stop: CancellationToken| stop.run_until_cancelled_owned(self.clone().watch_nodes()).map(drop).boxed();
        tokio::join!(election.run(&ending, start), ending.run_until_cancelled(self.watch_own_members()));
    }

    /// Calls `leave` for the members of lost nodes. A node must be missing in two checks, because its records can
    /// arrive before the news that it has joined.
    async fn watch_nodes(self) {
        let mut missing_before = HashSet::new();
        let mut agreed = None;
        loop {
            let inputs = (self.receipts.stamp(), self.scripts.living_tags());
            let (_, living) = &inputs;
            let missing = match agreed.as_ref() == Some(&inputs) {
                true => Vec::new(),
                false => self.receipts.keys_where(|key| node_of(key).is_some_and(|node| !living.contains(node))),
            };
            agreed = missing.is_empty().then_some(inputs);

            let lost: Vec<_> = missing.iter().filter(|key| missing_before.contains(*key)).cloned().collect();
            if !lost.is_empty() {
                let script = &*self.script.name;
                tracing::info!(script, members = lost.len(), "`leave` runs for the members of a lost node");
                self.leave(&lost).await;
            }
            missing_before = missing.into_iter().collect::<HashSet<Key>>();
            tokio::time::sleep(INTERVAL).await;
        }
    }

    /// Repeats each `leave` of this node that was dropped. Also makes clients join again if another node has called
    /// `leave` for them, as happens after this node was frozen.
    async fn watch_own_members(&self) {
        let Self { scripts, script, receipts } = self;
        let local = scripts.local_tag();
        let mut agreed = None;
        loop {
            tokio::time::sleep(INTERVAL).await;
            scripts.update_recording(script, receipts);
            let inputs = (receipts.stamp(), script.members.revision());
            if agreed == Some(inputs) {
                continue;
            }

            let mut gone = receipts.keys_where(|key| node_of(key) == Some(&local));
            gone.retain(|key| !script.members.contains(key));
            self.leave(&gone).await;

            let mut expelled = script.members.joined();
            expelled.retain(|key| !receipts.contains(key));
            agreed = (gone.is_empty() && expelled.is_empty()).then_some(inputs);
            if !expelled.is_empty() {
                receipts.sync().await;
                expelled.iter().filter(|key| !receipts.contains(key)).for_each(|key| script.members.interrupt(key));
            }
        }
    }

    async fn leave(&self, keys: &[Key]) {
        let ask = |key: &Key| {
            let call = Member::leave_of(&self.receipts.read(key).json?)?;
            let job = Job::new(&self.script, call, Caller::Nobody).with_receipt(Some(Receipt::Leave(Arc::clone(key))));
            Some(self.scripts.runner.ask_job(job))
        };
        for keys in keys.chunks(LEAVES_MAX) {
            let calls: Vec<_> = keys.iter().filter_map(ask).collect();
            join_all(calls).await;
        }
    }
}
