//! Writes the report on the model, with its plots.

use std::{fmt::Write as _, fs, path::Path};

use tickwire_bench::plot::{Growth, growths};

use crate::{
    costs::Costs,
    datagrams::DatagramSizes,
    forecast::{Check, Flow, Forecast},
    measured::Measured,
};

/// The text of the report, with placeholders for the tables and figures.
const REPORT: &str = include_str!("report.in");

/// Writes the report and its plots into a directory.
pub(crate) fn write(directory: &Path, measured: &Measured, costs: &Costs, checks: &[Check], sizes: &[Forecast]) {
    let last = sizes[sizes.len() - 1];
    let changes = sizes.iter().flat_map(|size| [size.join, size.crash, size.heal]);
    let owners_ms = changes.map(|change| change.owners_ms - change.links_ms).fold(0.0, f64::max);
    let tables = [
        ("{sizes}", sizes_table(sizes)),
        ("{datagrams}", datagrams_table(&measured.datagrams)),
        ("{checks}", checks_table(checks)),
        ("{parameters}", parameters_table(costs)),
        ("{others}", format!("{:.1}", measured.cores_of_others)),
        ("{cores}", measured.cores.to_string()),
        ("{owners}", time(owners_ms * 1e3)),
        ("{updates_max}", rate(last.updates_max)),
        ("{direct_max}", rate(last.direct_max)),
        ("{symbol_interest}", share(last.symbol_interest_us)),
        ("{room_interest}", share(last.room_interest_us)),
        ("{rest}", share(last.idle_us)),
        ("{queue}", sizes.iter().map(|size| size.all.longest_queue).max().unwrap_or_default().to_string()),
    ];
    let fill = |text: &str| tables.iter().fold(text.to_owned(), |text, (mark, table)| text.replace(mark, table));
    fs::write(directory.join("report.md"), fill(REPORT)).unwrap();
    let plots = directory.join("plots");
    fs::create_dir_all(&plots).unwrap();
    let grows = |label: &str, value: fn(&Forecast) -> f64| Growth {
        label: label.to_owned(),
        points: sizes.iter().map(|size| (size.nodes as f64, value(size))).collect(),
    };
    let convergence = [
        grows("a split heals", |size| size.heal.links_ms),
        grows("a node joins", |size| size.join.links_ms),
        grows("a node crashes", |size| size.crash.links_ms),
    ];
    let traffic = [
        grows("gossip", |size| size.gossip_bytes),
        grows("heartbeats", |size| size.heartbeat_bytes),
        grows("500 updates/s, each followed at all nodes", |size| size.all.mesh_bytes - size.heartbeat_bytes),
        grows("500 updates/s, each followed at 3 nodes", |size| size.owner.mesh_bytes - size.heartbeat_bytes),
    ];
    let latency = [
        grows("followed at all nodes, p99", |size| size.all.p99_us),
        grows("followed at all nodes, mean", |size| size.all.mean_us),
        grows("published anywhere, followed at 3 nodes, mean", |size| size.anywhere.mean_us),
        grows("published at the owner, followed at 3 nodes, mean", |size| size.owner.mean_us),
    ];
    let plot = |name: &str, title: &str, show: fn(f64) -> String, lines: &[Growth]| {
        fs::write(plots.join(name), growths(title, "nodes", show, lines)).unwrap();
    };
    plot("convergence.svg", "Until all nodes agree and are linked", |ms| round(&time(ms * 1e3)), &convergence);
    plot("traffic.svg", "Bytes that a node sends per second", |value| round(&bytes(value)), &traffic);
    plot("latency.svg", "From a publisher to a client", |value| round(&time(value)), &latency);
}

fn sizes_table(sizes: &[Forecast]) -> String {
    let mut table = String::new();
    let mut row = |what: &str, cell: &dyn Fn(&Forecast) -> String| {
        let cells: Vec<_> = sizes.iter().map(cell).collect();
        let _ = writeln!(table, "| {what} | {} |", cells.join(" | "));
    };
    row("nodes", &|size| size.nodes.to_string());
    row("---", &|_| "---".to_owned());
    row("time to link all nodes after a node joins", &|size| time(size.join.links_ms * 1e3));
    row("time until all nodes notice a crash", &|size| time(size.crash.links_ms * 1e3));
    row("time to link all nodes after a partition ends", &|size| time(size.heal.links_ms * 1e3));
    row("gossip that a node sends per second", &|size| bytes(size.gossip_bytes));
    row("heartbeats that a node sends per second", &|size| bytes(size.heartbeat_bytes));
    row("updates that a node sends per second, if followed at 3 nodes", &|size| {
        bytes(size.owner.mesh_bytes - size.heartbeat_bytes)
    });
    row("updates that a node sends per second, if followed at all nodes", &|size| {
        bytes(size.all.mesh_bytes - size.heartbeat_bytes)
    });
    row("share of a core that an idle node uses", &|size| share(size.idle_us));
    row("share of a core spent on interest changes for symbols", &|size| share(size.symbol_interest_us));
    row("share of a core spent on interest changes for rooms", &|size| share(size.room_interest_us));
    let first = sizes[0];
    let relative = |flow: fn(&Forecast) -> Flow| {
        move |size: &Forecast| {
            let more = (flow(size).mean_us / flow(&first).mean_us - 1.0) * 100.0;
            format!("{} ({more:+.0} %)", time(flow(size).mean_us))
        }
    };
    row("delivery time, published at the owner, followed at 3 nodes", &relative(|size| size.owner));
    row("delivery time, published at any node, followed at 3 nodes", &relative(|size| size.anywhere));
    row("delivery time, published at the owner, followed at all nodes", &relative(|size| size.all));
    row("updates/s that an owner can send to all nodes", &|size| rate(size.updates_max));
    row("updates/s that an owner could send to all nodes without relay nodes", &|size| rate(size.direct_max));
    table.trim_end().to_owned()
}

/// Sizes are UDP payloads. The table adds the headers of IPv4 and UDP, because networks limit the whole packet.
fn datagrams_table(sizes: &[DatagramSizes]) -> String {
    const HEADERS: usize = 28;
    let mut table = String::new();
    let mut row = |what: &str, cell: &dyn Fn(&DatagramSizes) -> String| {
        let cells: Vec<_> = sizes.iter().map(cell).collect();
        let _ = writeln!(table, "| {what} | {} |", cells.join(" | "));
    };
    row("nodes", &|size| size.nodes.to_string());
    row("---", &|_| "---".to_owned());
    row("median", &|size| format!("{} B", size.median + HEADERS));
    row("largest", &|size| format!("{} B", size.largest + HEADERS));
    row("largest while a node joins", &|size| format!("{} B", size.largest_at_join + HEADERS));
    table.trim_end().to_owned()
}

fn checks_table(checks: &[Check]) -> String {
    let mut table = "| processes | | model | measured | difference |\n| --- | --- | --- | --- | --- |\n".to_owned();
    for Check { processes, what, show, model, real } in checks {
        // `+ 0.0` turns -0 into 0.
        let difference = ((model / real - 1.0) * 100.0).round() + 0.0;
        let mark = if difference.abs() > 20.0 { "**" } else { "" };
        let _ = writeln!(
            table,
            "| {processes} | {what} | {} | {} | {mark}{difference:+.0} %{mark} |",
            show(*model),
            show(*real)
        );
    }
    table.trim_end().to_owned()
}

fn parameters_table(costs: &Costs) -> String {
    let mut table = String::new();
    for (what, value, from) in costs.table() {
        let _ = writeln!(table, "| {what} | {value} | {from} |");
    }
    table.trim_end().to_owned()
}

/// Formats microseconds for readers.
pub(crate) fn time(micros: f64) -> String {
    match micros {
        ..999.5 => format!("{micros:.0} µs"),
        ..9_995.0 => format!("{:.2} ms", micros / 1e3),
        ..999_500.0 => format!("{:.0} ms", micros / 1e3),
        _ => format!("{:.2} s", micros / 1e6),
    }
}

/// Removes trailing zeros, for the round values of an axis.
fn round(text: &str) -> String {
    text.replace(".00 ", " ").replace(".0 ", " ")
}

/// Rounds updates per second to two digits, because the model is not more exact.
fn rate(updates: u32) -> String {
    let unit = 10_u32.pow(updates.ilog10().saturating_sub(1));
    let rounded = updates / unit * unit;
    if rounded < 1_000 { rounded.to_string() } else { format!("{},{:03}", rounded / 1_000, rounded % 1_000) }
}

/// Formats CPU time per second as a share of one core.
fn share(micros: f64) -> String {
    format!("{:.2} %", micros / 1e4)
}

pub(crate) fn bytes(bytes: f64) -> String {
    match bytes {
        ..999.5 => format!("{bytes:.0} B"),
        ..9_995.0 => format!("{:.1} kB", bytes / 1e3),
        ..999_500.0 => format!("{:.0} kB", bytes / 1e3),
        _ => format!("{:.1} MB", bytes / 1e6),
    }
}
