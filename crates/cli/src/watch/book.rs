//! An order book as the text of a ladder, independent of the terminal.

use serde::Deserialize;
use tickwire_client::{Event, Payload};
use tickwire_quotes::Amount;

use super::TopicEvent;

pub(super) const PREFIX: &str = "book:";

/// The levels on each side, if the topic names no depth.
const DEFAULT_DEPTH: usize = 20;

/// The reply to a join, or an event `book`.
#[derive(Debug, Deserialize)]
struct View {
    bids: Vec<(Price, Number)>,
    asks: Vec<(Price, Number)>,
    status: String,
    reason: Option<String>,
    source: Option<String>,
    #[serde(default)]
    crossed: bool,
    #[serde(default)]
    incomplete: bool,
}

/// A number without the zeros at its end. That of a group can be too large for a `Decimal`.
#[derive(Debug, Deserialize)]
#[serde(try_from = "String")]
struct Number(Amount);

impl TryFrom<String> for Number {
    type Error = &'static str;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        let (whole, fraction) = text.split_once('.').unwrap_or((&text, ""));
        let fraction = fraction.trim_end_matches('0');
        let part = |digits: &str, places: usize| match digits {
            "" => Some(Amount::ZERO),
            _ => Amount::from_parts(digits.parse().ok()?, u8::try_from(places).ok()?),
        };
        let (whole, fraction) = part(whole, 0).zip(part(fraction, fraction.len())).ok_or("not a decimal")?;
        Ok(Self(whole + fraction))
    }
}

/// A price without the zeros at its end.
#[derive(Debug, Deserialize)]
#[serde(try_from = "String")]
struct Price {
    is_negative: bool,
    magnitude: Amount,
}

impl TryFrom<String> for Price {
    type Error = &'static str;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        let unsigned = text.strip_prefix('-');
        let Number(magnitude) = unsigned.unwrap_or(&text).to_owned().try_into()?;
        Ok(Self { is_negative: unsigned.is_some(), magnitude })
    }
}

impl Price {
    fn with_places(&self, places: u8) -> String {
        format!("{}{}", if self.is_negative { "-" } else { "" }, with_places(self.magnitude, places))
    }

    /// `None` if the other price is the higher one.
    fn above(&self, other: &Self) -> Option<Amount> {
        match (self.is_negative, other.is_negative) {
            (false, false) => self.magnitude.checked_sub(other.magnitude),
            (false, true) => Some(self.magnitude + other.magnitude),
            (true, true) => other.magnitude.checked_sub(self.magnitude),
            (true, false) => None,
        }
    }
}

/// One line of a ladder.
#[derive(Debug)]
pub(super) struct Level {
    /// The price, the size, and the total size from the best price to this one.
    pub(super) cells: [String; 3],
    /// The rounded total, for the length of the bar.
    pub(super) total: f64,
}

/// One topic of a book. Its places and widths only grow, so that the columns stand still.
#[derive(Debug)]
pub(super) struct Book {
    pub(super) name: String,
    pub(super) depth: usize,
    /// The best level of each side is its first.
    pub(super) bids: Vec<Level>,
    pub(super) asks: Vec<Level>,
    pub(super) widths: [usize; 3],
    view: View,
    is_grouped: bool,
    price_places: u8,
    size_places: u8,
    /// Why the view is no longer that of the server.
    interruption: Option<&'static str>,
}

impl Book {
    /// `None` if the topic is not a book. Only the reply tells this, because a room can have the same name.
    pub(super) fn new(topic: &str, reply: &Payload) -> Option<Self> {
        let mut parts = topic.strip_prefix(PREFIX)?.split('@');
        let symbol = parts.next()?;
        let depth = parts.next().and_then(|depth| depth.parse::<u8>().ok());
        let step = parts.next();
        let mut book = Self {
            name: step.map_or_else(|| symbol.to_owned(), |step| format!("{symbol} by {step}")),
            depth: depth.map_or(DEFAULT_DEPTH, usize::from),
            bids: Vec::new(),
            asks: Vec::new(),
            widths: [0; 3],
            view: serde_json::from_slice(reply.bytes()).ok()?,
            is_grouped: step.is_some(),
            price_places: 0,
            size_places: 0,
            interruption: None,
        };
        book.format_levels();
        Some(book)
    }

    /// Applies a message. Returns whether it contained a view.
    pub(super) fn apply(&mut self, seen: TopicEvent) -> bool {
        self.interruption = match seen {
            TopicEvent::Joined(payload) | TopicEvent::Channel(Event::Rejoined(payload)) => self.read(&payload).err(),
            TopicEvent::Channel(Event::Message { event, payload }) if event == "book" => self.read(&payload).err(),
            TopicEvent::Channel(Event::Interrupted(_)) => Some("offline"),
            TopicEvent::Channel(Event::Ended) => Some("closed by the server"),
            _ => return false,
        };
        self.interruption.is_none()
    }

    fn read(&mut self, payload: &Payload) -> Result<(), &'static str> {
        self.view = serde_json::from_slice(payload.bytes()).map_err(|_| "stale: unreadable message")?;
        self.format_levels();
        Ok(())
    }

    fn format_levels(&mut self) {
        for (price, Number(size)) in self.view.bids.iter().chain(&self.view.asks) {
            self.price_places = self.price_places.max(price.magnitude.scale());
            self.size_places = self.size_places.max(size.scale());
        }
        self.bids = self.format_side(&self.view.bids);
        self.asks = self.format_side(&self.view.asks);
        for level in self.bids.iter().chain(&self.asks) {
            for (width, cell) in self.widths.iter_mut().zip(&level.cells) {
                *width = cell.len().max(*width);
            }
        }
    }

    fn format_side(&self, side: &[(Price, Number)]) -> Vec<Level> {
        let mut sum = Amount::ZERO;
        let levels = side.iter().map(|(price, Number(size))| {
            sum = sum + *size;
            let total = with_places(sum, self.size_places);
            Level {
                total: total.parse().unwrap_or_default(),
                cells: [price.with_places(self.price_places), with_places(*size, self.size_places), total],
            }
        });
        levels.collect()
    }

    /// Whether the levels are current.
    pub(super) fn is_live(&self) -> bool {
        self.interruption.is_none() && self.view.status == "ok"
    }

    /// Whether the server has no book of this symbol.
    pub(super) fn is_missing(&self) -> bool {
        self.view.reason.as_deref() == Some("no_book")
    }

    pub(super) fn state(&self) -> &'static str {
        self.interruption.unwrap_or(match self.view.reason.as_deref() {
            _ if self.is_live() && self.view.source.as_deref() == Some("simulated") => "simulated",
            _ if self.is_live() => "live",
            Some("no_book") => "no book",
            Some("gap") => "stale: updates lost",
            Some("source") => "stale: source lost",
            Some("silent") => "stale: no updates",
            Some("late") => "stale: source is late",
            Some("unreachable") => "stale: node unreachable",
            _ => "stale",
        })
    }

    /// The flags of the view.
    pub(super) fn warnings(&self) -> impl Iterator<Item = &'static str> {
        [self.view.crossed.then_some("crossed"), self.view.incomplete.then_some("incomplete")].into_iter().flatten()
    }

    /// The spread with its label. Groups are rounded outwards, so they give only its upper bound.
    pub(super) fn spread(&self) -> Option<String> {
        let (bid, _) = self.view.bids.first()?;
        let (ask, _) = self.view.asks.first()?;
        let spread = ask.above(bid).filter(|_| !self.view.crossed)?;
        let bound = if self.is_grouped { "≤ " } else { "" };
        Some(format!("spread {bound}{}", with_places(spread, self.price_places)))
    }
}

/// Writes a number with at least this many digits after the point.
fn with_places(number: Amount, places: u8) -> String {
    (number + Amount::from_parts(0, places).unwrap_or(Amount::ZERO)).to_string()
}

#[cfg(test)]
pub(super) mod tests {
    use serde_json::{Value, json};
    use tickwire_client::Interruption;

    use super::*;

    /// A live view with two levels on each side, and with these fields replaced.
    pub(in crate::watch) fn view(changes: Value) -> Payload {
        let mut view = json!({
            "bids": [["99.50", "0.1"], ["99", "0.2"]], "asks": [["100", "0.30"], ["101", "0.9"]], "status": "ok",
        });
        view.as_object_mut().unwrap().extend(changes.as_object().unwrap().clone());
        Payload::Json(view.to_string().into())
    }

    #[test]
    fn totals_are_exact_beyond_the_size_of_a_decimal() {
        let bids = json!([["2", "5000000000000000000000"], ["1", "0.000000000000000001"]]);
        let book = Book::new("book:A", &view(json!({"bids": bids}))).unwrap();
        assert_eq!(book.bids[1].cells[2], "5000000000000000000000.000000000000000001");
    }

    #[test]
    fn room_with_the_name_of_a_book_is_not_a_book() {
        assert!(Book::new("book:42", &Payload::Json("{}".into())).is_none());
        assert!(Book::new("room:42", &view(json!({}))).is_none());
    }

    #[test]
    fn groups_give_an_upper_bound_of_the_spread() {
        let book = Book::new("book:HK:5@10@0.5", &view(json!({}))).unwrap();
        assert_eq!((book.name.as_str(), book.depth), ("HK:5 by 0.5", 10));
        assert_eq!(book.spread().unwrap(), "spread ≤ 0.5");
    }

    #[test]
    fn book_is_live_only_while_the_server_says_so() {
        let mut book = Book::new("book:A", &view(json!({}))).unwrap();
        let message = |changes| Event::Message { event: "book".to_owned(), payload: view(changes) };
        for (event, state) in [
            (message(json!({"status": "stale", "reason": "gap"})), "stale: updates lost"),
            (message(json!({"status": "stale", "reason": "new"})), "stale"),
            (message(json!({})), "live"),
            (Event::Interrupted(Interruption::Crashed), "offline"),
            (Event::Rejoined(view(json!({}))), "live"),
            (message(json!({"bids": [["x", "1"]]})), "stale: unreadable message"),
            (Event::Ended, "closed by the server"),
        ] {
            book.apply(TopicEvent::Channel(event));
            assert_eq!((book.state(), book.is_live(), book.bids.len()), (state, state == "live", 2));
        }
    }
}
