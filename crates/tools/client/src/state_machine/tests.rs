use bytes::Bytes;
use serde_json::json;

use super::*;
use crate::wire::decode_text;

const SETTINGS: Settings = Settings {
    heartbeat: Duration::from_secs(30),
    timeout: Duration::from_secs(10),
    rejoin: Backoff { first: Duration::from_millis(100), cap: Duration::from_secs(10) },
};

/// A state machine with a clock that the test controls.
struct Driver {
    state_machine: StateMachine,
    now: Instant,
}

impl Driver {
    fn online() -> Self {
        let mut driver =
            Self { state_machine: StateMachine::new(SETTINGS, fastrand::Rng::with_seed(1)), now: Instant::now() };
        driver.state_machine.connected(driver.now);
        driver
    }

    fn joined() -> Self {
        let mut driver = Self::online();
        driver.state_machine.join(CallId(1), "t", Params::none(), driver.now);
        assert_eq!(driver.sent(), [r#"["1","1","t","phx_join",{}]"#]);
        driver.receive(r#"["1","1","t","phx_reply",{"status":"ok","response":{"a":1}}]"#);
        assert_eq!(driver.actions(), [Action::Answer(CallId(1), Ok(text(r#"{"a":1}"#)))]);
        driver
    }

    fn receive(&mut self, message: &str) {
        self.state_machine.received(decode_text(message).unwrap(), self.now);
    }

    fn actions(&mut self) -> Vec<Action> {
        std::iter::from_fn(|| self.state_machine.poll()).collect()
    }

    fn sent(&mut self) -> Vec<String> {
        self.actions()
            .into_iter()
            .filter_map(|action| if let Action::Send(text) = action { Some(text) } else { None })
            .collect()
    }

    /// Advances the clock to the next deadline and calls `tick`.
    fn sleep(&mut self) -> Duration {
        let next_deadline = self.state_machine.next_deadline().unwrap();
        let slept = next_deadline.saturating_duration_since(self.now);
        self.now = next_deadline.max(self.now);
        self.state_machine.tick(self.now, true);
        slept
    }
}

fn text(json: &str) -> Payload {
    Payload::Json(Bytes::copy_from_slice(json.as_bytes()))
}

fn deliver(event: Event) -> Action {
    Action::Deliver("t".to_owned(), event)
}

#[test]
fn only_messages_of_the_current_join_are_delivered() {
    let mut driver = Driver::joined();
    for (message, delivered) in [
        (r#"[null,null,"t","e",{}]"#, true),
        (r#"["1",null,"t","e",{}]"#, true),
        (r#"["0",null,"t","e",{}]"#, false),
        (r#"[null,null,"other","e",{}]"#, false),
    ] {
        driver.receive(message);
        let event = Event::Message { event: "e".to_owned(), payload: text("{}") };
        assert_eq!(driver.actions(), if delivered { vec![deliver(event)] } else { vec![] }, "{message}");
    }
}

#[test]
fn topic_is_not_joined_after_a_refused_first_join() {
    let mut driver = Driver::online();
    driver.state_machine.join(CallId(1), "t", Params::none(), driver.now);
    driver.actions();
    driver.receive(r#"["1","1","t","phx_reply",{"status":"error","response":{"reason":"no"}}]"#);
    assert_eq!(driver.actions(), [Action::Answer(CallId(1), Err(CallError::Refused(text(r#"{"reason":"no"}"#))))]);
    driver.state_machine.push(CallId(2), "t", "e", &json!({}), driver.now);
    assert_eq!(driver.actions(), [Action::Answer(CallId(2), Err(CallError::NotJoined))]);
}

#[test]
fn pushes_get_a_reply_or_time_out() {
    let mut driver = Driver::joined();
    for call in 2..=4 {
        driver.state_machine.push(CallId(call), "t", "e", &json!({"x": call}), driver.now);
    }
    assert_eq!(driver.sent()[0], r#"["1","2","t","e",{"x":2}]"#);
    driver.receive(r#"["1","2","t","phx_reply",{"status":"ok","response":{}}]"#);
    driver.receive(r#"["1","3","t","phx_reply",{"status":"error","response":{}}]"#);
    assert_eq!(
        driver.actions(),
        [Action::Answer(CallId(2), Ok(text("{}"))), Action::Answer(CallId(3), Err(CallError::Refused(text("{}"))))]
    );
    assert_eq!(driver.sleep(), SETTINGS.timeout);
    assert_eq!(driver.actions(), [Action::Answer(CallId(4), Err(CallError::TimedOut))]);
}

#[test]
fn first_join_without_reply_times_out_and_leaves_the_topic() {
    let mut driver = Driver::online();
    driver.state_machine.join(CallId(1), "t", Params::none(), driver.now);
    driver.actions();
    driver.sleep();
    assert_eq!(
        driver.actions(),
        [
            Action::Send(r#"["1","2","t","phx_leave",{}]"#.to_owned()),
            Action::Answer(CallId(1), Err(CallError::TimedOut)),
        ]
    );
    driver.receive(r#"["1","1","t","phx_reply",{"status":"ok","response":{}}]"#);
    assert_eq!(driver.actions(), [], "a late reply is ignored");
}

/// The call has its deadline from when it was made. The join has its own deadline from when it was sent.
#[test]
fn late_first_join_leaves_the_topic_when_its_call_times_out() {
    let now = Instant::now();
    let mut driver = Driver { state_machine: StateMachine::new(SETTINGS, fastrand::Rng::with_seed(1)), now };
    driver.state_machine.join(CallId(1), "t", Params::none(), now);
    driver.now = now + SETTINGS.timeout / 2;
    driver.state_machine.connected(driver.now);
    assert_eq!(driver.sent(), [r#"["1","1","t","phx_join",{}]"#]);
    driver.sleep();
    assert_eq!(
        driver.actions(),
        [
            Action::Send(r#"["1","2","t","phx_leave",{}]"#.to_owned()),
            Action::Answer(CallId(1), Err(CallError::TimedOut)),
        ]
    );
    driver.receive(r#"["1","1","t","phx_reply",{"status":"ok","response":{}}]"#);
    assert_eq!(driver.actions(), []);
}

#[test]
fn topic_is_joined_again_with_new_params_after_a_lost_connection() {
    let mut driver = Driver::online();
    let joins = Arc::new(std::sync::atomic::AtomicU64::new(0));
    let params = {
        let joins = joins.clone();
        Params::from_fn(move || json!({"n": joins.fetch_add(1, std::sync::atomic::Ordering::Relaxed)}))
    };
    driver.state_machine.join(CallId(1), "t", params, driver.now);
    driver.receive(r#"["1","1","t","phx_reply",{"status":"ok","response":{}}]"#);
    driver.state_machine.push(CallId(2), "t", "e", &json!({}), driver.now);
    driver.actions();
    let why = Disconnect::Closed { code: 1012, reason: "shutdown".to_owned() };
    driver.state_machine.disconnected(&why);
    assert_eq!(
        driver.actions(),
        [
            Action::Answer(CallId(2), Err(CallError::Disconnected(why.clone()))),
            deliver(Event::Interrupted(Interruption::Disconnected(why))),
        ]
    );
    driver.state_machine.connected(driver.now);
    assert_eq!(driver.sent(), [r#"["3","3","t","phx_join",{"n":1}]"#]);
    driver.receive(r#"["1",null,"t","phx_close",{}]"#);
    driver.receive(r#"["3","3","t","phx_reply",{"status":"ok","response":{}}]"#);
    assert_eq!(driver.actions(), [deliver(Event::Rejoined(text("{}")))]);
}

#[test]
fn crashed_channel_is_joined_again_with_backoff() {
    let mut driver = Driver::joined();
    driver.receive(r#"["1","1","t","phx_error",{"reason":"channel_crash"}]"#);
    assert_eq!(driver.actions(), [deliver(Event::Interrupted(Interruption::Crashed))]);
    let mut waited = driver.sleep();
    for _ in 0..6 {
        let join = driver.sent().pop().unwrap();
        let join_ref: String = join.chars().skip(2).take_while(char::is_ascii_digit).collect();
        driver.receive(&format!(r#"["{join_ref}","{join_ref}","t","phx_reply",{{"status":"error","response":{{}}}}]"#));
        assert_eq!(driver.actions(), [deliver(Event::Interrupted(Interruption::Refused(text("{}"))))]);
        waited = waited.max(driver.sleep());
    }
    assert!(waited > Duration::from_millis(500) && waited <= Duration::from_secs(10), "{waited:?}");
}

#[test]
fn closed_channel_is_not_joined_again() {
    let mut driver = Driver::joined();
    driver.receive(r#"["1","1","t","phx_close",{}]"#);
    assert_eq!(driver.actions(), [deliver(Event::Ended)]);
    driver.state_machine.disconnected(&Disconnect::Silent);
    driver.state_machine.connected(driver.now);
    assert_eq!(driver.actions(), []);
}

#[test]
fn connection_is_dropped_if_a_heartbeat_gets_no_reply() {
    let mut driver = Driver::online();
    assert_eq!(driver.sleep(), SETTINGS.heartbeat);
    assert_eq!(driver.actions(), [Action::Send(Outgoing::heartbeat(1))]);
    driver.receive(r#"[null,"1","phoenix","phx_reply",{"status":"ok","response":{}}]"#);
    driver.sleep();
    assert_eq!(driver.actions(), [Action::Send(Outgoing::heartbeat(2))]);
    driver.now += SETTINGS.heartbeat;
    driver.state_machine.tick(driver.now, false);
    assert_eq!(
        driver.actions(),
        [Action::Send(Outgoing::heartbeat(3))],
        "a driver that does not read cannot see the reply"
    );
    driver.sleep();
    assert_eq!(driver.actions(), [Action::Drop(Disconnect::Silent)]);
}

#[test]
fn joins_made_offline_are_sent_after_connecting() {
    let now = Instant::now();
    let mut driver = Driver { state_machine: StateMachine::new(SETTINGS, fastrand::Rng::with_seed(1)), now };
    driver.state_machine.join(CallId(1), "t", Params::none(), now);
    driver.state_machine.join(CallId(2), "t", Params::none(), now);
    assert_eq!(driver.actions(), [Action::Answer(CallId(2), Err(CallError::AlreadyJoined))]);
    driver.state_machine.connected(now);
    assert_eq!(driver.sent().len(), 1);
    driver.state_machine.ended(&Disconnect::Local);
    assert_eq!(driver.actions(), [Action::Answer(CallId(1), Err(CallError::Disconnected(Disconnect::Local)))]);
}
