//! One symbol that watchlists show: its newest values, and the rows that wait for a change.
//!
//! Publishers only wake these rows. The first list that reads takes the newest messages from the queue, so skipped
//! updates are never parsed.

use std::{
    num::NonZeroU32,
    sync::Arc,
    task::{Wake, Waker},
};

use parking_lot::Mutex;
use serde::Deserialize;
use serde_json::value::RawValue;
use slab::Slab;
use smallvec::SmallVec;
use tickwire_market::{FieldNames, Halt, JoinRequest, Market, State, Symbol};
use tickwire_pubsub::{Broadcast, Class, ReaderEnd, ReaderHub, ReaderQueue, Role, Stamp};
use tokio::time::Instant;

use super::{
    days::{DayCells, FollowedDay},
    fields::{Cell, Cells, Field, QUOTE_FIELDS},
};
use crate::rows::Rows;

/// The most custom events that wait on the topic of a ticker. Lists ignore them.
const EVENTS_MAX: usize = 16;

/// All that a row shows at one time.
#[derive(Debug, Clone)]
pub(super) struct Values {
    pub(super) quote: Option<Arc<Cells>>,
    pub(super) day: Option<Arc<DayCells>>,
    /// `ok`, `stale` or the code of a refusal.
    pub(super) status: &'static str,
    /// In seconds. `None` for live prices.
    pub(super) delay: Option<NonZeroU32>,
    pub(super) halt: Option<Arc<Halt>>,
}

impl Values {
    #[inline(always)]
    pub(super) fn get(&self, field: Field) -> Cell<'_> {
        match (field, &self.quote, &self.day) {
            (Field::Quote(index), Some(cells), _) => cells.get(index),
            (Field::Day(index), _, Some(cells)) => cells.day.get(index),
            (Field::Declared(index), _, Some(cells)) => cells.declared.as_ref().map_or(Cell::Null, |it| it.get(index)),
            (Field::Status, ..) => Cell::Status(self.status),
            (Field::Delay, ..) => self.delay.map_or(Cell::Null, |seconds| Cell::Number(seconds.get().into())),
            (Field::Halt, ..) => self.halt.as_ref().map_or(Cell::Null, |halt| Cell::Status(&halt.reason)),
            _ => Cell::Null,
        }
    }
}

/// Lock order: `newest`, `watchers`, and then the [`Inbox`] of a list. Publishers take only the last two.
#[derive(Debug)]
pub(super) struct WatchedSymbol {
    pub(super) name: Symbol,
    newest: Mutex<Newest>,
    watchers: Arc<SharedWatchers>,
}

#[derive(Debug, Default)]
struct Newest {
    /// `None` until the snapshot has arrived.
    queue: Option<ReaderQueue>,
    quote: Option<Arc<Cells>>,
    is_live: bool,
    /// The position at which the ticker has last become live. An earlier row has the prices from before its outage.
    live_since: Stamp,
    halt: Option<Arc<Halt>>,
    /// `None` while no list needs it.
    day: Option<Box<FollowedDay>>,
}

#[derive(Debug, Default)]
struct SharedWatchers(Mutex<Watchers>);

#[derive(Debug, Default)]
struct Watchers {
    all: Slab<Watcher>,
    /// The keys of the watchers that wait for the next change. A removed watcher's key can be reused, which only
    /// causes a needless wake-up.
    parked: SmallVec<usize, 4>,
    /// Whether the queue may have messages.
    has_news: bool,
}

#[derive(Debug)]
pub(super) struct Watcher {
    inbox: Arc<Inbox>,
    row: usize,
}

/// The rows of a list whose symbols have changed since it last read them. The waker is absent if the list's next tick
/// will find them anyway.
#[derive(Debug, Default)]
pub(super) struct Inbox(Mutex<(Vec<usize>, Option<Waker>)>);

impl WatchedSymbol {
    pub(super) fn new(name: Symbol) -> Arc<Self> {
        Arc::new(Self { name, newest: Mutex::default(), watchers: Arc::default() })
    }

    /// Joins the ticker as a client does, so the same rules keep it right through handovers and failures.
    pub(super) async fn open(self: Arc<Self>, market: Market, readers: ReaderHub) {
        let mut queue = readers.queue(EVENTS_MAX, None);
        let subscription = queue.subscribe(&self.name.ticker_topic()).expect("a new queue has no topic");
        let request = JoinRequest { symbol: self.name.clone(), since: None, merge_missed: true };
        // An edge node refuses a symbol that the core cluster has not sent yet, but may send later.
        let snapshot = market.join(request).wait().await.ok();
        subscription.start(snapshot.as_ref().and_then(|snapshot| snapshot.floor));
        let mut newest = self.newest.lock();
        newest.is_live = snapshot.as_ref().is_some_and(|snapshot| snapshot.status.state == State::Ok);
        newest.halt = snapshot.as_ref().and_then(|snapshot| snapshot.halt.clone());
        newest.set_quote(snapshot.and_then(|snapshot| snapshot.quote).as_deref());
        newest.queue = Some(queue);
        self.wake_rows();
    }

    /// Returns the key of the watcher.
    pub(super) fn add(&self, watcher: Watcher) -> usize {
        self.watchers.0.lock().all.insert(watcher)
    }

    /// Returns the number of remaining watchers.
    pub(super) fn remove(&self, key: usize) -> usize {
        let Watchers { all, parked, .. } = &mut *self.watchers.0.lock();
        all.remove(key);
        if parked.len() > 2 * all.len() {
            parked.retain(|key| all.contains(*key));
            parked.sort_unstable();
            parked.dedup();
        }
        all.len()
    }

    /// Prefetches the memory that a read needs first. The result has no meaning.
    #[inline]
    pub(super) fn prefetch(&self) -> bool {
        self.newest.is_locked() ^ self.watchers.0.is_locked()
    }

    /// The newest values. If a watcher passes its key, it is woken at the next change.
    pub(super) fn read(&self, key: Option<usize>, has_day: bool, now: Instant) -> Option<Values> {
        let mut newest = self.newest.lock();
        let has_news = self.watchers.0.lock().park(key);
        if has_news {
            newest.take_messages(&Arc::clone(&self.watchers).into(), now);
        }
        newest.queue.as_ref()?;
        if has_day { newest.values_with_day() } else { Some(newest.values()) }
    }

    pub(super) fn add_day_reader(&self, rows: &Arc<Rows>, names: &FieldNames) {
        let follow = || rows.follow(&self.name, Arc::clone(&self.watchers).into());
        self.newest.lock().day.get_or_insert_with(|| Box::new(FollowedDay::new(follow(), names.clone()))).readers += 1;
    }

    pub(super) fn remove_day_reader(&self) {
        self.newest.lock().day.take_if(|day| {
            day.readers -= 1;
            day.readers == 0
        });
    }

    fn wake_rows(&self) {
        self.watchers.wake_by_ref();
    }
}

fn status(is_live: bool) -> &'static str {
    if is_live { State::Ok.as_str() } else { State::Stale.as_str() }
}

impl Newest {
    #[inline]
    fn values(&self) -> Values {
        Values {
            quote: self.quote.clone(),
            day: None,
            status: status(self.is_live),
            delay: None,
            halt: self.halt.clone(),
        }
    }

    /// The quote comes from the same row as the day, so both belong together. Whether they are live is
    /// taken from the `ticker:` topic.
    fn values_with_day(&mut self) -> Option<Values> {
        let of_ticker = self.values();
        let shown = self.day.as_mut()?.read()?;
        let day = Some(Arc::clone(&shown.cells));

        let Some(row) = shown.row.as_ref().filter(|_| shown.is_current) else {
            return Some(Values { day, status: status(self.is_live && shown.is_current), ..of_ticker });
        };
        let is_live = self.is_live && shown.quote.is_some() && row.stamp >= self.live_since;
        Some(Values { quote: shown.quote.clone(), day, status: status(is_live), ..of_ticker })
    }

    /// Empties the queue, because only then does it keep the waker.
    fn take_messages(&mut self, waker: &Waker, now: Instant) {
        let mut deliveries = Vec::new();
        while let Some(queue) = &mut self.queue {
            if queue.take(waker, now, &mut deliveries) == Err(ReaderEnd::SlowReader) {
                queue.resume(&mut deliveries);
            }
            if deliveries.is_empty() {
                return;
            }
            deliveries.drain(..).for_each(|delivery| self.apply(&delivery.message));
        }
    }

    fn apply(&mut self, message: &Broadcast) {
        #[derive(Default, Deserialize)]
        struct Snapshot<'a> {
            #[serde(borrow)]
            quote: Option<&'a RawValue>,
            status: &'a str,
        }
        let was_live = self.is_live;
        match message.class {
            Class::Latest(Role::Update) => self.set_quote(Some(message.payload.bytes())),
            Class::Latest(Role::Status) => self.is_live = !message.is_stale_status(),
            Class::Latest(Role::Snapshot) => {
                let Snapshot { quote, status } = serde_json::from_slice(message.payload.bytes()).unwrap_or_default();
                self.set_quote(quote.map(|quote| quote.get().as_bytes()));
                self.is_live = status == State::Ok.as_str();
            }
            Class::Lossless => {}
        }
        if matches!(message.class, Class::Latest(Role::Status | Role::Snapshot)) {
            self.halt = if self.is_live { None } else { Halt::in_payload(message.payload.bytes()) };
        }
        if self.is_live && !was_live {
            self.live_since = message.stamp.unwrap_or_default();
        }
    }

    fn set_quote(&mut self, json: Option<&[u8]>) {
        self.quote = json.map(|json| Arc::new(Cells::of(json, QUOTE_FIELDS)));
    }
}

impl Watchers {
    /// Lets a watcher wait for the next change. Returns whether the caller must empty the queue.
    fn park(&mut self, key: Option<usize>) -> bool {
        self.parked.extend(key);
        std::mem::take(&mut self.has_news)
    }
}

impl Wake for SharedWatchers {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        let Watchers { all, parked, has_news } = &mut *self.0.lock();
        *has_news = true;
        // This only prefetches: in such a short loop, the cache misses of many lists overlap.
        for watcher in parked.iter().filter_map(|key| all.get(*key)) {
            std::hint::black_box(watcher.inbox.0.is_locked());
        }
        for watcher in parked.drain(..).filter_map(|key| all.get(key)) {
            watcher.inbox.push(watcher.row);
        }
    }
}

impl Watcher {
    pub(super) fn new(inbox: &Arc<Inbox>, row: usize) -> Self {
        Self { inbox: Arc::clone(inbox), row }
    }
}

impl Inbox {
    fn push(&self, row: usize) {
        let (rows, waker) = &mut *self.0.lock();
        rows.push(row);
        waker.take().into_iter().for_each(Waker::wake);
    }

    /// Takes the rows. The waker is woken when the next one arrives.
    pub(super) fn take(&self, next_waker: Option<&Waker>, take: impl FnMut(usize)) {
        let (rows, waker) = &mut *self.0.lock();
        rows.drain(..).for_each(take);
        *waker = next_waker.cloned();
    }
}
