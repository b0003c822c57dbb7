//! The feeds from message brokers, `[tick_log]`, `[[sink]]` and the session records.

mod connection;
mod logs;
mod sink;
mod source;

use tickwire_config::{Config, ExtensionSettings, Section};
use tickwire_sinks::{log::TickLogConfig, session_log::SessionLogConfig, sink::SinkConfig};
use tickwire_sources::SourceConfig;

use self::source::{Surroundings, dead_letter_place};

/// The settings of pipelines. A reload changes the feeds and the sinks, whereas the logs need a restart.
#[derive(Debug, Clone)]
pub struct PipelineSettings {
    /// `None` without a path.
    pub tick_log: Option<TickLogConfig>,
    /// `None` without a path.
    pub session_log: Option<SessionLogConfig>,
    /// The feeds from message brokers, in the order of the file.
    pub sources: Vec<SourceConfig>,
    /// In the order of the file.
    pub sinks: Vec<SinkConfig>,
}

impl ExtensionSettings for PipelineSettings {
    const SECTIONS: &'static [&'static str] = &["tick_log", "sink"];
    const FEED_KINDS: &'static [&'static str] = &["kafka", "nats", "rabbitmq"];
    const DEFAULT_TEXT: &'static str = include_str!("../default.toml");

    fn read(root: &Section<'_>, core: &Config, running: Option<&Config>) -> Self {
        let tick_log = root.fixed_section("tick_log", logs::tick_log);
        let session_log = root.fixed_section("sessions", |s| logs::session_log(s, tick_log.as_ref()));
        if !core.is_edge {
            logs::check_delays(root, core, tick_log.as_ref());
        }

        // Feeds and sinks are checked against the new logs, so that the file is also valid after a restart.
        let in_force = running.map(Config::extension::<Self>);
        let tick_log_in_force = in_force.map_or_else(|| tick_log.clone(), |it| it.tick_log.clone());
        let dead_letters = dead_letter_place(tick_log_in_force.as_ref(), running.unwrap_or(core));
        let sinks = sink::sinks(root, tick_log.is_some(), session_log.is_some());
        let sources =
            source::sources(root, Surroundings::new(tick_log.as_ref(), &sinks, &core.field_names, dead_letters));

        let session_log = in_force.map_or(session_log, |it| it.session_log.clone());
        Self { tick_log: tick_log_in_force, session_log, sources, sinks }
    }
}
