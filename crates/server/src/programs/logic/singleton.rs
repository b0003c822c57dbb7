//! The timer and the computed symbols of a script, which one node of the cluster runs.

use std::{
    collections::{BTreeMap, BTreeSet},
    future::{pending, poll_fn},
    sync::{Arc, atomic::Ordering::Relaxed},
    time::Duration,
};

use futures_util::{FutureExt as _, future::join_all};
use tickwire_logic::{Answer, Call, QuoteValue};
use tickwire_market::Symbol;
use tickwire_pubsub::Delivery;
use tokio_util::sync::CancellationToken;

use super::Logic;
use crate::{
    access::scripts::{Script, Version},
    programs::{
        effects::{EffectError, accepted},
        singletons::SCRIPT_PREFIX,
    },
    reading::{Form, streams::StreamSubscription},
    topics::messages::content,
};

/// The pause before the inputs are followed again after a failure.
const RETRY: Duration = Duration::from_secs(1);

/// A computed symbol, with the version that computes it.
struct Formula {
    symbol: Symbol,
    from: Vec<Symbol>,
    version: Arc<Version>,
}

impl Logic {
    /// Runs them whenever this node is chosen, until `ending` is cancelled.
    pub(super) async fn run_singleton(self: Arc<Self>, script: Arc<Script>, ending: CancellationToken) {
        let election = self.singletons.enter(&format!("{SCRIPT_PREFIX}{}", script.name));
        let start = |stop: CancellationToken| {
            let work = Arc::clone(&self).follow_versions(Arc::clone(&script));
            stop.run_until_cancelled_owned(work).map(drop).boxed()
        };
        election.run(&ending, start).await;
    }

    async fn follow_versions(self: Arc<Self>, script: Arc<Script>) {
        let mut revisions = script.revision.subscribe();
        loop {
            tokio::select! {
                _ = revisions.changed() => {}
                _ = async { tokio::join!(self.run_timer(&script), self.run_formulas(&script), pending::<()>()) } => {}
            }
        }
    }

    async fn run_formulas(&self, script: &Arc<Script>) {
        let mut formulas = Vec::new();
        for version in script.running().versions() {
            let is_chosen =
                |symbol: &Symbol| script.version_for(symbol.as_str()).is_some_and(|it| Arc::ptr_eq(&it, version));
            formulas.extend(version.manifest().derive.iter().filter(|(symbol, _)| is_chosen(symbol)).map(
                |(symbol, from)| Formula { symbol: symbol.clone(), from: from.clone(), version: Arc::clone(version) },
            ));
        }
        while let Some(first) = formulas.first() {
            let Err(cause) = self.follow_inputs(script, &formulas).await;
            tracing::warn!(
                script = first.version.stats.label,
                cause,
                "the inputs of computed symbols cannot be followed at the moment"
            );
            tokio::time::sleep(RETRY).await;
        }
    }

    /// Computes each symbol after the updates of its inputs. Updates that arrive during the calls are merged.
    async fn follow_inputs(
        &self,
        script: &Arc<Script>,
        formulas: &[Formula],
    ) -> Result<std::convert::Infallible, String> {
        let mut users: BTreeMap<&Symbol, Vec<usize>> = BTreeMap::new();
        for (index, formula) in formulas.iter().enumerate() {
            formula.from.iter().for_each(|input| users.entry(input).or_default().push(index));
        }
        let stream = StreamSubscription::new(&self.streams, None, "logic", None);
        let mut stream = Box::new(stream.map_err(|error| error.to_string())?.without_max_age());
        let mut updates = Vec::new();
        for symbol in users.keys() {
            let permit = self.streams.catalog.permit_ticker(symbol);
            updates
                .extend(stream.add(&permit, Form::Observation, None).await.map_err(|error| error.to_string())?.first);
        }
        let mut values = BTreeMap::new();
        let mut deliveries = Vec::new();
        loop {
            let mut changed = BTreeSet::new();
            for value in updates.drain(..).filter_map(|json| QuoteValue::read(&json).ok()) {
                changed.extend(users.get(&value.symbol).into_iter().flatten());
                values.insert(value.symbol.clone(), value);
            }
            let calls = changed.into_iter().filter_map(|index: usize| {
                let input = |symbol| values.get(symbol).filter(|value| value.has_both_sides()).cloned();
                let inputs = formulas[index].from.iter().map(input).collect::<Option<_>>()?;
                Some(self.compute(script, &formulas[index], inputs))
            });
            join_all(calls.collect::<Vec<_>>()).await;
            poll_fn(|context| stream.poll_next(context, &mut deliveries)).await.map_err(|end| end.as_str())?;
            updates.extend(deliveries.drain(..).filter_map(|Delivery { message, .. }| content(&message)));
        }
    }

    async fn compute(&self, script: &Arc<Script>, formula: &Formula, inputs: Vec<QuoteValue>) {
        let call = Call::Derive { symbol: formula.symbol.clone(), inputs };
        let Ok(Answer::Quote(quote)) = self.scripts.ask(script, call).await else { return };
        let published = match self.publisher.publish(&self.hub.parts.market, &quote, None) {
            Ok(report) => accepted(&report.wait().await),
            Err(error) => Err(error),
        };
        let stats = &formula.version.stats;
        match published {
            Ok(()) => drop(stats.effects_applied.fetch_add(1, Relaxed)),
            Err(EffectError { code, message }) => {
                stats.dropped(1, &format!("the quote of {}", formula.symbol), code, &message)
            }
        }
    }
}
