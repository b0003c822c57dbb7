//! The task that calls the handlers of a channel.

use std::{future::poll_fn, sync::Arc};

use futures_util::FutureExt as _;
use tokio::{sync::oneshot, task::JoinHandle};

use super::{AsyncChannel, ClientEvent, mailbox::Input};
use crate::{Client, CustomFuture, Error, error::GONE, function::Function, tasks::JOBS_MAX};

/// A type-erased channel whose task has not started yet.
pub(crate) struct NewTask {
    pub(crate) intercepts: bool,
    run: Box<dyn FnOnce(Runner) -> CustomFuture<()> + Send>,
}

/// A running task, as the worker of its socket sees it.
pub(crate) struct ChannelTask {
    pub(super) handle: JoinHandle<()>,
    /// Whether the client has sent any event.
    pub(super) has_events: bool,
}

struct Runner {
    client: Client,
    function: Arc<Function>,
    /// Set while the socket is behind.
    flush: Option<oneshot::Receiver<()>>,
}

impl NewTask {
    pub(crate) fn new<C: AsyncChannel>(channel: C) -> Self {
        Self { intercepts: !C::INTERCEPT.is_empty(), run: Box::new(|runner| Box::pin(runner.run(channel))) }
    }

    pub(crate) fn start(self, client: &Client, function: Arc<Function>) -> ChannelTask {
        client.mailbox.start(self.intercepts);
        let work = (self.run)(Runner { client: client.clone(), function: Arc::clone(&function), flush: None });
        let channel = client.handle.clone();
        let handle = client.code.spawn(async move {
            if function.run(work).await.is_err() {
                channel.interrupt();
            }
        });
        ChannelTask { handle, has_events: false }
    }
}

impl ChannelTask {
    pub(crate) fn send(&mut self, client: &Client, event: ClientEvent) {
        self.has_events = true;
        client.mailbox.send(event, client.code.job_permits.available_permits() < JOBS_MAX / 2);
    }
}

impl Runner {
    async fn run<C: AsyncChannel>(mut self, mut channel: C) -> Result<(), Error> {
        loop {
            let handled = match self.next().await {
                Input::In(event) => {
                    // An idle channel does not need the memory of this future.
                    let answer = Box::pin(channel.handle_in(&event.name, &event.payload, &self.client)).await;
                    event.reply.answer(answer, &self.client, &self.function);
                    Ok(())
                }
                Input::Info(Ok(event)) => channel.handle_info(&event, &self.client).await,
                Input::Info(Err(error)) => Err(error),
                Input::Out(event) if event.is_missed() => {
                    self.interrupt();
                    Ok(())
                }
                Input::Out(event) if C::INTERCEPT.contains(&event.name()) => {
                    channel.handle_out(&event, &self.client).await
                }
                Input::Out(event) => self.client.push(event.name(), event.payload()),
                Input::End => {
                    self.client.stop();
                    return Ok(());
                }
            };
            if let Err(error) = handled {
                self.failed(&error);
            }
        }
    }

    async fn next(&mut self) -> Input {
        // A busy channel must not keep the others from its thread.
        tokio::task::consume_budget().await;
        poll_fn(|context| {
            if self.flush.is_none() && (self.client.mailbox.needs_flush() || self.client.handle.is_behind()) {
                self.flush = Some(self.client.handle.flush());
            }
            self.flush.take_if(|flush| flush.poll_unpin(context).is_ready());
            self.client.mailbox.poll_next(context.waker(), self.flush.is_none())
        })
        .await
    }

    fn failed(&self, error: &Error) {
        if error.code() != GONE || !self.client.handle.is_gone() {
            self.function.failed(error);
        }
        self.interrupt();
    }

    /// Makes the client join again, because it may have missed a message.
    fn interrupt(&self) {
        self.client.handle.interrupt();
        self.client.mailbox.unsubscribe_all();
    }
}
