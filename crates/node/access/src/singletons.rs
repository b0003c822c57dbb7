//! Runs singletons: tasks of custom code, scripts and feeds that only one node of the cluster may run at a time.
//!
//! [`tickwire_cluster::singleton`] decides which node that is. This module sends its questions, and starts and stops
//! the tasks.

pub mod wire;

use std::{
    collections::BTreeMap,
    future::{pending, ready},
    sync::{Arc, Weak},
    time::{Duration, Instant},
};

use futures_util::{FutureExt as _, StreamExt as _, future::BoxFuture, stream::FuturesUnordered};
use parking_lot::Mutex;
use tickwire_cluster::singleton::{Action, Question, Singleton, Stance, TICK};
use tickwire_pubsub::requests::{Handlers, PeerClient};
use tickwire_runtime::cluster::ClusterMode;
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

use self::wire::AskForSingleton;
use crate::settings::SettingsHandle;

/// The beginning of the names of singletons that are feeds.
pub const FEED_PREFIX: &str = "websocket-feed:";

/// How long another node may take to answer. It is asked again afterwards.
const DEADLINE: Duration = Duration::from_secs(1);

/// The singletons that a node can run.
#[derive(Debug)]
pub struct Singletons {
    settings: SettingsHandle,
    mode: ClusterMode,
    peers: PeerClient,
    elections: Mutex<BTreeMap<String, Weak<Election>>>,
    reserved_prefixes: Mutex<Vec<&'static str>>,
}

/// This node's part in electing the node that runs one singleton. It ends when it is dropped.
#[derive(Debug)]
pub struct Election {
    singletons: Arc<Singletons>,
    name: String,
    rule: Mutex<Singleton>,
    view_changed: Notify,
}

impl Singletons {
    pub fn new(settings: SettingsHandle, mode: ClusterMode, peers: PeerClient) -> Self {
        Self { settings, mode, peers, elections: Mutex::default(), reserved_prefixes: Mutex::new(vec![FEED_PREFIX]) }
    }

    /// Says that this node can get singletons with this prefix at any time, so that other nodes keep asking it about
    /// them.
    pub fn reserve_prefix(&self, prefix: &'static str) {
        self.reserved_prefixes.lock().push(prefix);
    }

    /// Answers the questions of other nodes.
    pub fn register(self: &Arc<Self>, handlers: &mut Handlers) {
        let singletons = Arc::clone(self);
        handlers.on_view_changed(move |_| {
            singletons.elections.lock().values().filter_map(Weak::upgrade).for_each(|it| it.view_changed.notify_one());
        });
        let singletons = Arc::clone(self);
        handlers.serve(move |from, AskForSingleton(name)| {
            let election = singletons.elections.lock().get(&name).and_then(Weak::upgrade);
            let may_get_it = singletons.reserved_prefixes.lock().iter().any(|prefix| name.starts_with(prefix));
            let without = if may_get_it { Stance::Yields } else { Stance::Unknown };
            ready(election.map_or(without, |election| election.rule.lock().answer(from)))
        });
    }

    /// Enters the election of a singleton. The node is not a candidate before [`Election::run`].
    pub fn enter(self: &Arc<Self>, name: &str) -> Arc<Election> {
        let rule = Mutex::new(Singleton::new(self.peers.local().clone()));
        let election = Arc::new(Election {
            singletons: Arc::clone(self),
            name: name.to_owned(),
            rule,
            view_changed: Notify::new(),
        });
        let mut elections = self.elections.lock();
        elections.retain(|_, known| known.strong_count() > 0);
        elections.insert(name.to_owned(), Arc::downgrade(&election));
        election
    }

    /// With `cluster.require`, a node that misses others is not ready. It may be on the smaller side of a network
    /// partition.
    fn has_required_nodes(&self) -> bool {
        let settings = self.settings.load();
        let cluster = &settings.config.cluster;
        !cluster.require || !self.mode.health(cluster.expect).is_incomplete()
    }
}

impl Election {
    /// Starts the task whenever the rule gives it to this node. The task must end when its token is cancelled. Returns
    /// when `ending` is cancelled and the task has ended.
    pub async fn run(&self, ending: &CancellationToken, start: impl Fn(CancellationToken) -> BoxFuture<'static, ()>) {
        let Self { singletons, name, rule, view_changed, .. } = self;
        let mut questions = FuturesUnordered::new();
        let mut run = pending().boxed();
        let mut stop = CancellationToken::new();
        loop {
            let is_ending = ending.is_cancelled();
            let is_ready = !is_ending && singletons.has_required_nodes();
            let actions = rule.lock().step(&singletons.peers.view(), is_ready, Instant::now());
            for action in actions {
                match action {
                    Action::Ask(question) => questions.push(self.ask(question)),
                    Action::Start => {
                        tracing::info!(singleton = name, "singleton starts on this node");
                        stop = CancellationToken::new();
                        run = start(stop.clone());
                    }
                    Action::Stop => {
                        if !is_ready && !is_ending {
                            tracing::warn!(
                                singleton = name,
                                "singleton stops: cluster.require is set, and nodes are missing"
                            );
                        }
                        stop.cancel();
                    }
                }
            }
            if is_ending && rule.lock().is_idle() {
                return;
            }
            tokio::select! {
                Some((question, stance)) = questions.next() => rule.lock().answered(question, stance, Instant::now()),
                () = &mut run => {
                    tracing::info!(singleton = name, "singleton has ended on this node");
                    run = pending().boxed();
                    rule.lock().stopped();
                }
                () = ending.cancelled(), if !is_ending => {}
                () = view_changed.notified() => {}
                () = tokio::time::sleep(TICK) => {}
            }
        }
    }

    fn ask(&self, question: Question) -> BoxFuture<'static, (Question, Option<Stance>)> {
        let answer = self.singletons.peers.ask(&question.node, &AskForSingleton(self.name.clone()), DEADLINE);
        async move { (question, answer.await.ok()) }.boxed()
    }
}
