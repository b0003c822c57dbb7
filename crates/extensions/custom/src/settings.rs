//! The keys of `[runtime]` for custom code. The module `app_table` reads the settings that a program defines itself.

use std::time::Duration;

use tickwire_config::{Config, ExtensionSettings, HOUR, Section, millis, secs};

/// The settings of custom code. Each change needs a restart.
#[derive(Debug, Clone, Copy)]
pub struct CustomSettings {
    /// `runtime.app_threads`
    pub(crate) threads: usize,
    /// `runtime.app_request_timeout`
    pub(crate) request_timeout: Duration,
}

impl ExtensionSettings for CustomSettings {
    const SECTIONS: &'static [&'static str] = &[];
    const DEFAULT_TEXT: &'static str = include_str!("../default.toml");

    fn read(root: &Section<'_>, _core: &Config, running: Option<&Config>) -> Self {
        let settings = root.fixed_section("runtime", |s| Self {
            threads: s.between("app_threads", 4, 1, 1_024),
            request_timeout: s.between("app_request_timeout", secs(30), millis(100), HOUR),
        });

        running.map_or(settings, |running| *running.extension())
    }
}
