//! Applies the effects of calls, except changes to states. Each script has its own task for this, so its effects keep
//! their order, and a flood of them delays no other script.

use std::{
    sync::{Arc, atomic::Ordering::Relaxed},
    time::{Duration, Instant},
};

use bytes::Bytes;
use futures_util::{FutureExt as _, future::BoxFuture};
use tickwire_broker::{CommandOutcome, Published};
use tickwire_config::ChannelKind;
use tickwire_devices::{effects, effects::EffectError, messages::COMMAND_DEADLINE};
use tickwire_logic::Effect;
use tickwire_market::{Answer, Moment};
use tickwire_pubsub::{Payload, Topic};
use tickwire_timing::RateLimit;
use tickwire_topics::room::PublishError;
use tokio::sync::{mpsc, oneshot};

use super::{
    Scripts,
    runner::{Answered, Release, Stats, normalized},
};

/// The most calls of one script whose effects can be queued. `logic.effects_per_second` limits their size.
pub(super) const ANSWERS_MAX: usize = 65_536;

/// The pause before an effect is tried again while a queue is full.
const RETRY: Duration = Duration::from_millis(10);

/// How long effects wait until the message or join that caused them has been handled.
const RELEASE_TIMEOUT: Duration = Duration::from_millis(100);

/// The rate at which one version may write log lines.
const LOG_LINES: RateLimit = RateLimit::every(Duration::from_millis(10), 100);

/// An effect that passed its checks. The future sends it, and returns the result.
type Begun = BoxFuture<'static, Result<(), EffectError>>;

impl Scripts {
    pub(super) async fn apply_effects(self: Arc<Self>, mut answers: mpsc::Receiver<Answered>) {
        while let Some(answered) = answers.recv().await {
            let Answered { job, version, answer, effects, at, released } = answered;
            job.finish(Ok(answer), Release::default());
            self.apply_others(&version.stats, effects, at, released).await;
        }
    }

    async fn apply_others(
        &self,
        stats: &Arc<Stats>,
        effects: Vec<Effect>,
        since: Instant,
        released: Option<oneshot::Receiver<()>>,
    ) {
        if let Some(released) = released.filter(|_| !effects.is_empty()) {
            let _ = tokio::time::timeout_at((since + RELEASE_TIMEOUT).into(), released).await;
        }

        for effect in effects {
            let name = effect.name();
            let mut begun = self.begin(stats, &effect);
            while begun.as_ref().is_err_and(|error| error.code == "busy") && since.elapsed() < self.runner.config.wait {
                tokio::time::sleep(RETRY).await;
                begun = self.begin(stats, &effect);
            }

            let stats = Arc::clone(stats);
            let report = move |result: Result<(), EffectError>| match result {
                Ok(()) => drop(stats.effects_applied.fetch_add(1, Relaxed)),
                Err(EffectError { code, message }) => stats.dropped(1, name, code, &message),
            };

            // The first poll sends it, so the effects keep their order.
            match begun.map(|mut rest| ((&mut rest).now_or_never(), rest)) {
                Ok((None, rest)) => self.spawn("script effect", rest.map(report)),
                Ok((Some(result), _)) => report(result),
                Err(error) => report(Err(error)),
            }
            tokio::task::consume_budget().await;
        }
    }

    fn begin(&self, stats: &Stats, effect: &Effect) -> Result<Begun, EffectError> {
        let devices = &self.devices;
        match effect {
            Effect::Log(line) => {
                if !stats.may_log(LOG_LINES) {
                    return Err(EffectError::new("log_rate", "the script writes more than 100 lines a second"));
                }
                tracing::info!(script = stats.label, line, "a script has logged a line");
                Ok(Box::pin(std::future::ready(Ok(()))))
            }
            Effect::Broadcast { topic, event, payload } => self.broadcast(topic, event, payload),
            Effect::Send { user, payload } => {
                let message = effects::user_message(devices, user, normalized(Payload::Json(payload.clone())).bytes())?;
                if self
                    .core
                    .settings
                    .load()
                    .channel_of(&format!("user:{user}"))
                    .is_none_or(|it| it.rule.kind != ChannelKind::Topic)
                {
                    return Err(EffectError::new(
                        "unmatched_topic",
                        "add a [[channel]] with pattern = \"user:*\" and kind = \"topic\"",
                    ));
                }
                let sent = devices.broker.send_to_user(message);
                Ok(Box::pin(async move { effects::delivered(sent.await?) }))
            }
            Effect::Command { device, payload } => {
                let payload = effects::command_payload(devices, device, payload)?;
                let broker = Arc::clone(&devices.broker);
                let device = device.clone();
                let turn = self.command_turns.take(&device);
                Ok(Box::pin(async move {
                    let late = |_| EffectError::new("timeout", "earlier commands for the device are not answered");
                    let _turn = tokio::time::timeout(COMMAND_DEADLINE, turn).await.map_err(late)?;
                    match broker.send_command(&device, payload, false, COMMAND_DEADLINE).await {
                        CommandOutcome::Sent | CommandOutcome::Delivered | CommandOutcome::Replied(_) => Ok(()),
                        outcome => Err(effects::command_error(&device, &outcome)),
                    }
                }))
            }
        }
    }

    /// Sends to a room, or to an MQTT topic that belongs to no user or device. A message on a device's topic would call
    /// the hook `device`, and effects must not trigger hooks.
    fn broadcast(&self, name: &str, event: &str, payload: &Bytes) -> Result<Begun, EffectError> {
        let settings = self.core.settings.load();
        let unmatched = || effects::unmatched(&settings, name);
        let topic = Topic::new(name).map_err(|_| unmatched())?;
        let setting = settings.channel_of(&topic).ok_or_else(unmatched)?;
        let message = effects::room_message(&settings, event, normalized(Payload::Json(payload.clone())))?;

        if let Some(room) = &setting.room {
            let not_sent = |error: PublishError| EffectError::new(error.code(), "the room has not taken the message");
            return match self.core.rooms.publish(room.history, &topic, message, None, Moment::now()) {
                Answer::Ready(Err(error)) => Err(not_sent(error)),
                sent => Ok(Box::pin(async move { sent.wait().await.map_err(not_sent) })),
            };
        }

        match self.devices.broker.publish(effects::topic_message(&self.devices, name, message.payload.bytes())?) {
            Published::Now(Err(refusal)) => Err(refusal.into()),
            published => Ok(Box::pin(async move { Ok(published.result().await.map(drop)?) })),
        }
    }
}
