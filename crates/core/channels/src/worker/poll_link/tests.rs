use super::*;
use crate::{
    close::CloseCode,
    websocket::{Header, close_frame, pong_frame},
};

fn frame(opcode: Opcode, payload: &[u8]) -> Vec<u8> {
    [Header::new(opcode, payload.len()).as_ref(), payload].concat()
}

#[test]
fn session_id_round_trips_and_hides_its_secret() {
    let id = PollId::random(300).unwrap();
    assert_eq!(PollId::from_bytes(id.to_bytes()), id);
    assert_ne!(PollId::random(300), Some(id));
    assert_eq!(format!("{id:?}"), "PollId { worker: 300, .. }", "the secret is not shown");
}

#[test]
fn messages_are_extracted_from_frames_of_any_length() {
    for len in [0, 1, 125, 126, 65_535, 65_536, 200_000] {
        let text = "x".repeat(len);
        assert_eq!(frame_message(&frame(Opcode::Text, text.as_bytes())).as_ref(), Some(&text));
    }
    assert_eq!(frame_message(&frame(Opcode::Binary, "ü".as_bytes())), Some("ü".to_owned()));
}

#[test]
fn frames_without_a_text_are_omitted() {
    assert_eq!(frame_message(&frame(Opcode::Binary, &[0xff])), None);
    assert_eq!(frame_message(&close_frame(CloseCode::GoingAway, "disconnected")), None);
    assert_eq!(frame_message(&pong_frame(b"x")), None);
    for no_frame in [&b""[..], b"\x81", b"\x8f\x00", b"\x81\x7e\x00"] {
        assert_eq!(frame_message(no_frame), None);
    }
}
