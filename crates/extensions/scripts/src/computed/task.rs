//! Connects a computation to its inputs, the scripts and the market.

use std::{
    collections::BTreeMap,
    pin::pin,
    sync::{Arc, atomic::Ordering::Relaxed},
    time::Duration,
};

use futures_util::{FutureExt as _, StreamExt as _, future::BoxFuture, stream::FuturesUnordered};
use tickwire_logic::{Answer, Computation, ComputationLimits, FormulaCalls, GroupId, InputChange};
use tickwire_market::Symbol;
use tickwire_runtime::telemetry;
use tokio::time::{Interval, MissedTickBehavior};

use super::{Scripts, count_skipped, inputs::Inputs, publisher::ComputedPublisher};
use crate::runner::{Runner, Script, Version};

/// The most changes of inputs that can be queued before they are conflated. They take about 100 MiB.
const CHANGES_MAX: usize = 262_144;

/// The most groups of formulas with calls or quotes in flight. All their calls fit into the queue of one script.
const IN_FLIGHT_MAX: usize = 256;

/// The trades of a batch arrive within this time after their update.
const RECONCILE_INTERVAL: Duration = Duration::from_millis(200);

/// How often missing inputs are looked for. One that is missing twice in a row is reported.
const OBSTACLE_INTERVAL: Duration = Duration::from_secs(1);

pub(super) struct ComputationTask {
    runner: Arc<Runner>,
    computation: Computation,
    inputs: Inputs,
    publisher: ComputedPublisher,
    definitions: BTreeMap<Symbol, Definition>,
    in_flight: FuturesUnordered<BoxFuture<'static, Progress>>,
    /// The first missing input of each version, by the version's label.
    obstacles: BTreeMap<String, Obstacle>,
}

/// The script that computes a symbol.
struct Definition {
    script: Arc<Script>,
    version: Arc<Version>,
    /// Whether this node publishes the symbol.
    is_published: bool,
}

enum Progress {
    Answered { group: GroupId, symbol: Symbol, answers: Vec<Option<Answer>>, seed: Option<Box<InputChange>> },
    Published(GroupId),
}

struct Obstacle {
    version: Arc<Version>,
    message: String,
    is_reported: bool,
}

impl ComputationTask {
    pub(super) fn new(Scripts { runner, core, .. }: &Scripts) -> Self {
        let limits = ComputationLimits {
            input_wait: runner.config.input_wait,
            call_wait: runner.config.wait,
            changes_max: CHANGES_MAX,
            stale_after: core.market.config().stale_after,
        };
        Self {
            runner: Arc::clone(runner),
            computation: Computation::new(limits, runner.signed.clone()),
            inputs: Inputs::new(core),
            publisher: ComputedPublisher::new(core.market.clone()),
            definitions: BTreeMap::new(),
            in_flight: FuturesUnordered::new(),
            obstacles: BTreeMap::new(),
        }
    }

    /// Computes the symbols that the running versions of these scripts have.
    pub(super) fn set_formulas(&mut self, elected: &[Arc<str>]) {
        let before = std::mem::replace(&mut self.definitions, definitions(&self.runner, elected));
        let all = || self.definitions.iter();
        let formulas =
            all().map(|(symbol, it)| (symbol.clone(), it.version.manifest().derive[symbol].clone())).collect();
        let wanted = all().filter(|(_, it)| it.is_published).map(|(symbol, _)| symbol.clone()).collect();
        let is_changed = |(symbol, new): &(&Symbol, &Definition)| {
            before
                .get(*symbol)
                .is_none_or(|old| !Arc::ptr_eq(&old.version, &new.version) || old.is_published != new.is_published)
        };
        let changed = all().filter(is_changed).map(|(symbol, _)| symbol.clone()).collect();
        self.computation.set_formulas(&formulas, &wanted, &changed);
        self.inputs.follow(&mut self.computation);
    }

    pub(super) async fn run_until(&mut self, end: impl Future<Output = ()>) {
        let mut end = pin!(end);
        let mut reconciliations = every(RECONCILE_INTERVAL);
        let mut checks = every(OBSTACLE_INTERVAL);
        loop {
            // Read the clock first, because a step is only due once all messages up to that time have been received.
            let now_us = self.inputs.now().unix_us;
            self.inputs.receive_waiting(&mut self.computation).await;
            let pause = self.start_calls(now_us);
            tokio::select! {
                () = &mut end => return,
                () = self.inputs.receive_next(&mut self.computation) => {}
                Some(progress) = self.in_flight.next() => self.advance(progress),
                () = tokio::time::sleep(pause.unwrap_or_default()), if pause.is_some() => {}
                _ = reconciliations.tick() => self.inputs.reconcile(&mut self.computation),
                _ = checks.tick() => self.report_obstacles(),
            }
            while let Some(Some(progress)) = self.in_flight.next().now_or_never() {
                self.advance(progress);
            }
        }
    }

    /// Returns the time until further calls are due.
    fn start_calls(&mut self, now_us: i64) -> Option<Duration> {
        while self.in_flight.len() < IN_FLIGHT_MAX
            && let Some(calls) = self.computation.take(now_us)
        {
            self.count_late(&calls);
            self.in_flight.push(self.call(calls));
        }
        count_skipped(self.computation.take_merged(), &"the scripts cannot keep up; raise logic.cpu");
        let due_us = self.computation.due_us().filter(|_| self.in_flight.len() < IN_FLIGHT_MAX)?;
        Some(Duration::from_micros(due_us.saturating_sub(self.inputs.now().unix_us).try_into().unwrap_or(0)))
    }

    fn count_late(&self, FormulaCalls { symbol, late_changes, .. }: &FormulaCalls) {
        if *late_changes > 0
            && let Some(Definition { version, .. }) = self.definitions.get(symbol)
        {
            version.stats.late_inputs.fetch_add(*late_changes, Relaxed);
            let reason = format_args!("an input of {symbol} has arrived later than logic.input_wait");
            telemetry::warn("logic_late_input", "a computed symbol combines prices of different times", &reason);
        }
    }

    fn call(
        &self,
        FormulaCalls { group, symbol, calls, needs_seed, .. }: FormulaCalls,
    ) -> BoxFuture<'static, Progress> {
        // A new version can have other inputs.
        let script = self
            .definitions
            .get(&symbol)
            .filter(|it| calls.first().is_some_and(|call| it.version.manifest().takes(call)));
        let results: Vec<_> =
            calls.into_iter().filter_map(|call| Some(self.runner.ask(&script?.script, call))).collect();
        let published = needs_seed.then(|| self.inputs.read_published(symbol.clone()));
        Box::pin(async move {
            // Awaiting the last call first wakes the task only once.
            let mut answers = Vec::new();
            for result in results.into_iter().rev() {
                answers.push(result.await.ok());
            }
            answers.reverse();
            let lacks_quote = !matches!(answers.first(), Some(Some(Answer::Quote(_))));
            let seed = match published {
                Some(read) if lacks_quote => read.await.map(Box::new),
                _ => None,
            };
            Progress::Answered { group, symbol, answers, seed }
        })
    }

    fn advance(&mut self, progress: Progress) {
        let (group, symbol, answers, seed) = match progress {
            Progress::Answered { group, symbol, answers, seed } => (group, symbol, answers, seed),
            Progress::Published(group) => return self.computation.resume(group),
        };
        if let Some(published) = seed {
            self.computation.seed(group, &published);
        }
        let quotes = self.computation.answer(group, answers);
        let Some(Definition { version, is_published: true, .. }) = self.definitions.get(&symbol) else {
            return self.computation.resume(group);
        };
        let published = self.publisher.publish(quotes, Arc::clone(&version.stats), self.inputs.now());
        self.in_flight.push(published.map(move |()| Progress::Published(group)).boxed());
    }

    fn report_obstacles(&mut self) {
        let mut present = BTreeMap::new();
        for (symbol, message) in self.computation.obstacles() {
            let Some(Definition { version, .. }) = self.definitions.get(symbol) else { continue };
            let obstacle = Obstacle { version: Arc::clone(version), message, is_reported: false };
            present.entry(version.stats.label.clone()).or_insert(obstacle);
        }
        for (label, obstacle) in present.iter_mut() {
            let Some(known) = self.obstacles.get_mut(label).filter(|it| it.message == obstacle.message) else {
                continue;
            };
            obstacle.is_reported = true;
            if !std::mem::take(&mut known.is_reported) {
                obstacle.version.stats.set_notice(&obstacle.message);
            }
        }
        self.obstacles = present;
    }
}

impl Drop for Obstacle {
    fn drop(&mut self) {
        if self.is_reported {
            self.version.stats.clear_error(&self.message);
        }
    }
}

fn definitions(runner: &Runner, elected: &[Arc<str>]) -> BTreeMap<Symbol, Definition> {
    let mut definitions = BTreeMap::new();
    for script in runner.all().values() {
        let is_published = elected.contains(&script.name);
        for symbol in script.running().versions().flat_map(|version| version.manifest().derive.keys()) {
            if let Some(version) =
                script.version_for(symbol.as_str()).filter(|it| it.manifest().derive.contains_key(symbol))
            {
                definitions.insert(symbol.clone(), Definition { script: Arc::clone(script), version, is_published });
            }
        }
    }
    definitions
}

fn every(period: Duration) -> Interval {
    let mut interval = tokio::time::interval_at(tokio::time::Instant::now() + period, period);
    interval.set_missed_tick_behavior(MissedTickBehavior::Delay);
    interval
}
