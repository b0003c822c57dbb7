//! Runs the rule by which the core drops the repeats of a site. The site changes its link while older links still publish their batches.
//!
//! The shared state puts all changes of the receipt in one order, which `shared_state` checks.

use std::{
    collections::{BTreeMap, VecDeque},
    ops::Range,
    time::Duration,
};

use tickwire_edge_rules::{EdgeMutation, Receipt, Step, queue_of};

use crate::seeds::{mutate_named, try_seeds};

const MESSAGES: u64 = 300;
const BATCH_MAX: u64 = 8;
const STEP: Duration = Duration::from_millis(5);

struct Link {
    number: u32,
    batches: VecDeque<Range<u64>>,
    /// The receipt that it has read, and since when it has seen this one.
    read: Option<(Receipt, Duration)>,
    /// The positions that it has claimed and not yet published.
    claimed: Option<Range<u64>>,
}

#[derive(Default)]
struct Core {
    receipt: Receipt,
    published: Vec<u64>,
    time: Duration,
}

impl Link {
    /// Takes one step. Returns the position that it confirms.
    fn step(&mut self, core: &mut Core) -> Option<u64> {
        let batch = self.batches.front()?.clone();
        if let Some(claimed) = &mut self.claimed {
            if let Some(position) = claimed.next() {
                core.published.push(position);
                return None;
            }
            core.receipt = core.receipt.finished(self.number, batch.end, 0);
        } else {
            let Some((read, since)) = self.read.filter(|(read, _)| *read == core.receipt) else {
                // A write on the condition of an older receipt fails.
                self.read = Some((core.receipt, core.time));
                return None;
            };
            match read.step(self.number, batch.clone(), core.time.saturating_sub(since)) {
                Step::Confirm => {}
                Step::Wait => return None,
                Step::Claim(receipt, positions) => {
                    (core.receipt, self.claimed) = (receipt, Some(positions));
                    return None;
                }
            }
        }
        (self.read, self.claimed) = (None, None);
        self.batches.pop_front().map(|batch| batch.end)
    }
}

/// Returns the positions in the order in which the core has published them, and the number of crashes.
fn run(seed: u64, has_crashes: bool) -> Result<(Vec<u64>, u64), String> {
    let mut random = fastrand::Rng::with_seed(seed);
    let (mut core, mut links) = (Core::default(), Vec::<Link>::new());
    let (mut confirmed, mut sent, mut dialed, mut crashes) = (0, 0, 0, 0);
    while confirmed < MESSAGES {
        core.time += STEP;
        if core.time > Duration::from_secs(600) {
            return Err(format!("the queue stands still at {confirmed}"));
        }
        // A site changes its link only while messages flow, so that few links wait for a claim.
        let is_flowing = links.last().is_some_and(|link| link.claimed.is_some());
        if links.is_empty() || (is_flowing && random.u8(..30) == 0) {
            crashes += u64::from(has_crashes && random.bool() && links.pop().is_some());
            links.retain(|link| !link.batches.is_empty());
            (dialed, sent) = (dialed + 1, confirmed);
            links.push(Link { number: dialed, batches: VecDeque::new(), read: None, claimed: None });
        }
        let newest = links.last_mut().unwrap();
        if newest.batches.len() < 4 && sent < MESSAGES {
            let end = (sent + random.u64(1..=BATCH_MAX)).min(MESSAGES);
            newest.batches.push_back(std::mem::replace(&mut sent, end)..end);
        }
        let index = random.usize(..links.len());
        let position = links[index].step(&mut core);
        confirmed = position.filter(|_| links[index].number == dialed).unwrap_or(confirmed);
    }
    Ok((core.published, crashes))
}

pub(crate) fn changing_links(seed: u64) -> Result<(), String> {
    match run(seed, false)?.0.into_iter().zip(0..).find(|(position, expected)| position != expected) {
        Some((position, _)) => Err(format!("message {position} is repeated or out of order")),
        None => Ok(()),
    }
}

/// A node that dies can leave one batch half published.
fn crashing_nodes(seed: u64) -> Result<(), String> {
    let (published, crashes) = run(seed, true)?;
    if let Some(lost) = (0..MESSAGES).find(|position| !published.contains(position)) {
        return Err(format!("message {lost} is lost"));
    }
    let repeats = published.len() as u64 - MESSAGES;
    if repeats > crashes * BATCH_MAX { Err(format!("{crashes} crashes repeat {repeats} messages")) } else { Ok(()) }
}

/// The queue on the disk of a site.
#[derive(Clone, Default)]
struct Folder {
    /// By position: the queue of each message, and its content.
    messages: Vec<(u64, u64)>,
    confirmed: usize,
}

impl Folder {
    /// Sends the waiting messages. The core has a receipt for each queue. Returns the published contents.
    fn send(&mut self, receipts: &mut BTreeMap<u64, Core>) -> Vec<u64> {
        let mut published = Vec::new();
        for batch in self.messages[self.confirmed..].chunk_by(|one, other| one.0 == other.0) {
            let core = receipts.entry(batch[0].0).or_default();
            let positions = self.confirmed as u64..(self.confirmed + batch.len()) as u64;
            let mut link = Link { number: 1, batches: VecDeque::from_iter(Some(positions)), read: None, claimed: None };
            while link.step(core).is_none() {}
            published
                .extend(core.published.drain(..).map(|position| self.messages[usize::try_from(position).unwrap()].1));
            self.confirmed += batch.len();
        }
        published
    }
}

/// The site starts again and again with an older copy of its folder, which may have unconfirmed messages.
pub(crate) fn restored_folders(seed: u64) -> Result<(), String> {
    const FOLDER_ID: u64 = 1;
    let mut random = fastrand::Rng::with_seed(seed);
    let mut folder = Folder::default();
    let mut copies = vec![folder.clone()];
    let mut receipts = BTreeMap::new();
    let mut published = Vec::new();
    // Version 0.4.0 has queued the first messages.
    let mut run = None;
    for content in 0..MESSAGES {
        folder.messages.push((queue_of(run, FOLDER_ID), content));
        match random.u8(..20) {
            0 => copies.push(folder.clone()),
            1 => {
                published.extend(folder.send(&mut receipts));
                folder = random.choice(&copies).unwrap().clone();
                run = Some(random.u64(2..));
            }
            2..6 => published.extend(folder.send(&mut receipts)),
            _ => {}
        }
    }
    published.extend(folder.send(&mut receipts));
    if published.into_iter().eq(0..MESSAGES) { Ok(()) } else { Err("a message is lost or repeated".to_owned()) }
}

#[test]
fn any_seed_publishes_the_queue_of_an_edge_node_in_order() {
    let _active = mutate_named(EdgeMutation::ALL);
    try_seeds(|seed| {
        changing_links(seed).and_then(|()| crashing_nodes(seed)).and_then(|()| restored_folders(seed)).err()
    });
}
