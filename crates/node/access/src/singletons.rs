//! Runs the rule of [`tickwire_cluster::singleton`] for the singletons of own code, scripts and feeds.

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
use tickwire_market::Moment;
use tickwire_pubsub::requests::{CallError, Handlers, PeerClient};
use tickwire_runtime::cluster::ClusterMode;
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

use self::wire::AskForSingleton;
use crate::settings::SettingsHandle;

/// The beginning of the names of singletons that belong to scripts.
pub const SCRIPT_PREFIX: &str = "script:";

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
}

/// The part of this node in the choice of one singleton's node. It ends when it is dropped.
#[derive(Debug)]
pub struct Election {
    singletons: Arc<Singletons>,
    name: String,
    rule: Mutex<Singleton>,
    view_changed: Notify,
    /// When another node has last answered that it runs the task.
    seen_elsewhere: Mutex<Option<Moment>>,
}

impl Singletons {
    pub fn new(settings: SettingsHandle, mode: ClusterMode, peers: PeerClient) -> Self {
        Self { settings, mode, peers, elections: Mutex::default() }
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
            // A node can get a script or a feed at any time, so it must be asked again.
            let may_get_it = name.starts_with(SCRIPT_PREFIX) || name.starts_with(FEED_PREFIX);
            let without = if may_get_it { Stance::Yields } else { Stance::Unknown };
            ready(election.map_or(without, |election| election.rule.lock().answer(from)))
        });
    }

    /// Makes a singleton known. The node does not want it before [`Election::run`].
    pub fn enter(self: &Arc<Self>, name: &str) -> Arc<Election> {
        let rule = Mutex::new(Singleton::new(self.peers.local().clone()));
        let election = Arc::new(Election {
            singletons: Arc::clone(self),
            name: name.to_owned(),
            rule,
            view_changed: Notify::new(),
            seen_elsewhere: Mutex::default(),
        });
        let mut elections = self.elections.lock();
        elections.retain(|_, known| known.strong_count() > 0);
        elections.insert(name.to_owned(), Arc::downgrade(&election));
        election
    }

    /// With `cluster.require`, a node that misses others is not ready. It may be on the smaller side of a split.
    fn has_required_nodes(&self) -> bool {
        let settings = self.settings.load();
        let cluster = &settings.config.cluster;
        !cluster.require || !self.mode.health(cluster.expect).is_incomplete()
    }
}

impl Election {
    /// Starts the task whenever the rule gives it to this node. The task must end when its token is cancelled. Returns when `ending` is
    /// cancelled and the task has ended.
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
                Some((question, stance)) = questions.next() => self.answered(question, stance),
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

    /// When another node was last seen to run the task, if that was after the previous call.
    pub fn take_seen_elsewhere(&self) -> Option<Moment> {
        self.seen_elsewhere.lock().take()
    }

    fn answered(&self, question: Question, stance: Option<Stance>) {
        if stance == Some(Stance::Runs) {
            *self.seen_elsewhere.lock() = Some(Moment::now());
        }
        self.rule.lock().answered(question, stance, Instant::now());
    }

    fn ask(&self, question: Question) -> BoxFuture<'static, (Question, Option<Stance>)> {
        let answer = self.singletons.peers.ask(&question.node, &AskForSingleton(self.name.clone()), DEADLINE);
        let stance = |answer| match answer {
            Ok(stance) => Some(stance),
            Err(CallError::NotUnderstood) => Some(Stance::Unknown),
            Err(CallError::Request(_)) => None,
        };
        async move { (question, stance(answer.await)) }.boxed()
    }
}
