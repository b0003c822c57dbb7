//! Says what an import has changed, also if it fails.

use std::time::Duration;

use serde_json::{Value, json};
use tickwire_quotes::TableBar;

use super::{
    Args,
    node::Changes,
    series::{Input, Target},
    upload::{Totals, Upload},
};
use crate::{
    failure::{Failure, Outcome},
    output::{self, count},
};

pub(super) fn print(args: &Args, input: &Input, upload: &Upload<'_>, took: Duration) -> Outcome {
    let mut changes = Changes::default();
    upload.totals.values().for_each(|totals| changes += totals.changes);
    if changes.outside_sessions > 0 {
        let bars = count(changes.outside_sessions, "bar");
        output::print_warning(format_args!(
            "left out {bars} outside of the market's sessions; if this is unexpected, check zone= and --times. A closing auction after the session \
             is missing then, so import the days too"
        ));
    }
    let seconds = took.as_secs_f64();
    let [taken, repaired, skipped] = row_totals(input, upload);
    if args.json {
        let series: Vec<Value> = upload.totals.iter().map(|(target, totals)| series_json(target, totals)).collect();
        let all = json!({"bars": upload.accepted_bars, "series": series, "left_out": input.left_out(),
            "rows": {"taken": taken, "repaired": repaired, "skipped": skipped},
            "warnings": input.warnings().chain(upload.warnings.iter().cloned()).collect::<Vec<_>>(), "dry_run": args.dry_run, "seconds": seconds});
        return output::print_json(&with_changes(all, changes));
    }
    if repaired + skipped > 0 {
        output::print_info(format!("rows: {taken} taken, {repaired} repaired, {skipped} skipped"));
    }
    for (target, totals) in &upload.totals {
        output::print(format_args!("{}\n", series_line(target, totals)))?;
    }
    if args.dry_run {
        return output::print(format_args!(
            "checked {} in {seconds:.1} s; nothing was changed\n",
            count(upload.accepted_bars, "bar")
        ));
    }
    let Changes { added, replaced, removed, skipped, .. } = changes;
    if skipped > upload.dropped_rows && !args.replace {
        output::print_info("skipped bars exist already; --replace overwrites them");
    }
    output::print(format_args!(
        "added {added}, replaced {replaced}, removed {removed}, skipped {skipped}, in {seconds:.1} s\n"
    ))
}

fn span(target: &Target, totals: &Totals) -> Option<[String; 2]> {
    totals.span.map(|span| span.map(|start| TableBar::show_time(start, target.interval)))
}

fn series_line(target: &Target, totals: &Totals) -> String {
    let span = span(target, totals).map(|[first, last]| format!(" from {first} to {last}"));
    format!("{target}: {}{}", count(totals.bars, "bar"), span.unwrap_or_default())
}

fn series_json(target: &Target, totals: &Totals) -> Value {
    let (first, last) = span(target, totals).map(<(_, _)>::from).unzip();
    let series = json!({"symbol": target.symbol.as_str(), "interval": target.interval.name(), "price": target.price.name(),
        "bars": totals.bars, "first": first, "last": last});
    with_changes(series, totals.changes)
}

fn with_changes(mut object: Value, changes: Changes) -> Value {
    if let (Value::Object(object), Value::Object(changes)) = (&mut object, json!(changes)) {
        object.extend(changes);
    }
    object
}

/// A failure before the first change.
pub(super) fn unchanged(failure: Failure) -> Failure {
    with_note(failure, "nothing was imported")
}

/// A failure after which a part of the bars is stored.
pub(super) fn broken_off(failure: Failure, input: &Input, upload: &Upload<'_>) -> Failure {
    let mut lines =
        vec![format!("the import stopped after {} of {}", upload.accepted_bars, count(input.bars(), "bar"))];
    lines.extend(upload.totals.iter().map(|(target, totals)| format!("imported: {}", series_line(target, totals))));
    lines.extend(upload.unconfirmed.iter().map(|(target, &start)| {
        format!("not confirmed: {target} from {} on", TableBar::show_time(start, target.interval))
    }));
    lines.push("run the same command again to complete it; no bar counts twice".to_owned());
    with_note(failure, &lines.join("\n"))
}

fn with_note(failure: Failure, note: &str) -> Failure {
    match failure {
        Failure::Failed(error) => Failure::failed(format!("{error:#}\n{note}")),
        Failure::Unreachable(message) => Failure::Unreachable(format!("{message}\n{note}")),
        other => other,
    }
}

/// The numbers of taken, repaired and skipped rows. Repeated rows are found only after all files have been read.
fn row_totals(input: &Input, upload: &Upload<'_>) -> [u64; 3] {
    let [taken, repaired, skipped] = input.verdicts.totals();
    let dropped = upload.dropped_rows;
    [taken.saturating_sub(dropped), repaired.saturating_sub(dropped.saturating_sub(taken)), skipped + dropped]
}
