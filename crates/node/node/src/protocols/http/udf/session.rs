//! The sessions of a symbol in the form of the protocol: `0930-1600` in the time zone of the market.

use serde_json::{Value, json};
use tickwire_calendar::{MarketHours, Session, SessionChange};

use super::resolution::{self, Unit};

/// The session of a symbol that is always traded.
pub(super) const ALWAYS: &str = "24x7";

/// Sets the members of a symbol that depend on its trading hours.
pub(super) fn describe(hours: &MarketHours, now: i64, symbol: &mut Value) {
    let (holidays, corrections): (Vec<_>, Vec<_>) =
        hours.session_changes().into_iter().partition(|change| change.sessions.is_empty());
    let holidays: Vec<_> = holidays.into_iter().map(|SessionChange { date, .. }| date).collect();
    let correction = |SessionChange { date, sessions }: &SessionChange| format!("{}:{date}", text(sessions));
    let corrections: Vec<_> = corrections.iter().map(correction).collect();
    symbol["session"] = json!(if hours.is_always_open() { ALWAYS.to_owned() } else { weekly(hours) });
    symbol["timezone"] = json!(hours.chart_time_zone(now).unwrap_or_else(|| hours.time_zone()));
    symbol["session_holidays"] = json!(holidays.join(","));
    symbol["corrections"] = json!(corrections.join(";"));
    // The library computes the other intervals from these. Its bars then begin with the session, such as at 9:30.
    let mut minutes = resolution::multipliers(Unit::Minutes);
    minutes.retain(|minutes| minutes.parse().is_ok_and(|minutes| hours.begins_with_intervals(minutes, now)));
    symbol["intraday_multipliers"] = json!(minutes);
}

/// The sessions of a week, such as `0930-1600`. Other days than Monday to Friday are listed, with 1 for Sunday:
/// `1700-1600:23456|1000-1200:7`.
fn weekly(hours: &MarketHours) -> String {
    let mut groups = Vec::<(String, String)>::new();
    for (sessions, day) in hours.weekly_sessions().iter().zip('1'..='7').filter(|(sessions, _)| !sessions.is_empty()) {
        let sessions = text(sessions);
        match groups.iter_mut().find(|(known, _)| *known == sessions) {
            Some((_, days)) => days.push(day),
            None => groups.push((sessions, day.to_string())),
        }
    }
    match &groups[..] {
        [(sessions, days)] if days == "23456" => sessions.clone(),
        _ => groups.iter().map(|(sessions, days)| format!("{sessions}:{days}")).collect::<Vec<_>>().join("|"),
    }
}

fn text(sessions: &[Session]) -> String {
    let time = |minutes: u32| format!("{:02}{:02}", minutes / 60, minutes % 60);
    let session = |session: &Session| format!("{}-{}", time(session.start), time(session.end));
    sessions.iter().map(session).collect::<Vec<_>>().join(",")
}
