//! The steps of `tickwire check` that ask a node about its store and its history.

use std::time::{Duration, Instant};

use super::Args;
use crate::{
    connection::Remote,
    failure::{Failure, Outcome},
    output, remote,
};

/// A node saves every 100 ms. After this time, it has tried to save the quote that the command has published.
const SAVE_TIME: Duration = Duration::from_millis(300);

const STORE_OK: &str = "[+] store ok";

/// Prints nothing for a healthy node without a store.
pub(super) async fn run(args: &Args, admin: &Remote, deadline: Instant) -> Outcome {
    let Some(mut checks) = read_checks(admin, deadline).await else { return Ok(()) };
    if checks.contains(STORE_OK) {
        tokio::time::sleep(SAVE_TIME).await;
        checks = read_checks(admin, deadline).await.unwrap_or(checks);
    }
    let after = |prefix: &str| checks.lines().find_map(|line| line.strip_prefix(prefix));
    if let Some(problem) = after("[-] store: ") {
        return Err(Failure::failed(format!("the store does not work: {problem}")));
    }
    if let Some(note) = after(STORE_OK) {
        args.print_step("store", &format!("it accepts changes{note}"))?;
    }
    if let Some(problem) = after("[-] history: ") {
        return Err(Failure::failed(format!("history is missing or at risk: {problem}; see docs/runbook.md")));
    }
    let note = after(STORE_OK).and(after("[+] history ok"));
    note.map_or(Ok(()), |note| args.print_step("history", &format!("bars are being saved{note}")))
}

/// The lines of `/readyz?verbose`, which needs no key.
async fn read_checks(admin: &Remote, deadline: Instant) -> Option<String> {
    let mut checks = Vec::new();
    let download = remote::download(&admin.url, "/readyz?verbose", None, &admin.ca, &mut checks);
    if !matches!(tokio::time::timeout_at(deadline.into(), download).await, Ok(Ok(()))) {
        output::print_info(format_args!(
            "the store was not tested: {} is not the admin port of a ready node (--admin)",
            admin.url
        ));
        return None;
    }
    Some(String::from_utf8_lossy(&checks).into_owned())
}
