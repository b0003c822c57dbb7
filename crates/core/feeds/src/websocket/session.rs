//! The dialogue on one connection: the login, the subscriptions, and then the records.

use tokio::time::Instant;
use tokio_tungstenite::tungstenite::http::StatusCode;

use super::IsOpen;
use super::repairs::{BookWatch, RequestLog, is_shallow};
use super::report::Report;
use super::venue::{SymbolGroup, Venue};
use crate::books::FeedBooks;
use crate::connection::{Burst, Disconnect, Protocol};
use crate::profile::{Event, Reader};

/// The answers to a handshake with a wrong login.
const REFUSALS: [StatusCode; 2] = [StatusCode::UNAUTHORIZED, StatusCode::FORBIDDEN];

/// Gets each event with the number of its message.
type Listener<'a> = &'a mut (dyn FnMut(u64, &Event<'_>) + Send);

pub(super) struct Session<'a> {
    reader: &'a mut Reader,
    dialogue: Dialogue<'a>,
    is_open: &'a IsOpen,
    /// One for each symbol of the group.
    watches: Vec<BookWatch>,
}

/// Acts on the events of the reader.
struct Dialogue<'a> {
    group: &'a SymbolGroup,
    login: Login,
    requests: RequestLog,
    messages: u64,
    report: Report<'a>,
    listener: Option<Listener<'a>>,
}

#[derive(Debug, PartialEq, Eq)]
enum Login {
    /// The subscriptions wait for the venue's consent.
    Awaited,
    /// The profile knows no consent, so only a record shows it. The text is the last error of the venue.
    Unconfirmed(Option<String>),
    Done,
}

impl<'a> Session<'a> {
    pub(super) fn new(group: &'a SymbolGroup, reader: &'a mut Reader, report: Report<'a>, is_open: &'a IsOpen) -> Self {
        let dialogue = Dialogue {
            group,
            login: Login::Done,
            requests: RequestLog::default(),
            messages: 0,
            report,
            listener: None,
        };
        let watches = group.symbols.iter().map(|_| BookWatch::new(Instant::now())).collect();
        Self { reader, dialogue, is_open, watches }
    }

    pub(super) fn with_listener(mut self, listener: Listener<'a>) -> Self {
        self.dialogue.listener = Some(listener);
        self
    }

    fn check_books(&mut self, now: Instant, burst: &mut Burst) {
        let venue = self.dialogue.report.venue;
        let group = self.dialogue.group;
        for ((name, symbol), watch) in group.symbols.iter().zip(&mut self.watches) {
            // A venue may send snapshots rarely.
            if venue.profile.has_deltas() {
                watch.observe_moves(self.reader.moves(name), now);
            }
            let books = &mut self.reader.books;
            let book = books.copies.book(symbol);
            watch.observe(book, books.counts(symbol), now);
            let reason = if watch.is_crossed_too_long(now) && venue.profile.has_deltas() {
                "book_crossed"
            } else if book.is_some_and(is_shallow) {
                "book_shallow"
            } else if book.is_some()
                && (watch.is_frozen() || (watch.silence(now) >= venue.mute_after && (self.is_open)(symbol)))
            {
                "book_mute"
            } else {
                continue;
            };
            self.dialogue.handle(books.invalidate(symbol, reason, Vec::new()), &[], burst);
        }
    }

    /// Asks for the snapshot of the book that has waited longest.
    fn repair_book(&mut self, now: Instant, burst: &mut Burst) {
        let Dialogue { group, requests, report, .. } = &mut self.dialogue;
        let Venue { profile, secrets, .. } = report.venue;
        let due = self.watches.iter().enumerate().filter_map(|(index, watch)| Some((watch.due_since(now)?, index)));
        let Some((_, index)) = due.min() else { return };
        let messages = profile.resubscription(&group.symbols[index].0, secrets, requests.queued + 1);
        if messages.is_empty() && profile.has_deltas() {
            self.watches[index].note_reconnect(now);
            burst.end = Some(Disconnect::Repair);
        } else if requests.in_last_hour(now) + messages.len() <= profile.limits.requests_per_hour {
            self.watches[index].note_repair(now);
            requests.queued += messages.len();
            burst.requests.extend(messages);
        }
    }
}

impl Dialogue<'_> {
    fn begin(&mut self) -> Vec<String> {
        let SymbolGroup { symbols, login, .. } = self.group;
        let subscriptions = self.subscriptions();
        let venue = self.report.venue;
        self.requests = RequestLog::default();
        self.requests.queued = usize::from(login.is_some()) + subscriptions.len();
        self.report.activity.lock().await_data(symbols.iter().map(|(_, symbol)| symbol));
        if venue.profile.awaits_login() {
            self.login = Login::Awaited;
            return login.iter().cloned().collect();
        }
        let has_login = login.is_some() || venue.has_secrets();
        self.login = if has_login { Login::Unconfirmed(None) } else { Login::Done };
        login.iter().cloned().chain(subscriptions).collect()
    }

    /// They can contain the present time.
    fn subscriptions(&self) -> Vec<String> {
        let Venue { profile, secrets, .. } = self.report.venue;
        let names: Vec<_> = self.group.symbols.iter().map(|(name, _)| name.clone()).collect();
        profile.subscriptions_at(&names, secrets, crate::unix_us())
    }

    fn handle(&mut self, event: Event<'_>, message: &[u8], burst: &mut Burst) {
        let Self { login, messages, report, listener, .. } = self;
        if let Some(listener) = listener {
            listener(*messages, &event);
        }
        match event {
            Event::Record { rule, quote } => {
                if matches!(login, Login::Unconfirmed(_)) {
                    *login = Login::Done;
                }
                report.activity.lock().note_record(rule, quote.symbol(), Instant::now());
                burst.quotes.push(quote);
            }
            Event::LoggedIn if *login == Login::Awaited => {
                *login = Login::Done;
                burst.requests = self.subscriptions();
            }
            Event::Error(text) => {
                let text = report.venue_error(text);
                match login {
                    Login::Awaited => burst.end = Some(Disconnect::Refused(text)),
                    Login::Unconfirmed(error) => *error = Some(text),
                    Login::Done => {}
                }
            }
            Event::Reply(text) => burst.replies.push(text),
            Event::Rejected { rule, rejection } => report.refuse_record(rule, &rejection, message),
            Event::Malformed(problem) => {
                report.refuse("message", &report.quotable(problem).unwrap_or("malformed JSON"), message)
            }
            Event::Unmatched(text) => report.bad_input("unmatched", &"no rule of the profile matches", text.as_bytes()),
            Event::Stale { symbol, reason, records } => {
                report.stale_book(&symbol, reason);
                burst.quotes.extend(records);
            }
            Event::LoggedIn | Event::Ignored | Event::NoSnapshot => {}
        }
    }
}

impl Protocol for Session<'_> {
    fn begin(&mut self) -> Vec<String> {
        self.reader.restart();
        // Trades are also missing before the first connection: another node may have run the feed until now.
        self.reader.mark_gap();
        self.watches.iter_mut().for_each(|watch| watch.restart(Instant::now()));
        self.dialogue.begin()
    }

    fn read_text(&mut self, message: &[u8], burst: &mut Burst) {
        burst.has_sign = true;
        self.dialogue.messages += 1;
        self.reader.read(message, crate::unix_us(), &mut |event| self.dialogue.handle(event, message, burst));
    }

    fn read_binary(&mut self, message: &[u8], burst: &mut Burst) {
        self.read_text(message, burst);
    }

    fn books(&mut self) -> Option<&mut FeedBooks> {
        self.dialogue.report.venue.profile.has_books().then_some(&mut self.reader.books.copies)
    }

    fn tick(&mut self, burst: &mut Burst) {
        let now = Instant::now();
        self.check_books(now, burst);
        // One repair at a time keeps the outbox bounded.
        if !self.dialogue.requests.has_waiting() {
            self.repair_book(now, burst);
        }
    }

    fn note_request_sent(&mut self) {
        self.dialogue.requests.note_sent(Instant::now());
    }

    fn note_loss(&mut self) {
        self.reader.mark_gap();
    }

    fn awaits_login(&self) -> bool {
        self.dialogue.login == Login::Awaited
    }

    fn is_established(&self) -> bool {
        matches!(self.dialogue.login, Login::Done | Login::Unconfirmed(None))
    }

    fn expects_quotes(&self) -> bool {
        self.dialogue.group.symbols.iter().any(|(_, symbol)| (self.is_open)(symbol))
    }

    fn explain(&mut self, ended: Disconnect) -> Disconnect {
        match (std::mem::replace(&mut self.dialogue.login, Login::Done), &ended) {
            (Login::Awaited, Disconnect::Closed(detail)) => {
                Disconnect::Refused(format!("closed during the login{detail}"))
            }
            (Login::Unconfirmed(Some(error)), _) => Disconnect::Refused(error),
            _ => ended.refused_by(&REFUSALS),
        }
    }

    fn redact(&self, text: &str) -> String {
        self.dialogue.report.venue.secrets.redact(text)
    }
}
