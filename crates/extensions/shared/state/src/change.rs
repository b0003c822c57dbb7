//! The changes that clients send: `{"put": {…}, "patch": {…}, "drop": […], "if": {…}, "id": "…"}`.

use std::{borrow::Cow, fmt, marker::PhantomData, sync::Arc, time::Duration};

use hashbrown::HashSet;
use serde::{
    Deserialize, Deserializer,
    de::{Error as _, MapAccess, Visitor},
};
use serde_json::value::RawValue;

use crate::record::{Content, Json};

/// The name of a record.
pub type Key = Arc<str>;

/// The longest name of a record in bytes.
const KEY_BYTES_MAX: usize = 256;

/// No server sends a longer epoch.
const EPOCH_BYTES_MAX: usize = 64;

/// The deepest nesting inside a record. Some JSON parsers read at most 64 levels, and the message around a record has
/// up to 5.
const DEPTH_MAX: usize = 56;

/// Fields with their new values. Those without a value are removed.
pub type Patch = Vec<(Arc<str>, Option<Json>)>;

/// A change of some records. It is applied as a whole, or not at all.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Change {
    /// One operation for each record. No key occurs twice.
    pub operations: Vec<Operation>,
    /// Records that must not have changed after these positions. With 0, the record must not exist.
    pub conditions: Vec<(Key, u64)>,
    /// The epoch in which the client saw these positions, if it has sent one.
    pub epoch: Option<Arc<str>>,
    /// The client. `None` for servers, which may change everything.
    pub writer: Option<Arc<Writer>>,
    /// How large the state may become.
    pub limits: Limits,
}

/// An operation on one record.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Operation {
    /// The name of the record.
    pub key: Key,
    /// The action.
    pub action: Action,
    /// The rule for this key.
    pub rule: KeyRule,
}

/// An action on a record.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Action {
    /// Creates or replaces the record.
    Put(Content),
    /// Sets some fields, and removes those without a value. Creates the record if necessary.
    Patch(Patch),
    /// Removes the record.
    Drop,
    /// Removes the record if it still ends with the writer's channel. A newer connection of the same user may have
    /// taken it over.
    End,
}

/// The rule for the records of a key.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct KeyRule {
    /// Only the client that has created the record may change it.
    pub is_owned: bool,
    /// The record ends with the channel of the client that has written it.
    pub ends_with_writer: bool,
    /// The record ends if it is not changed for this time.
    pub ttl: Option<Duration>,
}

/// The channel of a client.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Writer {
    /// The node to which the client is connected, as the fingerprint of its name and its start time.
    pub node: (u64, u64),
    /// The number of the channel on that node.
    pub channel: u64,
    /// The user in the client's token. The same user may continue from another connection.
    pub user: Option<Arc<str>>,
}

impl Writer {
    /// Whether a record of `owner` belongs to this client.
    pub(crate) fn is(&self, owner: &Self) -> bool {
        (self.node, self.channel) == (owner.node, owner.channel) || (self.user.is_some() && self.user == owner.user)
    }
}

/// How large a state may become.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Limits {
    /// The size of one record in bytes.
    pub record_bytes: usize,
    /// The number of records.
    pub records: usize,
    /// The size of all records in bytes.
    pub bytes: usize,
}

/// Why a text is not a change.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct ChangeError(String);

/// A change as a client has written it, without the rules for its keys.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ChangeRequest {
    /// The operations, in the order `put`, `patch`, `drop`.
    pub operations: Vec<(Key, Action)>,
    /// See [`Change::conditions`].
    pub conditions: Vec<(Key, u64)>,
    /// See [`Change::epoch`].
    pub epoch: Option<Arc<str>>,
    /// The name that the client gives this change. A repeated change has the same one.
    pub id: Option<String>,
}

impl ChangeRequest {
    /// Reads a JSON text without duplicate keys.
    ///
    /// # Errors
    /// If the text is not a change.
    pub fn read(json: &[u8]) -> Result<Self, ChangeError> {
        let message: Message<'_> = serde_json::from_slice(json).map_err(|error| ChangeError::new(&error))?;
        let dropped = message.drop.unwrap_or_default();
        let mut operations = Vec::with_capacity(message.put.0.len() + message.patch.0.len() + dropped.len());
        for (key, value) in &message.put.0 {
            operations.push((read_key(&key.0)?, Action::Put(read_content(key, value)?)));
        }
        for (key, value) in &message.patch.0 {
            operations.push((read_key(&key.0)?, Action::Patch(read_patch(key, value)?)));
        }
        for key in &dropped {
            operations.push((read_key(&key.0)?, Action::Drop));
        }
        check_keys(&operations)?;
        let condition = |(key, seq): &(Text<'_>, WholeNumber)| Ok((read_key(&key.0)?, seq.0));
        let conditions = message.conditions.0.iter().map(condition).collect::<Result<_, _>>()?;
        if message.epoch.as_ref().is_some_and(|epoch| epoch.0.len() > EPOCH_BYTES_MAX) {
            return Err(ChangeError("the epoch is longer than any epoch of a server".to_owned()));
        }
        let epoch = message.epoch.map(|epoch| epoch.0.into());
        Ok(Self {
            operations,
            conditions,
            epoch,
            id: message.id.map(|id| id.0.into_owned()).filter(|id| !id.is_empty()),
        })
    }
}

impl ChangeError {
    /// Shortens the parser's message, which quotes a value of the wrong type in full.
    fn new(error: &serde_json::Error) -> Self {
        let error: String = error.to_string().chars().take(200).collect();
        Self(format!(
            "{error}; expected for example {{\"put\": {{\"a\": {{\"x\": 1}}}}, \"patch\": {{\"b\": {{\"x\": null}}}}, \"drop\": [\"c\"]}}"
        ))
    }
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields, expecting = "an object with put, patch or drop")]
struct Message<'a> {
    #[serde(borrow, default)]
    put: Members<'a, &'a RawValue>,
    #[serde(borrow, default)]
    patch: Members<'a, &'a RawValue>,
    #[serde(borrow)]
    drop: Option<Vec<Text<'a>>>,
    #[serde(borrow, default, rename = "if")]
    conditions: Members<'a, WholeNumber>,
    #[serde(borrow)]
    epoch: Option<Text<'a>>,
    #[serde(borrow)]
    id: Option<Text<'a>>,
}

/// A string that is only copied if it contains escapes.
#[derive(Deserialize)]
struct Text<'a>(#[serde(borrow)] Cow<'a, str>);

/// The members of an object in their order.
struct Members<'a, V>(Vec<(Text<'a>, V)>);

impl<V> Default for Members<'_, V> {
    fn default() -> Self {
        Self(Vec::new())
    }
}

impl<'de: 'a, 'a, V: Deserialize<'de>> Deserialize<'de> for Members<'a, V> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct ReadMembers<'a, V>(PhantomData<(&'a str, V)>);
        impl<'de: 'a, 'a, V: Deserialize<'de>> Visitor<'de> for ReadMembers<'a, V> {
            type Value = Members<'a, V>;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("an object")
            }

            fn visit_map<M: MapAccess<'de>>(self, mut map: M) -> Result<Self::Value, M::Error> {
                let mut members = Vec::new();
                while let Some(member) = map.next_entry()? {
                    members.push(member);
                }
                Ok(Members(members))
            }

            /// Some clients send `null` for members that they do not use.
            fn visit_unit<E>(self) -> Result<Self::Value, E> {
                Ok(Members::default())
            }
        }
        deserializer.deserialize_any(ReadMembers(PhantomData))
    }
}

/// A number such as `17`. Some libraries write it as `17.0`.
struct WholeNumber(u64);

impl<'de> Deserialize<'de> for WholeNumber {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let number = f64::deserialize(deserializer)
            .map_err(|error| D::Error::custom(format!("{error} as the seq of a change").replace("f64", "a number")))?;
        // Positions stay far below 2^53, so a double is exact.
        if number < 0.0 || number.fract() != 0.0 || number > 9e15 {
            return Err(D::Error::custom(format!("{number} is not the seq of a change")));
        }
        #[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "checked above")]
        Ok(Self(number as u64))
    }
}

fn check_keys(operations: &[(Key, Action)]) -> Result<(), ChangeError> {
    let mut known = HashSet::with_capacity(operations.len());
    match operations.iter().find(|(key, _)| !known.insert(&**key)) {
        None => Ok(()),
        Some((twice, _)) => {
            Err(ChangeError(format!("the key {twice:?} occurs twice; send one operation for each record")))
        }
    }
}

fn read_key(text: &str) -> Result<Key, ChangeError> {
    match text.len() {
        1..=KEY_BYTES_MAX => Ok(text.into()),
        len => Err(ChangeError(format!("a key has {len} bytes, expected 1 to {KEY_BYTES_MAX}"))),
    }
}

/// An object has fields that can be changed one by one. Any other value is replaced as a whole.
fn read_content(key: &Text<'_>, value: &RawValue) -> Result<Content, ChangeError> {
    check_depth(key, value)?;
    if !value.get().starts_with('{') {
        return Ok(Content::Plain(value.get().into()));
    }
    let fields: Members<'_, &RawValue> = serde_json::from_str(value.get()).map_err(|error| ChangeError::new(&error))?;
    Ok(Content::fields(fields.0.into_iter().map(|(name, value)| ((&*name.0).into(), value.get().into()))))
}

fn read_patch(key: &Text<'_>, value: &RawValue) -> Result<Patch, ChangeError> {
    check_depth(key, value)?;
    if !value.get().starts_with('{') {
        let shown: String = key.0.chars().take(40).collect();
        return Err(ChangeError(format!("the patch of {shown:?} is not an object with fields")));
    }
    let fields: Members<'_, &RawValue> = serde_json::from_str(value.get()).map_err(|error| ChangeError::new(&error))?;
    let value = |value: &RawValue| (value.get() != "null").then(|| value.get().into());
    Ok(fields.0.into_iter().map(|(name, field)| ((&*name.0).into(), value(field))).collect())
}

fn check_depth(key: &Text<'_>, value: &RawValue) -> Result<(), ChangeError> {
    let (mut depth, mut deepest, mut in_string, mut is_escaped) = (0_usize, 0, false, false);
    for byte in value.get().bytes() {
        match byte {
            _ if is_escaped => is_escaped = false,
            b'\\' => is_escaped = in_string,
            b'"' => in_string = !in_string,
            b'{' | b'[' if !in_string => {
                depth += 1;
                deepest = deepest.max(depth);
            }
            b'}' | b']' if !in_string => depth = depth.saturating_sub(1),
            _ => {}
        }
    }
    if deepest <= DEPTH_MAX {
        return Ok(());
    }
    let shown: String = key.0.chars().take(40).collect();
    Err(ChangeError(format!("the record {shown:?} is nested {deepest} levels deep, expected at most {DEPTH_MAX}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn error(json: &str) -> String {
        ChangeRequest::read(json.as_bytes()).unwrap_err().to_string()
    }

    #[test]
    fn change_has_operations_conditions_and_an_id() {
        let json = r#"{"put":{"a":{"x":1,"y":[2]},"n":5},"patch":{"b":{"x":null}},"drop":["c"],"if":{"a":0,"b":7.0},"id":"1"}"#;
        let read = ChangeRequest::read(json.as_bytes()).unwrap();
        let fields = Content::fields([("x".into(), "1".into()), ("y".into(), "[2]".into())]);
        let expected = [
            ("a".into(), Action::Put(fields)),
            ("n".into(), Action::Put(Content::Plain("5".into()))),
            ("b".into(), Action::Patch(vec![("x".into(), None)])),
            ("c".into(), Action::Drop),
        ];
        assert_eq!(read.operations, expected);
        assert_eq!((read.conditions, read.id), (vec![("a".into(), 0), ("b".into(), 7)], Some("1".to_owned())));
        assert_eq!(ChangeRequest::read(b"{}").unwrap(), ChangeRequest::default());
        assert_eq!(ChangeRequest::read(br#"{"put":null}"#).unwrap(), ChangeRequest::default());
    }

    #[test]
    fn invalid_change_says_what_is_wrong() {
        assert!(error("[]").contains("an object with put, patch or drop"));
        assert!(error(r#"{"del":["a"]}"#).contains("unknown field `del`"));
        assert!(error(r#"{"put":{"a":1},"drop":["a"]}"#).contains("\"a\" occurs twice"));
        assert!(error(r#"{"patch":{"a":5}}"#).contains("not an object"));
        assert!(error(r#"{"put":{"":1}}"#).contains("0 bytes"));
        assert!(error(r#"{"if":{"a":-1}}"#).contains("not the seq"));
        let deep = format!("{}{}", "[".repeat(60), "]".repeat(60));
        assert!(error(&format!(r#"{{"put":{{"a":{deep}}}}}"#)).contains("60 levels"));
        let text = format!(r#"{{"put":{{"a":"{}"}}}}"#, "[".repeat(60));
        assert!(ChangeRequest::read(text.as_bytes()).is_ok(), "brackets in a string are text");
    }
}
