//! The threads that publish, at a fixed rate or as fast as the server accepts quotes.

use std::{
    sync::mpsc,
    thread::{self, JoinHandle},
    time::{Duration, Instant},
};

use hdrhistogram::Histogram;

use crate::{
    BenchError,
    adapter::{DueQuote, PublishOutcome, Publisher},
    machine, precise_sleep,
    report::{histogram, record},
    schedule::{Schedule, Symbols, unix_us},
};

/// Up to this number of quotes per second, each quote is sent when it is due. At higher rates, quotes are collected for one [`TICK`].
const ONE_BY_ONE: u64 = 2_000;
const TICK: Duration = Duration::from_millis(1);

/// How long the server may take to acknowledge the last quotes.
pub(crate) const ACK_TIMEOUT: Duration = Duration::from_secs(10);

/// The result of publishing.
#[derive(Debug)]
pub(crate) struct Published {
    pub(crate) sent: u64,
    pub(crate) accepted: u64,
    pub(crate) rejected: u64,
    pub(crate) reason: Option<String>,
    /// Time from sending a batch to its acknowledgement, in microseconds.
    pub(crate) acknowledged: Histogram<u64>,
    /// How late batches were sent, in microseconds. The delay is caused by the bench, or by a server that does not read.
    pub(crate) lateness: Histogram<u64>,
    pub(crate) took: Duration,
}

impl Published {
    /// Adds the results of several publishers.
    pub(crate) fn sum(all: impl IntoIterator<Item = Self>) -> Self {
        let none = Self::new(0, PublishOutcome::new(), histogram(), Duration::ZERO);
        all.into_iter().fold(none, |mut sum, one| {
            sum.sent += one.sent;
            sum.accepted += one.accepted;
            sum.rejected += one.rejected;
            sum.reason = sum.reason.or(one.reason);
            sum.acknowledged += &one.acknowledged;
            sum.lateness += &one.lateness;
            sum.took = sum.took.max(one.took);
            sum
        })
    }

    fn new(sent: u64, outcome: PublishOutcome, lateness: Histogram<u64>, took: Duration) -> Self {
        let PublishOutcome { accepted, rejected, reason, acknowledged } = outcome;
        Self { sent, accepted, rejected, reason, acknowledged, lateness, took }
    }
}

/// The work of a publisher.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Job {
    /// Publish the quotes of a schedule. `start` is the start of the schedule on the monotonic clock.
    Scheduled { schedule: Schedule, start: Instant },
    /// Publish as many quotes as the server accepts, until the given time.
    Flood { symbols: Symbols, until: Instant },
}

type Thread = JoinHandle<Result<Published, BenchError>>;

/// Connected publishers that wait for their work.
#[derive(Debug)]
pub(crate) struct Publishers {
    threads: Vec<(mpsc::SyncSender<Job>, Thread)>,
}

impl Publishers {
    /// Connects `count` publishers, each on its own thread.
    ///
    /// # Errors
    /// If a publisher cannot connect.
    pub(crate) fn connect(
        connect: impl Fn() -> Result<Box<dyn Publisher>, BenchError> + Clone + Send + 'static,
        count: usize,
        batch: usize,
        cpu: Option<usize>,
    ) -> Result<Self, BenchError> {
        let mut threads = Vec::with_capacity(count);
        for _ in 0..count {
            let (ready, connected) = mpsc::sync_channel(1);
            let (jobs, job) = mpsc::sync_channel(1);
            let connect = connect.clone();
            let thread = thread::spawn(move || {
                if let Some(cpu) = cpu {
                    machine::pin_to_core(cpu)?;
                }
                precise_sleep::use_precise_timer();
                let publisher = connect()?;
                let _ = ready.send(());
                // No job is sent if another publisher could not connect.
                let Ok(job) = job.recv() else { return Ok(Published::sum([])) };
                match job {
                    Job::Scheduled { schedule, start } => scheduled(publisher, schedule, start, batch),
                    Job::Flood { symbols, until } => flood(publisher, symbols, until, batch),
                }
            });
            if connected.recv().is_err() {
                return Err(join(thread)
                    .err()
                    .unwrap_or_else(|| BenchError::Option("a publisher ended early".to_owned())));
            }
            threads.push((jobs, thread));
        }
        Ok(Self { threads })
    }

    /// Gives each publisher its job.
    pub(crate) fn start(&self, jobs: impl IntoIterator<Item = Job>) {
        for ((sender, _), job) in self.threads.iter().zip(jobs) {
            // If a publisher has ended, `finish` returns the reason.
            let _ = sender.send(job);
        }
    }

    /// Waits until all quotes are published and acknowledged.
    ///
    /// # Errors
    /// If a publisher lost its connection, or the server did not acknowledge in time.
    pub(crate) fn finish(self) -> Result<Published, BenchError> {
        let (jobs, threads): (Vec<_>, Vec<_>) = self.threads.into_iter().unzip();
        drop(jobs);
        let published: Result<Vec<_>, _> = threads.into_iter().map(join).collect();
        Ok(Published::sum(published?))
    }
}

fn join(thread: Thread) -> Result<Published, BenchError> {
    match thread.join() {
        Ok(published) => published,
        Err(panic) => std::panic::resume_unwind(panic),
    }
}

/// Publishes all quotes of a schedule.
fn scheduled(
    mut publisher: Box<dyn Publisher>,
    schedule: Schedule,
    start: Instant,
    batch: usize,
) -> Result<Published, BenchError> {
    let mut lateness = histogram();
    let mut quotes: Vec<DueQuote> = Vec::with_capacity(batch);
    let mut number = 0;
    while number < schedule.total {
        let due = start + Duration::from_micros(schedule.due(number));
        let collect = if schedule.rate > ONE_BY_ONE && schedule.together == 1 { TICK } else { Duration::ZERO };
        publisher.wait_until(due + collect)?;
        let end = schedule
            .due_by(start.elapsed())
            .clamp(number + schedule.together, number + batch as u64)
            .min(schedule.total);
        quotes.clear();
        quotes.extend((number..end).map(|number| schedule.quote(number)));
        record(&mut lateness, due.elapsed());
        publisher.send(&quotes)?;
        number = end;
    }
    let outcome = publisher.finish(ACK_TIMEOUT)?;
    Ok(Published::new(number, outcome, lateness, start.elapsed()))
}

/// Publishes as fast as the server accepts quotes.
fn flood(
    mut publisher: Box<dyn Publisher>,
    symbols: Symbols,
    until: Instant,
    batch: usize,
) -> Result<Published, BenchError> {
    let began = Instant::now();
    let mut quotes: Vec<DueQuote> = Vec::with_capacity(batch);
    let mut number = 0;
    while Instant::now() < until {
        let now_us = unix_us();
        quotes.clear();
        let end = number + batch as u64;
        quotes.extend((number..end).map(|number| DueQuote {
            symbol: symbols.of(number),
            seq: number / symbols.count.max(1) + 1,
            due_us: now_us,
            is_trade: false,
        }));
        publisher.send(&quotes)?;
        number = end;
    }
    let outcome = publisher.finish(ACK_TIMEOUT)?;
    Ok(Published::new(number, outcome, histogram(), began.elapsed()))
}
