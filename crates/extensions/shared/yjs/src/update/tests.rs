use super::*;
use crate::DecodeError;

fn check(bytes: &[u8]) -> Result<Update, UpdateError> {
    Update::check(Bytes::copy_from_slice(bytes))
}

/// An update with one item of client 1 in the text "t". `content` begins with its type.
fn with_content(kind: u8, content: &[u8]) -> Result<Update, UpdateError> {
    check(&[b"\x01\x01\x01\0", &[kind][..], b"\x01\x01t", content, b"\0"].concat())
}

#[test]
fn claimed_counts_are_compared_with_the_bytes_that_are_left() {
    for bytes in [
        &b"\xff\xff\xff\xff\x0f"[..],    // clients
        b"\x01\xff\xff\xff\x0f\x01\0\0", // blocks
        b"\0\xff\xff\xff\x0f",           // clients with deletions
        b"\0\x01\x01\xff\xff\xff\x0f\0", // deletions
        b"\0",
        b"",
    ] {
        assert!(matches!(check(bytes), Err(UpdateError::Invalid(DecodeError::Truncated { .. }))), "{bytes:?}");
    }
    for kind in [crate::content::TEXT, crate::content::BINARY, crate::content::JSON, crate::content::ANY] {
        let result = with_content(kind, b"\xff\xff\xff\x0f");
        assert!(matches!(result, Err(UpdateError::Invalid(DecodeError::Truncated { .. }))), "{kind}");
    }
}

#[test]
fn updates_that_clients_cannot_load_are_refused() {
    use crate::content::{ANY, EMBED, FORMAT, JSON, SUBDOCUMENT, TEXT, TYPE};
    assert_eq!(with_content(TEXT, b"\x01\xff"), Err(DecodeError::NotUtf8.into()));
    assert_eq!(with_content(EMBED, b"\x01{"), Err(UpdateError::InvalidJson));
    assert_eq!(with_content(FORMAT, b"\x01b\x09undefined"), Err(UpdateError::InvalidJson));
    assert!(with_content(JSON, b"\x01\x09undefined").is_ok());
    assert_eq!(with_content(TYPE, b"\x08"), Err(UpdateError::UnknownContent(TYPE)));
    assert_eq!(with_content(ANY, b"\x01\x01"), Err(UpdateError::UnknownContent(ANY)));
    assert_eq!(with_content(SUBDOCUMENT + 2, b""), Err(UpdateError::UnknownContent(11)));
    // The item 1:0 after 1:0, and the deletion of nothing.
    assert_eq!(check(b"\x01\x01\x01\0\x84\x01\0\x01a\0"), Err(UpdateError::ForwardReference));
    assert_eq!(check(b"\0\x01\x01\x01\0\0"), Err(UpdateError::EmptyBlock));
    assert_eq!(check(b"\x01\x01\x01\0\0\0\0"), Err(UpdateError::EmptyBlock));
    assert_eq!(check(b"\0\0\0"), Err(UpdateError::TrailingBytes(1)));
}

#[test]
fn depth_of_values_is_limited() {
    let nested =
        |depth: usize| with_content(crate::content::ANY, &[&b"\x01"[..], &b"\x75\x01".repeat(depth), b"\x7f"].concat());
    assert!(nested(64).is_ok());
    assert_eq!(nested(65), Err(UpdateError::TooDeep));
}

#[test]
fn clocks_do_not_overflow() {
    // Client 1 has deleted 2^31 - 1 changes, and then one more.
    let first = b"\x01\x02\x01\0\0\xff\xff\xff\xff\x07";
    assert_eq!(check(&[&first[..], b"\0\x01\0"].concat()), Err(UpdateError::ClockTooLarge(1 << 31)));
    assert_eq!(check(b"\0\x01\x01\x01\x01\xff\xff\xff\xff\x07"), Err(UpdateError::ClockTooLarge(1 << 31)));
    assert!(check(b"\0\x01\x01\x01\0\xff\xff\xff\xff\x07").is_ok());
}

#[test]
fn weak_links_of_yrs_are_accepted() {
    let link = |content: &[u8]| with_content(crate::content::TYPE, content);
    assert!(link(b"\x07\0\x02\x05").is_ok(), "one element");
    assert!(link(b"\x07\x01\x02\x05\x02\x07").is_ok(), "a range");
    assert!(link(b"\x07\x39\x01t\x01t").is_ok(), "all of a type");
    assert!(link(b"\x07\x01\x02\x05").is_err());
}
