//! How an extension reads its own settings.

use std::{any::Any, fmt::Debug, sync::Arc};

use crate::{Config, Section};

/// The settings of one extension. A node finds them with [`Config::extension`].
pub trait ExtensionSettings: Any + Debug + Send + Sync + Sized {
    /// The tables at the top of the file that only this extension reads.
    const SECTIONS: &'static [&'static str];

    /// The kinds of `[[feed]]` that this extension reads.
    const FEED_KINDS: &'static [&'static str] = &[];

    /// Its part of the default file, which explains each of its keys.
    const DEFAULT_TEXT: &'static str;

    /// Reads the settings from the top of the file, and reports their problems there. It can also read keys in the
    /// tables of the core, whose values `core` has.
    ///
    /// At a reload, `running` is the configuration in force, whose values must stay wherever a change needs a restart.
    fn read(root: &Section<'_>, core: &Config, running: Option<&Config>) -> Self;

    /// Adds what follows from these settings to those of the core, such as channel rules and their
    /// [`RuleSettings`](crate::RuleSettings). It runs again whenever the core has read its channel rules anew.
    fn apply_to(&self, _core: &mut Config) {}
}

/// An entry in the list of extensions whose settings a configuration has.
#[derive(Debug, Clone, Copy)]
pub struct Extension {
    pub(crate) sections: &'static [&'static str],
    pub(crate) feed_kinds: &'static [&'static str],
    pub(crate) default_text: &'static str,
    pub(crate) read: fn(&Section<'_>, &Config, Option<&Config>) -> Arc<dyn AnySettings>,
}

impl Extension {
    pub const fn of<S: ExtensionSettings>() -> Self {
        Self {
            sections: S::SECTIONS,
            feed_kinds: S::FEED_KINDS,
            default_text: S::DEFAULT_TEXT,
            read: |root, core, running| Arc::new(S::read(root, core, running)),
        }
    }
}

pub(crate) trait AnySettings: Any + Debug + Send + Sync {
    fn apply_to(&self, core: &mut Config);
}

impl<S: ExtensionSettings> AnySettings for S {
    fn apply_to(&self, core: &mut Config) {
        ExtensionSettings::apply_to(self, core);
    }
}

impl Config {
    /// The settings of an extension.
    ///
    /// # Panics
    /// If the configuration was loaded without that extension.
    pub fn extension<S: ExtensionSettings>(&self) -> &S {
        let found = self.extensions.iter().find_map(|settings| (&**settings as &dyn Any).downcast_ref());
        found.expect("a node loads its configuration with all its extensions")
    }

    pub(crate) fn apply_extensions(&mut self) {
        for settings in self.extensions.clone() {
            settings.apply_to(self);
        }
    }
}
