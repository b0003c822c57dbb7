//! The dialogue on one connection: the login, the subscriptions, and then the records.

use std::fmt::Display;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tickwire_quotes::Rejection;
use tickwire_timing::unstable::ThrottleByCode;
use tokio::time::Instant;
use tokio_tungstenite::tungstenite::{self, http::StatusCode};

use super::IsOpen;
use super::activity::Activity;
use super::venue::{SymbolGroup, Venue};
use crate::connection::{Burst, Disconnect, Protocol};
use crate::metrics::count_bad_input;
use crate::profile::{Event, Reader};
use crate::supervisor::Reporter;

/// The answers to a handshake that a quick second attempt makes worse.
const REFUSALS: [StatusCode; 3] = [StatusCode::UNAUTHORIZED, StatusCode::FORBIDDEN, StatusCode::TOO_MANY_REQUESTS];
/// The most characters of a venue's text in the log and the status.
const SHOWN_CHARS_MAX: usize = 200;
/// If the venue changes its format, there can be thousands of bad messages a second.
const LOG_EVERY: Duration = Duration::from_secs(10);

type Listener<'a> = &'a mut (dyn FnMut(&[u8]) + Send);

pub(super) struct Session<'a> {
    group: &'a SymbolGroup,
    reader: Reader,
    login: Login,
    report: Report<'a>,
    is_open: &'a IsOpen,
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
    pub(super) fn new(
        venue: &'a Venue,
        group: &'a SymbolGroup,
        reporter: &'a Reporter,
        activity: &'a Mutex<Activity>,
        is_open: &'a IsOpen,
    ) -> Self {
        let report = Report { venue, reporter, activity, log_limit: ThrottleByCode::new(LOG_EVERY) };
        Self { group, reader: new_reader(venue, group), login: Login::Done, report, is_open, listener: None }
    }

    pub(super) fn with_listener(self, listener: Listener<'a>) -> Self {
        Self { listener: Some(listener), ..self }
    }
}

/// Trades before a connection are missing, also before the first one: another node may have run the feed until now.
fn new_reader(venue: &Venue, group: &SymbolGroup) -> Reader {
    let mut reader = Reader::new(Arc::clone(&venue.profile), group.symbols.iter().cloned());
    reader.mark_gap();
    reader
}

impl Protocol for Session<'_> {
    fn begin(&mut self) -> Vec<String> {
        let SymbolGroup { symbols, login, subscriptions, .. } = self.group;
        let venue = self.report.venue;
        self.reader = new_reader(venue, self.group);
        self.report.activity.lock().await_data(symbols.iter().map(|(_, symbol)| symbol));
        if venue.profile.awaits_login() {
            self.login = Login::Awaited;
            return login.iter().cloned().collect();
        }
        let has_login = login.is_some() || venue.has_secrets();
        self.login = if has_login { Login::Unconfirmed(None) } else { Login::Done };
        login.iter().chain(subscriptions).cloned().collect()
    }

    fn read_text(&mut self, message: &[u8], burst: &mut Burst) {
        let Self { group, reader, login, report, listener, .. } = self;
        if let Some(listener) = listener {
            listener(message);
        }
        burst.has_sign = true;
        let now = Instant::now();
        reader.read(message, &mut |event| match event {
            Event::Record { rule, quote } => {
                if matches!(login, Login::Unconfirmed(_)) {
                    *login = Login::Done;
                }
                report.activity.lock().note_record(rule, quote.symbol(), now);
                burst.quotes.push(quote);
            }
            Event::LoggedIn if *login == Login::Awaited => {
                *login = Login::Done;
                burst.requests.clone_from(&group.subscriptions);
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
            Event::LoggedIn | Event::Ignored => {}
        });
    }

    fn read_binary(&mut self, message: &[u8], burst: &mut Burst) {
        self.read_text(message, burst);
    }

    fn note_loss(&mut self) {
        self.reader.mark_gap();
    }

    fn awaits_login(&self) -> bool {
        self.login == Login::Awaited
    }

    fn is_established(&self) -> bool {
        matches!(self.login, Login::Done | Login::Unconfirmed(None))
    }

    fn expects_quotes(&self) -> bool {
        self.group.symbols.iter().any(|(_, symbol)| (self.is_open)(symbol))
    }

    fn explain(&mut self, ended: Disconnect) -> Disconnect {
        match (std::mem::replace(&mut self.login, Login::Done), &ended) {
            (Login::Awaited, Disconnect::Closed(detail)) => {
                Disconnect::Refused(format!("closed during the login{detail}"))
            }
            (Login::Unconfirmed(Some(error)), _) => Disconnect::Refused(error),
            (_, Disconnect::Connect(error)) if is_refusal(error) => Disconnect::Refused(error.to_string()),
            _ => ended,
        }
    }

    fn redact(&self, text: &str) -> String {
        self.report.venue.secrets.redact(text)
    }
}

fn is_refusal(error: &tungstenite::Error) -> bool {
    matches!(error, tungstenite::Error::Http(response) if REFUSALS.contains(&response.status()))
}

/// Counts and logs bad input and errors of the venue. The venue can repeat a secret in any of them.
struct Report<'a> {
    venue: &'a Venue,
    reporter: &'a Reporter,
    activity: &'a Mutex<Activity>,
    log_limit: ThrottleByCode,
}

impl Report<'_> {
    /// Returns the text that may be shown.
    fn venue_error(&self, text: &str) -> String {
        let error = shorten(&self.venue.secrets.redact(text));
        if let Some(suppressed) = self.count("venue_error") {
            tracing::warn!(feed = &*self.reporter.name(), error, suppressed, "the venue reports an error");
        }
        self.reporter.set_error(Some(error.clone()));
        error
    }

    /// No mask finds a secret that is cut, packed or escaped in an unusual way. So a feed with secrets quotes no bad input.
    fn quotable<T>(&self, input: T) -> Option<T> {
        (!self.venue.has_secrets()).then_some(input)
    }

    fn refuse_record(&self, rule: usize, rejection: &Rejection, message: &[u8]) {
        let rule = self.venue.profile.rule_names().nth(rule).unwrap_or_default();
        let cause = self.quotable(rejection).map_or_else(|| rejection.code().to_owned(), ToString::to_string);
        self.refuse("record", &format_args!("{rule}: {cause}"), message);
    }

    fn refuse(&self, reason: &'static str, problem: &dyn Display, message: &[u8]) {
        self.activity.lock().refused += 1;
        self.bad_input(reason, problem, message);
    }

    fn bad_input(&self, reason: &'static str, problem: &dyn Display, message: &[u8]) {
        let Some(suppressed) = self.count(reason) else { return };
        let text = self.quotable(message).map(|message| shorten(&String::from_utf8_lossy(message)));
        tracing::warn!(feed = &*self.reporter.name(), reason, %problem, text, suppressed, "feed skips a message");
    }

    /// If a line may be logged, returns the number of lines that were left out.
    fn count(&self, reason: &'static str) -> Option<u64> {
        count_bad_input(&self.reporter.name(), reason);
        self.log_limit.pass(reason, Instant::now().into_std())
    }
}

fn shorten(text: &str) -> String {
    text.chars().take(SHOWN_CHARS_MAX).collect()
}
