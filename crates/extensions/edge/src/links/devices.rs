//! Routes commands to the devices at edge locations. The core cluster keeps no list of these devices, and instead asks
//! the locations whose keys allow the device.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use bytes::Bytes;
use futures_util::future::{BoxFuture, join_all};
use tickwire_broker::{CommandOutcome, EdgeDevices, is_device_name, time_left};
use tickwire_config::edge::is_listed;
use tickwire_market::Moment;
use tickwire_pubsub::{NodeId, requests::Handlers};

use super::{EdgeLinks, Link};
use crate::wire::{EdgeDeviceAnswer, EdgeDeviceRequest};

/// How much longer another core node may take to respond than the edge node that it asks.
const NODE_GRACE: Duration = Duration::from_secs(1);

/// How long an edge node may take to respond after the deadline of a command.
const LINK_GRACE: Duration = Duration::from_secs(2);

impl EdgeLinks {
    /// Answers the requests of other nodes.
    pub(crate) fn register(self: &Arc<Self>, handlers: &mut Handlers) {
        let links = Arc::clone(self);
        handlers.serve(move |_, request| Arc::clone(&links).ask_own_links(request));
    }

    /// The links behind which a device may be, newest first. An older one may be dead without this node knowing it.
    fn links_of(&self, device: Option<&str>) -> Vec<Arc<Link>> {
        let settings = self.devices.settings();
        let may_have = |link: &Arc<Link>| {
            let devices = settings.config.edge_keys.get(&*link.location).map_or(&[][..], |key| &key.devices);
            let is_alive = link.active_since.get().is_some() && !link.is_silent();
            is_alive
                && link.hello.has_devices
                && device.map_or(!devices.is_empty(), |device| is_listed(devices, device))
        };
        let mut links: Vec<_> = self.all().into_iter().filter(may_have).collect();
        links.sort_by_key(|link| std::cmp::Reverse(link.active_since.get().copied()));
        links
    }

    async fn ask_own_links(self: Arc<Self>, request: EdgeDeviceRequest) -> EdgeDeviceAnswer {
        let mut answer = EdgeDeviceAnswer::default();
        match &request {
            EdgeDeviceRequest::Find(device) => {
                answer.linked_for =
                    self.links_of(Some(device)).first().and_then(|link| Some(link.active_since.get()?.elapsed()));
            }
            EdgeDeviceRequest::Command { device, deadline, .. } => {
                answer.outcome = Some(CommandOutcome::Unreachable);
                for link in self.links_of(Some(device)) {
                    let request = expiring(request.clone(), &link);
                    let outcome = link.ask(&request, *deadline + LINK_GRACE).await.and_then(|answer| answer.outcome);
                    let limit = self.devices.limits.packet_bytes;
                    let outcome = outcome.filter(|outcome| match outcome {
                        CommandOutcome::Replied(reply) if reply.len() > limit => {
                            tickwire_runtime::telemetry::refused(
                                "message_too_big",
                                "reply of an edge location refused",
                                &link.location,
                            );
                            false
                        }
                        _ => true,
                    });
                    answer.outcome = Some(outcome.unwrap_or(CommandOutcome::Timeout));
                    if answer.outcome != Some(CommandOutcome::Offline) {
                        break;
                    }
                }
            }
            EdgeDeviceRequest::List => {
                let links = self.links_of(None);
                let settings = self.devices.settings();
                let lists = join_all(links.iter().map(|link| link.ask(&request, LINK_GRACE))).await;
                for (link, list) in links.iter().zip(lists) {
                    let is_of_location = |device: &String| {
                        is_device_name(device)
                            && settings
                                .config
                                .edge_keys
                                .get(&*link.location)
                                .is_some_and(|key| is_listed(&key.devices, device))
                    };
                    answer.devices.extend(list.into_iter().flat_map(|list| list.devices).filter(is_of_location));
                }
            }
        }
        answer
    }

    async fn ask_all(
        self: &Arc<Self>,
        request: EdgeDeviceRequest,
        deadline: Duration,
    ) -> Vec<(NodeId, EdgeDeviceAnswer)> {
        let own = Box::pin(Arc::clone(self).ask_own_links(request.clone()));
        let answers = self.node.peers.ask_all(&request, own, deadline).await;
        answers.into_iter().filter_map(|answer| Some((answer.node, answer.answer.ok()?))).collect()
    }

    async fn send_command(
        self: Arc<Self>,
        device: String,
        command: EdgeDeviceRequest,
        deadline: Duration,
    ) -> CommandOutcome {
        if !self.devices.settings().config.edge_keys.values().any(|key| is_listed(&key.devices, &device)) {
            return CommandOutcome::Offline;
        }
        let found = self.ask_all(EdgeDeviceRequest::Find(device), NODE_GRACE).await;
        let mut nodes: Vec<_> =
            found.into_iter().filter_map(|(node, answer)| Some((answer.linked_for?, node))).collect();
        nodes.sort();
        let peers = &self.node.peers;
        let mut outcome = CommandOutcome::Unreachable;
        for (_, node) in nodes {
            let mut command = command.clone();
            let answer = match node == *peers.local() {
                true => Ok(Arc::clone(&self).ask_own_links(command).await),
                false => {
                    if let EdgeDeviceRequest::Command { awaited_until_us, .. } = &mut command {
                        *awaited_until_us = Some(Moment::now().after(deadline + NODE_GRACE).unix_us);
                    }
                    peers.ask(&node, &command, deadline + LINK_GRACE + NODE_GRACE).await
                }
            };
            outcome = match answer {
                Ok(answer) => answer.outcome.unwrap_or(CommandOutcome::Timeout),
                Err(error) if error.may_have_arrived() => CommandOutcome::Timeout,
                Err(_) => CommandOutcome::Unreachable,
            };
            if !matches!(outcome, CommandOutcome::Offline | CommandOutcome::Unreachable) {
                break;
            }
        }
        outcome
    }
}

/// Sets the time at which a command expires, by the clock of the edge node, because the link can delay it for any time.
fn expiring(mut command: EdgeDeviceRequest, link: &Link) -> EdgeDeviceRequest {
    if let EdgeDeviceRequest::Command { deadline, expires_at, awaited_until_us, .. } = &mut command {
        *deadline = time_left(*deadline, awaited_until_us.take(), Moment::now().unix_us);
        // The heartbeat has taken one half of the round trip, and the command takes the other one.
        let round_trip = link.heartbeat.lock().map_or(Duration::ZERO, |(heartbeat, _)| heartbeat.round_trip);
        let now = link.clock.lock().read(Instant::now());
        *expires_at = now.map(|now| now.saturating_add(round_trip.min(LINK_GRACE) + *deadline));
    }
    command
}

impl EdgeDevices for EdgeLinks {
    fn command(
        self: Arc<Self>,
        device: String,
        payload: Bytes,
        wants_reply: bool,
        deadline: Duration,
    ) -> BoxFuture<'static, CommandOutcome> {
        let command = EdgeDeviceRequest::Command {
            device: device.clone(),
            payload,
            wants_reply,
            deadline,
            expires_at: None,
            awaited_until_us: None,
        };
        Box::pin(self.send_command(device, command, deadline))
    }

    fn list(self: Arc<Self>) -> BoxFuture<'static, Vec<String>> {
        Box::pin(async move {
            if self.devices.settings().config.edge_keys.values().all(|key| key.devices.is_empty()) {
                return Vec::new();
            }
            let answers = self.ask_all(EdgeDeviceRequest::List, LINK_GRACE + NODE_GRACE).await;
            answers.into_iter().flat_map(|(_, answer)| answer.devices).collect()
        })
    }
}
