//! The task that puts all events of the mesh into one order: links, notices, gossip, discovery and ended dials. It publishes inside the
//! node which nodes are alive.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::SocketAddr,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use ::metrics::{counter, gauge};
use bytes::Bytes;
use hashbrown::HashMap;
use tickwire_faults::{Mutation, mutated};
use tickwire_proto::mesh::v1::{Notice, Refusal};
use tickwire_pubsub::{Lane, MemberState, NodeId, View, metrics::QUEUE_DEPTH, ticks_every};
use tickwire_timing::PauseDetector;
use tokio::{
    sync::{mpsc, oneshot, watch},
    time::Instant,
};

use crate::{
    dial::{self, DialOutcome},
    dial_schedule::DialSchedule,
    gossip::GossipMember,
    handshake::HandshakeError,
    indirect,
    indirect_schedule::IndirectSchedule,
    last_release::clear_links,
    link::{Link, LinkEnd},
    link_reports::LinkReports,
    membership::{Membership, NodeInfo},
    mesh::{Links, TaskContext},
    metrics,
    start_wait::{self, PeerEvidence, StartWait, WaitEnd},
    wire,
};

/// An event for the membership task.
#[derive(Debug)]
pub(crate) enum Event {
    /// A link was established. `ready` is sent once the rest of the node knows about the link, and dropped if the link is rejected.
    LinkUp { link: Arc<Link>, ready: oneshot::Sender<()> },
    /// A link has ended, and all messages received on it have been delivered.
    LinkDown { link: Arc<Link>, end: LinkEnd },
    /// A peer reports its state, its links or its shutdown.
    Notice { from: NodeId, notice: Notice },
    /// A peer was refused for its version.
    PeerTooOld { peer: NodeInfo },
    /// A connection to this address was accepted.
    PortOpen { address: SocketAddr },
    /// A node that was dialled at another address advertises this one.
    AddressAdvertised { address: SocketAddr },
    /// An attempt to dial an address has ended.
    DialEnded { address: SocketAddr, outcome: DialOutcome },
}

/// Owns the membership, the links and the dial schedule.
pub(crate) struct MembershipTask {
    context: TaskContext,
    membership: Membership,
    pauses: PauseDetector,
    schedule: DialSchedule,
    reports: LinkReports,
    indirect: IndirectSchedule,
    links: Links,
    /// New links to peers whose old link has not ended here yet. The peer noticed the failure first.
    pending: BTreeMap<NodeId, (Arc<Link>, oneshot::Sender<()>)>,
    /// The membership may have changed since it was last published. Notices arrive in large numbers while a cluster starts, so they are
    /// published together.
    has_unpublished: bool,
    /// The nodes that gossip reported as alive the last time.
    gossip_alive: BTreeSet<NodeId>,
    /// Whether discovery has answered, even if it returned no address.
    has_discovered: bool,
    /// `None` once the start no longer waits for peers.
    start_wait: Option<StartWait>,
}

impl MembershipTask {
    pub(crate) fn new(context: TaskContext) -> Self {
        let membership = Membership::new(context.mesh.node_info());
        let (schedule, links, pending) = (DialSchedule::default(), Links::new(), BTreeMap::new());
        Self {
            start_wait: Some(StartWait::new(Instant::now(), context.mesh.config.join_timeout)),
            context,
            membership,
            pauses: PauseDetector::default(),
            schedule,
            reports: LinkReports::default(),
            indirect: IndirectSchedule::default(),
            links,
            pending,
            has_unpublished: false,
            gossip_alive: BTreeSet::new(),
            has_discovered: false,
        }
    }

    /// Runs until the mesh is cancelled and the last link has ended.
    pub(crate) async fn run(
        mut self,
        mut events: mpsc::Receiver<Event>,
        mut gossip_members: watch::Receiver<Arc<Vec<GossipMember>>>,
        mut candidates: watch::Receiver<Arc<[SocketAddr]>>,
    ) {
        let mut state = self.context.mesh.state.subscribe();
        state.mark_changed();
        let [mut ticks, mut pause_checks] = [Duration::from_secs(1), start_wait::TICK].map(ticks_every);
        let cancel = self.context.cancel.clone();
        while !cancel.is_cancelled() {
            let (next_dial, next_report) = (self.schedule.next_dial(), self.reports.next());
            tokio::select! {
                () = cancel.cancelled() => {}
                Some(event) = events.recv() => self.handle(event),
                Ok(()) = state.changed() => {
                    let state = *state.borrow_and_update();
                    self.announce(state);
                }
                Ok(()) = gossip_members.changed() => {
                    let gossip_members = Arc::clone(&gossip_members.borrow_and_update());
                    self.gossip_changed(&gossip_members);
                }
                Ok(()) = candidates.changed() => {
                    let candidates = Arc::clone(&candidates.borrow_and_update());
                    self.add_discovered(&candidates);
                }
                () = tokio::time::sleep_until(next_dial.unwrap_or_else(Instant::now)), if next_dial.is_some() => self.dial_due(),
                () = tokio::time::sleep_until(next_report.unwrap_or_else(Instant::now)), if next_report.is_some() => {}
                _ = ticks.tick() => self.tick(),
                _ = pause_checks.tick() => {
                    let now = self.now();
                    self.context.mesh.lag.lock().tick(now);
                    self.open_indirect_links(now);
                    if let Some(wait) = &mut self.start_wait {
                        wait.tick(now);
                    }
                }
            }
            self.report_links();
            if self.has_unpublished && events.is_empty() {
                self.publish();
            }
            self.check_start();
        }
        self.shut_down(events).await;
    }

    /// Waits for the end of all links, because the rest of the node has to see each of them end.
    async fn shut_down(mut self, mut events: mpsc::Receiver<Event>) {
        self.pending.clear();
        while !self.links.is_empty() {
            match events.recv().await {
                Some(Event::LinkDown { link, end }) => self.link_down(&link, &end),
                Some(_) => {}
                None => break,
            }
        }
        self.finish_start();
    }

    /// The current time. If this node was paused, the rest of the node learns it before anything is concluded from the silence of other nodes.
    fn now(&mut self) -> Instant {
        let now = Instant::now();
        if let Some(paused_for) = self.pauses.check(now.into_std()) {
            tracing::warn!(?paused_for, "this node did not run for a while");
            self.membership.resumed(now);
            self.context.inbound.resumed(paused_for);
        }
        now
    }

    fn handle(&mut self, event: Event) {
        let now = self.now();
        match event {
            Event::LinkUp { link, ready } => self.link_up(link, ready),
            Event::LinkDown { link, end } => self.link_down(&link, &end),
            Event::Notice { from, notice } => self.handle_notice(&from, notice),
            Event::PeerTooOld { peer } => {
                self.membership.node_seen(now, &peer);
                self.publish();
            }
            Event::PortOpen { address } => self.schedule.port_open(address),
            Event::AddressAdvertised { address } => self.add_candidates(std::iter::once(address)),
            Event::DialEnded { address, outcome } => {
                if outcome == DialOutcome::PortClosed {
                    self.membership.port_closed(now, address);
                    self.publish();
                }
                if matches!(outcome, DialOutcome::PortClosed | DialOutcome::Failed)
                    && let Some(node) = self.membership.unlinked_at(address)
                {
                    self.indirect.direct_link_failed(now, node);
                }
                self.schedule.dial_ended(now, address, &outcome, fastrand::f64());
            }
        }
    }

    /// Dials all addresses that are due.
    fn dial_due(&mut self) {
        if self.context.mesh.is_leaving.load(Ordering::Acquire) {
            self.schedule = DialSchedule::default();
        }
        let mut due = self.schedule.due(Instant::now());
        // Nodes that start together begin with different peers.
        let first = due.partition_point(|address| *address < self.context.mesh.address);
        due.rotate_left(first);
        for address in due {
            let context = self.context.clone();
            self.context.tasks.spawn(async move {
                let outcome = dial::dial(&context, address).await;
                context.report(Event::DialEnded { address, outcome }).await;
            });
        }
    }

    fn link_up(&mut self, link: Arc<Link>, ready: oneshot::Sender<()>) {
        let now = Instant::now();
        let node = link.peer.node.clone();
        if let Some(old) = self.links.get(&node).filter(|_| !mutated(Mutation::IndirectLinkStays)) {
            // An indirect link does not replace a direct one.
            let is_worse = |other: &Link| other.is_direct() && !link.is_direct();
            if !is_worse(old) && !self.pending.get(&node).is_some_and(|(next, _)| is_worse(next)) {
                old.cancel.cancel();
                self.pending.insert(node, (link, ready));
            }
            return;
        }
        if self.membership.linked(now, &link.peer).is_err() {
            self.context.mesh.report_failure(&HandshakeError::Refused(Refusal::Incarnation), link.peer.address);
            return;
        }
        if link.is_direct() {
            self.schedule.linked(now, &link.peer);
            self.indirect.directly_linked(&node);
            self.reports.add(now, &link.peer, true);
            counter!(metrics::LINKS).increment(1);
        }
        self.links.insert(node.clone(), Arc::clone(&link));
        self.store_links();
        let others = self.links.values().filter(|other| other.is_direct() && other.peer.node != node);
        let others = others.map(|other| &other.peer);
        link.send_notice(&wire::write_links(*self.context.mesh.state.borrow(), others));
        tracing::info!(peer = %link, version = link.peer.version, "linked");
        self.publish();
        self.context.inbound.linked(&node);
        // This fails only if the link has broken, and then its end is the next event.
        let _ = ready.send(());
        self.drop_stale_links();
    }

    fn link_down(&mut self, link: &Arc<Link>, end: &LinkEnd) {
        let (now, node) = (Instant::now(), &link.peer.node);
        if !self.links.get(node).is_some_and(|known| Arc::ptr_eq(known, link)) {
            return;
        }
        self.links.remove(node);
        self.store_links();
        let is_gone = !self.membership.may_return(node);
        self.membership.unlinked(now, node);
        match link.is_direct() {
            true => self.direct_link_down(now, link, end, is_gone),
            false => tracing::info!(peer = %link, "indirect link closed"),
        }
        self.publish();
        self.context.inbound.unlinked(node);
        if let Some((link, ready)) = self.pending.remove(node) {
            self.link_up(link, ready);
        }
    }

    fn direct_link_down(&mut self, now: Instant, link: &Link, end: &LinkEnd, is_gone: bool) {
        let node = &link.peer.node;
        self.schedule.unlinked(now, &link.peer, is_gone);
        self.reports.add(now, &link.peer, false);
        if !is_gone {
            self.indirect.direct_link_failed(now, node);
        }
        for (other, route) in self.context.mesh.forwarding.unlinked(node) {
            if let Some(other) = self.links.get(&other) {
                other.send_step(route, Bytes::new());
            }
        }
        counter!(metrics::BREAKS, "reason" => end.reason()).increment(1);
        match end {
            LinkEnd::ProtocolViolation(_) | LinkEnd::Panic => {
                tracing::error!(peer = %link, cause = %end, "link lost")
            }
            _ if is_gone || *end == LinkEnd::Local => tracing::info!(peer = %link, cause = %end, "link closed"),
            _ => tracing::warn!(peer = %link, cause = %end, "link lost"),
        }
    }

    /// Makes the links available to the rest of the node.
    fn store_links(&self) {
        self.context.mesh.links.store(Arc::new(self.links.clone()));
        let indirect = self.links.values().filter(|link| !link.is_direct()).count();
        gauge!(metrics::INDIRECT_LINKS).set(indirect as f64);
    }

    /// Opens indirect links to nodes that are alive although this node cannot reach them.
    fn open_indirect_links(&mut self, now: Instant) {
        let (mesh, view) = (&self.context.mesh, self.context.mesh.view.load());
        for node in self.indirect.due(now, &view).into_iter().filter(|node| mesh.has_lower_name(node)) {
            let node_infos = mesh.node_infos.load();
            let Some((info, _)) = node_infos.iter().find(|(info, _)| info.node == node) else { continue };
            let is_safe = |link: &Link| clear_links::allows_indirect_link(&mesh.encryption, link.protection(), info);

            let peers = self.membership.peers_linked_with(&node).filter_map(|peer| self.links.get(peer));
            let able: Vec<_> = peers.filter(|link| link.is_direct() && is_safe(link)).collect();
            if let Some(through) = fastrand::choice(able) {
                self.context.tasks.spawn(indirect::open(self.context.clone(), node, Arc::clone(through)));
            }
        }
    }

    fn handle_notice(&mut self, from: &NodeId, notice: Notice) {
        if notice.goodbye {
            tracing::info!(peer = %from, "a node is shutting down");
        }
        let new_addresses = wire::read_notice(&mut self.membership, Instant::now(), from, notice);
        self.has_unpublished = true;
        if !new_addresses.is_empty() {
            self.add_candidates(new_addresses.into_iter());
            self.drop_stale_links();
            self.publish();
        }
    }

    fn announce(&mut self, state: MemberState) {
        self.membership.set_state(state);
        if let Some(gossip) = self.context.mesh.gossip() {
            gossip.set_state(state);
        }
        let notice = Notice { state: wire::write_state(state).into(), ..Notice::default() };
        self.links.values().for_each(|link| link.send_notice(&notice));
        self.publish();
    }

    /// Adds the addresses of a discovery result, which may be empty.
    fn add_discovered(&mut self, addresses: &[SocketAddr]) {
        if !std::mem::replace(&mut self.has_discovered, true)
            && let Some(wait) = &mut self.start_wait
        {
            wait.discovered(Instant::now());
        }
        self.add_candidates(addresses.iter().copied());
        self.keep_listed();
        if let Some(gossip) = self.context.mesh.gossip() {
            addresses.iter().for_each(|address| gossip.add_seed(*address));
        }
    }

    fn add_candidates(&mut self, addresses: impl Iterator<Item = SocketAddr>) {
        let others = self.without_own(addresses);
        self.schedule.add(Instant::now(), others);
    }

    /// Keeps dialling the addresses that discovery lists. If gossip is blocked, nothing else joins the parts of a cluster after a long split.
    fn keep_listed(&mut self) {
        let mesh = &self.context.mesh;
        let listed = self.without_own(mesh.discovery.listed().into_iter());
        let lists_nodes = mesh.is_listed();
        let is_single_node = |address| lists_nodes || mesh.is_advertised(address) || mesh.listens_at(address);
        self.schedule.listed(Instant::now(), &listed, is_single_node);
    }

    fn without_own(&self, addresses: impl Iterator<Item = SocketAddr>) -> Vec<SocketAddr> {
        let own = [self.context.mesh.address, self.context.mesh.node_info().address];
        addresses.filter(|address| !own.contains(address) && !address.ip().is_unspecified()).collect()
    }

    /// Takes the complete list of nodes that gossip reports as alive. Nodes without a link are dialled.
    fn gossip_changed(&mut self, gossip_members: &[GossipMember]) {
        let now = self.now();
        self.membership.gossip_changed(now, gossip_members);
        self.add_candidates(gossip_members.iter().map(|member| member.address));
        // A node that comes back is dialled at once, however long the current pause is.
        for member in gossip_members.iter().filter(|member| !self.gossip_alive.contains(&member.node)) {
            self.schedule.dial_now(now, member.address);
        }
        self.gossip_alive = gossip_members.iter().map(|member| member.node.clone()).collect();
        self.publish();
    }

    /// Tells all peers which links this node has gained or lost. They may have lost theirs.
    fn report_links(&mut self) {
        let changes = self.reports.take(Instant::now());
        for link in self.links.values().filter(|_| !changes.is_empty()) {
            let others = changes.iter().filter(|(changed, _)| changed.node != link.peer.node);
            let notice = wire::write_link_changes(others);
            if notice != Notice::default() {
                link.send_notice(&notice);
            }
        }
    }

    /// Ends links to previous incarnations of restarted nodes.
    fn drop_stale_links(&self) {
        for link in self.links.values().filter(|link| !self.membership.is_current(&link.peer.node)) {
            link.cancel.cancel();
        }
    }

    /// Publishes the membership inside the node, if it has changed.
    fn publish(&mut self) {
        self.has_unpublished = false;
        let mesh = &self.context.mesh;
        mesh.node_infos.store(Arc::new(self.membership.node_infos()));
        let view = self.membership.view();
        if view == **mesh.view.load() {
            return;
        }
        let view = Arc::new(view);
        mesh.relays.store(Arc::new(self.relays(&view)));
        mesh.goodbyes.store(Arc::new(self.membership.goodbyes()));
        let before = mesh.view.swap(Arc::clone(&view));
        for gone in before.members().iter().filter(|member| !view.is_alive(&member.node)) {
            tracing::info!(node = %gone.node, "a node is gone");
        }
        self.context.inbound.view_changed(&view);
    }

    /// The zones of the linked nodes that pass broadcasts on. A node that is not ready may end soon, or does not know its subscribers yet.
    fn relays(&self, view: &View) -> HashMap<NodeId, Arc<str>> {
        let relays = self.links.values().filter(|link| link.is_direct());
        let ready = relays
            .filter_map(|link| view.member(&link.peer.node))
            .filter(|member| member.linked && member.state == MemberState::Ready);
        ready.map(|member| (member.node.clone(), Arc::clone(&member.zone))).collect()
    }

    #[inline(never)] // `make guard` finds it by its name.
    fn tick(&mut self) {
        let now = self.now();
        self.membership.tick(now);
        self.publish();
        self.membership.expire(now);
        self.keep_listed();
        self.schedule.expire(now);
        self.context.mesh.prune_link_failures();
        self.links.values().for_each(|link| link.trim());
        for lane in Lane::ALL {
            // The fullest link counts: it loses messages, even if all other queues are empty.
            let waiting = self.links.values().map(|link| link.depth(lane)).max().unwrap_or_default();
            gauge!(QUEUE_DEPTH, "queue" => metrics::queue(lane)).set(waiting as f64);
        }
    }

    /// Ends the wait of a starting node when it is linked to its peers, or has waited long enough.
    fn check_start(&mut self) {
        let Some(wait) = &self.start_wait else { return };
        let peers = PeerEvidence {
            has_discovered: self.has_discovered,
            has_witness: self.membership.has_witness(),
            has_all_links: self.membership.has_all_links(),
            contact: self.schedule.awaited_contact(),
        };
        let Some(end) = wait.end(peers) else { return };
        if end == WaitEnd::TimedOut {
            let join_timeout = self.context.mesh.config.join_timeout;
            tracing::warn!(?join_timeout, "node starts without links to all peers");
        }
        self.finish_start();
    }

    fn finish_start(&mut self) {
        self.start_wait = None;
        self.context.mesh.has_tried_peers.send_if_modified(|has_tried_peers| !std::mem::replace(has_tried_peers, true));
    }
}
