//! Members are the clients that a guard has admitted. The cluster keeps a record of each, so that `leave` also runs if
//! their node is lost.

use std::{
    fmt,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
};

use hashbrown::HashMap;
use parking_lot::{Mutex, MutexGuard};
use tickwire_logic::{Call, Client, Hook, Receipt};
use tickwire_runtime::telemetry;

use super::{Caller, Job, Runner, Script};

/// Makes a client join again.
type Interrupt = Box<dyn Fn() + Send>;

/// Whether new members get records.
#[derive(Debug, Clone, Default)]
pub(crate) enum Recording {
    /// The script has no `leave`, or this is an edge node, for which no other node could call it.
    #[default]
    Off,
    /// Contains the tag of this node, with which the keys of the records begin.
    On(Arc<str>),
    /// The state is full, or cannot be read.
    Unavailable,
}

/// The recorded members of one script on this node, from the call of `join` until the end of `leave`.
#[derive(Default)]
pub(crate) struct Members {
    pub(crate) recording: Mutex<Recording>,
    by_key: Mutex<HashMap<Arc<str>, Option<Interrupt>>>,
    revision: AtomicU64,
}

impl Members {
    /// A number that increases with each join and leave.
    pub(crate) fn revision(&self) -> u64 {
        self.revision.load(Relaxed)
    }

    fn change(&self) -> MutexGuard<'_, HashMap<Arc<str>, Option<Interrupt>>> {
        let by_key = self.by_key.lock();
        self.revision.fetch_add(1, Relaxed);
        by_key
    }

    pub(crate) fn contains(&self, key: &str) -> bool {
        self.by_key.lock().contains_key(key)
    }

    /// The keys of the members whose joins are complete.
    pub(crate) fn joined(&self) -> Vec<Arc<str>> {
        self.by_key.lock().iter().filter(|(_, interrupt)| interrupt.is_some()).map(|(key, _)| Arc::clone(key)).collect()
    }

    pub(crate) fn interrupt(&self, key: &str) {
        let interrupt = self.by_key.lock().get_mut(key).and_then(Option::take);
        interrupt.into_iter().for_each(|interrupt| interrupt());
    }
}

impl fmt::Debug for Members {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.recording.fmt(f)
    }
}

/// Keeps a key in [`Members`].
#[derive(Debug)]
struct MemberKey(Arc<str>, Arc<Script>);

impl MemberKey {
    fn new(script: &Arc<Script>) -> Option<Self> {
        static LAST: AtomicU64 = AtomicU64::new(0);
        let recording = script.members.recording.lock().clone();
        let key: Arc<str> = match recording {
            Recording::Off => return None,
            Recording::On(node) => format!("{node}/{}", LAST.fetch_add(1, Relaxed)).into(),
            Recording::Unavailable => {
                let reason = format_args!("{}: the list of members is full, or cannot be read", script.name);
                telemetry::refused("member_unrecorded", "a member gets no `leave` if this node crashes", &reason);
                return None;
            }
        };
        script.members.change().insert(Arc::clone(&key), None);
        Some(Self(key, Arc::clone(script)))
    }
}

impl Drop for MemberKey {
    fn drop(&mut self) {
        self.1.members.change().remove(&self.0);
    }
}

/// How long a client stays on a topic.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Stay {
    Lasting,
    /// It leaves at once, so it needs no record.
    OneRead,
}

/// A client on a topic. Once a guard has let it in, dropping it calls `leave`.
#[derive(Debug)]
pub(crate) struct Member {
    runner: Arc<Runner>,
    script: Arc<Script>,
    client: Client,
    topic: Arc<str>,
    key: Option<MemberKey>,
    is_admitted: bool,
}

impl Member {
    pub(super) fn new(runner: &Arc<Runner>, script: &Arc<Script>, client: Client, topic: Arc<str>, stay: Stay) -> Self {
        let key =
            (stay == Stay::Lasting && script.running().has(Hook::Leave)).then(|| MemberKey::new(script)).flatten();
        Self { runner: Arc::clone(runner), script: Arc::clone(script), client, topic, key, is_admitted: false }
    }

    /// The receipt of its `join`.
    pub(super) fn receipt(&self) -> Option<Receipt> {
        let MemberKey(key, _) = self.key.as_ref()?;
        Some(Receipt::Join(Arc::clone(key), serde_json::value::to_raw_value(&(&self.client, &self.topic)).ok()?))
    }

    /// The call of `leave` for the member in a record.
    pub(crate) fn leave_of(record: &[u8]) -> Option<Call> {
        serde_json::from_slice(record).ok().map(|(client, topic)| Call::Leave { client, topic })
    }

    pub(super) fn admitted(mut self) -> Self {
        self.is_admitted = true;
        self
    }

    /// Sets the function that makes the client join again. It runs if another node has considered this one dead, and
    /// has called `leave` for the client.
    pub(crate) fn on_expulsion(&self, interrupt: impl Fn() + Send + 'static) {
        if let Some(MemberKey(key, script)) = &self.key {
            script.members.change().insert(Arc::clone(key), Some(Box::new(interrupt)));
        }
    }
}

impl Drop for Member {
    fn drop(&mut self) {
        let key = self.key.take();
        if self.is_admitted && (key.is_some() || self.script.running().has(Hook::Leave)) {
            let call = Call::Leave { client: std::mem::take(&mut self.client), topic: Arc::clone(&self.topic) };
            let receipt = key.as_ref().map(|key| Receipt::Leave(Arc::clone(&key.0)));
            let caller = Caller::anywhere(move |_, _| drop(key));
            self.runner.submit(Job::new(&self.script, call, caller).with_receipt(receipt));
        }
    }
}
