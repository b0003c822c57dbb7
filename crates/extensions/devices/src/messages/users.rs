//! Messages to users, on `user:NAME`. The server adds the name of the sender, which clients cannot set.

use bytes::Bytes;
use serde::Serialize;
use serde_json::value::RawValue;
use tickwire_access::permissions::TopicOwner;
use tickwire_auth::Principal;

/// The payload for a user.
#[derive(Serialize)]
struct FromSender<'a> {
    from: &'a str,
    payload: &'a RawValue,
}

/// Whether the topic with this name belongs to a user.
pub fn is_to_user(name: &str) -> bool {
    matches!(TopicOwner::of(name), Some(TopicOwner::User(_)))
}

/// Adds the name of the sender to a message for a user. `None` if the message is neither JSON nor text, or if the
/// sender has no name.
pub fn with_sender(payload: &[u8], sender: &Principal) -> Option<Bytes> {
    let text = std::str::from_utf8(payload).ok()?;
    let quoted;
    let payload = match serde_json::from_str(text) {
        Ok(json) => json,
        Err(_) => {
            quoted = serde_json::value::to_raw_value(text).ok()?;
            &*quoted
        }
    };
    serde_json::to_vec(&FromSender { from: sender.name()?, payload }).ok().map(Bytes::from)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sender_is_named_around_the_payload() {
        let sender = Principal::of_certificate("ann".into());
        let sent = |payload: &str| String::from_utf8(with_sender(payload.as_bytes(), &sender).unwrap().to_vec());
        assert_eq!(sent(r#"{"from":"bob"}"#).unwrap(), r#"{"from":"ann","payload":{"from":"bob"}}"#);
        assert_eq!(sent("hi \"you\"").unwrap(), r#"{"from":"ann","payload":"hi \"you\""}"#);
        assert_eq!(with_sender(b"\xff", &sender), None);
    }
}
