//! Begins and ends observations (RFC 7641).
//!
//! Observing a topic of the kind `topic` adds a subscription to the client's session. That outlives a lost observer, so
//! messages are queued until the client observes again. A client has one observation for each such filter.

use std::sync::{Arc, atomic::AtomicBool};

use bytes::Bytes;
use tickwire_broker::{Filter, Qos, RetainHandling, Route, SubscribeRefusal, Subscribed};
use tickwire_faults::mutated;

use super::{
    Server,
    addresses::Trust,
    clients::ClientRef,
    content::{Content, Written},
    format::Format,
    inbox::LiveWaker,
    login::Caller,
    observer::{Delivery, LiveObservation, Notification, Observation, Observer},
    record::SavedObservation,
    request::Request,
    respond::{Reply, unverified},
};
use crate::{
    CoapMutation, Followed, Peer, Refusal, RefusalKind, Transport,
    packet::{Block, Code},
};

/// The observations of one client. They are searched one by one.
const OBSERVATIONS_MAX: usize = 1_000;

/// How long notifications wait for a client to ask for the second block of the first response.
const FIRST_RESPONSE_WAIT_MS: u64 = 2_000;

/// An observation that is requested, but has not begun.
struct PendingObservation {
    saved: SavedObservation,
    peer: Peer,
    route: Route,
    /// `None` if no request waits, because the observation is resumed after a move or a pause.
    reply: Option<Reply>,
}

impl PendingObservation {
    fn refuse(&self, server: &mut Server, refusal: &Refusal) {
        match &self.reply {
            Some(reply) => server.refuse(reply, refusal),
            None => server.host.refused(self.peer.address, refusal),
        }
    }
}

fn session_moved() -> Refusal {
    RefusalKind::Busy.because("the session has moved; observe again")
}

impl Server {
    /// Serves a GET with Observe 0.
    pub(super) fn observe(
        &mut self,
        caller: &Caller,
        request: &Request<'_>,
        reply: &mut Reply,
        filter: Filter,
        route: Route,
    ) -> Result<(), Refusal> {
        let index = caller.client.map_or_else(|| self.anonymous_client(caller, reply.peer), Ok)?;
        reply.client = Some(self.client_ref(index));
        self.remember_response(request, reply);
        let block_exponent = reply.block2.map_or(Block::EXPONENT_MAX, |it| it.exponent.min(Block::EXPONENT_MAX));
        let saved = SavedObservation { token: reply.token, filter, block_exponent, accept: reply.accept };
        let wanted = PendingObservation { saved, peer: reply.peer, route, reply: Some(*reply) };
        if caller.client.is_none() && route == Route::Gateway {
            self.begin(index, wanted);
            return Ok(());
        }
        let others = self.renewed_with(index, &wanted);
        let client = self.client_ref(index);
        let peer = wanted.peer;
        self.when_attached(
            index,
            Box::new(move |server, attached| match attached {
                Ok(index) => {
                    server.begin(index, wanted);
                    server.resume(client, peer, others);
                }
                Err(refusal) => wanted.refuse(server, &refusal),
            }),
        );
        Ok(())
    }

    /// The paused observations to resume along with a new one. They are resumed only if the client evidently still
    /// knows their tokens, because it renews one of them or has kept its DTLS connection.
    fn renewed_with(&self, index: usize, wanted: &PendingObservation) -> Vec<SavedObservation> {
        let paused = self.paused_observations(index, wanted.peer).unwrap_or_default();
        let (renewed, others): (Vec<_>, Vec<_>) = paused.into_iter().partition(|it| it.filter == wanted.saved.filter);
        let knows_tokens = wanted.peer.transport == Transport::Dtls
            || renewed.iter().any(|it| it.token == wanted.saved.token && it.has_distinct_token());
        if knows_tokens && !mutated(CoapMutation::RenewalEndsOthers) { others } else { Vec::new() }
    }

    fn anonymous_client(&mut self, caller: &Caller, peer: Peer) -> Result<usize, Refusal> {
        let known = self.anonymous.get(&peer).copied();
        let is_unverified =
            known.is_none_or(|index| self.clients[index].unverified.is_some()) && self.trust_of(peer) == Trust::None;
        if is_unverified && self.counts.unverified.count() >= self.settings.unverified_observations {
            return Err(unverified());
        }
        if let Some(index) = known {
            self.hear(index, peer);
            return Ok(index);
        }
        self.check_room()?;
        let index = self.insert_client(None, Arc::clone(&caller.credential), peer);
        self.clients[index].unverified = is_unverified.then(|| self.counts.unverified.clone());
        Ok(index)
    }

    /// Continues observations at the endpoint where their client was heard.
    pub(super) fn resume(&mut self, client: ClientRef, peer: Peer, observations: Vec<SavedObservation>) {
        let login = self.index_of(client).and_then(|index| self.clients[index].login).map(|own| own.login);
        if let Some(link) = self.sender.links.get_mut(&peer) {
            link.paused.take_if(|paused| Some(paused.0) == login);
        }
        for saved in observations {
            if let Some(index) = self.index_of(client)
                && let Ok(route) = self.host.route(&self.clients[index].credential, &saved.filter)
            {
                self.begin(index, PendingObservation { saved, peer, route, reply: None });
            }
        }
    }

    fn begin(&mut self, index: usize, wanted: PendingObservation) {
        let observers = &self.clients[index].observers;
        let mut own = observers.iter().filter(|it| it.peer == wanted.peer).flat_map(|it| &it.observations);
        let same = own.find(|it| it.saved.token == wanted.saved.token && it.saved.filter == wanted.saved.filter);
        match same.map(|observation| observation.live.as_deref().is_some_and(LiveObservation::has_first_value)) {
            // The client renews its observation. Nothing that waits for it may be lost.
            Some(false) => return self.confirm_observation(index, &wanted, None, false),
            None if observers.iter().map(|it| it.observations.len()).sum::<usize>() >= OBSERVATIONS_MAX => {
                let detail = format!("a client can observe {OBSERVATIONS_MAX} topics and filters");
                return wanted.refuse(self, &RefusalKind::TooManyRequests.because(detail));
            }
            Some(true) | None => {}
        }
        if wanted.route != Route::Gateway {
            return self.subscribe(index, wanted);
        }
        let client = self.client_ref(index);
        self.later(self.host.follow(&self.clients[index].credential, &wanted.saved.filter), move |server, followed| {
            match followed.and_then(|followed| Ok((server.holder_of(client)?, followed))) {
                Ok((index, Followed { first, is_ticker, topic })) => {
                    let waker =
                        LiveWaker { inbox: Arc::clone(&server.inbox), client: index, is_ready: AtomicBool::new(true) };
                    let unverified = server.clients[index].unverified.clone();
                    let has_snapshot = !is_ticker && first.is_some();
                    let unsent = first.clone().filter(|_| has_snapshot && wanted.reply.is_none());
                    let live =
                        LiveObservation { topic, waker: Arc::new(waker), is_ticker, has_snapshot, unsent, unverified };
                    server.add(index, &wanted, Some(Box::new(live)), first);
                }
                Err(refusal) => wanted.refuse(server, &refusal),
            }
        });
    }

    /// The index of a client that may still get an observation.
    fn holder_of(&self, client: ClientRef) -> Result<usize, Refusal> {
        let index = self.index_of(client).ok_or_else(session_moved)?;
        let client = &self.clients[index];
        if client.login.is_some() && client.connection().is_none() { Err(session_moved()) } else { Ok(index) }
    }

    fn subscribe(&mut self, index: usize, wanted: PendingObservation) {
        let filter = &wanted.saved.filter;
        let subscribed = Subscribed {
            filter: filter.clone(),
            // CoAP over TCP has no acknowledgements.
            qos: if wanted.peer.transport.is_reliable() { Qos::AtMostOnce } else { Qos::AtLeastOnce },
            no_local: false,
            retain_as_published: false,
            // Without a wildcard, the retained message is sent in the first response instead.
            retain_handling: if filter.has_wildcard() && wanted.reply.is_some() {
                RetainHandling::Always
            } else {
                RetainHandling::Never
            },
            number: None,
        };
        let Some(connection) = self.clients[index].connection() else { return wanted.refuse(self, &session_moved()) };
        let added = match connection.subscribe(subscribed.clone(), wanted.route) {
            Ok(added) => added,
            Err(SubscribeRefusal::Closed) => return wanted.refuse(self, &session_moved()),
            Err(refusal @ SubscribeRefusal::TooMany) => {
                return wanted
                    .refuse(self, &RefusalKind::TooManyRequests.because(format!("{refusal}; see mqtt.filters")));
            }
        };
        let confirmed = connection.subscriptions_confirmed(added.is_unknown);
        let number = connection.number();
        let client = self.client_ref(index);
        let confirmed = async move {
            if let Some(confirmed) = confirmed {
                confirmed.await;
            }
        };
        self.later(Box::pin(confirmed), move |server, ()| {
            let index = server.index_of(client);
            let connection = index.and_then(|index| server.clients[index].connection());
            let (Some(index), Some(connection)) = (index, connection.filter(|it| it.number() == number)) else {
                return wanted.refuse(server, &session_moved());
            };
            // An observation that has ended in the meantime may have removed the subscription.
            let is_subscribed = connection.subscribe(subscribed.clone(), wanted.route).is_ok();
            if !is_subscribed {
                return wanted.refuse(server, &session_moved());
            }
            connection.start(subscribed, added.is_new);
            server.add(index, &wanted, None, None);
        });
    }

    /// The content of the first response. `first` is the value of a ticker or a topic with `$`.
    fn first_content(&self, observation: &Observation, first: Option<Bytes>) -> Content {
        if let Some(live) = &observation.live {
            return Content::new(first.unwrap_or_default(), Format::json_if(live.has_first_value()));
        }
        let retained = self.retained(&observation.saved.filter).filter(|it| !observation.progress.is_superseded(it));
        retained.as_deref().map(Content::of).unwrap_or_default()
    }

    /// Adds an observation whose messages are ready. It replaces those with the same token or the same subscription.
    fn add(
        &mut self,
        index: usize,
        wanted: &PendingObservation,
        live: Option<Box<LiveObservation>>,
        first: Option<Bytes>,
    ) {
        if wanted.peer.transport != Transport::Udp && !self.sender.links.contains_key(&wanted.peer) {
            return self.unobserved(index, &wanted.saved.filter, wanted.peer);
        }
        let is_ticker = live.as_ref().is_some_and(|live| live.is_ticker);
        let replaces = |peer: Peer, saved: &SavedObservation| {
            let is_same_filter = saved.filter == wanted.saved.filter;
            if peer == wanted.peer {
                is_same_filter || saved.token == wanted.saved.token
            } else {
                is_same_filter && live.is_none()
            }
        };
        while let Some((position, number)) = self.find_observation(index, replaces) {
            if wanted.reply.is_none() {
                // The client has registered again, which is newer than the record.
                return;
            }
            let observer = &self.clients[index].observers[position];
            let replaced = &observer.observations[number].saved;
            let peer = observer.peer;
            let filter = replaced.filter.clone();
            let is_other_program = peer != wanted.peer && replaced.token != wanted.saved.token;
            let refusal = RefusalKind::Replaced.because("the client observes this at another address");
            self.remove_observation(index, position, number, is_other_program.then_some(&refusal));
            if filter != wanted.saved.filter {
                self.unobserved(index, &filter, peer);
            }
        }
        let trust = self.trust_of(wanted.peer);
        let mut progress = self.clients[index].take_progress(&wanted.saved, self.sender.unix_us);
        if wanted.reply.is_some() && (!wanted.saved.has_distinct_token() || wanted.peer.transport.is_reliable()) {
            progress.superseded.clear();
        }
        let observers = &mut self.clients[index].observers;
        let position = observers.iter().position(|observer| observer.peer == wanted.peer).unwrap_or_else(|| {
            observers.reserve_exact(1);
            observers.push(Observer::new(wanted.peer, trust, self.sender.now));
            observers.len() - 1
        });
        let observation = Observation {
            saved: wanted.saved.clone(),
            progress,
            live,
            may_be_forgotten: false,
            paused: None,
            _counted: self.counts.observations.clone(),
        };
        observers[position].observations.push(observation);
        self.confirm_observation(index, wanted, first, is_ticker);
        self.drop_empty_observers(index);
        self.observations_changed(index);
        if wanted.reply.is_some() && wanted.peer.transport == Transport::Udp {
            // Save the observation at once, because a UDP client would not notice if a crash lost it.
            self.sender.unsaved.insert(index);
        }
        self.send_waiting(index);
    }

    /// Sends the first response of an observation. If that is not possible, the observation ends.
    fn confirm_observation(
        &mut self,
        index: usize,
        wanted: &PendingObservation,
        first: Option<Bytes>,
        is_ticker: bool,
    ) {
        let is_own = |peer: Peer, saved: &SavedObservation| peer == wanted.peer && saved.token == wanted.saved.token;
        let Some((position, number)) = self.find_observation(index, is_own) else { return };
        let mut content = self.first_content(&self.clients[index].observers[position].observations[number], first);
        let observer = &mut self.clients[index].observers[position];
        for (other, observation) in observer.observations.iter_mut().enumerate() {
            observation.may_be_forgotten = other != number || wanted.reply.is_none();
        }
        // A renewal may ask for another format or block size.
        observer.observations[number].saved = wanted.saved.clone();
        let notification = |content, number| Notification {
            observation: wanted.saved.clone(),
            topic: None,
            content,
            packet_id: None,
            is_confirmable: true,
            ends_at: None,
            number,
        };
        let is_idle = observer.delivery.as_ref().is_none_or(|it| it.notification.is_none());
        let Some(reply) = wanted.reply else {
            // The price may have changed since the client got its last quote.
            if is_ticker && is_idle && !content.body.is_empty() {
                let order = self.sender.next_number(index, observer, number);
                self.sender.notify(index, observer, notification(content, order));
            }
            return;
        };
        let is_busy = observer.is_busy(number);
        let progress = &mut observer.observations[number].progress;
        if !is_busy && progress.advance_for_registration(self.sender.unix_us) {
            self.sender.unsaved.insert(index);
        }
        let order = if is_busy { progress.earlier_number() } else { progress.number };
        let reply = Reply { is_verified: observer.trust == Trust::Verified, ..reply };
        match self.send_content(&reply, &mut content, Some(order)) {
            Ok(Written::End) => {}
            Ok(Written::Part) if !is_busy && self.clients[index].observers[position].delivery.is_none() => {
                let delivery = Delivery::reading(notification(content, order), self.now() + FIRST_RESPONSE_WAIT_MS);
                self.clients[index].observers[position].delivery = Some(delivery);
                self.update_timer(index);
            }
            Ok(Written::Part) => self.keep_download(wanted.peer, &wanted.saved.filter, content),
            Err(refusal) => {
                self.remove_observation(index, position, number, None);
                self.unobserved(index, &wanted.saved.filter, wanted.peer);
                self.drop_empty_observers(index);
                self.refuse(&reply, &refusal);
            }
        }
    }

    /// Serves a GET with Observe 1. It also ends the subscription, so that no messages are kept.
    pub(super) fn cancel(
        &mut self,
        caller: &Caller,
        reply: &Reply,
        filter: Filter,
        route: Route,
    ) -> Result<(), Refusal> {
        let reply = *reply;
        let cancel = move |server: &mut Self, index: Result<usize, Refusal>| {
            let index = match index {
                Ok(index) => index,
                Err(refusal) => return server.refuse(&reply, &refusal),
            };
            // The token names the observation also after a change of the address.
            let is_meant = |peer: Peer, saved: &SavedObservation| {
                saved.filter == filter && (peer == reply.peer || saved.token == reply.token)
            };
            while let Some((position, number)) = server.find_observation(index, is_meant) {
                // The next registration is not a renewal.
                server.clients[index].observers[position].observations[number].progress.superseded.clear();
                server.remove_observation(index, position, number, None);
            }
            let is_observed = server.find_observation(index, |_, saved| saved.filter == filter).is_some();
            if let Some(connection) = server.clients[index].connection().filter(|_| !is_observed) {
                // The result only says whether the subscription existed.
                let _ = connection.unsubscribe(&filter);
            }
            server.drop_empty_observers(index);
            server.observations_changed(index);
            server.answer(&reply, Code::CONTENT);
            server.send_waiting(index);
        };
        match caller.client {
            Some(index) if route != Route::Gateway => self.when_attached(index, Box::new(cancel)),
            client => match client.or_else(|| self.anonymous.get(&reply.peer).copied()) {
                Some(index) if self.clients[index].observers.is_empty() => self.answer(&reply, Code::CONTENT),
                Some(index) => cancel(self, Ok(index)),
                None => self.answer(&reply, Code::CONTENT),
            },
        }
        Ok(())
    }

    /// The positions of an observer and of its observation.
    pub(super) fn find_observation(
        &self,
        index: usize,
        is_meant: impl Fn(Peer, &SavedObservation) -> bool,
    ) -> Option<(usize, usize)> {
        self.clients[index].observers.iter().enumerate().find_map(|(position, observer)| {
            Some((position, observer.observations.iter().position(|it| is_meant(observer.peer, &it.saved))?))
        })
    }

    /// Removes an observation. Its message that is on its way returns to the session. The observer stays, even without
    /// observations.
    pub(super) fn remove_observation(&mut self, index: usize, position: usize, number: usize, tell: Option<&Refusal>) {
        self.abandon_paused(index, position, number);
        let client = &mut self.clients[index];
        let observer = &mut client.observers[position];
        let Observation { saved, progress, .. } = observer.observations.remove(number);
        client.ended.push(progress);
        if let Some(refusal) = tell {
            self.sender.send_end(index, observer, saved.token, refusal);
        }
        let on_its_way = observer.delivery.as_ref().and_then(|delivery| delivery.notification.as_ref());
        if on_its_way.is_some_and(|notification| notification.observation.filter == saved.filter) {
            self.abandon_delivery(index, position);
        }
    }

    /// An endpoint no longer observes a filter, although the client has not cancelled it.
    pub(super) fn unobserved(&self, index: usize, filter: &Filter, peer: Peer) {
        match self.clients[index].connection() {
            _ if self.find_observation(index, |_, saved| saved.filter == *filter).is_some() => {}
            // Over TCP the subscription has QoS 0, so the session would drop these messages while their senders count
            // them as delivered.
            Some(connection) if peer.transport.is_reliable() => drop(connection.unsubscribe(filter)),
            _ => self.stop_commands(index, filter),
        }
    }

    pub(super) fn drop_empty_observers(&mut self, index: usize) {
        while let Some(position) = self.clients[index].observers.iter().position(|it| it.observations.is_empty()) {
            self.end_observer(index, position, None);
        }
    }

    /// Removes an observer with all its observations.
    pub(super) fn end_observer(&mut self, index: usize, position: usize, tell: Option<&Refusal>) {
        self.abandon_delivery(index, position);
        for number in 0..self.clients[index].observers[position].observations.len() {
            self.abandon_paused(index, position, number);
        }
        let observer = self.clients[index].observers.remove(position);
        for Observation { saved, .. } in &observer.observations {
            // The program may be reusing the token at its new address or node, and would take this for the end of that
            // observation.
            let is_ambiguous =
                |refusal: &Refusal| refusal.kind == RefusalKind::Replaced && observer.peer.transport == Transport::Udp;
            if let Some(refusal) = tell.filter(|refusal| !is_ambiguous(refusal)) {
                self.sender.send_end(index, &observer, saved.token, refusal);
            }
            self.unobserved(index, &saved.filter, observer.peer);
        }
        self.clients[index].ended.extend(observer.observations.into_iter().map(|it| it.progress));
        self.observations_changed(index);
    }

    pub(super) fn end_observers(&mut self, index: usize, tell: Option<&Refusal>) {
        while let Some(last) = self.clients[index].observers.len().checked_sub(1) {
            self.end_observer(index, last, tell);
        }
    }
}
