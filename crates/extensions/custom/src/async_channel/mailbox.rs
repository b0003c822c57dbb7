//! Everything that waits for the handlers of one channel. The worker, the channel's task and the clones of its `Client`
//! share it.

use std::{
    collections::VecDeque,
    sync::atomic::{AtomicUsize, Ordering},
    task::{Poll, Waker},
};

use parking_lot::Mutex;

use crate::{
    Error, Event, Payload,
    channel::PendingReply,
    subscriptions::{EventQueue, SubscriptionSet},
};

/// Beyond this size of queued events, the client gets `busy`. Their number is limited by the channel's pending replies.
const WAITING_BYTES_MAX: usize = 16 << 20;

/// While the node is short of job slots, a channel may queue only this many events, so that a few clients cannot starve
/// the others.
const EVENTS_MAX_WHEN_CROWDED: usize = 8;

/// After pushing this many bytes, a channel reads no topics until its socket has caught up. Their updates are conflated
/// in the meantime.
const UNFLUSHED_BYTES_MAX: usize = 4_096;

/// The usual size of a frame without its payload.
const FRAME_BYTES: usize = 48;

const NEEDS_ASYNC: &str = "only an AsyncChannel can subscribe; accept the join with Joined::new_async";

pub(crate) struct Mailbox {
    state: Mutex<State>,
    unflushed_bytes: AtomicUsize,
}

enum State {
    Open(Box<Queues>),
    /// The channel has no task.
    Disabled,
}

struct Queues {
    phase: Phase,
    /// Set when the program has closed the channel. It ends after the running handler and the queued broadcasts.
    is_closing: bool,
    from_client: VecDeque<ClientEvent>,
    waiting_bytes: usize,
    topics: SubscriptionSet,
    /// The broadcasts on the channel's own topic. They are collected during the join, because the channel may turn out
    /// to intercept them.
    broadcasts: Option<Box<EventQueue>>,
    /// The source of events that was polled last. The sources take turns.
    turn: usize,
    task: Option<Waker>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Phase {
    Joining,
    Running,
    /// The client has left. Its last events are still handled.
    Left,
}

/// An event that a client has sent.
pub(crate) struct ClientEvent {
    pub(crate) name: String,
    pub(crate) payload: Payload,
    pub(crate) reply: PendingReply,
}

/// The next work of a channel.
pub(super) enum Input {
    In(Box<ClientEvent>),
    Info(Result<Event, Error>),
    Out(Event),
    End,
}

impl Mailbox {
    pub(crate) fn new(broadcasts: EventQueue) -> Self {
        let queues = Queues {
            phase: Phase::Joining,
            is_closing: false,
            from_client: VecDeque::new(),
            waiting_bytes: 0,
            topics: SubscriptionSet::default(),
            broadcasts: Some(Box::new(broadcasts)),
            turn: 0,
            task: None,
        };
        Self { state: Mutex::new(State::Open(Box::new(queues))), unflushed_bytes: AtomicUsize::new(0) }
    }

    /// Called when the join is accepted with an `AsyncChannel`.
    pub(super) fn start(&self, intercepts: bool) {
        self.change(|queues| {
            queues.phase = Phase::Running;
            queues.broadcasts.take_if(|_| !intercepts);
        });
    }

    /// Called when the join is accepted with a plain `Channel`, which needs no mailbox. Fails if the join function has
    /// subscribed to a topic.
    pub(crate) fn disable(&self) -> Result<(), Error> {
        match std::mem::replace(&mut *self.state.lock(), State::Disabled) {
            State::Open(queues) if !queues.topics.is_empty() => Err(NEEDS_ASYNC.into()),
            _ => Ok(()),
        }
    }

    /// Asks the task to end the channel. `false` if none runs.
    pub(crate) fn close(&self) -> bool {
        let close = |queues: &mut Queues| {
            if queues.phase != Phase::Joining {
                queues.is_closing = true;
                queues.broadcasts.iter_mut().for_each(|broadcasts| broadcasts.close());
            }
            queues.is_closing
        };
        self.change(close) == Some(true)
    }

    /// Ends all subscriptions. The task ends after the waiting events of the client.
    pub(crate) fn leave(&self) {
        self.change(|queues| queues.phase = Phase::Left);
        self.unsubscribe_all();
    }

    pub(super) fn unsubscribe_all(&self) {
        // They are dropped outside of the lock.
        self.change(|queues| (std::mem::take(&mut queues.topics), queues.broadcasts.take()));
    }

    /// Drops the events that no task will handle, and returns their number.
    pub(super) fn clear(&self) -> usize {
        self.change(|queues| std::mem::take(&mut queues.from_client).len()).unwrap_or(0)
    }

    /// Queues an event, or refuses it with `busy`.
    pub(super) fn send(&self, event: ClientEvent, is_node_crowded: bool) {
        self.change(|queues| {
            if queues.waiting_bytes > WAITING_BYTES_MAX
                || (is_node_crowded && queues.from_client.len() >= EVENTS_MAX_WHEN_CROWDED)
            {
                return event.reply.refuse(&Error::busy("too many events wait for a custom channel"));
            }
            queues.waiting_bytes += event.bytes();
            queues.from_client.push_back(event);
        });
    }

    pub(crate) fn with_topics<T>(&self, change: impl FnOnce(&mut SubscriptionSet) -> T) -> Result<T, Error> {
        match &mut *self.state.lock() {
            State::Open(queues) if queues.phase == Phase::Left => Err(Error::gone()),
            State::Open(queues) => Ok(change(&mut queues.topics)),
            State::Disabled => Err(NEEDS_ASYNC.into()),
        }
    }

    /// Counts a push with a payload of this size.
    pub(crate) fn pushed(&self, bytes: usize) {
        self.unflushed_bytes.fetch_add(bytes + FRAME_BYTES, Ordering::Relaxed);
    }

    /// Whether the channel must wait for its socket now. The count then begins again.
    pub(super) fn needs_flush(&self) -> bool {
        let reset = |bytes| (bytes > UNFLUSHED_BYTES_MAX).then_some(0);
        self.unflushed_bytes.try_update(Ordering::Relaxed, Ordering::Relaxed, reset).is_ok()
    }

    pub(super) fn poll_next(&self, task: &Waker, reads_topics: bool) -> Poll<Input> {
        match &mut *self.state.lock() {
            State::Open(queues) => queues.poll_next(task, reads_topics),
            State::Disabled => Poll::Ready(Input::End),
        }
    }

    fn change<T>(&self, change: impl FnOnce(&mut Queues) -> T) -> Option<T> {
        let mut state = self.state.lock();
        let State::Open(queues) = &mut *state else { return None };
        let changed = change(queues);
        let task = queues.task.take();
        drop(state);
        if let Some(task) = task {
            task.wake();
        }
        Some(changed)
    }
}

impl Queues {
    fn poll_next(&mut self, task: &Waker, reads_topics: bool) -> Poll<Input> {
        const SOURCES: usize = 3;
        if self.is_closing || (self.phase == Phase::Left && self.from_client.is_empty()) {
            return Poll::Ready(match self.broadcasts.as_mut().map(|broadcasts| broadcasts.poll_next(task)) {
                Some(Poll::Ready(event)) => Input::Out(event),
                _ => Input::End,
            });
        }
        for _ in 0..SOURCES {
            self.turn = (self.turn + 1) % SOURCES;
            let input = match (self.turn, &mut self.broadcasts) {
                (0, _) => self.poll_client(),
                (1, _) if reads_topics => self.topics.poll_next(task).map(Input::Info),
                (2, Some(broadcasts)) if reads_topics => broadcasts.poll_next(task).map(Input::Out),
                _ => continue,
            };
            if input.is_ready() {
                return input;
            }
        }
        self.task.get_or_insert_with(|| task.clone());
        Poll::Pending
    }

    fn poll_client(&mut self) -> Poll<Input> {
        let Some(event) = self.from_client.pop_front() else { return Poll::Pending };
        self.waiting_bytes -= event.bytes();
        if self.from_client.is_empty() {
            self.from_client = VecDeque::new();
        }
        Poll::Ready(Input::In(Box::new(event)))
    }
}

impl ClientEvent {
    fn bytes(&self) -> usize {
        self.name.len() + self.payload.bytes().len()
    }
}
