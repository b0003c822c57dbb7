//! Serves a watchlist as a Phoenix channel. The channel edits the list, and a task sends its events as fast as the
//! client reads them.

mod sender;

use std::sync::Arc;

use parking_lot::Mutex;
use serde::{Deserialize, de::DeserializeOwned};
use tickwire_access::{gate, gate::SocketWatchlists};
use tickwire_channels::{
    Channel, Context, Flow, JoinRequest, Joined, Joining, Kind, Refusal, Status, channel::reason_payload,
};
use tickwire_pubsub::Payload;
use tickwire_runtime::telemetry;
use tickwire_topics::{
    reading::{params::read_json, refuse},
    watchlist::{Options, Pace, Watchlist, WatchlistError, Watchlists, admit},
};
use tickwire_workers::{Backlogs, Recipient};
use tokio::sync::watch;

use self::sender::Sender;
use super::reading::UNHANDLED;

#[derive(Debug)]
pub struct WatchlistKind {
    pub lists: Arc<Watchlists>,
    pub backlogs: Arc<Backlogs>,
}

#[derive(Deserialize)]
#[serde(expecting = "an object of parameters")]
struct JoinParams {
    #[serde(default)]
    symbols: Vec<String>,
    #[serde(default)]
    fields: Vec<String>,
    max_rate: Option<String>,
    #[serde(default)]
    clock: bool,
}

#[derive(Deserialize)]
#[serde(expecting = "an object with symbols")]
struct Edit {
    symbols: Vec<String>,
}

struct WatchlistChannel {
    list: Arc<Mutex<Watchlist>>,
    of_socket: Arc<SocketWatchlists>,
    /// Wakes the task. Dropping it ends the task.
    edits: watch::Sender<()>,
}

impl Kind for WatchlistKind {
    fn join(&self, request: JoinRequest) -> Joining {
        self.open(request).into()
    }
}

impl WatchlistKind {
    fn open(&self, JoinRequest { params, socket, handle, .. }: JoinRequest) -> Result<Joined, Refusal> {
        let owner = gate::owner(&socket).ok_or_else(|| Refusal::reason("unauthorized"))?;
        let example = r#"{"symbols": ["IBM"], "fields": ["bid", "ask"], "max_rate": "250ms"}"#;
        let JoinParams { symbols, fields, max_rate, clock } = parse(&params, example)?;
        let options = Options::read(fields.iter().map(String::as_str), max_rate.as_deref(), self.lists.field_names());
        let options = options.map_err(refusal)?;
        let options = options.with_delay(self.lists.settings.load().has_delays);
        let reply = Payload::Json(options.reply().into());
        let list = Arc::new(Mutex::new(Watchlist::new(&self.lists, options, owner.principal())));
        let (edits, edited) = watch::channel(());
        let channel = WatchlistChannel { list: Arc::clone(&list), of_socket: owner.watchlists(), edits };
        channel.add(&symbols).map_err(refusal)?;

        let changes = [edited, channel.of_socket.renewals.subscribe(), self.lists.settings.reloads()];
        let pace =
            Pace::new(&self.backlogs, Recipient::of_socket(socket.peer, owner.principal().user().cloned()), clock);
        let sender = Sender { list, pace, has_clock: clock, socket, channel: handle };
        self.lists.spawn(sender.run(changes));
        Ok(Joined::new(channel).reply(reply).without_broadcasts())
    }
}

impl WatchlistChannel {
    fn add(&self, symbols: &[String]) -> Result<(), WatchlistError> {
        self.list.lock().add(symbols.iter().map(String::as_str), |count| admit(&mut self.of_socket.usage.lock(), count))
    }

    fn remove(&self, symbols: &[String]) {
        let count = self.list.lock().remove(symbols.iter().map(String::as_str));
        self.of_socket.usage.lock().rows -= count;
    }

    fn edit(&self, event: &str, payload: &Payload) -> Result<(), Refusal> {
        let symbols = || parse::<Edit>(payload, r#"{"symbols": ["IBM"]}"#).map(|edit| edit.symbols);
        match event {
            "add" => self.add(&symbols()?).map_err(refusal)?,
            "remove" => self.remove(&symbols()?),
            _ => return Err(Refusal(reason_payload(UNHANDLED))),
        }
        self.edits.send_replace(());
        Ok(())
    }
}

impl Channel for WatchlistChannel {
    fn handle(&mut self, event: &str, payload: &Payload, context: &mut Context<'_>) -> Flow {
        match self.edit(event, payload) {
            Ok(()) => context.reply(Status::Ok, Payload::empty()),
            Err(Refusal(response)) => context.reply(Status::Error, response),
        }
        Flow::Continue
    }
}

impl Drop for WatchlistChannel {
    fn drop(&mut self) {
        let count = self.list.lock().symbol_count();
        self.of_socket.usage.lock().rows -= count;
    }
}

fn refusal(error: WatchlistError) -> Refusal {
    telemetry::refused(error.code(), "a request for a watchlist is refused", &error);
    refuse(error.code(), &error.to_string())
}

fn parse<T: DeserializeOwned>(payload: &Payload, example: &str) -> Result<T, Refusal> {
    read_json(payload.bytes(), example).map_err(|error| refusal(WatchlistError::Invalid(error)))
}
