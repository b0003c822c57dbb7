//! The live table and the ladders on a terminal, below the prompt.

use std::{
    io::{Stdout, Write as _, stdout},
    time::{Duration, Instant},
};

use anyhow::Context as _;
use crossterm::event::{self, KeyCode, KeyEventKind, KeyModifiers};
use futures_util::StreamExt as _;
use ratatui::{
    Frame, Terminal, TerminalOptions, Viewport,
    backend::CrosstermBackend,
    layout::{Alignment, Constraint, Layout, Rect},
    style::{Modifier, Style},
    text::{Line, Text},
    widgets::{Cell, Clear, Paragraph, Table, Wrap},
};
use tickwire_client::Link;
use tokio::signal::unix::{SignalKind, signal};

use super::{
    WatchedTopics,
    book::Book,
    columns::{self, Column},
    content::Content,
    describe, ladder,
    palette::Palette,
    table::Row,
};
use crate::{failure::Outcome, output};

/// Time between two frames.
const FRAME: Duration = Duration::from_millis(50);

/// Largest height of the footer. The reason for a lost connection often needs two lines.
const FOOTER_MAX: u16 = 2;

/// Reads the keys that were pressed since the last frame. Returns whether one of them quits.
fn wants_to_quit() -> Result<bool, anyhow::Error> {
    while event::poll(Duration::ZERO).context("read the keyboard")? {
        let event::Event::Key(key) = event::read().context("read the keyboard")? else { continue };
        let interrupt = key.code == KeyCode::Char('c') && key.modifiers.contains(KeyModifiers::CONTROL);
        if key.kind == KeyEventKind::Press && (interrupt || matches!(key.code, KeyCode::Char('q') | KeyCode::Esc)) {
            return Ok(true);
        }
    }
    Ok(false)
}

/// The terminal while it shows the table. Dropping it restores the terminal and leaves the last table visible.
pub(super) struct Screen {
    terminal: Terminal<CrosstermBackend<Stdout>>,
    colors: bool,
}

impl Screen {
    /// Reserves space for the content. Fails on a terminal that does not report its cursor position.
    pub(super) fn open(content: &Content) -> Result<Self, anyhow::Error> {
        let body = table_height(&content.rows, &content.books) + ladder::height(&content.books);
        let height = u16::try_from(body + usize::from(FOOTER_MAX))
            .unwrap_or(u16::MAX)
            .min(crossterm::terminal::size().context("ask for the terminal's size")?.1);
        crossterm::terminal::enable_raw_mode().context("set up the terminal")?;
        let options = TerminalOptions { viewport: Viewport::Inline(height) };
        let opened = Terminal::with_options(CrosstermBackend::new(stdout()), options);
        match opened {
            Ok(terminal) => Ok(Self { terminal, colors: output::stdout_colors() }),
            Err(error) => {
                let _ = crossterm::terminal::disable_raw_mode();
                Err(anyhow::Error::from(error).context("set up the terminal"))
            }
        }
    }

    /// Shows messages until a limit is reached or the user quits.
    pub(super) async fn show(mut self, watched: WatchedTopics, mut content: Content) -> Outcome {
        let WatchedTopics { mut feed, link, limits, .. } = watched;
        let mut terminate = signal(SignalKind::terminate()).context("listen for SIGTERM")?;
        let mut frames = tokio::time::interval(FRAME);
        let mut timed_out = std::pin::pin!(limits.timed_out());
        let mut seen_count = 0;
        while !limits.reached(seen_count) {
            tokio::select! {
                _ = frames.tick() => {
                    if wants_to_quit()? {
                        break;
                    }
                    self.draw(&content, &link.borrow())?;
                }
                seen = feed.next() => {
                    let Some((index, seen)) = seen else { break };
                    if content.apply(index, seen, Instant::now()) {
                        seen_count += 1;
                    }
                }
                () = &mut timed_out => break,
                _ = terminate.recv() => break,
            }
        }
        self.draw(&content, &link.borrow())
    }

    fn draw(&mut self, Content { rows, books, .. }: &Content, link: &Link) -> Outcome {
        let palette = Palette { colors: self.colors };
        self.terminal.draw(|frame| draw(frame, rows, books, link, &palette, Instant::now())).context("draw")?;
        Ok(())
    }
}

impl Drop for Screen {
    fn drop(&mut self) {
        // Errors are ignored, because the terminal may be gone.
        let bottom = self.terminal.get_frame().area().bottom().saturating_sub(1);
        let _ = self.terminal.set_cursor_position((0, bottom));
        let _ = crossterm::terminal::disable_raw_mode();
        let _ = self.terminal.show_cursor();
        let _ = writeln!(stdout());
    }
}

/// The lines of the table, with its titles and an empty line above ladders.
fn table_height(rows: &[Row], books: &[Book]) -> usize {
    if rows.is_empty() { 0 } else { rows.len() + 1 + usize::from(!books.is_empty()) }
}

fn draw(frame: &mut Frame<'_>, rows: &[Row], books: &[Book], link: &Link, palette: &Palette, now: Instant) {
    let [body, footer] =
        Layout::vertical([Constraint::Fill(1), Constraint::Length(footer_height(rows, books, link, frame.area()))])
            .areas(frame.area());
    // If the terminal is too low for both, ladders get up to half of it.
    let reserved = ladder::height(books).min(usize::from(body.height / 2));
    let height = table_height(rows, books).min(usize::from(body.height) - reserved);
    let height = Constraint::Length(u16::try_from(height).unwrap_or(u16::MAX));
    let [table, ladders] = Layout::vertical([height, Constraint::Fill(1)]).areas(body);
    let hidden = Hidden {
        rows: rows.len() - draw_table(frame, rows, table, palette, now),
        books: books.len() - ladder::draw(frame, books, ladders, palette),
    };
    frame.render_widget(Paragraph::new(status(rows, hidden, link)).wrap(Wrap { trim: true }), footer);
}

/// Draws the rows that fit, and returns their number.
fn draw_table(frame: &mut Frame<'_>, rows: &[Row], body: Rect, palette: &Palette, now: Instant) -> usize {
    let columns = columns::fitting(rows, body.width, now);
    let right = |text: String| Cell::from(Text::from(text).alignment(Alignment::Right));
    let header = columns.iter().map(|(column, _)| match column {
        Column::Symbol | Column::State => Cell::from(column.title()),
        _ => right(format!("{} ", column.title())),
    });
    let header = ratatui::widgets::Row::new(header).style(palette.style(Style::new().add_modifier(Modifier::DIM)));
    let visible = usize::from(body.height.saturating_sub(1)).min(rows.len());
    let lines = rows.iter().take(visible).map(|row| {
        let cells = columns.iter().map(|(column, _)| match (column, column.price(row)) {
            (_, Some(price)) => Cell::from(palette.price(price, now)),
            (Column::Symbol | Column::State, _) => Cell::from(column.text(row, now)),
            _ => right(format!("{} ", column.text(row, now))),
        });
        let style = if row.is_live() { Style::new() } else { Style::new().add_modifier(Modifier::DIM) };
        ratatui::widgets::Row::new(cells).style(palette.style(style))
    });
    let widths = columns.iter().map(|&(column, width)| match column {
        Column::Symbol | Column::Bid | Column::Ask | Column::Last => Constraint::Min(width),
        _ => Constraint::Length(width),
    });
    frame.render_widget(Table::new(lines, widths).header(header).column_spacing(1), body);
    let rate = columns.last().filter(|(column, _)| *column == Column::Rate).map_or(0, |(_, width)| width + 1);
    draw_last_events(frame, &rows[..visible], body, rate);
    visible
}

/// Draws the last event of topics other than tickers. It covers all columns except the name and the rate, which has this width.
fn draw_last_events(frame: &mut Frame<'_>, rows: &[Row], body: Rect, rate: u16) {
    let name = rows.iter().map(|row| row.name.len()).max().unwrap_or_default().max(6) + 2;
    let name = u16::try_from(name).unwrap_or(u16::MAX).min(body.width);
    for (row, y) in rows.iter().zip(body.y + 1..).filter(|(row, _)| !row.last_event.is_empty()) {
        let area = Rect { x: body.x + name, y, width: (body.width - name).saturating_sub(rate), height: 1 };
        frame.render_widget(Clear, area);
        frame.render_widget(Paragraph::new(row.last_event.clone()), area);
    }
}

/// The footer has as many lines as its text needs, up to [`FOOTER_MAX`].
fn footer_height(rows: &[Row], books: &[Book], link: &Link, area: Rect) -> u16 {
    let hidden = Hidden { rows: 0, books: books.len() - ladder::widths(books, area.width.into()).len() };
    if status(rows, hidden, link).width() > usize::from(area.width) { FOOTER_MAX } else { 1 }
}

/// How many topics do not fit on the screen.
#[derive(Clone, Copy)]
struct Hidden {
    rows: usize,
    books: usize,
}

/// The footer. The reason for a lost connection comes last, because it can be long.
fn status(rows: &[Row], hidden: Hidden, link: &Link) -> Line<'static> {
    let (state, reason) = match link {
        Link::Up => ("connected".to_owned(), None),
        Link::Down { why, retry_in, .. } => {
            (format!("offline, reconnecting in {:.1} s", retry_in.as_secs_f64()), Some(why.to_string()))
        }
        Link::Closed(_) => (describe(link), None),
    };
    let mut parts = vec![state];
    if hidden.rows > 0 {
        parts.push(format!("{} more rows do not fit", hidden.rows));
    }
    match hidden.books {
        0 => {}
        1 => parts.push("1 book does not fit".to_owned()),
        books => parts.push(format!("{books} books do not fit")),
    }
    let lost: u64 = rows.iter().map(|row| row.lost).sum();
    if lost > 0 {
        parts.push(format!("{lost} updates lost"));
    }
    parts.push("q quits".to_owned());
    parts.extend(reason);
    Line::from(parts.join(" · "))
}

#[cfg(test)]
mod tests {
    use ratatui::backend::TestBackend;
    use tickwire_client::{Event, Follower, Payload};

    use super::{super::TopicEvent, *};

    /// The table as text, for a terminal with this width.
    fn render(rows: &[Row], link: &Link, width: u16) -> Vec<String> {
        let mut terminal = Terminal::new(TestBackend::new(width, 4)).unwrap();
        let palette = Palette { colors: false };
        terminal.draw(|frame| draw(frame, rows, &[], link, &palette, Instant::now())).unwrap();
        let buffer = terminal.backend().buffer();
        (0..4).map(|y| (0..width).map(|x| buffer[(x, y)].symbol()).collect::<String>()).collect()
    }

    fn row(symbol: &str, quote: &str) -> Row {
        let mut row = Row::new(symbol);
        let json = format!(r#"{{"quote":{quote},"epoch":"a","seq":1,"status":"stale"}}"#);
        for change in Follower::default().apply(Event::Rejoined(Payload::Json(json.into()))) {
            row.apply(TopicEvent::Ticker(change), Instant::now());
        }
        row
    }

    #[test]
    fn row_shows_prices_and_state_at_any_width() {
        let rows = [row("ticker:EURUSD", r#"{"bid":"1.0842","ask":"1.0843","last":"1.08425"}"#)];
        for width in [48, 100] {
            let lines = render(&rows, &Link::Up, width);
            assert!(lines[0].starts_with("SYMBOL") && lines[3].contains("q quits"), "{lines:?}");
            for text in ["EURUSD", "1.0842", "1.0843", "1.08425", "stale"] {
                assert!(lines[1].contains(text), "{text}: {lines:?}");
            }
            assert_eq!(lines[1].contains("0.0001"), width == 100, "{lines:?}");
        }
    }

    #[test]
    fn long_prices_and_the_volume_fit_into_80_columns() {
        let mut row =
            row("ticker:BTCUSDT", r#"{"bid":"61837.63000001","ask":"61837.64000002","last":"61837.65000003"}"#);
        let statistics = br#"{"updates":0,"traded":{"trades":7,"volume":"1234.50000000"}}"#;
        row.apply(TopicEvent::Statistics(Payload::Json(bytes::Bytes::from_static(statistics))), Instant::now());
        let lines = render(&[row], &Link::Up, 80);
        for text in ["BTCUSDT", "61837.63000001", "61837.64000002", "61837.65000003", "1234.5 "] {
            assert!(lines[1].contains(text), "{text}: {lines:?}");
        }
    }

    #[test]
    fn footer_shows_the_whole_reason_of_a_lost_connection() {
        let why = "cannot connect to ws://127.0.0.1:4000/socket/websocket: Connection refused (os error 111)";
        let why = tickwire_client::Disconnect::Refused(why.to_owned());
        let link = Link::Down { why, attempt: 1, retry_in: Duration::from_millis(1500) };
        let lines = render(&[Row::new("ticker:EURUSD")], &link, 80);
        assert!(lines[1].starts_with("EURUSD"), "{lines:?}");
        assert!(lines[2].starts_with("offline, reconnecting in 1.5 s · q quits · cannot connect"), "{lines:?}");
        assert!(lines[3].contains("(os error 111)"), "{lines:?}");
    }

    #[test]
    fn text_of_others_reaches_the_terminal_without_control_characters() {
        let text = "\u{1b}]0;x\u{7}\u{9b}2J\r";
        let mut row = Row::new("room:a");
        let payload = Payload::Binary(text.as_bytes().into());
        row.apply(TopicEvent::Channel(Event::Message { event: format!("say{text}"), payload }), Instant::now());
        let link = Link::Closed(tickwire_client::Disconnect::Refused(text.to_owned()));
        let screen = render(&[row], &link, 100).concat();
        assert!(screen.contains("say") && !screen.contains(char::is_control), "{screen:?}");
    }
}
