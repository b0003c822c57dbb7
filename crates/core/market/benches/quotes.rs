//! Measures the cost of a quote: decimals, the decoders of all formats, and the aggregator with 500 symbols.
#![allow(clippy::unwrap_used, clippy::print_stdout, reason = "a benchmark fails by panicking, and prints its result")]

use std::{fmt::Write as _, sync::Arc};

use divan::{Bencher, black_box, counter::ItemsCount};
use prost::Message as _;
use tickwire_bars::{Bars, BarsConfig};
use tickwire_calendar::Calendar;
use tickwire_market::{
    Batch, Clock, Decimal, Market, MarketConfig, MarketSeams, Symbol, TapUpdate, UpdateTap as _,
    decode::{decode_csv, decode_json, decode_ndjson, decode_publish},
    statistics::StatisticsReader,
};
use tickwire_proto::v1 as pb;
use tickwire_pubsub::{LoneNode, NodeId, PubSub, Stamp};

/// Allocations are counted too. The decoders need a few for each batch, and none for each field.
#[global_allocator]
static ALLOCATOR: divan::AllocProfiler = divan::AllocProfiler::system();

fn main() {
    divan::main();
}

/// The number of quotes in a batch. Each has another symbol.
const QUOTES: usize = 500;

fn quotes() -> Vec<pb::Quote> {
    let quote = |number: usize| pb::Quote {
        symbol: format!("SYM{number:03}"),
        bid: format!("1.{:05}", 12_000 + number),
        ask: format!("1.{:05}", 12_003 + number),
        bid_size: format!("{}.50", 100 + number),
        ask_size: format!("{}.00", 900 - number),
        ..pb::Quote::default()
    };
    (0..QUOTES).map(quote).collect()
}

fn objects() -> impl Iterator<Item = String> {
    quotes().into_iter().map(|pb::Quote { symbol, bid, ask, bid_size, ask_size, .. }| {
        format!(
            r#"{{"symbol":"{symbol}","bid":"{bid}","ask":"{ask}","bid_size":"{bid_size}","ask_size":"{ask_size}"}}"#
        )
    })
}

/// Measures one decoder with a body of all quotes.
fn decode<E>(bencher: Bencher<'_, '_>, body: &[u8], decode: impl Fn(&[u8]) -> Result<Batch, E> + Sync) {
    assert!(decode(body).is_ok_and(|batch| batch.len() == QUOTES && batch.rejected().is_empty()));
    bencher.counter(ItemsCount::new(QUOTES)).bench(|| decode(black_box(body)).is_ok());
}

#[divan::bench]
fn decode_json_array(bencher: Bencher<'_, '_>) {
    let body = format!("[{}]", objects().collect::<Vec<_>>().join(","));
    decode(bencher, body.as_bytes(), |body| decode_json(body, QUOTES));
}

#[divan::bench]
fn decode_ndjson_lines(bencher: Bencher<'_, '_>) {
    let body: String = objects().map(|object| object + "\n").collect();
    decode(bencher, body.as_bytes(), |body| decode_ndjson(body, QUOTES));
}

#[divan::bench]
fn decode_csv_lines(bencher: Bencher<'_, '_>) {
    let mut body = "symbol,bid,ask,bid_size,ask_size\n".to_owned();
    for pb::Quote { symbol, bid, ask, bid_size, ask_size, .. } in quotes() {
        writeln!(body, "{symbol},{bid},{ask},{bid_size},{ask_size}").expect("writing to a string cannot fail");
    }
    decode(bencher, body.as_bytes(), |body| decode_csv(body, QUOTES));
}

#[divan::bench]
fn decode_protobuf(bencher: Bencher<'_, '_>) {
    let body = pb::PublishRequest { quotes: quotes() }.encode_to_vec();
    decode(bencher, &body, |body| decode_publish(body, QUOTES));
}

/// Stamps and stores a batch. There are no subscribers, so nothing is encoded.
#[divan::bench]
fn apply(bencher: Bencher<'_, '_>) {
    let node = Arc::new(LoneNode::new(NodeId::new("bench", 1)));
    let pubsub = PubSub::new(node.clone());
    let seams = MarketSeams {
        members: node.clone(),
        peers: node,
        pubsub,
        clock: Clock::system(),
        bars: None,
        taps: Vec::new(),
        recorder: None,
    };
    let market = Market::new(MarketConfig::default(), seams);
    let body = pb::PublishRequest { quotes: quotes() }.encode_to_vec();
    bencher
        .counter(ItemsCount::new(QUOTES))
        .with_inputs(|| decode_publish(&body, QUOTES).expect("good quotes"))
        .bench_local_values(|batch| market.offer(batch));
}

const DECIMALS: [&str; 4] = ["7", "1.12345", "64250.10000000", "123456789012345678.123456789012345678"];

#[divan::bench(args = DECIMALS)]
fn decimal_parse(text: &str) -> bool {
    Decimal::parse(black_box(text.as_bytes())).is_ok()
}

#[divan::bench(args = DECIMALS)]
fn decimal_write(bencher: Bencher<'_, '_>, text: &str) {
    let decimal = Decimal::parse(text.as_bytes()).expect("a good number");
    let mut out = Vec::with_capacity(64);
    bencher.bench_local(|| {
        out.clear();
        black_box(decimal).write(&mut out);
        out.len()
    });
}

#[divan::bench(args = [("1.12345", "1.12348"), ("1.1", "64250.10000000")])]
fn decimal_compare_and_midpoint(bencher: Bencher<'_, '_>, (bid, ask): (&str, &str)) {
    let number = |text: &str| Decimal::parse(text.as_bytes()).expect("a good number");
    let (bid, ask) = (number(bid), number(ask));
    bencher.bench(|| (black_box(bid) < black_box(ask), black_box(bid).midpoint(black_box(ask))));
}

/// A quote as the bars get it.
fn tap_update(symbol: &Symbol, ts: i64) -> TapUpdate {
    let price = Decimal::from_parts(10_825, 4);
    TapUpdate {
        symbol: symbol.clone(),
        stamp: Stamp::default(),
        bid: price,
        ask: price,
        bid_size: None,
        ask_size: None,
        last: None,
        ts: Some(ts),
        source: None,
        accepted_us: ts,
        resumes: false,
    }
}

/// Reads the statistics of all symbols of a large market, as `GET /v1/quotes` and `top:movers` do. Each symbol has bars of 24 hours.
#[divan::bench]
fn statistics_of_5000_symbols(bencher: Bencher<'_, '_>) {
    const SYMBOLS: usize = 5_000;
    const FIVE_MINUTES: i64 = 300_000_000;
    let symbols: Vec<Symbol> = (0..SYMBOLS).map(|number| format!("SYM{number:04}").parse().unwrap()).collect();
    let (bars, workers) = Bars::start(&BarsConfig::default()).unwrap();
    for start in (0..288).map(|bar| bar * FIVE_MINUTES) {
        bars.offer(&symbols.iter().map(|symbol| tap_update(symbol, start)).collect::<Vec<_>>());
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build().unwrap();
        runtime.block_on(bars.caught_up());
    }
    let reader = StatisticsReader::new(bars);
    let read = || symbols.iter().filter_map(|symbol| reader.read(symbol, 288 * FIVE_MINUTES)).count();
    let began = std::time::Instant::now();
    assert_eq!(read(), SYMBOLS);
    println!("first read of {SYMBOLS} symbols: {:?}", began.elapsed());
    bencher.counter(ItemsCount::new(SYMBOLS)).bench(read);
    drop(workers);
}

/// Adds quotes of 100 symbols to bars, 100 a second for each. With a calendar, the symbols are traded from Sunday evening to Friday.
#[divan::bench(args = [false, true], sample_count = 20, sample_size = 1)]
fn bars_of_500000_quotes(bencher: Bencher<'_, '_>, has_calendar: bool) {
    const SYMBOLS: usize = 100;
    const QUOTES: usize = 500_000;
    let hours = r#"{"entries": {"SYM*": {"timeZone": "America/New_York", "weekdays": "17:00-17:00"}}}"#;
    let calendar = has_calendar.then(|| Arc::new(Calendar::parse(hours, false).unwrap()));
    let (bars, workers) = Bars::start(&BarsConfig { calendar, queue: QUOTES, ..BarsConfig::default() }).unwrap();
    let symbols: Vec<Symbol> = (0..SYMBOLS).map(|number| format!("SYM{number:02}").parse().unwrap()).collect();
    // A Monday.
    let mut time = 1_767_571_200_000_000;
    let mut update = |number: usize| {
        time += i64::from(number.is_multiple_of(SYMBOLS)) * 10_000;
        tap_update(&symbols[number % SYMBOLS], time)
    };
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build().unwrap();
    let inputs = || (0..QUOTES).map(&mut update).collect::<Vec<_>>();
    bencher.counter(ItemsCount::new(QUOTES)).with_inputs(inputs).bench_local_refs(|updates| {
        bars.offer(updates);
        runtime.block_on(bars.caught_up());
    });
    drop(workers);
}
