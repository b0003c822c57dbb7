//! Topics and the filters that select them.

use std::{fmt, sync::Arc};

/// How many levels the topics and filters of clients may have. Each level of a filter costs memory, and time for each
/// message.
pub const LEVELS_MAX: usize = 128;

/// A valid filter, such as `device/7/#`, `+/state`, or `$share/workers/jobs/#` for a shared subscription. Cloning is
/// cheap.
#[derive(Debug, Clone, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Filter(Arc<str>);

/// Why a text is not a filter.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum FilterError {
    /// A filter has at least one character.
    #[error("the filter is empty")]
    Empty,
    /// `#` and `+` stand alone between slashes, and `#` is the last level.
    #[error("a wildcard is in the wrong place")]
    Wildcard,
    /// `$share/NAME/FILTER` needs a name without wildcards, and a filter.
    #[error("the shared subscription has no name or no filter")]
    Share,
}

impl Filter {
    /// Checks a filter (MQTT-4.7.1-1, MQTT-4.7.1-2, MQTT-4.8.2-1, MQTT-4.8.2-2). It accepts any number of levels,
    /// because sessions stored by 0.3.0 can have such filters. Check new ones with [`has_too_many_levels`].
    ///
    /// # Errors
    /// If the text is not a valid filter.
    pub fn new(text: &str) -> Result<Self, FilterError> {
        let filter = Self(text.into());
        let levels = if text.starts_with("$share/") {
            let (group, levels) = filter.group().zip(Some(filter.levels())).ok_or(FilterError::Share)?;
            if group.is_empty() || group.contains(['+', '#']) || levels.is_empty() {
                return Err(FilterError::Share);
            }
            levels
        } else {
            text
        };
        if levels.is_empty() {
            return Err(FilterError::Empty);
        }
        let mut rest = levels.split('/').peekable();
        while let Some(level) = rest.next() {
            let is_valid = match level {
                "#" => rest.peek().is_none(),
                "+" => true,
                other => !other.contains(['+', '#']),
            };
            if !is_valid {
                return Err(FilterError::Wildcard);
            }
        }
        Ok(filter)
    }

    /// The text as the client has written it.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// Whether one is a clone of the other.
    #[must_use]
    pub fn is_clone_of(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }

    /// The name of the group of a shared subscription.
    #[must_use]
    pub fn group(&self) -> Option<&str> {
        Some(self.0.strip_prefix("$share/")?.split_once('/')?.0)
    }

    /// The filter without the group.
    #[must_use]
    pub fn levels(&self) -> &str {
        match self.0.strip_prefix("$share/") {
            Some(shared) => shared.split_once('/').map_or("", |(_, levels)| levels),
            None => &self.0,
        }
    }

    /// Whether it selects several topics.
    #[must_use]
    pub fn has_wildcard(&self) -> bool {
        self.levels().contains(['+', '#'])
    }

    /// The part in front of the first wildcard. All selected topics begin with it, except that `a/#` also selects `a`.
    #[must_use]
    pub fn prefix(&self) -> &str {
        let levels = self.levels();
        levels.find(['+', '#']).map_or(levels, |wildcard| levels[..wildcard].trim_end_matches('/'))
    }

    /// Whether it selects a topic. Wildcards at the beginning do not select topics that begin with `$` (MQTT-4.7.2-1).
    #[must_use]
    pub fn matches(&self, topic: &str) -> bool {
        selects(self.levels(), topic)
    }
}

/// Whether the levels of a valid filter select a topic.
pub(crate) fn selects(levels: &str, topic: &str) -> bool {
    if levels == topic {
        return true;
    }
    if topic.starts_with('$') && levels.starts_with(['+', '#']) {
        return false;
    }
    let mut levels = levels.split('/');
    let mut topic = topic.split('/');
    loop {
        match (levels.next(), topic.next()) {
            (Some("#"), _) | (None, None) => return true,
            (Some("+"), Some(_)) => {}
            (Some(wanted), Some(level)) if wanted == level => {}
            _ => return false,
        }
    }
}

impl fmt::Display for Filter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// Whether messages can have this topic: it has at least one character and no wildcard.
#[must_use]
pub fn is_valid_topic(topic: &str) -> bool {
    !topic.is_empty() && !topic.contains(['+', '#'])
}

/// Whether a topic, or a filter without its group, has more than [`LEVELS_MAX`] levels.
#[must_use]
pub fn has_too_many_levels(levels: &str) -> bool {
    levels.len() >= LEVELS_MAX && levels.split('/').nth(LEVELS_MAX).is_some()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wildcards_stand_alone() {
        for valid in ["a", "/", "a//b", "#", "+", "+/+", "a/#", "a/+/b", " ", "$share/g/a/#", "$share/g//a", "$SYS/#"] {
            assert!(Filter::new(valid).is_ok(), "{valid}");
        }
        for invalid in ["", "a#", "#/a", "a/#/b", "a+", "+a/b", "$share/g/a#"] {
            assert!(Filter::new(invalid).is_err(), "{invalid}");
        }
        for invalid in ["$share/g", "$share//a", "$share/g+/a", "$share/g/"] {
            assert_eq!(Filter::new(invalid), Err(FilterError::Share), "{invalid}");
        }
    }

    #[test]
    fn filters_select_topics_as_the_specification_says() {
        let matches = |filter: &str, topic| Filter::new(filter).unwrap().matches(topic);
        for (filter, topic) in [
            ("sport/tennis/player1/#", "sport/tennis/player1"),
            ("sport/tennis/player1/#", "sport/tennis/player1/score/wimbledon"),
            ("sport/+", "sport/"),
            ("+/+", "/finance"),
            ("/+", "/finance"),
            ("#", "a/b"),
            ("$SYS/#", "$SYS/a"),
            ("$share/g/a/+", "a/b"),
        ] {
            assert!(matches(filter, topic), "{filter} {topic}");
        }
        for (filter, topic) in
            [("sport/+", "sport"), ("+", "/finance"), ("#", "$SYS/a"), ("+/a", "$SYS/a"), ("a", "A"), ("a/b", "a/b/c")]
        {
            assert!(!matches(filter, topic), "{filter} {topic}");
        }
    }

    #[test]
    fn empty_levels_count_towards_the_limit() {
        assert!(!has_too_many_levels(&"/".repeat(LEVELS_MAX - 1)));
        assert!(has_too_many_levels(&"/".repeat(LEVELS_MAX)));
        assert!(!has_too_many_levels(&"a".repeat(60_000)));
    }

    #[test]
    fn prefix_ends_before_the_first_wildcard() {
        for (filter, prefix) in [("a/b/#", "a/b"), ("a/+/c", "a"), ("#", ""), ("a/b", "a/b"), ("$share/g/a/#", "a")] {
            assert_eq!(Filter::new(filter).unwrap().prefix(), prefix, "{filter}");
        }
    }
}
