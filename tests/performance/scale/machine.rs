//! The CPU cores for which the jobs of one or several nodes queue.

use std::{collections::VecDeque, time::Duration};

/// After an idle period of this length, the CPU caches contain data of other programs.
const IDLE_MIN: Duration = Duration::from_micros(500);

/// CPU cores that run jobs in the order of their arrival.
#[derive(Debug)]
pub(crate) struct Machine<J> {
    cores: usize,
    idle: usize,
    waiting: VecDeque<J>,
    /// The time since when all cores are idle.
    idle_since: Duration,
    /// The CPU time since the last idle period.
    worked_since_idle: Duration,
}

impl<J> Machine<J> {
    pub(crate) fn new(cores: usize) -> Self {
        Self {
            cores,
            idle: cores,
            waiting: VecDeque::new(),
            idle_since: Duration::ZERO,
            worked_since_idle: Duration::ZERO,
        }
    }

    /// Returns the job if a core is free. Otherwise the job waits.
    pub(crate) fn submit(&mut self, now: Duration, job: J) -> Option<J> {
        if self.idle == 0 {
            self.waiting.push_back(job);
            return None;
        }
        if self.idle == self.cores && now - self.idle_since > IDLE_MIN {
            self.worked_since_idle = Duration::ZERO;
        }
        self.idle -= 1;
        Some(job)
    }

    /// A core has finished a job. Returns its next job.
    pub(crate) fn done(&mut self, now: Duration) -> Option<J> {
        let next = self.waiting.pop_front();
        if next.is_none() {
            self.idle += 1;
            self.idle_since = now;
        }
        next
    }

    /// The CPU time of a job whose long-term cost is `cost`. After an idle period, jobs take longer until the caches are warm.
    pub(crate) fn work(&mut self, cost: Duration, cold_penalty: f64, warming: Duration) -> Duration {
        let cold_penalty = cold_penalty * (-self.worked_since_idle.as_secs_f64() / warming.as_secs_f64()).exp();
        let time = cost.mul_f64(1.0 + cold_penalty);
        self.worked_since_idle += time;
        time
    }
}
