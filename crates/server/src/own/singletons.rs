//! Runs the rule of [`tickwire_cluster::singleton`] for each singleton of the program.

use std::{
    collections::BTreeMap,
    future::{pending, ready},
    sync::Arc,
    time::{Duration, Instant},
};

use futures_util::{FutureExt as _, StreamExt as _, future::BoxFuture, stream::FuturesUnordered};
use parking_lot::Mutex;
use tickwire_cluster::singleton::{Action, Question, Singleton, Stance, TICK};
use tickwire_pubsub::{
    NodeId,
    requests::{CallError, Handlers},
};
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

use super::{Own, Program, TaskEntry, wire::AskForSingleton};

/// How long another node may take to answer. It is asked again afterwards.
const DEADLINE: Duration = Duration::from_secs(1);

/// The singletons of a node, by name.
pub(super) struct Singletons(BTreeMap<&'static str, Election>);

struct Election {
    rule: Mutex<Singleton>,
    view_changed: Notify,
}

impl Singletons {
    pub(super) fn new(program: &Program, local: &NodeId) -> Self {
        let election = || Election { rule: Mutex::new(Singleton::new(local.clone())), view_changed: Notify::new() };
        Self(program.tasks.iter().filter(|task| task.is_singleton).map(|task| (task.name, election())).collect())
    }
}

pub(super) fn register(own: Option<Arc<Own>>, handlers: &mut Handlers) {
    if let Some(own) = own.clone() {
        handlers.on_view_changed(move |_| own.singletons.0.values().for_each(|it| it.view_changed.notify_one()));
    }
    handlers.serve(move |from, AskForSingleton(name)| {
        let election = own.as_ref().and_then(|own| own.singletons.0.get(name.as_str()));
        ready(election.map_or(Stance::Unknown, |election| election.rule.lock().answer(from)))
    });
}

impl Own {
    pub(super) fn start_singletons(self: &Arc<Self>) {
        for task in self.program.tasks.iter().filter(|task| task.is_singleton) {
            self.spawn_beside("app singleton", self.running.track_future(Arc::clone(self).elect(task.clone())));
        }
    }

    /// Runs the task whenever the rule gives it to this node, until the node drains.
    async fn elect(self: Arc<Self>, task: TaskEntry) {
        let Election { rule, view_changed } = &self.singletons.0[task.name];
        let function = self.functions.get(task.kind(), task.name);
        function.set_state("standby");
        let mut questions = FuturesUnordered::new();
        let mut run = pending().boxed();
        let mut stop = CancellationToken::new();
        loop {
            let is_draining = self.draining.is_cancelled();
            let is_ready = !is_draining && self.has_required_nodes();
            let actions = rule.lock().step(&self.parts.peers.view(), is_ready, Instant::now());
            for action in actions {
                match action {
                    Action::Ask(question) => questions.push(self.ask(task.name, question)),
                    Action::Start => {
                        tracing::info!(singleton = task.name, "singleton starts on this node");
                        stop = CancellationToken::new();
                        run = Arc::clone(&self).supervise(task.clone(), stop.clone()).boxed();
                    }
                    Action::Stop => {
                        if !is_ready && !is_draining {
                            tracing::warn!(
                                singleton = task.name,
                                "singleton stops: cluster.require is set, and nodes are missing"
                            );
                        }
                        stop.cancel();
                    }
                }
            }
            if is_draining && rule.lock().is_idle() {
                return function.set_state("stopped");
            }
            tokio::select! {
                Some((question, stance)) = questions.next() => rule.lock().answered(question, stance, Instant::now()),
                () = &mut run => {
                    tracing::info!(singleton = task.name, "singleton has ended on this node");
                    run = pending().boxed();
                    function.set_state("standby");
                    rule.lock().stopped();
                }
                () = self.draining.cancelled(), if !is_draining => {}
                () = view_changed.notified() => {}
                () = tokio::time::sleep(TICK) => {}
            }
        }
    }

    /// With `cluster.require`, a node that misses others is not ready. It may be on the smaller side of a split.
    fn has_required_nodes(&self) -> bool {
        let live = self.parts.live.load();
        let cluster = &live.config.cluster;
        !cluster.require || !self.parts.mode.health(cluster.expect).is_incomplete()
    }

    fn ask(&self, name: &str, question: Question) -> BoxFuture<'static, (Question, Option<Stance>)> {
        let answer = self.parts.peers.ask(&question.node, &AskForSingleton(name.to_owned()), DEADLINE);
        let stance = |answer| match answer {
            Ok(stance) => Some(stance),
            Err(CallError::NotUnderstood) => Some(Stance::Unknown),
            Err(CallError::Request(_)) => None,
        };
        async move { (question, stance(answer.await)) }.boxed()
    }
}
