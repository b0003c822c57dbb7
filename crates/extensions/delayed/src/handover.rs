//! A draining node hands the ticks that still wait in its logs to a successor, because its own disk may be deleted with
//! it.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use metrics::counter;
use tickwire_delay_rules::{Inheritance, LogState, WaitingTicks};
use tickwire_market::TickRecorder as _;
use tickwire_pubsub::{NodeId, requests::CallError};
use tickwire_runtime::telemetry;
use tickwire_sinks::log::{Position, TickLog, block::Block};
use tokio::task::spawn_blocking;

use super::{
    logs::{InheritedLog, Logs},
    metrics::HANDED_OVER,
    republisher::Republisher,
    wire::{DelayRequest, HandedTicks},
};

/// How long a successor may take to write a block to its disk.
const DEADLINE: Duration = Duration::from_secs(5);

/// The most logs that a node inherits. Each has a thread, and stays for a delay and a minute.
const INHERITED_MAX: usize = 64;

/// Stops publishing, and hands the waiting ticks over. A node that retires keeps publishing if it finds no successor.
pub(super) async fn leave(logs: &Logs, is_retirement: bool) {
    let mut successors = successors(logs).await;
    if successors.is_empty() && is_retirement {
        return;
    }
    logs.stop().await;

    let republishers = logs.republishers();
    for of_log in republishers.chunk_by(|one, next| one.log.id() == next.log.id()) {
        if is_empty(of_log).await {
            continue;
        }

        // A successor can begin to drain at any time. The next one then continues where it has stopped.
        loop {
            let Some(successor) = successors.last() else { return report_kept(logs) };
            let Err(error) = send(logs, of_log, successor).await else { break };
            tracing::info!(%successor, error, "a node does not take the delayed ticks");
            successors.pop();
        }
    }

    *logs.own_state.lock() = LogState::Finished;
    logs.ask(&DelayRequest { is_finished: true, ..DelayRequest::default() }).await;
    logs.remove_published().await;
}

/// The peers that would take ticks, with the best one last. That is the most recently started one, because a rolling
/// upgrade replaces the others first.
async fn successors(logs: &Logs) -> Vec<NodeId> {
    let answers = logs.core.peers.ask_others(&HandedTicks::probe(), DEADLINE).await;
    let mut successors: Vec<_> = answers.into_iter().filter(|it| it.answer == Ok(true)).map(|it| it.node).collect();
    successors.sort_by_key(|successor| successor.incarnation);
    successors
}

async fn is_empty(republishers: &[Arc<Republisher>]) -> bool {
    let log = &republishers[0].log;
    // A full disk never syncs.
    let _ = tokio::time::timeout(DEADLINE, log.flush()).await;
    republishers.iter().all(|republisher| republisher.queue.lock().cursor() >= log.end())
}

fn report_kept(logs: &Logs) {
    if !logs.core.peers.is_single_node() {
        let problem = "they stay in tick_log.path, and the copies are repaired from their originals";
        telemetry::warn("delay_incomplete", "no other node takes the delayed ticks", &problem);
    }
}

/// Sends the ticks of one log, and moves its cursors past those that the successor has.
async fn send(logs: &Logs, republishers: &[Arc<Republisher>], successor: &NodeId) -> Result<(), String> {
    let first = &republishers[0];
    let cursors =
        republishers.iter().map(|republisher| (republisher.delay, republisher.queue.lock().cursor())).collect();
    let mut waiting = WaitingTicks::new(&first.log, logs.delays.clone(), cursors);
    let handover = fastrand::u64(1..);
    let request = |position, block| {
        let now_us =
            republishers.iter().map(|republisher| republisher.now_us(&logs.core.market)).min().unwrap_or_default();
        HandedTicks { handover, position, now_us, block }
    };
    // An empty block comes first, so that the successor can compare the clocks without the time that a full block
    // spends in transit.
    deliver(logs, successor, &request(0, Block { records: 0, payload: Vec::new() })).await?;

    let copies: Vec<_> = republishers.iter().flat_map(|republisher| republisher.queue.lock().symbols()).collect();
    let mut has_hole = false;
    let mut position = 0;
    loop {
        let read = spawn_blocking(move || (waiting.next_block(), waiting));
        let block;
        (block, waiting) = read.await.map_err(|error| error.to_string())?;
        let block = block.map_err(|error| error.to_string())?;

        let next_us = block.is_some().then_some(waiting.read_us());
        if let Some(block) = block {
            let records = Position::from(block.records);
            deliver(logs, successor, &request(position, block)).await?;
            counter!(HANDED_OVER).increment(records);
            position += records;
        }

        // The cursors move after each block. The drain can end at any time, and after a restart this node must not
        // publish ticks that the successor has.
        for republisher in republishers {
            has_hole |= republisher.skip_to(waiting.position(), next_us).await;
        }
        if next_us.is_none() {
            break;
        }
    }

    if has_hole || waiting.has_hole() {
        logs.mark_gaps(copies).await;
    }
    Ok(())
}

/// Sends a block a second time if it may have arrived, because another successor would publish its ticks again.
async fn deliver(logs: &Logs, successor: &NodeId, ticks: &HandedTicks) -> Result<(), String> {
    let mut answer = logs.core.peers.ask(successor, ticks, DEADLINE).await;
    if answer.is_err_and(CallError::may_have_arrived) {
        answer = logs.core.peers.ask(successor, ticks, DEADLINE).await;
    }
    match answer {
        Ok(true) => Ok(()),
        Ok(false) => Err("it is draining, or cannot write them".to_owned()),
        Err(error) => Err(error.to_string()),
    }
}

/// Returns whether the ticks are on the disk of this node. For a probe, it returns whether the node would take any.
pub(super) async fn receive(logs: Arc<Logs>, ticks: HandedTicks) -> bool {
    if ticks.is_probe() {
        return has_room(&logs);
    }

    let Ok(Some(log)) = spawn_blocking(move || append(&logs, &ticks)).await else { return false };
    log.flush().await;
    log.end() == log.recorded() && log.status().dropped == 0
}

fn has_room(logs: &Logs) -> bool {
    *logs.own_state.lock() == LogState::Running && logs.inherited.lock().len() < INHERITED_MAX
}

fn append(logs: &Arc<Logs>, ticks: &HandedTicks) -> Option<TickLog> {
    let is_known = logs.inherited.lock().iter().any(|it| it.id == ticks.handover);
    let opened = if !is_known && ticks.position == 0 && has_room(logs) { open(logs, ticks) } else { None };

    // Under this lock, a drain either finds the ticks in the log, or has refused them.
    let state = logs.own_state.lock();
    let mut all = logs.inherited.lock();
    if let Some(opened) = opened {
        logs.start_inherited(&opened);
        all.push(opened);
    }
    let inherited = all.iter_mut().find(|it| it.id == ticks.handover)?;
    inherited.written_at = Instant::now();
    let is_taken = *state == LogState::Running && Inheritance::append(&inherited.log, ticks.position, &ticks.block);
    is_taken.then(|| inherited.log.clone())
}

fn open(logs: &Logs, ticks: &HandedTicks) -> Option<InheritedLog> {
    let now_us = logs.core.market.release_time(Duration::ZERO);
    let lead_us = now_us.saturating_sub(ticks.now_us).try_into().unwrap_or(0);
    let opened = logs.open_inherited(Inheritance { id: ticks.handover, lead_us });
    opened.inspect_err(|error| tracing::warn!(%error, "cannot take the delayed ticks of another node")).ok()
}
