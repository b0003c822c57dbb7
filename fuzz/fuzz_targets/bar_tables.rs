//! Tables of bars. The first line is the path of the file, with `--columns` after a `?`.
#![no_main]

use std::path::Path;

use libfuzzer_sys::fuzz_target;
use tickwire_quotes::{
    BarFile, BarOptions, BarRow, BarTable, BarTimes, Interval, NoCalendar, TableBar, read_bar_body, text::split_lines,
};

fuzz_target!(|data: &[u8]| {
    let lines: Vec<&[u8]> = split_lines(data).collect();
    let Some((first, lines)) = lines.split_first() else { return };
    let body = &data[first.len()..];
    let first = String::from_utf8_lossy(first);
    let (path, columns) = first.split_once('?').map_or((&*first, None), |(path, columns)| (path, Some(columns)));
    for interval in [Interval::Minute, Interval::Day] {
        check(
            &read_bar_body(body, interval, columns, path.is_empty().then_some(BarTimes::End), &NoCalendar)
                .map(|body| body.bars)
                .unwrap_or_default(),
            interval,
        );
    }
    let columns = columns.and_then(|columns| columns.parse().ok()).unwrap_or_default();
    let file = BarFile { path: Some(Path::new(path)), member: None };
    let Ok(Some(mut table)) = BarTable::detect(lines, file, &BarOptions { columns, ..BarOptions::default() }) else {
        return;
    };
    let interval = table.interval();
    for (number, line) in (1..).zip(lines) {
        table.read(number, line, true, &NoCalendar, |_, row| match row {
            BarRow::Bar(bar, _) => check(&[bar], interval),
            BarRow::Invalid(error, _) => assert!(error.line == Some(number) && error.message.len() < 1_000),
            BarRow::Skipped(_) | BarRow::Missing(_) => {}
        });
    }
});

/// Bars are valid, and the node reads them as `tickwire import` has read them.
fn check(bars: &[TableBar], interval: Interval) {
    let mut body = TableBar::HEADER.as_bytes().to_vec();
    for bar in bars {
        assert!(!bar.low.is_zero() && bar.low <= bar.open.min(bar.close) && bar.high >= bar.open.max(bar.close));
        bar.write_row(interval, &mut body);
    }
    let expected = (2..).zip(bars).map(|(line, bar)| TableBar { line, ..*bar }).collect();
    assert_eq!(read_bar_body(&body, interval, None, None, &NoCalendar).map(|body| body.bars), Ok(expected));
}
