//! Divides the series of an import into requests, and sums up the answers.

use std::{
    cell::RefCell,
    collections::{BTreeMap, BTreeSet},
    ops::Range,
};

use futures_util::{StreamExt as _, future::LocalBoxFuture, stream::FuturesOrdered};
use tickwire_quotes::{Interval, TableBar};

use super::{
    Args,
    merge::{Merge, Window},
    node::{Answer, Changes, Mode, Node, Part, Refusal, RefusalKind},
    series::{Input, Limits, Target},
    spool::{SpooledBar, WINDOW_BARS},
};
use crate::{
    failure::{Failure, Outcome},
    output::printable,
    progress::Progress,
};

/// The places for symbols that are sent at the same time, half as many as a node has. A symbol takes one for each `PLACE_BARS` bars.
const PLACES_MAX: u64 = 32;
const PLACE_BARS: u64 = 500;

/// The most kept times in a request. Their text fits into the 8 KiB that proxies allow for a URL.
const KEPT_MAX: usize = 200;

/// The most intervals that a request with several files covers. A node refuses a time with 200,000 existing bars.
const SPAN_MAX: i64 = 100_000;

/// The most warnings about rows that contradict each other.
const CONFLICTS_MAX: usize = 20;

/// The bars of one target that the node has accepted.
#[derive(Default)]
pub(super) struct Totals {
    pub(super) bars: u64,
    /// The starts of the first and the last bar.
    pub(super) span: Option<[i64; 2]>,
    pub(super) changes: Changes,
}

pub(super) struct Upload<'a> {
    context: Context<'a>,
    /// It shrinks if the node or a proxy limits bodies to less.
    part_bars_max: usize,
    /// It grows with each answer, and begins again at 1 when the node is busy.
    places: u64,
    conflicts: usize,
    /// The results of the latest run.
    pub(super) totals: BTreeMap<Target, Totals>,
    pub(super) accepted_bars: u64,
    /// The rows that repeat or contradict another one.
    pub(super) dropped_rows: u64,
    pub(super) warnings: BTreeSet<String>,
    /// The first bar of each request that the node has not accepted.
    pub(super) unconfirmed: BTreeMap<&'a Target, i64>,
}

#[derive(Clone, Copy)]
struct Context<'a> {
    node: &'a Node,
    input: &'a Input,
    args: &'a Args,
    progress: &'a Progress,
}

/// One pass over all bars. Its requests share the upload.
struct Run<'r, 'a> {
    context: Context<'a>,
    mode: Mode,
    upload: RefCell<&'r mut Upload<'a>>,
}

impl<'a> Upload<'a> {
    pub(super) fn new(node: &'a Node, input: &'a Input, args: &'a Args, progress: &'a Progress) -> Self {
        Self {
            context: Context { node, input, args, progress },
            part_bars_max: WINDOW_BARS.into(),
            places: 1,
            conflicts: 0,
            totals: BTreeMap::new(),
            accepted_bars: 0,
            dropped_rows: 0,
            warnings: BTreeSet::new(),
            unconfirmed: BTreeMap::new(),
        }
    }

    /// Sends all bars once.
    pub(super) async fn run(&mut self, mode: Mode) -> Outcome {
        let context = self.context;
        self.totals.clear();
        self.accepted_bars = 0;
        self.dropped_rows = 0;
        context.progress.begin(if mode == Mode::Check { "checking" } else { "importing" }, context.input.bars());
        let run = Run { context, mode, upload: RefCell::new(self) };
        tokio::select! {
            outcome = run.send_all() => outcome,
            _ = tokio::signal::ctrl_c() => Err(Failure::failed("interrupted")),
        }
    }

    /// A message for the first symbol whose live bars are not of the imported series.
    pub(super) fn other_series(&self) -> Option<String> {
        let (target, live) =
            self.totals.iter().find_map(|(target, totals)| Some((target, totals.changes.live_price?)))?;
        let [imported, live] = [target.price.name(), live.name()];
        Some(format!(
            "the table looks like bars of {imported}, but {} has bars of {live}; choose with --price",
            target.symbol
        ))
    }

    /// Refuses a replacement that would only remove bars, because its zone is wrong.
    pub(super) fn check_sessions(&self) -> Outcome {
        let is_closed = |totals: &Totals| {
            totals.bars > 0 && totals.changes.outside_sessions + totals.changes.skipped == totals.bars
        };
        let Some((target, _)) = self.totals.iter().find(|(_, totals)| self.context.args.replace && is_closed(totals))
        else {
            return Ok(());
        };
        Err(Failure::failed(format!(
            "all bars of {target} are outside of the market's sessions; check zone= and --times"
        )))
    }

    /// The number of waiting bars that fit into one request. `kept` begins after the first of them.
    fn part_length(&self, waiting: &[SpooledBar], kept: &[Range<i64>], interval: Interval) -> usize {
        let Some(first) = waiting.first().map(|bar| bar.origin) else { return 0 };
        let end = kept.get(KEPT_MAX).map_or(i64::MAX, |time| time.start);
        let far = first.start.saturating_add(SPAN_MAX * interval.micros());
        let origins = waiting.iter().take(self.part_bars_max).map(|bar| bar.origin);
        origins.take_while(|it| it.start < end && (it.file == first.file || it.start < far)).count()
    }

    fn note_conflict(&mut self, conflict: &str) {
        self.conflicts += 1;
        if self.conflicts <= CONFLICTS_MAX {
            self.warnings.insert(format!("skipped rows that contradict each other, such as {conflict}"));
        }
    }

    /// Counts an accepted request, and the rows that were dropped in favour of its bars.
    fn accept(&mut self, target: &Target, answer: Answer, bars: &[SpooledBar], dropped: u64) {
        let Answer { price, changes, warnings } = answer;
        self.unconfirmed.remove(target);
        self.places = PLACES_MAX.min(self.places + 1);
        self.warnings.extend(warnings.iter().map(|warning| printable(warning).to_string()));
        let valid = bars.iter().filter(|bar| !bar.row.is_empty()).map(|bar| bar.origin.start);
        let count = valid.clone().count();
        self.dropped_rows += dropped;
        self.accepted_bars += count as u64 + dropped;
        let totals = self.totals.entry(Target { price: price.unwrap_or(target.price), ..target.clone() }).or_default();
        totals.bars += count as u64 + dropped;
        totals.changes += Changes { skipped: changes.skipped + dropped, ..changes };
        for start in valid {
            let [first, last] = totals.span.unwrap_or([start; 2]);
            totals.span = Some([first.min(start), last.max(start)]);
        }
    }
}

impl<'a> Run<'_, 'a> {
    /// Sends several symbols at a time, and the series of each one after the other.
    async fn send_all(&self) -> Outcome {
        let Context { input, args, .. } = self.context;
        let only_removes = args.replace && input.bars() == 0;
        let has_rows = |index: &usize| only_removes || input.spool.buckets(*index).next().is_some();
        let mut all: Vec<_> = (0..input.series.len()).filter(has_rows).collect();
        let target = |index: usize| &input.series[index].target;
        // A vendor's days have the official close, so they must win over days that are built from minutes.
        all.sort_by_key(|&it| (&target(it).symbol, target(it).interval.micros() * if args.replace { 1 } else { -1 }));
        let mut running = FuturesOrdered::<LocalBoxFuture<'_, Result<u64, Failure>>>::new();
        let mut taken = 0;
        for symbol in all.chunk_by(|one, next| target(*one).symbol == target(*next).symbol) {
            let places = 1 + symbol.iter().map(|index| input.series[*index].bars).sum::<u64>() / PLACE_BARS;
            let send = async move {
                for index in symbol {
                    self.send_series(*index).await?;
                }
                Ok(places)
            };
            while taken + places > self.places() {
                let Some(finished) = running.next().await else { break };
                taken -= finished?;
            }
            taken += places;
            running.push_back(Box::pin(send));
        }
        while running.next().await.transpose()?.is_some() {}
        Ok(())
    }

    fn places(&self) -> u64 {
        self.upload.borrow().places
    }

    /// Within a file, the range of each part ends at the first bar of the next part, so a replacement leaves no old bars between them.
    async fn send_series(&self, index: usize) -> Outcome {
        let Context { input, args, .. } = self.context;
        let series = &input.series[index];
        let interval = series.target.interval;
        let merge = Merge::new(args, input, index)?;
        let mut kept = merge.kept();
        let mut buckets = input.spool.buckets(index);
        let mut waiting = Vec::new();
        let mut unreported = 0;
        let mut from = series.limits.from;
        loop {
            while waiting.len() <= WINDOW_BARS.into() {
                let Some(bucket) = buckets.next() else { break };
                let Window { bars, dropped, conflict } = merge.window(bucket)?;
                conflict.iter().for_each(|conflict| self.upload.borrow_mut().note_conflict(conflict));
                waiting.extend(bars.into_values());
                unreported += dropped;
            }
            let length = self.upload.borrow().part_length(&waiting, &kept, interval);
            let next = waiting.get(length).map(|bar| bar.origin.start);
            let inside = kept.partition_point(|time| next.is_none_or(|next| time.end < next));
            let ends_period = kept.get(inside).is_some_and(|time| Some(time.end) == next);
            let to = next.filter(|_| !ends_period).or(series.limits.to);
            let bars = &waiting[..length];
            let part = Part {
                target: &series.target,
                is_price_guessed: series.is_price_guessed && bars.iter().any(|bar| !bar.row.is_empty()),
                mode: self.mode,
                replaces: args.replace.then_some(Limits { from, to }),
                kept: kept[..inside].to_vec(),
                body: body(bars, interval).into(),
            };
            let Some(answer) = self.send_part(&part, bars).await? else { continue };
            self.upload.borrow_mut().accept(part.target, answer, bars, std::mem::take(&mut unreported));
            if next.is_none() {
                return Ok(());
            }
            waiting.drain(..length);
            kept.drain(..inside + usize::from(ends_period));
            from = to;
        }
    }

    /// `None` if the bars must be sent again in smaller parts.
    async fn send_part(&self, part: &Part<'a>, bars: &[SpooledBar]) -> Result<Option<Answer>, Failure> {
        let Context { node, input, progress, .. } = self.context;
        self.upload.borrow_mut().unconfirmed.extend(bars.first().map(|first| (part.target, first.origin.start)));
        progress.show(self.upload.borrow().accepted_bars, part.target);
        let waiting = |failure: &Failure| {
            let mut upload = self.upload.borrow_mut();
            upload.places = 1;
            progress.show(upload.accepted_bars, format_args!("waiting: {}", failure.message().unwrap_or_default()));
        };
        let Refusal { failure, kind } = match node.send(part, waiting).await {
            Ok(answer) => return Ok(Some(answer)),
            Err(refusal) => refusal,
        };
        let mut upload = self.upload.borrow_mut();
        match kind {
            RefusalKind::TooLarge if bars.len() > 1 => upload.part_bars_max = upload.part_bars_max.min(bars.len() / 2),
            RefusalKind::Row { line, reason } => {
                // The first line of the request is the header.
                let bar = line.checked_sub(2).and_then(|index| bars.get(index));
                return Err(bar.map_or(failure, |bar| input.invalid_row(bar.origin, &printable(&reason))));
            }
            _ => return Err(failure),
        }
        Ok(None)
    }
}

fn body(bars: &[SpooledBar], interval: Interval) -> Vec<u8> {
    let mut body = TableBar::HEADER.as_bytes().to_vec();
    for SpooledBar { origin, row } in bars {
        if row.is_empty() {
            TableBar::write_skipped_row(origin.start, interval, &mut body);
        }
        body.extend_from_slice(row);
    }
    body
}
