//! The table of one client: which rows it may see, what it has been sent, and when the next event is due.

use std::{
    collections::VecDeque,
    num::NonZeroU32,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, Waker},
    time::Duration,
};

use bytes::Bytes;
use hashbrown::{HashMap, HashSet};
use slab::Slab;
use tickwire_access::settings::ActiveSettings;
use tickwire_auth::Principal;
use tickwire_market::{Symbol, TICKER_PREFIX};
use tickwire_pubsub::{Cadence, TickTime};
use tickwire_runtime::telemetry;
use tokio::time::{Instant, Sleep};

use super::{
    Options, Watch, WatchlistError, Watchlists,
    fields::Field,
    options::{Format, NAME_BYTES_MAX, ROWS_MAX},
    protobuf::RowsMessage,
    row::RowsEvent,
    symbol::{Inbox, Values},
};
use crate::reading::{ReadError, Updates, Version};

/// However long the interval is, a new status waits only this long.
const STATUS_DELAY_MAX: Duration = Duration::from_secs(1);
/// After checking the permissions of so many rows, a list lets other tasks run.
const CHECKS_MAX: usize = 500;

/// Writes one event of a list in its [`Format`].
pub(super) trait RowsWriter {
    /// Makes room for so many changed rows of a usual size.
    fn for_rows(rows: usize) -> Self;

    fn len(&self) -> usize;

    fn remove(&mut self, row: usize);

    /// Adds what a client that has `sent` needs to show `newest`. That can be nothing.
    fn update(&mut self, row: usize, name: &str, options: &Options, sent: Option<&Values>, newest: &Values);

    /// `None` if nothing has changed.
    fn finish(self) -> Option<Bytes>;
}

#[derive(Debug)]
pub struct Watchlist {
    all: Arc<Watchlists>,
    options: Options,
    /// The client and the settings with which the rows are checked.
    client: Arc<Principal>,
    settings: Arc<ActiveSettings>,
    rows: Slab<Row>,
    numbers: HashMap<Arc<str>, usize>,
    /// The number of rows that the client has not got yet.
    unsent: usize,
    inbox: Arc<Inbox>,
    /// Removed rows that the client has not been told about yet.
    removed: Vec<usize>,
    /// A row is in at most one of these two queues. The first waits for a tick, and the second only for the client.
    changed: Vec<usize>,
    ready: VecDeque<usize>,
    cadence: Cadence,
    /// The earliest time for the next changes.
    due: TickTime,
    /// `None` while the list is idle.
    tick: Option<TickTime>,
    timer: Option<Pin<Box<Sleep>>>,
    /// When the list last emptied its inbox.
    looked_at: TickTime,
}

#[derive(Debug)]
struct Row {
    name: Arc<str>,
    /// The symbol, or the code of its refusal.
    source: Result<Watch, &'static str>,
    delay: Option<NonZeroU32>,
    is_checked: bool,
    is_queued: bool,
    /// While it is queued: until this time, the client's values were the newest ones.
    current_until: TickTime,
    sent: Option<Values>,
}

impl Drop for Watchlist {
    fn drop(&mut self) {
        self.all.budget.give_back(self.symbol_count());
    }
}

impl Watchlist {
    pub fn new(all: &Arc<Watchlists>, options: Options, client: Arc<Principal>) -> Self {
        Self {
            all: Arc::clone(all),
            client,
            settings: all.settings.load(),
            rows: Slab::new(),
            numbers: HashMap::new(),
            unsent: 0,
            inbox: Arc::default(),
            removed: Vec::new(),
            changed: Vec::new(),
            ready: VecDeque::new(),
            cadence: Cadence::new(options.interval, all.next_list_number()),
            due: TickTime::default(),
            tick: None,
            timer: None,
            looked_at: TickTime::after(all.origin.elapsed()),
            options,
        }
    }

    pub fn symbol_count(&self) -> usize {
        self.rows.len()
    }

    /// Adds the symbols that the list lacks, if `admit` accepts their number. Poll the list afterwards.
    pub fn add<'a>(
        &mut self,
        names: impl Iterator<Item = &'a str>,
        admit: impl FnOnce(usize) -> Result<(), WatchlistError>,
    ) -> Result<(), WatchlistError> {
        let mut seen = HashSet::new();
        let new = names.filter(|name| !self.numbers.contains_key(*name) && seen.insert(*name));
        let new: Vec<_> = new.take(ROWS_MAX + 1).collect();
        if self.symbol_count() + new.len() > ROWS_MAX {
            return Err(WatchlistError::ListFull);
        }
        if let Some(long) = new.iter().find(|name| name.len() > NAME_BYTES_MAX) {
            let limit = Symbol::MAX_BYTES;
            return Err(WatchlistError::Invalid(format!("symbols: {long:.40}… is far longer than {limit} bytes")));
        }

        if !self.all.budget.take(new.len()) {
            return Err(WatchlistError::MemoryFull);
        }
        admit(new.len()).inspect_err(|_| self.all.budget.give_back(new.len()))?;

        self.unsent += new.len();
        for name in new.into_iter().map(Arc::from) {
            let row = Row {
                name: Arc::clone(&name),
                source: Err(""),
                delay: None,
                is_checked: false,
                is_queued: true,
                current_until: self.looked_at,
                sent: None,
            };
            let number = self.rows.insert(row);
            self.numbers.insert(name, number);
            self.ready.push_back(number);
        }
        Ok(())
    }

    /// Returns how many of these symbols the list has had. Poll the list afterwards.
    pub fn remove<'a>(&mut self, names: impl Iterator<Item = &'a str>) -> usize {
        let before = self.symbol_count();
        for number in names.filter_map(|name| self.numbers.remove(name)) {
            match self.rows.remove(number).sent {
                Some(_) => self.removed.push(number),
                None => self.unsent -= 1,
            }
        }
        if self.symbol_count() < before {
            self.changed.retain(|number| self.rows.contains(*number));
            self.ready.retain(|number| self.rows.contains(*number));
        }
        self.all.budget.give_back(before - self.symbol_count());
        before - self.symbol_count()
    }

    /// Whether rows only wait for the client.
    pub(super) fn has_ready_rows(&self) -> bool {
        !self.ready.is_empty()
    }

    /// The client has been sent all that was due at this time.
    pub(super) fn current_at(&self) -> std::time::Instant {
        let origin = self.all.origin.into_std();
        let waiting = self.ready.iter().chain(&self.changed).map(|number| self.rows[*number].current_until);
        let oldest_due = waiting.min().map(|time| time.instant(origin) + self.options.interval);
        let looked_at = self.looked_at.instant(origin);
        oldest_due.map_or(looked_at, |due| due.min(looked_at))
    }

    /// Sends all changes at once, if the client has held them up for a whole interval. Poll the list afterwards.
    pub(super) fn catch_up(&mut self, held_up: Duration) {
        if held_up < self.options.interval {
            return;
        }
        self.take_inbox(Instant::now(), Waker::noop());
        self.ready.extend(self.changed.drain(..));
    }

    /// The payload of the next event `rows`. Poll only when the client can take it, because it has the values of this
    /// moment. Rows beyond `bytes_max` follow in the next one.
    pub(super) fn poll_event(
        &mut self,
        client: &Arc<Principal>,
        bytes_max: usize,
        context: &mut Context<'_>,
    ) -> Poll<Bytes> {
        self.reauthorize(client);
        loop {
            let now = Instant::now();
            self.take_inbox(now, context.waker());
            // The next tick waits until the changes of the last one are sent, but not for rows that were just added.
            if self.ready.front().is_none_or(|number| self.rows[*number].sent.is_none()) {
                self.run_tick(now);
            }
            let event = match self.options.format {
                Format::Json => self.write_ready::<RowsEvent>(bytes_max, now),
                Format::Protobuf => self.write_ready::<RowsMessage>(bytes_max, now),
            };
            if let Some(event) = event {
                return Poll::Ready(event);
            }
            if !self.ready.is_empty() {
                context.waker().wake_by_ref();
                return Poll::Pending;
            }
            // The list may have become idle, and then needs its waker in the inbox.
            self.take_inbox(now, context.waker());
            let has_work = match self.tick {
                Some(tick) => self.poll_timer(tick, context).is_ready(),
                None => !self.changed.is_empty(),
            };
            if !has_work && self.ready.is_empty() {
                return Poll::Pending;
            }
        }
    }

    /// After a new token or a reload, checks each row again before it sends anything more.
    fn reauthorize(&mut self, client: &Arc<Principal>) {
        let settings = self.all.settings.load();
        if Arc::ptr_eq(client, &self.client) && Arc::ptr_eq(&settings, &self.settings) {
            return;
        }
        self.client = Arc::clone(client);
        self.settings = settings;
        self.ready.extend(self.changed.drain(..));
        for (number, row) in &mut self.rows {
            row.is_checked = false;
            if !std::mem::replace(&mut row.is_queued, true) {
                row.current_until = self.looked_at;
                self.ready.push_back(number);
            }
        }
    }

    fn take_inbox(&mut self, now: Instant, waker: &Waker) {
        let looked_before = std::mem::replace(&mut self.looked_at, TickTime::after(now - self.all.origin));
        let waker = (self.tick.is_none() || self.unsent > 0).then_some(waker);
        self.inbox.take(waker, |number| {
            let Some(row) = self.rows.get_mut(number) else { return };
            row.source.iter_mut().for_each(|watch| watch.is_parked = false);
            if std::mem::replace(&mut row.is_queued, true) {
                return;
            }
            row.current_until = looked_before;
            match row.sent {
                Some(_) => self.changed.push(number),
                None => self.ready.push_back(number),
            }
        });
    }

    /// Makes the changed rows ready if their time has come, and plans the next tick.
    fn run_tick(&mut self, now: Instant) {
        let elapsed = now - self.all.origin;
        let time = TickTime::after(elapsed);
        match self.tick {
            Some(tick) if time < tick => return,
            _ if self.changed.is_empty() => return self.tick = None,
            None => self.due = self.due.max(self.cadence.tick_from(time)),
            Some(_) if self.due <= time => {
                self.ready.extend(self.changed.drain(..));
                self.due = self.cadence.next_due(self.due..time);
            }
            Some(_) => self.ready.extend(self.changed.extract_if(.., |number| self.rows[*number].has_new_status(now))),
        }
        self.tick = Some(self.due.min(TickTime::after(elapsed + STATUS_DELAY_MAX)));
    }

    fn poll_timer(&mut self, tick: TickTime, context: &mut Context<'_>) -> Poll<()> {
        let deadline = tick.instant(self.all.origin.into_std()).into();
        let timer = self.timer.get_or_insert_with(|| Box::pin(tokio::time::sleep_until(deadline)));
        if timer.deadline() != deadline {
            timer.as_mut().reset(deadline);
        }
        timer.as_mut().poll(context)
    }

    fn write_ready<W: RowsWriter>(&mut self, bytes_max: usize, now: Instant) -> Option<Bytes> {
        if self.ready.is_empty() && self.removed.is_empty() {
            return None;
        }
        let bytes_max = bytes_max.min(self.settings.config.limits.outbox_bytes / 4);
        let mut event = W::for_rows(self.ready.len());
        self.removed.drain(..).for_each(|number| event.remove(number));
        // In such a short loop, the cache misses of many rows overlap.
        self.ready.iter().take(CHECKS_MAX).for_each(|number| self.rows[*number].prefetch());
        let mut checks = 0;
        let mut rows_sent = 0;
        while event.len() <= bytes_max
            && checks < CHECKS_MAX
            && let Some(number) = self.ready.pop_front()
        {
            let mut row = &mut self.rows[number];
            if !row.is_checked {
                self.check(number);
                checks += 1;
                row = &mut self.rows[number];
            }
            row.is_queued = false;
            let Some(newest) = row.read(now) else { continue };
            let before = event.len();
            event.update(number, &row.name, &self.options, row.sent.as_ref(), &newest);
            rows_sent += u64::from(event.len() > before);
            self.unsent -= usize::from(row.sent.replace(newest).is_none());
        }
        self.all.rows_sent.increment(rows_sent);
        event.finish()
    }

    /// Follows the symbol of a row if the client may join its ticker.
    fn check(&mut self, number: usize) {
        let permitted = self.best_permitted(&self.rows[number].name);
        let row = &mut self.rows[number];
        row.is_checked = true;
        row.delay = permitted.as_ref().ok().and_then(|symbol| self.settings.delay_of(symbol));
        let (code, cause) = match permitted {
            Ok(symbol) if row.source.as_ref().is_ok_and(|watch| watch.symbol.name == symbol) => return,
            Ok(symbol) => match self.all.watch(&symbol, &self.inbox, number, self.options.has_day()) {
                Some(watch) => return row.source = Ok(watch),
                None => ("too_many_symbols", "the watchlists of this node have too many different symbols".to_owned()),
            },
            Err(error @ ReadError::Denied { .. }) => ("unauthorized", error.to_string()),
            Err(error) => (error.code(), error.to_string()),
        };
        if std::mem::replace(&mut row.source, Err(code)).err() != Some(code) {
            telemetry::refused(code, "a symbol of a watchlist is refused", &cause);
        }
    }

    /// The symbol itself or, if the client may only read that, its delayed copy.
    fn best_permitted(&self, name: &str) -> Result<Symbol, ReadError> {
        let version = Version::of_option(self.options.fields.contains(&Field::Delay));
        let topic = [TICKER_PREFIX, name].concat();
        let permit = self.all.catalog.permit_version(&self.settings, &self.client, &topic, version)?;
        // A channel rule can give the name of a ticker to a room.
        let symbol = permit.symbol().filter(|_| permit.topic_type().updates() == Updates::Quotes);
        symbol.cloned().ok_or_else(|| ReadError::unmatched(&topic))
    }
}

impl Row {
    #[inline]
    fn prefetch(&self) {
        if let (Some(Values { quote: Some(sent), .. }), Ok(watch)) = (&self.sent, &self.source) {
            std::hint::black_box(
                Arc::strong_count(sent) ^ usize::from(sent.prefetch()) ^ usize::from(watch.symbol.prefetch()),
            );
        }
    }

    fn read(&mut self, now: Instant) -> Option<Values> {
        match &mut self.source {
            Ok(watch) => watch.read(now).map(|values| Values { delay: self.delay, ..values }),
            Err(code) => Some(Values { quote: None, day: None, status: code, delay: None, halt: None }),
        }
    }

    fn has_new_status(&mut self, now: Instant) -> bool {
        self.read(now)
            .zip(self.sent.as_ref())
            .is_some_and(|(newest, sent)| newest.status != sent.status || newest.halt != sent.halt)
    }
}
