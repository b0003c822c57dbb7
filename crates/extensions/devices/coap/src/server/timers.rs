//! The times at which a client has something to do: retransmissions, pings, and its end after silence.

use tickwire_faults::mutated;

use super::{Server, addresses::Trust, clients::Client, login::login_ended, observer::Observer, recent::LIFETIME_MS};
use crate::{CoapMutation, metrics};

/// An unverified observer is pinged after this time, while the node still remembers its credit.
const VERIFY_AFTER_MS: u64 = 60_000;

/// How long the first request of an anonymous client may wait for the owner of a ticker.
const FIRST_OBSERVATION_MS: u64 = 10_000;

/// How many clients have their turn before the sockets are read again.
const TIMERS_PER_TURN: usize = 512;

impl Server {
    /// Moves a client's timer forward if something is due earlier. Most messages only postpone things, so they cost
    /// nothing here.
    pub(super) fn update_timer(&mut self, index: usize) {
        let due_at = self.due_at(&self.clients[index]);
        let client = &mut self.clients[index];
        if due_at < client.timer_at {
            self.timers.remove(&(client.timer_at, index));
            self.timers.insert((due_at, index));
            client.timer_at = due_at;
        }
    }

    fn due_at(&self, client: &Client) -> u64 {
        let of_observer = |observer: &Observer| match &observer.delivery {
            Some(delivery) => delivery.due_at.min(observer.ticker_due_at(&self.sender)),
            None => self.ping_at(client, observer).min(observer.ticker_due_at(&self.sender)),
        };
        let of_client = [
            client.expires_at,
            client.check_holder_at,
            self.end_at(client),
            client.login.map_or(u64::MAX, |login| login.write_at),
        ];
        client.observers.iter().map(of_observer).chain(of_client).min().unwrap_or(u64::MAX)
    }

    /// An observer may have nothing to send, so it is asked before it counts as silent.
    fn ping_at(&self, client: &Client, observer: &Observer) -> u64 {
        let silence = self.silence_max(client.login.map(|it| it.login)) / 4 * 3;
        match observer.trust {
            Trust::None => observer.confirmed_at + silence.min(VERIFY_AFTER_MS),
            Trust::Likely | Trust::Verified => observer.heard_at + silence,
        }
    }

    fn end_at(&self, client: &Client) -> u64 {
        match client.login {
            _ if client.is_connecting() => u64::MAX,
            Some(_) if client.connection().is_none() => client.heard_at + LIFETIME_MS,
            None if client.observers.is_empty() => client.heard_at + FIRST_OBSERVATION_MS,
            login => client.heard_at + self.silence_max(login.map(|it| it.login)),
        }
    }

    pub(super) fn run_timers(&mut self) {
        for _ in 0..TIMERS_PER_TURN {
            let Some(&(at, index)) = self.timers.first().filter(|(at, _)| *at <= self.now()) else { return };
            self.timers.remove(&(at, index));
            self.clients[index].timer_at = u64::MAX;
            self.tick(index);
        }
    }

    fn tick(&mut self, index: usize) {
        let now = self.now();
        let client = self.client_ref(index);
        let must_write = self.clients[index].login.is_some_and(|login| login.write_at <= now);
        if self.clients[index].expires_at <= now || must_write && !self.write_due_record(index) {
            return self.remove_client(index, Some(&login_ended()));
        }
        if self.end_at(&self.clients[index]) <= now {
            self.end_silent(index);
        }
        if self.index_of(client).is_some_and(|index| self.clients[index].check_holder_at <= now) {
            self.check_holder(index);
        }
        let mut position = self.index_of(client).map_or(0, |index| self.clients[index].observers.len());
        while let Some(earlier) = position.checked_sub(1)
            && let Some(index) = self.index_of(client)
            && let Some(observer) = self.clients[index].observers.get(earlier)
        {
            position = earlier;
            match &observer.delivery {
                Some(delivery) if delivery.due_at <= now => self.delivery_timed_out(index, position),
                None if self.ping_at(&self.clients[index], observer) <= now => self.ping(index, position),
                _ => {}
            }
        }
        if let Some(index) = self.index_of(client) {
            self.send_waiting(index);
        }
    }

    /// This node has not heard a client for too long.
    fn end_silent(&mut self, index: usize) {
        let client = &self.clients[index];
        let is_served =
            if client.login.is_some() { client.connection().is_some() } else { !client.observers.is_empty() };
        if !is_served {
            return self.remove_client(index, None);
        }
        let record = client.login.and_then(|login| self.read_record(login.key));
        if let Some(record) = record.filter(|_| !mutated(CoapMutation::HeardElsewhereIgnored)) {
            self.clients[index].heard_at = client.heard_at.max(record.heard_at);
        }
        if self.end_at(&self.clients[index]) <= self.now() {
            metrics::gone("silent");
            self.host.warn(
                self.clients[index].heard_from.address,
                "silent",
                "a CoAP client is silent and counts as gone",
            );
            self.release(index, true);
        }
    }
}
