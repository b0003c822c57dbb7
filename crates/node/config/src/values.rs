//! The types of settings. Each type can say which values it expects.

use std::{fmt::Display, net::SocketAddr, path::PathBuf, time::Duration};

use super::{
    layers::{Item, TreeNode},
    overrides::without_quotes,
    units::{is_ambiguous_size, parse_duration, parse_size, show_duration, show_size},
};

/// A type of settings.
pub trait Setting: Sized {
    /// Parses a value. An error says what was expected and is meant to follow the value: `"yes"` `is neither true nor false`.
    fn read(node: &TreeNode) -> Result<Self, String>;
    /// Writes it as TOML.
    fn to_toml(&self) -> String;
}

impl Setting for String {
    fn read(node: &TreeNode) -> Result<Self, String> {
        match &node.item {
            Item::Text(text) | Item::Raw(text) => Ok(text.clone()),
            _ => Err("is not a string; write it in quotes".to_owned()),
        }
    }

    fn to_toml(&self) -> String {
        toml::Value::String(self.clone()).to_string()
    }
}

impl Setting for PathBuf {
    fn read(node: &TreeNode) -> Result<Self, String> {
        match String::read(node)? {
            text if text.is_empty() => Err("is empty; expected a path".to_owned()),
            text => Ok(Self::from(text)),
        }
    }

    fn to_toml(&self) -> String {
        self.display().to_string().to_toml()
    }
}

impl Setting for bool {
    fn read(node: &TreeNode) -> Result<Self, String> {
        let is_one_of = |words: [&str; 4]| words.iter().any(|word| node.is_word(word));
        match &node.item {
            Item::Bool(value) => Ok(*value),
            Item::Int(1) => Ok(true),
            Item::Int(0) => Ok(false),
            _ if is_one_of(["true", "yes", "on", "1"]) => Ok(true),
            _ if is_one_of(["false", "no", "off", "0"]) => Ok(false),
            _ => Err("is neither true nor false".to_owned()),
        }
    }

    fn to_toml(&self) -> String {
        self.to_string()
    }
}

/// Reads an integer that fits into `T`.
fn read_int<T: TryFrom<i64> + Display>(node: &TreeNode) -> Result<T, String> {
    let value = match &node.item {
        Item::Int(value) => Some(*value),
        Item::Float(value) => whole(*value),
        Item::Text(text) | Item::Raw(text) => parse_int(text),
        _ => None,
    };
    value.and_then(|value| T::try_from(value).ok()).ok_or_else(|| "is not a non-negative whole number".to_owned())
}

/// Parses a whole number. Templates write large ones as `1e+06`, and some languages every number as `500.0`.
fn parse_int(text: &str) -> Option<i64> {
    let text = text.trim().replace('_', "");
    text.parse().ok().or_else(|| whole(text.parse().ok()?))
}

/// Converts a float without a fraction. Above 2^53, neighbouring whole numbers are the same float.
fn whole(value: f64) -> Option<i64> {
    const EXACT_MAX: f64 = 9_007_199_254_740_992.0;
    (value.fract() == 0.0 && value.abs() <= EXACT_MAX).then(|| format!("{value:.0}").parse().ok())?
}

impl Setting for u32 {
    fn read(node: &TreeNode) -> Result<Self, String> {
        read_int(node)
    }

    fn to_toml(&self) -> String {
        self.to_string()
    }
}

impl Setting for u64 {
    fn read(node: &TreeNode) -> Result<Self, String> {
        read_int(node)
    }

    fn to_toml(&self) -> String {
        self.to_string()
    }
}

impl Setting for usize {
    fn read(node: &TreeNode) -> Result<Self, String> {
        read_int(node)
    }

    fn to_toml(&self) -> String {
        self.to_string()
    }
}

impl Setting for f64 {
    fn read(node: &TreeNode) -> Result<Self, String> {
        let value = match &node.item {
            Item::Int(value) => value.to_string().parse().ok(),
            Item::Float(value) => Some(*value),
            Item::Text(text) | Item::Raw(text) => text.trim().parse().ok(),
            _ => None,
        };
        value.filter(|value| value.is_finite()).ok_or_else(|| "is not a number".to_owned())
    }

    fn to_toml(&self) -> String {
        self.to_string()
    }
}

impl Setting for Duration {
    fn read(node: &TreeNode) -> Result<Self, String> {
        const EXAMPLES: &str = "\"250ms\", \"10s\", \"1m\" or \"1h\"";
        let without_unit = || Err(format!("has no unit; write a duration such as {EXAMPLES}"));
        let text = match &node.item {
            Item::Text(text) | Item::Raw(text) => text.as_str(),
            Item::Int(0) => "0",
            Item::Int(_) | Item::Float(_) => return without_unit(),
            _ => "",
        };
        match parse_duration(text) {
            Some(duration) => Ok(duration),
            None if text.trim().parse::<f64>().is_ok() => without_unit(),
            None => Err(format!("is not a duration, for example {EXAMPLES}")),
        }
    }

    fn to_toml(&self) -> String {
        show_duration(*self).to_toml()
    }
}

/// A number of bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Size(pub usize);

impl Setting for Size {
    fn read(node: &TreeNode) -> Result<Self, String> {
        let bytes = match &node.item {
            Item::Text(text) | Item::Raw(text) => parse_size(text),
            _ => None,
        };
        let bytes = bytes.or_else(|| read_int(node).ok());
        bytes.and_then(|bytes| usize::try_from(bytes).ok()).map(Self).ok_or_else(|| match &node.item {
            Item::Text(text) | Item::Raw(text) if is_ambiguous_size(text) => {
                "has a unit that some programs take for 1000 and others for 1024; write for example \"1MB\" (1000000) or \"1MiB\" (1048576)"
                    .to_owned()
            }
            _ => "is not a size, for example 65536, \"64KiB\" or \"1MiB\"".to_owned(),
        })
    }

    fn to_toml(&self) -> String {
        show_size(self.0 as u64).to_toml()
    }
}

impl Setting for SocketAddr {
    fn read(node: &TreeNode) -> Result<Self, String> {
        let text = match &node.item {
            Item::Text(text) | Item::Raw(text) => text.trim(),
            _ => "",
        };
        // `localhost` means the IPv4 loopback address here, so that it is the same address on every machine.
        let text = text.strip_prefix("localhost:").map_or_else(|| text.to_owned(), |port| format!("127.0.0.1:{port}"));
        text.parse().map_err(|_| "is not an address:port, for example \"0.0.0.0:4000\"".to_owned())
    }

    fn to_toml(&self) -> String {
        self.to_string().to_toml()
    }
}

impl<T: Setting> Setting for Vec<T> {
    /// In the environment and in `--set`, a list can also be written as `a,b c`, with quotes or without.
    fn read(node: &TreeNode) -> Result<Self, String> {
        let item = |node: &TreeNode| {
            T::read(node).map_err(|expected| format!("contains {}, which {expected}", node.describe()))
        };
        let node = node.as_structure();
        match &node.item {
            Item::List(nodes) => nodes.iter().map(item).collect(),
            Item::Raw(text) => text
                .split(|c: char| c == ',' || c.is_whitespace())
                .map(without_quotes)
                .filter(|part| !part.is_empty())
                .map(|part| item(&TreeNode::new(node.origin.clone(), Item::Raw(part.to_owned()))))
                .collect(),
            _ => Err("is not a list, for example [\"a\", \"b\"]".to_owned()),
        }
    }

    fn to_toml(&self) -> String {
        format!("[{}]", self.iter().map(T::to_toml).collect::<Vec<_>>().join(", "))
    }
}
