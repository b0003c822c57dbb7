//! The full screen.

use std::{
    io::{Stdout, stdout},
    ops::Range,
    sync::Arc,
    time::Duration,
};

use anyhow::Context as _;
use clap::ValueEnum as _;
use crossterm::{
    event::{self, KeyEventKind},
    execute,
    terminal::{EnterAlternateScreen, LeaveAlternateScreen, disable_raw_mode, enable_raw_mode},
};
use futures_util::future::{BoxFuture, FutureExt as _};
use ratatui::{
    Frame, Terminal,
    backend::CrosstermBackend,
    layout::{Alignment, Constraint, Layout, Rect},
    style::{Color, Modifier, Style},
    text::{Line, Span, Text},
    widgets::{Cell, Paragraph, Row, Table, TableState, Wrap},
};
use serde_json::Value;
use tokio::{
    signal::unix::{SignalKind, signal},
    sync::mpsc,
};

use super::{
    Question, Source,
    columns::{Column, View, bytes, clock},
    model::{Mode, Model, Request},
    summary::{needs_attention, problems, shortened, summary},
};
use crate::{
    failure::{Failure, Outcome},
    output::{self, printable},
};

/// How often keys are read and the screen is drawn.
const FRAME: Duration = Duration::from_millis(50);

/// The pause between an answer and the next question.
const PAUSE: Duration = Duration::from_millis(500);

/// The messages of clients that wait for the screen. The node sends at most 100 a second.
const MESSAGES_QUEUED: usize = 1_000;

/// The most characters of a text column, unless there is room left.
const TEXT_MAX: usize = 28;

/// A text column is left out if it would have fewer characters.
const TEXT_MIN: usize = 12;

const HELP: &str = "\
0-9, Tab   choose a list            /   show only rows with a text
arrows     choose a row             s   sort by the next column
Enter      show all values, and     r   reverse the order
           the messages of a        n   show one node only
           socket or topic          p   pause
x          disconnect a socket      q   quit, also Esc";

/// The terminal while it is filled. Dropping it restores the terminal.
pub(super) struct Screen {
    terminal: Terminal<CrosstermBackend<Stdout>>,
}

/// An answer that is under way.
type Pending<T> = BoxFuture<'static, T>;

impl Screen {
    pub(super) fn open() -> Result<Self, Failure> {
        enable_raw_mode().context("set up the terminal")?;
        let opened = execute!(stdout(), EnterAlternateScreen)
            .and_then(|()| Terminal::new(CrosstermBackend::new(stdout())))
            .context("set up the terminal");
        Ok(Self { terminal: opened.inspect_err(|_| drop(disable_raw_mode()))? })
    }

    /// Shows the cluster until the user quits.
    pub(super) async fn show(mut self, mut model: Model, source: Source) -> Outcome {
        let source = Arc::new(source);
        let mut terminate = signal(SignalKind::terminate()).context("listen for SIGTERM")?;
        let mut frames = tokio::time::interval(FRAME);
        // The nodes are for the summary, and take half a second longer than other lists.
        let mut nodes = ask_nodes(&source, Duration::ZERO);
        let first_port = source.admin.current().origin();
        let mut answer = ask(&source, model.question.clone(), Duration::ZERO);
        let mut action: Pending<Result<Value, Failure>> = std::future::pending().boxed();
        let mut following: Pending<Result<(), Failure>> = std::future::pending().boxed();
        // The sender stays, so that `recv` waits.
        let (mut _messages, mut passed) = mpsc::channel(MESSAGES_QUEUED);
        let mut has_changed = true;
        loop {
            tokio::select! {
                _ = frames.tick() => {
                    while event::poll(Duration::ZERO).context("read the keyboard")? {
                        has_changed = true;
                        let event::Event::Key(key) = event::read().context("read the keyboard")? else { continue };
                        match model.press(key).filter(|_| key.kind == KeyEventKind::Press) {
                            Some(Request::Quit) => return Ok(()),
                            Some(Request::Ask) => answer = ask(&source, model.question.clone(), Duration::ZERO),
                            Some(Request::Follow(topics)) => {
                                // Messages of the topics before may still be in the old channel.
                                (_messages, passed) = mpsc::channel(MESSAGES_QUEUED);
                                let (source, messages) = (Arc::clone(&source), _messages.clone());
                                following = async move { source.follow(&topics, messages).await }.boxed();
                            }
                            Some(Request::Disconnect { node, socket }) => {
                                let source = Arc::clone(&source);
                                action = async move { source.disconnect(&node, &socket).await }.boxed();
                            }
                            None => {}
                        }
                    }
                    if !matches!(model.mode, Mode::Detail { .. }) {
                        following = std::future::pending().boxed();
                    }
                    if std::mem::take(&mut has_changed) {
                        self.terminal.draw(|frame| draw(frame, &model, output::stdout_colors())).context("draw")?;
                    }
                    continue;
                }
                (question, answered) = &mut answer => {
                    model.arrived(&question, answered.map_err(|error| describe(&error)));
                    answer = ask(&source, model.question.clone(), PAUSE);
                }
                answered = &mut nodes => {
                    if answered.is_ok() {
                        model.other_port = Some(source.admin.current().origin()).filter(|port| *port != first_port);
                    } else {
                        // The open question would wait for the node that has failed.
                        answer = ask(&source, model.question.clone(), Duration::ZERO);
                    }
                    model.nodes_arrived(answered.map_err(|error| describe(&error)));
                    nodes = ask_nodes(&source, PAUSE);
                }
                done = &mut action => {
                    model.message = Some(done.map_or_else(|error| describe(&error), |_| "disconnected".to_owned()));
                    action = std::future::pending().boxed();
                }
                Some(message) = passed.recv() => model.passed(message),
                ended = &mut following => {
                    let ended = ended.map_or_else(|error| describe(&error), |()| "the messages are shown for a minute; press Enter for more".to_owned());
                    model.message = Some(ended);
                    following = std::future::pending().boxed();
                }
                _ = terminate.recv() => return Ok(()),
            }
            has_changed = true;
        }
    }
}

impl Drop for Screen {
    fn drop(&mut self) {
        // Errors are ignored, because the terminal may be gone.
        let _ = execute!(stdout(), LeaveAlternateScreen);
        let _ = disable_raw_mode();
        let _ = self.terminal.show_cursor();
    }
}

fn describe(error: &Failure) -> String {
    printable(&error.message().map(|message| message.to_string()).unwrap_or_default())
}

/// Asks for rows after a pause.
fn ask(source: &Arc<Source>, question: Question, pause: Duration) -> Pending<(Question, Result<Value, Failure>)> {
    let source = Arc::clone(source);
    async move {
        tokio::time::sleep(pause).await;
        let answer = source.ask(&question).await;
        (question, answer)
    }
    .boxed()
}

/// Asks for all nodes after a pause.
fn ask_nodes(source: &Arc<Source>, pause: Duration) -> Pending<Result<Value, Failure>> {
    let source = Arc::clone(source);
    async move {
        tokio::time::sleep(pause).await;
        source.ask_nodes().await
    }
    .boxed()
}

fn draw(frame: &mut Frame<'_>, model: &Model, colors: bool) {
    let style = |style: Style| if colors { style } else { Style::new() };
    let width = usize::from(frame.area().width);
    let problems = problems(model, width);
    let height = u16::try_from(problems.len()).unwrap_or_default();
    let parts = [Constraint::Length(1), Constraint::Length(height), Constraint::Length(1), Constraint::Fill(1)];
    let [top, middle, tabs, rest] = Layout::vertical(parts).areas(frame.area());
    let [body, footer] = Layout::vertical([Constraint::Fill(1), Constraint::Length(1)]).areas(rest);
    frame.render_widget(Paragraph::new(summary(&model.nodes, width)), top);
    let problems: Vec<_> = problems.into_iter().map(Line::from).collect();
    frame.render_widget(Paragraph::new(problems).style(style(Style::new().fg(Color::Yellow))), middle);
    frame.render_widget(Paragraph::new(tab_line(model.question.view, tabs.width)), tabs);
    match &model.mode {
        Mode::Help => frame.render_widget(Paragraph::new(HELP), body),
        Mode::Detail { .. } => draw_detail(frame, model, body),
        _ => draw_rows(frame, model, body, style(Style::new().fg(Color::Yellow))),
    }
    if model.outage.is_some() {
        for old in [top, body] {
            frame.buffer_mut().set_style(old, Style::new().add_modifier(Modifier::DIM));
        }
    }
    frame.render_widget(
        Paragraph::new(shortened(&status(model), width)).style(style(Style::new().add_modifier(Modifier::DIM))),
        footer,
    );
}

/// The names of the lists that fit. On a narrow screen, the first ones give way to the open one.
fn tab_line(open: View, width: u16) -> Line<'static> {
    let tab = |(number, view): (usize, &View)| {
        let style = if *view == open { Style::new().add_modifier(Modifier::REVERSED) } else { Style::new() };
        // Only the first ten lists have a digit.
        let key = if number <= 10 { format!("{} ", number % 10) } else { String::new() };
        Span::styled(format!(" {key}{} ", view.name()), style)
    };
    let tabs: Vec<_> = (1..).zip(View::value_variants()).map(tab).collect();
    let open = View::value_variants().iter().position(|view| *view == open).unwrap_or_default();
    let line = |shown: &Range<usize>| {
        let mark = |is_hidden: bool| is_hidden.then(|| Span::from("…"));
        let spans = mark(shown.start > 0).into_iter().chain(tabs[shown.clone()].iter().cloned());
        Line::from_iter(spans.chain(mark(shown.end < tabs.len())))
    };
    let mut shown = 0..tabs.len();
    while line(&shown).width() > usize::from(width) && shown.len() > 1 {
        if shown.end > open + 1 {
            shown.end -= 1;
        } else {
            shown.start += 1;
        }
    }
    line(&shown)
}

/// The columns that fit, with their widths. Texts may be cut, numbers never.
fn fitting<'a>(columns: &'a [Column], rows: &[Vec<String>], width: u16) -> Vec<(&'a Column, usize)> {
    let longest = |index: usize| rows.iter().map(|row| row[index].chars().count()).max().unwrap_or_default();
    let mut left = usize::from(width) + 1;
    let mut fitting = Vec::new();
    for (index, column) in columns.iter().enumerate() {
        let needed = longest(index).min(TEXT_MAX).max(column.title.len() + 1);
        let least = if column.is_number() { needed } else { needed.min(TEXT_MIN) };
        if least >= left {
            break;
        }
        let width = needed.min(left - 1);
        left -= width + 1;
        fitting.push((column, width));
    }
    for (index, (_, width)) in fitting.iter_mut().enumerate() {
        let more = longest(index).saturating_sub(*width).min(left);
        *width += more;
        left -= more;
    }
    fitting
}

/// Rows that need attention are bold and have the style `attention`.
fn draw_rows(frame: &mut Frame<'_>, model: &Model, area: Rect, attention: Style) {
    let all = &model.columns;
    let texts: Vec<Vec<_>> = model.rows.iter().map(|row| all.iter().map(|column| column.text(row)).collect()).collect();
    let columns = fitting(all, &texts, area.width);
    let aligned = |column: &Column, text: String| {
        let alignment = if column.is_number() { Alignment::Right } else { Alignment::Left };
        Cell::from(Text::from(text).alignment(alignment))
    };
    let arrow = if model.question.reverse { "▲" } else { "▼" };
    let title = |column: &Column| {
        let is_sorted = model.question.sort.as_deref() == Some(&column.key);
        format!("{}{}", column.title, if is_sorted { arrow } else { "" })
    };
    let header = Row::new(columns.iter().map(|(column, _)| aligned(column, title(column))));
    let row = |(cells, values): (&Vec<String>, &Value)| {
        let cells = columns.iter().zip(cells).map(|((column, width), cell)| aligned(column, shortened(cell, *width)));
        let style = if needs_attention(values) { attention.add_modifier(Modifier::BOLD) } else { Style::new() };
        Row::new(cells).style(style)
    };
    let widths = columns.iter().map(|(_, width)| Constraint::Length(u16::try_from(*width).unwrap_or(u16::MAX)));
    let table = Table::new(texts.iter().zip(&model.rows).map(row), widths)
        .header(header.style(Style::new().add_modifier(Modifier::BOLD)))
        .row_highlight_style(Style::new().add_modifier(Modifier::REVERSED))
        .column_spacing(1);
    let mut state = TableState::new().with_selected((!model.rows.is_empty()).then_some(model.selected));
    frame.render_stateful_widget(table, area, &mut state);
    if model.rows.is_empty() {
        let text = match (model.is_loading, model.question.filter.is_empty()) {
            (true, _) => "…",
            (false, true) => "none",
            (false, false) => "nothing matches the filter",
        };
        let below = Rect { y: area.y + 1.min(area.height), height: area.height.saturating_sub(1), ..area };
        frame.render_widget(Paragraph::new(text), below);
    }
}

fn draw_detail(frame: &mut Frame<'_>, model: &Model, area: Rect) {
    let Some(row) = model.row().and_then(Value::as_object) else { return };
    let columns = &model.columns;
    let known = columns.iter().filter(|column| row.contains_key(&column.key));
    let mut lines: Vec<String> = known
        .map(|column| format!("{:<20}{}", column.title.to_lowercase(), column.text(&Value::Object(row.clone()))))
        .collect();
    for (key, value) in row.iter().filter(|(key, _)| !columns.iter().any(|column| column.key == **key)) {
        let text = match value {
            Value::Array(values) => values
                .iter()
                .map(|value| value.as_str().map_or_else(|| value.to_string(), str::to_owned))
                .collect::<Vec<_>>()
                .join(", "),
            Value::String(text) => text.clone(),
            Value::Number(number) if key.ends_with("_bytes") => bytes(number.as_f64().unwrap_or_default()),
            other => other.to_string(),
        };
        lines.push(format!("{:<20}{}", key.replace('_', " "), printable(&text)));
    }
    if row.contains_key("topic") || row.contains_key("topics") {
        lines.push(String::new());
        lines.extend(model.messages.iter().take(usize::from(area.height)).map(message_line));
    }
    let lines: Vec<_> = lines.into_iter().map(Line::from).collect();
    frame.render_widget(Paragraph::new(lines).wrap(Wrap { trim: false }), area);
}

fn message_line(message: &Value) -> String {
    let text = |key: &str| printable(message[key].as_str().unwrap_or_default());
    let left_out = match message["left_out"].as_u64() {
        Some(count @ 1..) => format!(" (+{count} not shown)"),
        _ => String::new(),
    };
    let at = clock(message["at"].as_u64().unwrap_or_default());
    format!("{at} {} {}{left_out} {}", text("topic"), text("event"), text("text"))
}

fn status(model: &Model) -> String {
    // During an outage, the lines with the problems have the cause.
    let failure = model.failure.as_ref().filter(|_| model.outage.is_none() && model.mode == Mode::List);
    if let Some(message) = model.message.as_ref().or(failure) {
        return message.clone();
    }
    match &model.mode {
        Mode::Filter { .. } => return format!("/{}_   Enter keeps the filter, Esc removes it", model.question.filter),
        Mode::Confirm { node, client, .. } => {
            return format!("disconnect {} from {}? y or n", printable(client), printable(node));
        }
        Mode::Detail { .. } => return "Esc returns to the list".to_owned(),
        Mode::Help => return "any key returns to the list".to_owned(),
        Mode::List => {}
    }
    let mut parts = Vec::new();
    if model.is_paused {
        parts.push("paused".to_owned());
    }
    parts.extend(model.question.node.iter().map(|node| format!("only {}", printable(node))));
    if !model.question.filter.is_empty() {
        parts.push(format!("filter {:?}", printable(&model.question.filter)));
    }
    parts.extend(model.other_port.iter().map(|port| format!("now through {port}")));
    parts.push("? shows the keys".to_owned());
    parts.push("q quits".to_owned());
    parts.join(" · ")
}

#[cfg(test)]
mod tests {
    use crossterm::event::{KeyCode, KeyEvent};
    use ratatui::backend::TestBackend;
    use serde_json::json;

    use super::*;

    fn render(model: &Model, width: u16) -> Vec<String> {
        let mut terminal = Terminal::new(TestBackend::new(width, 16)).unwrap();
        terminal.draw(|frame| draw(frame, model, false)).unwrap();
        let buffer = terminal.backend().buffer();
        (0..16).map(|y| (0..width).map(|x| buffer[(x, y)].symbol()).collect::<String>()).collect()
    }

    fn model() -> Model {
        let question =
            Question { view: View::Sockets, sort: None, reverse: false, filter: String::new(), node: None, limit: 9 };
        let rows = json!([
            {"node": "n1", "socket": "0-7", "address": "10.0.0.7:51234", "user": "ann", "waiting_bytes": 70_000,
                "blocked_s": 3.5, "merged": 1_200, "messages_per_second": 12, "joins": 3, "topics": ["ticker:A", "ticker:B"]},
            {"node": "n2", "socket": "1-9", "address": "10.0.0.8:51234", "waiting_bytes": 0, "joins": 1},
        ]);
        let column = |key: &str, title: &str, unit: &str| json!({"key": key, "title": title, "unit": unit});
        let columns = json!([
            column("address", "Address", "text"),
            column("user", "User", "text"),
            column("waiting_bytes", "Waiting", "bytes"),
            column("blocked_s", "Blocked", "seconds"),
            column("merged", "Merged", "count"),
            column("messages_per_second", "Sent/s", "count"),
            column("joins", "Joins", "count"),
            column("node", "Node", "text"),
            column("bytes_per_second", "Bytes/s", "bytes"),
            column("idle_s", "Idle", "seconds"),
            column("age_s", "Age", "seconds"),
            column("client", "Client", "text"),
        ]);
        let answer = json!({"sort": "waiting_bytes", "rows": rows, "columns": columns});
        let mut model = Model::new(question, answer);
        model.nodes = vec![
            json!({"node": "n1", "sockets": 1_500, "messages_per_second": 9_000, "lag_p99_ms": 2}),
            json!({"node": "n2", "sockets": 1, "problems": ["feed fx: reconnecting"]}),
        ];
        model
    }

    #[test]
    fn narrow_screen_has_the_summary_the_problems_and_the_important_columns() {
        let lines = render(&model(), 80);
        assert!(lines[0].starts_with("2 nodes · 1,501 sockets · lag p99 2.0 ms · 0 quotes/s"), "{lines:#?}");
        assert!(lines[1].starts_with("! n2: feed fx: reconnecting"), "{lines:#?}");
        assert!(lines[2].contains("2 sockets") && lines[3].contains("WAITING▼"), "{lines:#?}");
        for text in ["10.0.0.7:51234", "ann", "68.4 KiB", "3.5 s", "1,200"] {
            assert!(lines[4].contains(text), "{text}: {lines:#?}");
        }
        assert!(!lines[3].contains("CLIENT") && render(&model(), 160)[3].contains("CLIENT"));
        assert!(lines[15].contains("q quits"));
    }

    #[test]
    fn open_list_is_visible_on_a_narrow_screen() {
        let text = |open, width| tab_line(open, width).to_string();
        assert!(text(View::Nodes, 80).starts_with(" 1 nodes  2 sockets "));
        assert!(text(View::Nodes, 80).ends_with(" 7 queues …"), "no name is cut");
        let last = text(View::Sites, 80);
        assert!(last.ends_with(" tasks  streams  logic  sites ") && last.chars().count() <= 80);
    }

    #[test]
    fn detail_shows_all_values() {
        let mut model = model();
        model.press(KeyEvent::from(KeyCode::Enter));
        let text = render(&model, 80).join("\n");
        assert!(
            text.contains("topics              ticker:A, ticker:B") && text.contains("user                ann"),
            "{text}"
        );
        model.passed(
            json!({"at": 1_714_555_800_000_000_u64, "topic": "ticker:A", "event": "update", "text": "\u{1b}[2J"}),
        );
        let text = render(&model, 80).join("\n");
        assert!(text.contains(" ticker:A update \\u{1b}[2J"), "{text}");
    }

    #[test]
    fn slow_client_stands_out() {
        let mut terminal = Terminal::new(TestBackend::new(80, 24)).unwrap();
        let mut model = model();
        model.rows[0]["state"] = json!("slow");
        terminal.draw(|frame| draw(frame, &model, true)).unwrap();
        let colour = |line| terminal.backend().buffer()[(0, line)].fg;
        assert_eq!([colour(4), colour(5)], [Color::Yellow, Color::Reset]);
    }

    #[test]
    fn values_are_marked_as_old_until_a_node_answers_again() {
        let mut model = model();
        model.nodes_arrived(Err("cannot connect".to_owned()));
        model.press(KeyEvent::from(KeyCode::Down));
        let lines = render(&model, 80);
        assert!(lines[1].starts_with("! no node answers") && lines[2].starts_with("! cannot connect"), "{lines:#?}");
        model.nodes_arrived(Ok(json!({"rows": [{"node": "n2"}]})));
        assert!(render(&model, 80)[1].contains("1 nodes  2 sockets"));
    }

    #[test]
    fn problems_and_texts_that_do_not_fit_are_marked() {
        let mut model = model();
        model.nodes[0]["problems"] = json!(vec!["x".repeat(100); 5]);
        model.rows[0]["address"] = json!("y".repeat(100));
        let lines = render(&model, 80);
        assert!(lines[1].ends_with("x…") && lines[4].starts_with("! 3 more problems"), "{lines:#?}");
        assert!(lines[7].contains("y… ann") && lines[7].contains("68.4 KiB"), "{lines:#?}");
    }
}
