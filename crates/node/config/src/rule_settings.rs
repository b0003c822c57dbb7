//! The keys of a `[[channel]]` rule that belong to an extension.
//!
//! The core reads what it routes and authorizes by: the pattern, the kind and the permissions. The extension that serves
//! the kind reads the other keys.

use std::{any::Any, collections::BTreeMap, fmt::Debug, sync::Arc};

use crate::{ChannelRule, Section};

/// The settings that an extension has attached to a channel rule. A built-in rule of the core has none.
#[derive(Debug, Clone, Default)]
pub struct RuleSettings {
    /// The entry from which the rule was read, such as `channel[2]`.
    entry: Option<Arc<str>>,
    value: Option<Arc<dyn AnyValue>>,
}

impl RuleSettings {
    /// For a rule that an extension has made itself.
    pub fn new(settings: impl Any + Debug + Send + Sync) -> Self {
        Self { entry: None, value: Some(Arc::new(settings)) }
    }

    /// For a rule of the operator, until an extension attaches its settings.
    pub(crate) fn of_entry(s: &Section<'_>) -> Self {
        Self { entry: Some(s.path().into()), value: None }
    }

    /// `None` unless the rule has settings of this type.
    pub fn get<S: Any>(&self) -> Option<&S> {
        (self.value.as_deref()? as &dyn Any).downcast_ref()
    }
}

trait AnyValue: Any + Debug + Send + Sync {}

impl<T: Any + Debug + Send + Sync> AnyValue for T {}

/// The settings of all rules of one kind, by their entries.
#[derive(Debug, Clone)]
pub struct RulesOfKind(BTreeMap<Arc<str>, Arc<dyn AnyValue>>);

impl RulesOfKind {
    /// Calls `read` for each `[[channel]]` of a kind.
    pub fn read<S: Any + Debug + Send + Sync>(root: &Section<'_>, kind: &str, read: fn(&Section<'_>) -> S) -> Self {
        let rules = root.sections("channel", |s| {
            s.peek("kind")?.is_word(kind).then(|| (s.path().into(), Arc::new(read(s)) as Arc<dyn AnyValue>))
        });
        Self(rules.into_iter().flatten().flatten().collect())
    }

    /// Gives each of the rules that were read its settings.
    pub fn attach_to(&self, rules: &mut [ChannelRule]) {
        for ChannelRule { settings, .. } in rules {
            if let Some(value) = settings.entry.as_ref().and_then(|entry| self.0.get(entry)) {
                settings.value = Some(Arc::clone(value));
            }
        }
    }
}
