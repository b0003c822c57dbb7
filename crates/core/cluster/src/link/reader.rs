//! The receiving end of a link.

use std::{
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use bytes::Bytes;
use futures_util::FutureExt as _;
use prost::Message as _;
use tickwire_proto::mesh::v1::{Notice, Packet, Route, RouteStep, Run, Unserved};
use tickwire_pubsub::{Lane, Part, RequestError};
use tokio::{
    runtime::Handle,
    sync::{OwnedSemaphorePermit, Semaphore, mpsc},
    task::JoinSet,
    time::Instant,
};
use tonic::Streaming;

use super::{Link, LinkEnd};
use crate::{
    delay::{DelayDetector, is_overdue},
    forwarding,
    heartbeat::SilenceDetector,
    indirect,
    membership_task::Event,
    mesh::TaskContext,
    outbox::Kind,
    wire,
};

/// Requests of one peer that are served at the same time.
const REQUESTS_MAX: usize = 16_384;

/// After so much work, a reader lets other tasks run. The one that sends its answers and heartbeats often waits for the same thread.
const TURN: Duration = Duration::from_millis(2);

/// A task that the reader wakes runs on the same thread, and only when the reader yields. A publisher's answer should
/// not wait there for a run of this size, which takes a few tenths of a millisecond.
const LARGE_RUN_BYTES: usize = 8 << 10;

/// With fewer threads, the connection and the reader of a busy link use all of them already.
const INGEST_TASK_THREADS_MIN: usize = 3;

/// A smaller run, of about 30 quotes, costs less than waking another thread.
const INGEST_TASK_BYTES_MIN: usize = 2 << 10;

/// When the ingest task has this many runs, the reader waits. So a backlog stays in the sender's lane, which has the limit and the metric.
const INGEST_TASK_RUNS_MAX: u8 = 16;

/// What a task has done since it last let others run.
#[derive(Default)]
struct Turn {
    worked: Duration,
    /// Whether it has answered forwarded quotes, or has received such an answer.
    has_answer: bool,
}

impl Turn {
    async fn worked_since(&mut self, began: Instant) {
        self.worked += began.elapsed();
        if self.worked >= TURN {
            self.end().await;
        }
    }

    /// Lets an answer go ahead of a large run.
    async fn begin_run(&mut self, run: &Run, bytes: usize) {
        if self.has_answer && bytes >= LARGE_RUN_BYTES {
            self.end().await;
        }
        self.has_answer |= run.lane == wire::lane_number(Lane::Ingest);
    }

    async fn end(&mut self) {
        *self = Self::default();
        tokio::task::yield_now().await;
    }
}

/// A second task for [`Lane::Ingest`]. It stamps large batches on another core, while the reader answers joins and delivers updates.
struct IngestTask {
    runs: mpsc::Sender<(Run, OwnedSemaphorePermit)>,
    /// A run keeps its permit until it is handled.
    room: Arc<Semaphore>,
}

impl IngestTask {
    fn spawn(reader: Reader, tasks: &mut JoinSet<LinkEnd>) -> Self {
        let (runs, mut waiting) = mpsc::channel(INGEST_TASK_RUNS_MAX.into());
        tasks.spawn(async move {
            let mut turn = Turn::default();
            while let Some((run, _permit)) = waiting.recv().await {
                let began = Instant::now();
                if let Err(end) = reader.deliver(&reader.link, run).await {
                    return end;
                }
                turn.worked_since(began).await;
            }
            // The reader has ended, and reports why.
            std::future::pending().await
        });
        Self { runs, room: Arc::new(Semaphore::new(INGEST_TASK_RUNS_MAX.into())) }
    }

    /// A small run must not overtake the large ones of its lane.
    fn takes(&self, run: &Run, bytes: usize) -> bool {
        run.lane == wire::lane_number(Lane::Ingest)
            && (bytes >= INGEST_TASK_BYTES_MIN || self.room.available_permits() < INGEST_TASK_RUNS_MAX.into())
    }

    /// Waits until all runs are handled. The last ones of a peer that leaves can be its handovers.
    async fn finish(&self) {
        let _all = self.room.acquire_many(INGEST_TASK_RUNS_MAX.into()).await;
    }

    async fn push(&self, run: Run) {
        if let Ok(permit) = Arc::clone(&self.room).acquire_owned().await {
            // This fails only if the task has ended the link.
            let _ = self.runs.send((run, permit)).await;
        }
    }
}

/// Starts the tasks that read one stream of a link. The first one that returns ends the link.
pub(super) fn spawn(
    context: &TaskContext,
    link: &Arc<Link>,
    is_bulk: bool,
    incoming: Streaming<Packet>,
    tasks: &mut JoinSet<LinkEnd>,
) {
    let reader = |ingest| Reader { context: context.clone(), link: Arc::clone(link), is_bulk, ingest };
    let has_threads = Handle::current().metrics().num_workers() >= INGEST_TASK_THREADS_MIN;
    let ingest = (!is_bulk && has_threads).then(|| IngestTask::spawn(reader(None), tasks));
    tasks.spawn(reader(ingest).run(incoming));
}

/// Receives the messages of one stream.
struct Reader {
    context: TaskContext,
    link: Arc<Link>,
    is_bulk: bool,
    ingest: Option<IngestTask>,
}

impl Reader {
    async fn run(self, incoming: Streaming<Packet>) -> LinkEnd {
        let end = self.read(incoming).await;
        if let Some(task) = &self.ingest {
            task.finish().await;
        }
        end
    }

    async fn read(&self, mut incoming: Streaming<Packet>) -> LinkEnd {
        let mut turn = Turn::default();
        let mut silence = SilenceDetector::default();
        let mut delay = DelayDetector::default();
        let mut began = Instant::now();
        let mut timer = std::pin::pin!(tokio::time::sleep_until(began + silence.wait()));
        loop {
            let due = began + silence.wait();
            // The timer may fire too early, because it costs less than one that follows each packet.
            if timer.is_elapsed() || timer.deadline() > due {
                timer.as_mut().reset(due);
            }
            let received = tokio::select! {
                biased;
                received = incoming.message() => Some(received),
                () = &mut timer => None,
                () = tokio::task::yield_now(), if delay.watches_for_wait() => {
                    delay.began_waiting(self.link.elapsed_us());
                    continue;
                }
            };
            match received {
                None if timer.deadline() < due => continue,
                None if silence.waited(began.elapsed()) => return LinkEnd::HeartbeatTimeout,
                None if delay.is_too_late(self.link.elapsed_us()) => return LinkEnd::Late,
                None => {}
                Some(Err(status)) => return LinkEnd::Peer(status.message().to_owned()),
                Some(Ok(None)) => return LinkEnd::Peer("the peer has closed the connection".to_owned()),
                Some(Ok(Some(packet))) => {
                    silence.heard(&packet);
                    if !self.is_bulk
                        && let Err(end) = self.check_delay(&mut delay, &packet)
                    {
                        return end;
                    }
                    if let Err(end) = self.receive(packet, &mut turn).await {
                        return end;
                    }
                }
            }
            began = Instant::now();
        }
    }

    /// Notes the delay of a packet, and fails if the link must end.
    fn check_delay(&self, detector: &mut DelayDetector, packet: &Packet) -> Result<(), LinkEnd> {
        let now_us = self.link.elapsed_us();
        let delay = detector.heard(packet, now_us, self.context.mesh.lag.lock().at(Instant::now()));
        self.link.delay_ms.store(delay.as_millis().try_into().unwrap_or(u64::MAX), Ordering::Relaxed);

        if is_overdue(delay, self.context.inbound.stale_after()) {
            return Err(LinkEnd::Overdue);
        }
        if detector.is_too_late(now_us) { Err(LinkEnd::Late) } else { Ok(()) }
    }

    async fn receive(&self, packet: Packet, turn: &mut Turn) -> Result<(), LinkEnd> {
        if packet.ping > 0 {
            self.link.outbox(self.is_bulk).pong(packet.ping);
        }
        if packet.pong > 0 && !self.is_bulk {
            let round_trip = self.link.elapsed_us().saturating_sub(packet.pong).max(1);
            self.link.round_trip.store(round_trip, Ordering::Relaxed);
        }
        for mut run in packet.runs {
            let bytes: usize = run.messages.iter().map(Bytes::len).sum();
            self.link.received.fetch_add(bytes as u64, Ordering::Relaxed);
            turn.begin_run(&run, bytes).await;

            let began = Instant::now();
            match (run.route.take(), &self.ingest) {
                (Some(route), _) => self.receive_routed(route, run).await?,
                (None, Some(task)) if task.takes(&run, bytes) => task.push(run).await,
                (None, _) => self.deliver(&self.link, run).await?,
            }
            turn.worked_since(began).await;
        }
        Ok(())
    }

    /// Takes a run of an indirect link, or forwards it if this is the third node.
    async fn receive_routed(&self, route: Route, mut run: Run) -> Result<(), LinkEnd> {
        let (Some(origin), Some(target)) = (&route.origin, &route.target) else { return Ok(()) };
        let mesh = &self.context.mesh;
        if wire::read_node(target) != mesh.config.node {
            forwarding::forward(mesh, &self.link, route, run);
            return Ok(());
        }
        let origin = wire::read_node(origin);
        if route.step() != RouteStep::Unspecified {
            let hello = run.messages.pop().unwrap_or_default();
            indirect::handle_step(&self.context, &self.link, &route, &origin, hello);
            return Ok(());
        }
        // Messages of a link that has ended are lost with it.
        let Some(session) = mesh.sessions.find(&origin, route.session) else { return Ok(()) };
        let Some(_delivery) = session.begin_delivery().await else { return Ok(()) };
        let delivered = self.deliver(&session.link, run).await;
        if let Err(LinkEnd::ProtocolViolation(cause)) = delivered {
            tracing::error!(peer = %session.link, cause, "indirect link ended: protocol violation by the peer");
            session.link.cancel.cancel();
            return Ok(());
        }
        delivered
    }

    /// Passes a run to the part of this node that it is for. `link` is the one of the node that sent it.
    async fn deliver(&self, link: &Arc<Link>, run: Run) -> Result<(), LinkEnd> {
        if run.answer > 0 {
            complete_request(link, run);
            return Ok(());
        }
        if run.part == wire::MESH_PART {
            return self.receive_notices(link, run).await;
        }
        let Some(lane) = wire::lane(run.lane) else {
            wire::count_skipped("lane", run.messages.len());
            return Ok(());
        };
        let peer = &link.peer.node;
        match wire::part(run.part) {
            Some(part) if run.request > 0 => self.serve_request(link, lane, part, run),
            Some(part) => {
                let taken = self.context.inbound.messages(peer, lane, part, &run.messages);
                taken.map_err(|violation| LinkEnd::ProtocolViolation(violation.to_string()))?;
            }
            None => {
                wire::count_skipped("part", run.messages.len());
                if run.request > 0 {
                    link.answer(lane, run.part, Kind::Unserved(run.request, Unserved::Unknown), Bytes::new());
                }
            }
        }
        Ok(())
    }

    fn serve_request(&self, link: &Arc<Link>, lane: Lane, part: Part, mut run: Run) {
        let (number, part_number) = (run.request, run.part);
        if link.active_requests.load(Ordering::Relaxed) >= REQUESTS_MAX as u64 {
            return link.answer(lane, part_number, Kind::Unserved(number, Unserved::Busy), Bytes::new());
        }
        let body = run.messages.pop().unwrap_or_default();
        let mut answer = self.context.inbound.request(&link.peer.node, lane, part, body);
        // The market has done its work by now. Its answer needs no task, and shares a packet with the updates of forwarded quotes.
        if part == Part::Market
            && let Some(body) = (&mut answer).now_or_never()
        {
            return link.answer(lane, part_number, Kind::Answer(number), body);
        }
        link.active_requests.fetch_add(1, Ordering::Relaxed);
        let link = Arc::clone(link);
        // The request is served to its end even if the link breaks, because it may be half done.
        self.context.tasks.spawn(self.context.cancel.clone().run_until_cancelled_owned(async move {
            let served = ServedRequest(link);
            let body = answer.await;
            served.0.answer(lane, part_number, Kind::Answer(number), body);
        }));
    }

    async fn receive_notices(&self, link: &Link, run: Run) -> Result<(), LinkEnd> {
        for message in run.messages {
            let notice = Notice::decode(message).map_err(|error| LinkEnd::ProtocolViolation(error.to_string()))?;
            let event = Event::Notice { from: link.peer.node.clone(), notice };
            if self.context.events.send(event).await.is_err() {
                return Err(LinkEnd::Local);
            }
        }
        if run.request > 0 {
            link.answer(Lane::Control, wire::MESH_PART, Kind::Answer(run.request), Bytes::new());
        }
        Ok(())
    }
}

/// Passes an answer to the caller.
fn complete_request(link: &Link, mut run: Run) {
    // The caller may have given up.
    let Some(waiting) = link.requests.lock().remove(&run.answer) else { return };
    let answer = match run.unserved() {
        _ if run.unserved == 0 => Ok(run.messages.pop().unwrap_or_default()),
        Unserved::Busy => Err(RequestError::Full),
        Unserved::Unspecified | Unserved::Unknown => Err(RequestError::Unreachable),
    };
    let _ = waiting.send(answer);
}

/// Counts as an active request until it is dropped.
struct ServedRequest(Arc<Link>);

impl Drop for ServedRequest {
    fn drop(&mut self) {
        self.0.active_requests.fetch_sub(1, Ordering::Relaxed);
    }
}
