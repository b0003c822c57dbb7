//! The format of calendar files: that of LEAN's market hours database, with shorter forms for files that are written by hand.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    fmt,
    hash::BuildHasher as _,
    ops::Range,
    sync::Arc,
};

use serde::{
    Deserialize, Deserializer,
    de::{DeserializeSeed, Error, IgnoredAny, MapAccess, SeqAccess, Visitor, value::MapAccessDeserializer},
};

use jiff::{civil::Date, tz::TimeZone};

use super::{
    Calendar, Pattern,
    hours::{DAY_SECONDS, Exception, MarketHours, NOON},
    values::{Clock, LocalDate, Zone, parse_sessions},
};

/// The end of the name of an entry for all symbols of a market.
pub(super) const ALL_SYMBOLS: &str = "-[*]";

const EXAMPLE: &str = r#"{"entries": {"AAPL": {…}}}"#;

/// The text is not a calendar.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct CalendarError {
    /// The line, counted from 1.
    pub line: usize,
    /// The column, counted from 1.
    pub column: usize,
    /// What was seen and what was expected.
    pub message: String,
}

impl Calendar {
    /// Reads a calendar. With `extended_hours`, the hours before and after the regular session count for all markets. Otherwise they only count for
    /// markets that are open overnight, such as futures.
    ///
    /// # Errors
    /// If the text is not JSON of this format.
    pub fn parse(text: &str, extended_hours: bool) -> Result<Self, CalendarError> {
        if !text.trim_start().starts_with('{') {
            let message = format!("the file has no calendar in JSON, which begins with {EXAMPLE}");
            return Err(CalendarError { line: 1, column: 1, message });
        }
        let File { entries, unknown_fields } = serde_json::from_str(text).map_err(|error| {
            let (line, column) = (error.line(), error.column());
            let message = error.to_string();
            let place = format!(" at line {line} column {column}");
            CalendarError { line, column, message: message.strip_suffix(&place).unwrap_or(&message).to_owned() }
        })?;
        let mut calendar = Self {
            entries: HashMap::new(),
            patterns: Vec::new(),
            markets: Vec::new(),
            listed: hashbrown::HashMap::new(),
            has_copies: false,
            unknown_fields,
        };
        let mut distinct = HashMap::new();
        for (name, entry) in &entries {
            let market = name.match_indices('-').nth(1).map(|(end, _)| format!("{}{ALL_SYMBOLS}", &name[..end]));
            let market = market.filter(|market| market != name && !entry.ignores_market);
            let hours = entry.hours(market.and_then(|market| entries.get(&market)), extended_hours);
            let hours = shared(hours, &mut distinct);
            match Pattern::new(&name.replace("[*]", "*")) {
                pattern if pattern.after.is_some() => calendar.patterns.push((pattern, hours)),
                _ => drop(calendar.entries.insert(name.clone(), hours)),
            }
        }
        calendar.patterns.sort_by_key(|(pattern, _)| pattern.rank());
        Ok(calendar)
    }
}

/// Many symbols of a real calendar have the same hours and thousands of the same dates.
///
/// `distinct` groups the known hours by a hash, so that new ones are compared with few others.
fn shared(hours: MarketHours, distinct: &mut HashMap<u64, Vec<Arc<MarketHours>>>) -> Arc<MarketHours> {
    let dates: Vec<_> = hours.exceptions.keys().collect();
    let hash = distinct.hasher().hash_one((hours.time_zone.iana_name(), &hours.week, dates));
    let distinct = distinct.entry(hash).or_default();
    if let Some(known) = distinct.iter().find(|known| ***known == hours) {
        return Arc::clone(known);
    }
    distinct.push(Arc::new(hours));
    Arc::clone(&distinct[distinct.len() - 1])
}

struct File {
    entries: BTreeMap<String, Entry>,
    unknown_fields: Vec<String>,
}

impl<'de> Deserialize<'de> for File {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_map(FileVisitor)
    }
}

struct FileVisitor;

impl<'de> Visitor<'de> for FileVisitor {
    type Value = File;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "a calendar such as {EXAMPLE}")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<File, A::Error> {
        let (mut entries, mut unknown_fields) = (None, BTreeSet::new());
        while let Some(key) = map.next_key::<String>()? {
            if key == "entries" && entries.is_none() {
                entries = Some(map.next_value_seed(Entries(&mut unknown_fields))?);
            } else {
                map.next_value::<IgnoredAny>()?;
            }
        }
        let entries = entries
            .filter(|entries| !entries.is_empty())
            .ok_or_else(|| A::Error::custom(format!("the calendar has no entries; expected {EXAMPLE}")))?;
        Ok(File { entries, unknown_fields: unknown_fields.into_iter().collect() })
    }
}

/// The entries by their names. It collects the names of unknown fields.
struct Entries<'a>(&'a mut BTreeSet<String>);

impl<'de> DeserializeSeed<'de> for Entries<'_> {
    type Value = BTreeMap<String, Entry>;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<Self::Value, D::Error> {
        deserializer.deserialize_map(self)
    }
}

impl<'de> Visitor<'de> for Entries<'_> {
    type Value = BTreeMap<String, Entry>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object with an entry for each symbol or market")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Self::Value, A::Error> {
        let mut entries = BTreeMap::new();
        while let Some(name) = map.next_key::<String>()? {
            let entry = map.next_value_seed(EntrySeed { name: &name, unknown_fields: self.0 })?;
            if entries.contains_key(&name) {
                return Err(A::Error::custom(format!("the entry {name:?} appears twice")));
            }
            entries.insert(name, entry);
        }
        Ok(entries)
    }
}

/// The shortest break between a night session and the sessions of the day, in seconds.
const NIGHT_BREAK_MIN: u32 = 2 * 3_600;

/// The earliest start of a night session that ends before midnight.
const NIGHT_FROM: u32 = 18 * 3_600;

/// One entry as the file has it.
struct Entry {
    time_zone: TimeZone,
    week: [Vec<Hours>; 7],
    holidays: BTreeSet<Date>,
    bank_holidays: BTreeSet<Date>,
    early_closes: BTreeMap<Date, u32>,
    late_opens: BTreeMap<Date, u32>,
    /// Whether the holidays of the market do not apply to this symbol.
    ignores_market: bool,
}

/// Open hours of a day.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Hours {
    /// In seconds since midnight.
    pub(super) time: Range<u32>,
    /// Whether they are the regular session, and not the hours before or after it.
    pub(super) is_regular: bool,
    /// When the session began on the evening before, in seconds since midnight.
    pub(super) evening: Option<u32>,
}

struct EntrySeed<'a> {
    name: &'a str,
    unknown_fields: &'a mut BTreeSet<String>,
}

impl<'de> DeserializeSeed<'de> for EntrySeed<'_> {
    type Value = Entry;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<Entry, D::Error> {
        deserializer.deserialize_map(self)
    }
}

impl<'de> Visitor<'de> for EntrySeed<'_> {
    type Value = Entry;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object with the hours of a market")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Entry, A::Error> {
        const DAYS: [&str; 7] = ["monday", "tuesday", "wednesday", "thursday", "friday", "saturday", "sunday"];
        let wrong = |problem: &str| A::Error::custom(format!("{:?} {problem}", self.name));
        let mut time_zone = None;
        let mut days = <[Option<Vec<Hours>>; 7]>::default();
        let mut weekdays = None;
        let (mut holidays, mut bank_holidays) = (Vec::new(), Vec::new());
        let (mut early_closes, mut late_opens) = (BTreeMap::new(), BTreeMap::new());
        let mut ignores_market = false;
        let mut seen = BTreeSet::new();
        while let Some(key) = map.next_key::<String>()? {
            // People write `time_zone` and `Monday` as well.
            let field = key.replace(['_', '-', ' '], "").to_ascii_lowercase();
            match field.as_str() {
                "exchangetimezone" | "timezone" => time_zone = Some(map.next_value::<Zone>()?.0),
                "weekdays" => weekdays = Some(map.next_value::<DayHours>()?.0),
                "holidays" => holidays = map.next_value::<Vec<LocalDate>>()?,
                "bankholidays" => bank_holidays = map.next_value::<Vec<LocalDate>>()?,
                "earlycloses" => early_closes = map.next_value::<BTreeMap<LocalDate, Clock>>()?,
                "lateopens" => late_opens = map.next_value::<BTreeMap<LocalDate, Clock>>()?,
                "ignoremarketwidecalendar" => ignores_market = map.next_value()?,
                day if DAYS.contains(&day) => {
                    let index = DAYS.iter().position(|name| *name == day).unwrap_or(0);
                    days[index] = Some(map.next_value::<DayHours>()?.0);
                }
                _ => {
                    map.next_value::<IgnoredAny>()?;
                    // The time zone of LEAN's own data files.
                    if field != "datatimezone" {
                        self.unknown_fields.insert(key.clone());
                    }
                }
            }
            if !seen.insert(field) {
                return Err(wrong(&format!("has the field {key:?} twice")));
            }
        }
        let week = week(&days, &weekdays.unwrap_or_default());
        if week.iter().all(Vec::is_empty) {
            return Err(wrong(r#"has no hours; add for example "weekdays": "09:30-16:00""#));
        }
        Ok(Entry {
            time_zone: time_zone
                .ok_or_else(|| wrong(r#"has no time zone; add for example "exchangeTimeZone": "America/New_York""#))?,
            week,
            holidays: holidays.into_iter().map(|date| date.0).collect(),
            bank_holidays: bank_holidays.into_iter().map(|date| date.0).collect(),
            early_closes: early_closes.into_iter().map(|(date, clock)| (date.0, clock.0)).collect(),
            late_opens: late_opens.into_iter().map(|(date, clock)| (date.0, clock.0)).collect(),
            ignores_market,
        })
    }
}

/// The hours of each day from Monday on. A session that begins on the evening before is divided at midnight.
fn week(days: &[Option<Vec<Hours>>; 7], weekdays: &[Hours]) -> [Vec<Hours>; 7] {
    let mut week = <[Vec<Hours>; 7]>::default();
    let usual = |index| if index < 5 { weekdays } else { &[] };
    let days: [&[Hours]; 7] = std::array::from_fn(|index| days[index].as_deref().unwrap_or(usual(index)));
    for (index, day) in days.into_iter().enumerate() {
        for hours in day.iter().cloned() {
            let mut index = index;
            if let Some(evening) = hours.evening {
                // A night session that is apart from its day follows the day before, so Monday has Friday night.
                let next_start =
                    day.iter().map(|other| other.time.start).filter(|start| *start >= hours.time.end).min();
                let is_apart = next_start.is_some_and(|start| start - hours.time.end >= NIGHT_BREAK_MIN);
                let mut earlier = (1..7).map(|back| (index + 7 - back) % 7);
                let before = earlier.find(|before| is_apart && !days[*before].is_empty()).unwrap_or((index + 6) % 7);
                week[before].push(Hours { time: evening..DAY_SECONDS, evening: None, ..hours });
                index = (before + 1) % 7;
            }
            week[index].push(Hours { evening: None, ..hours });
        }
    }
    week
}

/// The sessions of one day: a list of texts or objects, or a single text.
struct DayHours(Vec<Hours>);

impl<'de> Deserialize<'de> for DayHours {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(DayVisitor).map(Self)
    }
}

struct DayVisitor;

impl<'de> Visitor<'de> for DayVisitor {
    type Value = Vec<Hours>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(r#"sessions such as ["09:30-16:00"]"#)
    }

    fn visit_str<E: Error>(self, text: &str) -> Result<Vec<Hours>, E> {
        parse_sessions(text).map_err(E::custom)
    }

    fn visit_unit<E: Error>(self) -> Result<Vec<Hours>, E> {
        Ok(Vec::new())
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut list: A) -> Result<Vec<Hours>, A::Error> {
        let mut all = Vec::new();
        while let Some(DayHours(hours)) = list.next_element()? {
            all.extend(hours);
        }
        Ok(all)
    }

    fn visit_map<A: MapAccess<'de>>(self, map: A) -> Result<Vec<Hours>, A::Error> {
        let Segment { start, end, state } = Segment::deserialize(MapAccessDeserializer::new(map))?;
        if start.0 >= end.0 {
            return Err(A::Error::custom("the session ends before it starts; divide it at midnight"));
        }
        let hours = |is_regular| vec![Hours { time: start.0..end.0, is_regular, evening: None }];
        Ok(match state {
            State::Market => hours(true),
            State::Premarket | State::Postmarket => hours(false),
            State::Closed => Vec::new(),
        })
    }
}

#[derive(Deserialize)]
struct Segment {
    start: Clock,
    end: Clock,
    #[serde(default)]
    state: State,
}

#[derive(Debug, Clone, Copy, Default, Deserialize)]
#[serde(rename_all = "lowercase")]
enum State {
    #[default]
    Market,
    Premarket,
    Postmarket,
    Closed,
}

impl Entry {
    /// The hours of this entry. Holidays and shorter days of the whole market apply too.
    fn hours(&self, market: Option<&Self>, extended_hours: bool) -> MarketHours {
        let all = self.week.each_ref().map(|hours| joined(hours.iter()));
        let evening = evening(&all);
        let regular = self.week.each_ref().map(|hours| joined(hours.iter().filter(|hours| hours.is_regular)));
        let is_all = extended_hours || evening.is_some() || regular.iter().all(Vec::is_empty);
        let regular_starts = regular.each_ref().map(|day| day.iter().map(|hours| hours.start).collect());
        let evening = evening.or_else(|| night_start(&regular));
        MarketHours {
            regular_starts,
            time_zone: self.time_zone.clone(),
            week: if is_all { all } else { regular },
            exceptions: self.exceptions(market),
            evening,
        }
    }

    fn exceptions(&self, market: Option<&Self>) -> BTreeMap<Date, Exception> {
        let mut exceptions = BTreeMap::<Date, Exception>::new();
        if let Some(market) = market {
            for (date, close) in market.times_in(&market.early_closes, &self.time_zone) {
                exceptions.entry(date).or_default().early_close = Some(close);
            }
            for (date, open) in market.times_in(&market.late_opens, &self.time_zone) {
                exceptions.entry(date).or_default().late_open = Some(open);
            }
            for date in &market.holidays {
                // Special hours of the symbol mean that it is traded on this holiday.
                let is_traded = self.early_closes.contains_key(date) || self.late_opens.contains_key(date);
                let exception = exceptions.entry(*date).or_default();
                (exception.is_holiday, exception.is_bank_holiday) = (!is_traded, is_traded);
            }
        }
        for (date, close) in &self.early_closes {
            exceptions.entry(*date).or_default().early_close = Some(*close);
        }
        for (date, open) in &self.late_opens {
            exceptions.entry(*date).or_default().late_open = Some(*open);
        }
        for date in &self.holidays {
            exceptions.entry(*date).or_default().is_holiday = true;
        }
        for date in self.bank_holidays.iter().chain(market.iter().flat_map(|market| &market.bank_holidays)) {
            exceptions.entry(*date).or_default().is_bank_holiday = true;
        }
        exceptions
    }

    /// Times of this entry in another time zone.
    fn times_in(&self, times: &BTreeMap<Date, u32>, time_zone: &TimeZone) -> Vec<(Date, u32)> {
        let convert = |(date, second): (&Date, &u32)| {
            if self.time_zone == *time_zone {
                return Some((*date, *second));
            }
            let midnight = date.to_datetime(jiff::civil::Time::midnight());
            let local = midnight.checked_add(jiff::SignedDuration::from_secs((*second).into())).ok()?;
            let there = time_zone.to_datetime(self.time_zone.to_timestamp(local).ok()?);
            let clock = [(there.hour(), 3_600), (there.minute(), 60), (there.second(), 1)];
            Some((there.date(), clock.iter().map(|(value, unit)| u32::from(value.unsigned_abs()) * unit).sum()))
        };
        times.iter().filter_map(convert).collect()
    }
}

/// Hours in the order of time, without breaks of no length.
fn joined<'a>(hours: impl Iterator<Item = &'a Hours>) -> Vec<Range<u32>> {
    let mut sorted: Vec<_> = hours.map(|hours| hours.time.clone()).collect();
    sorted.sort_by_key(|hours| hours.start);
    let mut joined = Vec::<Range<u32>>::new();
    for hours in sorted {
        match joined.last_mut().filter(|last| hours.start <= last.end) {
            Some(last) => last.end = last.end.max(hours.end),
            None => joined.push(hours),
        }
    }
    joined
}

/// The earliest time after noon at which a session begins that lasts beyond midnight.
fn evening(week: &[Vec<Range<u32>>; 7]) -> Option<u32> {
    let days = week.iter().zip(week.iter().cycle().skip(1));
    let evenings = days.filter_map(|(day, next)| {
        let evening = day.last().filter(|hours| hours.end == DAY_SECONDS)?;
        let is_continued = next.first().is_some_and(|hours| hours.start == 0);
        (is_continued && evening.start >= NOON).then_some(evening.start)
    });
    evenings.min()
}

/// The earliest start of a night session that ends before midnight. No session of a day may last longer.
fn night_start(week: &[Vec<Range<u32>>; 7]) -> Option<u32> {
    let is_night = |day: &Range<u32>, night: &Range<u32>| {
        day.end >= NOON && night.start >= NIGHT_FROM.max(day.end + NIGHT_BREAK_MIN)
    };
    let nights = week.iter().flat_map(|day| day.windows(2)).filter(|pair| is_night(&pair[0], &pair[1]));
    let start = nights.map(|pair| pair[1].start).min()?;
    week.iter().flatten().all(|hours| hours.start >= start || hours.end <= start).then_some(start)
}
