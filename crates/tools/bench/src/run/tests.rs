//! Tests of the whole bench with a faulty server. The report must contain each fault.

use std::thread;

use super::*;
use crate::{limit::Ports, report::Delivered};

fn load(sockets: usize) -> Load {
    Load {
        scenario: "fault",
        sockets,
        symbols: 1,
        topics_per_socket: 1,
        rate: Rate::PerSecond(200),
        payload: 200,
        publishers: 1,
        batch: 256,
        readers: 1,
        storms: 0,
        slow: None,
        warm_up: Duration::ZERO,
        duration: Duration::from_millis(200),
        cpu: None,
    }
}

/// The report for a server that changes the published frames with `make(number, frame, out)`.
fn measure(mut make: impl FnMut(u64, &[u8], &mut Vec<u8>) + Send + 'static) -> Report {
    let ports = Ports::open().unwrap();
    let limit = Limit::at(ports.sockets.local_addr().unwrap(), ports.feed.local_addr().unwrap());
    let target = Target::new(Arc::new(limit)).pid(Some(std::process::id()));
    let (done, keep) = std::sync::mpsc::sync_channel::<()>(1);
    let server = thread::spawn(move || {
        let mut number = 0;
        let options = LimitServer { sockets: 2, per_call: 1, cpu: None };
        let sockets = ports.serve(options, |frame, out| {
            number += 1;
            make(number, frame, out);
        });
        // Some of the faults break the connection, so errors are ignored.
        let _ = keep.recv();
        drop(sockets);
    });
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let report = runtime.block_on(run(&target, &load(2))).unwrap();
    drop(done);
    server.join().unwrap();
    report
}

/// The frame with a replaced part of its text.
fn changed(frame: &[u8], from: &str, to: &str) -> Vec<u8> {
    let text = String::from_utf8(crate::frames::split(frame).unwrap().payload.to_vec()).unwrap();
    assert!(text.contains(from), "{text}");
    let text = text.replace(from, to);
    let mut out = tickwire_channels::websocket::Header::new(crate::frames::Opcode::Text, text.len()).as_ref().to_vec();
    out.extend_from_slice(text.as_bytes());
    out
}

#[test]
fn correct_server_passes_all_checks() {
    let report = measure(|_, frame, out| out.extend_from_slice(frame));
    assert!(report.clean(), "{report}");
    let delivered = report.delivered.unwrap();
    assert_eq!((delivered.checks.deliveries, delivered.owed, delivered.missing), (80, 80, 0));
    assert_eq!(delivered.last_socket.unwrap().count, 40);
    assert!(delivered.per_read.mean >= 1.0 && delivered.bytes_per_delivery > 200.0);
}

#[test]
fn each_fault_of_the_server_is_reported() {
    type Make = Box<dyn FnMut(u64, &[u8], &mut Vec<u8>) + Send>;
    type Expected = fn(&Delivered) -> bool;
    let mut held = Vec::new();
    let faults: Vec<(&str, Make, Expected)> = vec![
        (
            "drops one",
            Box::new(|number, frame, out| {
                if number != 10 {
                    out.extend_from_slice(frame)
                }
            }),
            |seen| seen.checks.lost == 2,
        ),
        (
            "drops the last",
            Box::new(|number, frame, out| {
                if number != 40 {
                    out.extend_from_slice(frame)
                }
            }),
            |seen| seen.missing == 2,
        ),
        (
            "repeats one",
            Box::new(|number, frame, out| out.extend_from_slice(&frame.repeat(if number == 10 { 2 } else { 1 }))),
            |seen| seen.checks.repeated == 2,
        ),
        (
            "swaps two",
            Box::new(move |number, frame, out| match number {
                10 => held = frame.to_vec(),
                11 => out.extend_from_slice(&[frame, &held].concat()),
                _ => out.extend_from_slice(frame),
            }),
            |seen| seen.checks.disordered == 2 && seen.checks.lost == 2,
        ),
        (
            "sends a wrong n",
            Box::new(|number, frame, out| match number {
                10 => out.extend_from_slice(&changed(frame, "}]", ",\"n\":3}]")),
                _ => out.extend_from_slice(frame),
            }),
            |seen| seen.checks.overcounted == 2,
        ),
        (
            "sends of another epoch",
            Box::new(|number, frame, out| match number {
                10 => out.extend_from_slice(&changed(frame, "bench-limit", "bench-stale")),
                _ => out.extend_from_slice(frame),
            }),
            |seen| seen.checks.unannounced == 4,
        ),
        (
            "cuts the last frame off",
            Box::new(|number, frame, out| {
                out.extend_from_slice(if number == 40 { &frame[..frame.len() - 5] } else { frame });
            }),
            |seen| seen.failed == 2 && seen.failure.as_ref().is_some_and(|expected| expected.contains("incomplete")),
        ),
        (
            "cuts a frame off in the middle",
            Box::new(|number, frame, out| {
                out.extend_from_slice(if number == 10 { &frame[..frame.len() - 5] } else { frame });
            }),
            |seen| seen.failed > 0,
        ),
    ];
    // Run all of them at once. Each takes two seconds and mostly waits.
    let running: Vec<_> = faults
        .into_iter()
        .map(|(name, make, expected)| (name, expected, thread::spawn(move || measure(make))))
        .collect();
    for (name, expected, run) in running {
        let report = run.join().unwrap();
        assert!(!report.clean(), "{name}: {report}");
        assert!(report.delivered.as_ref().is_some_and(expected), "{name}: {report}");
    }
}
