//! The results of hooks.

use bytes::Bytes;
use tickwire_pubsub::{Pattern, Payload};
use tickwire_quotes::{FieldNames, Quote, Symbol};

use crate::{
    Call, QuoteValue,
    failure::shown,
    json::{self, Members},
};

/// The most patterns from `rights`. Each socket keeps them in memory, and each join is compared with all of them.
const PATTERNS_MAX: usize = 1_024;

/// The longest reason of a refusal.
const REASON_BYTES_MAX: usize = 1_024;

/// The result of a call.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Answer {
    /// The hook has no result, or `derive` has no quote.
    Nothing,
    /// `join` accepts, perhaps with a value for the reply. `message` accepts, perhaps with another payload.
    Accept(Option<Payload>),
    /// `join` or `message` refuses with this reason.
    Refuse(String),
    /// The topics that `rights` allows.
    Rights(Vec<Pattern>),
    /// The quote of `derive`, as a JSON object with its symbol.
    Quote(Bytes),
}

impl Answer {
    /// Checks the values that a hook has returned.
    pub(crate) fn read(call: &Call, values: Vec<Payload>, names: &FieldNames) -> Result<Self, String> {
        let mut values = values.into_iter().map(|value| Some(value).filter(|value| !json::is_null(value)));
        let first = values.next().flatten();
        let second = values.next().flatten();
        match call {
            Call::Rights { .. } => rights(first),
            Call::Join { .. } | Call::Message { .. } => match first.as_ref().map(|first| &**first.bytes()) {
                Some(b"true") => Ok(Self::Accept(second.map(|value| accepted(call, &value)))),
                Some(b"false") => refusal(second),
                _ => Err(format!("{} must return true, or false and a reason", call.hook().name())),
            },
            Call::Derive { symbol, inputs } => {
                first.map_or(Ok(Self::Nothing), |quote| derived(symbol, inputs, &quote, names))
            }
            _ => Ok(Self::Nothing),
        }
    }

    /// Appends the list of the returned values.
    pub(crate) fn write(&self, out: &mut Vec<u8>) {
        out.push(b'[');
        match self {
            Self::Nothing => {}
            Self::Accept(None) => out.extend_from_slice(b"true"),
            Self::Accept(Some(payload)) => {
                out.extend_from_slice(b"true,");
                json::write_payload(out, payload);
            }
            Self::Refuse(reason) => {
                out.extend_from_slice(b"false,");
                json::write(out, reason);
            }
            Self::Rights(patterns) => json::write(out, &patterns.iter().map(Pattern::to_string).collect::<Vec<_>>()),
            Self::Quote(quote) => out.extend_from_slice(quote),
        }
        out.push(b']');
    }
}

/// The payload that replaces a message. A binary message stays binary if the hook returns a string, or the value that
/// it received.
fn accepted(call: &Call, value: &Payload) -> Payload {
    let Call::Message { payload: sent @ Payload::Binary(_), .. } = call else {
        return Payload::Json(json::json_of(value));
    };
    let mut as_json = Vec::new();
    json::write_payload(&mut as_json, sent);
    match value {
        Payload::Json(json) if *json == as_json => sent.clone(),
        Payload::Json(json) if !json.starts_with(b"\"") => value.clone(),
        _ => Payload::Binary(json::bytes_of(value)),
    }
}

fn refusal(reason: Option<Payload>) -> Result<Answer, String> {
    let Some(reason) = reason else { return Ok(Answer::Refuse("refused".to_owned())) };
    let reason = json::text_of(&reason).filter(|reason| reason.len() <= REASON_BYTES_MAX);
    reason
        .map(Answer::Refuse)
        .ok_or(format!("the reason of a refusal must be a string of up to {REASON_BYTES_MAX} bytes"))
}

fn rights(list: Option<Payload>) -> Result<Answer, String> {
    let texts = match list.as_ref().map(|list| &**list.bytes()) {
        // Luau has one form for an empty list and an empty object.
        Some(b"{}") => Some(Vec::new()),
        list => list.and_then(|list| serde_json::from_slice::<Vec<String>>(list).ok()),
    };
    let texts = texts.ok_or("the hook `rights` must return a list of topic patterns, such as ticker:*")?;
    if texts.len() > PATTERNS_MAX {
        return Err(format!(
            "the hook `rights` returned {} patterns, but at most {PATTERNS_MAX} are allowed",
            texts.len()
        ));
    }

    let parse = |text: &String| {
        Pattern::parse_strict(text)
            .map_err(|error| format!("the pattern {:?} from the hook `rights` {error}", shown(text)))
    };
    texts.iter().map(parse).collect::<Result<_, _>>().map(Answer::Rights)
}

fn derived(symbol: &Symbol, inputs: &[QuoteValue], quote: &Payload, names: &FieldNames) -> Result<Answer, String> {
    const FIELDS: [&str; 7] = ["bid", "ask", "bid_size", "ask_size", "last", "last_size", "ts"];
    let expected = || format!("the value of {symbol} must be nil, or a table with some of {}", FIELDS.join(", "));
    let Members(members) = serde_json::from_slice(quote.bytes()).map_err(|_| expected())?;

    let mut out = b"{\"symbol\":".to_vec();
    json::write(&mut out, symbol.as_str());
    // A script may return one of its inputs.
    let is_of_input = |name: &str| ["symbol", "high", "low", "seq", "n"].contains(&name);
    for (name, value) in members.iter().filter(|(name, _)| !is_of_input(name)) {
        if !FIELDS.contains(&&**name) {
            return Err(format!("{}, but it has {:?}", expected(), shown(name)));
        }
        out.extend_from_slice(format!(",\"{name}\":{value}").as_bytes());
    }
    out.push(b'}');

    let quote =
        decode_quote(&out, names).map_err(|cause| format!("the value of {symbol} is not a valid quote: {cause}"))?;
    // The formula has copied a side that an input lacks.
    let is_one_sided = quote.sides().is_some_and(|sides| sides.bid.is_some() != sides.ask.is_some());
    if is_one_sided && inputs.iter().any(QuoteValue::has_only_last) {
        return Err(format!("the value of {symbol} has only one side"));
    }
    Ok(Answer::Quote(out.into()))
}

/// Decodes one quote as the API does.
pub(crate) fn decode_quote(json: &[u8], names: &FieldNames) -> Result<Quote, String> {
    let batch = names.decode_json(json, 1).map_err(|error| error.to_string())?;

    let quote = batch.quotes().next().cloned();
    quote.ok_or_else(|| batch.rejected().iter().map(|rejected| rejected.rejection.to_string()).collect())
}
