//! Channels whose handlers can wait. Each one is a task on the threads of custom code, with a [mailbox].

mod leaving;
mod mailbox;
mod task;

pub(super) use self::{
    leaving::LeavingChannels,
    mailbox::{ClientEvent, Mailbox},
    task::{ChannelTask, NewTask},
};
use super::{Client, Error, Event, Payload, Reply};

/// One client on one topic, like the process of a channel in Phoenix. Its fields are the data of this client.
///
/// Write the handlers that you need as `async fn`. **One handler runs at a time**, and it may wait, for example for a
/// database. That delays only this channel. After a panic, only this channel ends, and its client joins again.
///
/// When the client leaves, the channel has a minute to handle the events that it has sent before. Then the channel is
/// dropped.
pub trait AsyncChannel: Send + 'static {
    /// The broadcasts that go to [`handle_out`](Self::handle_out), by the names of their events. Without any, all
    /// clients share one frame.
    const INTERCEPT: &'static [&'static str] = &[];

    /// Handles an event of the client. The next one waits until this returns, so their order stays. If 1,024 wait,
    /// further ones get `busy`.
    ///
    /// # Errors
    /// An error becomes an error reply, and the channel continues. The default refuses each event.
    fn handle_in(
        &mut self,
        event: &str,
        payload: &Payload,
        client: &Client,
    ) -> impl Future<Output = Result<Reply, Error>> + Send {
        let _ = (event, payload, client);
        async { Err(Error::refused("unhandled event")) }
    }

    /// Handles an event of a topic that the channel has [subscribed](Client::subscribe) to. The default pushes it to
    /// the client.
    ///
    /// # Errors
    /// An error is reported and ends the channel. Its client joins again.
    fn handle_info(&mut self, event: &Event, client: &Client) -> impl Future<Output = Result<(), Error>> + Send {
        async { client.push(event.name(), event.payload()) }
    }

    /// Handles a broadcast on the channel's own topic, **if [`INTERCEPT`](Self::INTERCEPT) names it**. The client gets
    /// only the pushes of this handler.
    ///
    /// # Errors
    /// An error is reported and ends the channel. Its client joins again.
    fn handle_out(&mut self, event: &Event, client: &Client) -> impl Future<Output = Result<(), Error>> + Send {
        async { client.push(event.name(), event.payload()) }
    }
}
