//! Draws order books side by side, each with its asks above its bids.

use ratatui::{
    Frame,
    layout::{Constraint, Layout, Rect},
    style::{Color, Modifier, Style},
    text::{Line, Span},
    widgets::Paragraph,
};

use super::{
    book::{Book, Level},
    palette::Palette,
};

const TITLES: [&str; 3] = ["PRICE", "SIZE", "TOTAL"];

/// The lines that are not levels: the name, the titles and the spread.
const OTHER_LINES: usize = 3;

/// The width of `ask` and `bid`.
const LABEL: usize = 3;

/// The space between two columns, and between two ladders.
const COLUMN_GAP: usize = 2;
const LADDER_GAP: u16 = 3;

/// The width that the longest state needs.
const STATE_MAX: usize = 26;

/// The length of the longest bar.
const BAR_MAX: usize = 30;

/// The ends of bars, from no eighth of a cell to seven.
const EIGHTHS: [&str; 8] = ["", "▏", "▎", "▍", "▌", "▋", "▊", "▉"];

const DIM: Style = Style::new().add_modifier(Modifier::DIM);
const WARNING: Style = Style::new().fg(Color::Yellow);

/// The lines that all levels of these books need.
pub(super) fn height(books: &[Book]) -> usize {
    books.iter().map(|book| 2 * book.depth + OTHER_LINES).max().unwrap_or(0)
}

/// Draws the books that fit, and returns their number.
pub(super) fn draw(frame: &mut Frame<'_>, books: &[Book], area: Rect, palette: &Palette) -> usize {
    let depth = usize::from(area.height).saturating_sub(OTHER_LINES) / 2;
    let widths = widths(books, area.width.into());
    if depth == 0 {
        return 0;
    }
    let lengths = widths.iter().map(|width| Constraint::Length(u16::try_from(*width).unwrap_or(u16::MAX)));
    let areas = Layout::horizontal(lengths).spacing(LADDER_GAP).split(area);
    for (book, area) in books.iter().zip(areas.iter()) {
        let ladder = Ladder { book, palette, depth, width: area.width.into() };
        frame.render_widget(Paragraph::new(ladder.lines()), *area);
    }
    widths.len()
}

/// The widths of the ladders that fit. Their bars share the remaining space. A single ladder can do without its totals.
pub(super) fn widths(books: &[Book], available: usize) -> Vec<usize> {
    let least = |book: &Book| text_width(book, TITLES.len()).max(book.name.len() + STATE_MAX);
    for count in (1..=books.len()).rev() {
        let shown = books.iter().take(count).map(least);
        let needed = shown.clone().sum::<usize>() + (count - 1) * usize::from(LADDER_GAP);
        if let Some(spare) = available.checked_sub(needed) {
            return shown.map(|width| width + BAR_MAX.min(spare / count)).collect();
        }
    }
    let fits = books.first().is_some_and(|book| text_width(book, TITLES.len() - 1) <= available);
    if fits { vec![available] } else { Vec::new() }
}

fn column_widths(book: &Book) -> impl Iterator<Item = usize> {
    book.widths.into_iter().zip(TITLES).map(|(width, title)| COLUMN_GAP + width.max(title.len()))
}

fn text_width(book: &Book, columns: usize) -> usize {
    LABEL + column_widths(book).take(columns).sum::<usize>()
}

/// One book in its part of the screen.
struct Ladder<'a> {
    book: &'a Book,
    palette: &'a Palette,
    /// The lines for each side.
    depth: usize,
    width: usize,
}

impl Ladder<'_> {
    fn lines(&self) -> Vec<Line<'static>> {
        let titles = format!("{:LABEL$}{}", "", self.columns(&TITLES).concat());
        let mut lines = vec![self.heading(), self.span(titles, DIM).into()];
        // Empty lines keep the spread in its place.
        let mut asks = self.side(&self.book.asks, "ask", Color::Red);
        asks.resize(self.depth, Line::default());
        lines.extend(asks.into_iter().rev());
        lines.push(self.spread());
        lines.extend(self.side(&self.book.bids, "bid", Color::Green));
        lines
    }

    fn heading(&self) -> Line<'static> {
        let name = self.span(format!("{} ", self.book.name), Style::new().add_modifier(Modifier::BOLD));
        let style = if self.book.is_live() { Style::new() } else { WARNING };
        Line::from(vec![name, self.span(self.book.state().to_owned(), style)])
    }

    /// The line between the sides. It leaves out a spread that would be cut off.
    fn spread(&self) -> Line<'static> {
        let mut line = Line::from(self.span("─".repeat(LABEL + 1), DIM));
        let warnings = self.book.warnings().map(|warning| self.span(format!(" {warning} "), WARNING));
        line.spans.extend(warnings);
        let style = if self.book.is_live() { Style::new() } else { DIM };
        if let Some(spread) = self.book.spread().map(|spread| self.span(format!(" {spread} "), style))
            && line.width() + spread.width() <= self.width
        {
            line.spans.insert(1, spread);
        }
        line.push_span(self.span("─".repeat(self.width.saturating_sub(line.width())), DIM));
        line
    }

    /// The lines of one side, the best first.
    fn side(&self, levels: &[Level], label: &str, color: Color) -> Vec<Line<'static>> {
        let plain = if self.book.is_live() { Style::new() } else { DIM };
        let colored = if self.book.is_live() { plain.fg(color) } else { DIM };
        let shown = [&self.book.asks, &self.book.bids].into_iter().flat_map(|side| side.iter().take(self.depth));
        let largest = shown.map(|level| level.total).fold(0.0, f64::max);
        let room = self.width.saturating_sub(text_width(self.book, TITLES.len()) + 1);
        let lines = levels.iter().take(self.depth).enumerate().map(|(index, level)| {
            let label = if index == 0 { label } else { "" };
            let mut spans = vec![self.span(format!("{label:LABEL$}"), DIM)];
            let cells = self.columns(&level.cells).into_iter().zip([colored, plain, plain]);
            spans.extend(cells.map(|(text, style)| self.span(text, style)));
            spans.push(self.span(format!(" {}", bar(level.total / largest, room)), colored.patch(DIM)));
            Line::from(spans)
        });
        lines.collect()
    }

    /// Aligns the cells that fit. A number that is cut off would be wrong.
    fn columns(&self, cells: &[impl AsRef<str>]) -> Vec<String> {
        let count = (1..=TITLES.len()).filter(|count| text_width(self.book, *count) <= self.width).count();
        let cells = cells.iter().zip(column_widths(self.book)).take(count);
        cells.map(|(cell, width)| format!("{:>width$}", cell.as_ref())).collect()
    }

    fn span(&self, text: String, style: Style) -> Span<'static> {
        Span::styled(text, self.palette.style(style))
    }
}

/// A bar that fills this share of some cells.
#[expect(clippy::cast_possible_truncation, reason = "the share is at most one")]
fn bar(share: f64, cells: usize) -> String {
    let eighths = (share * (cells * EIGHTHS.len()) as f64).ceil() as usize;
    "█".repeat(eighths / EIGHTHS.len()) + EIGHTHS[eighths % EIGHTHS.len()]
}

#[cfg(test)]
mod tests {
    use ratatui::{Terminal, backend::TestBackend};
    use serde_json::{Value, json};

    use super::{super::book::tests::view, *};

    fn book(changes: Value) -> Book {
        Book::new("book:A", &view(changes)).unwrap()
    }

    fn render(books: &[Book], (width, height): (u16, u16)) -> Vec<String> {
        let mut terminal = Terminal::new(TestBackend::new(width, height)).unwrap();
        terminal.draw(|frame| _ = draw(frame, books, frame.area(), &Palette { colors: false })).unwrap();
        let buffer = terminal.backend().buffer();
        let line = |y| (0..width).map(|x| buffer[(x, y)].symbol()).collect::<String>();
        (0..height).map(|y| line(y).trim_end().to_owned()).collect()
    }

    #[test]
    fn asks_are_above_bids_and_totals_grow_from_the_spread() {
        let expected = [
            "A live",
            "     PRICE  SIZE  TOTAL",
            "",
            "     101.0   0.9    1.2 ████",
            "ask  100.0   0.3    0.3 █",
            "──── spread 0.5 ────────────",
            "bid   99.5   0.1    0.1 ▍",
            "      99.0   0.2    0.3 █",
            "",
        ];
        assert_eq!(render(&[book(json!({}))], (28, 9)), expected);
    }

    #[test]
    fn small_terminal_keeps_the_best_levels_and_cuts_no_number() {
        let books = [book(json!({}))];
        let expected = ["A live", "     PRICE  SIZE", "ask  100.0   0.3", "──── spread 0.5 ──────", "bid   99.5   0.1"];
        assert_eq!(render(&books, (22, 5)), expected);
        assert_eq!(render(&books, (15, 5)).concat(), "");
        assert_eq!(render(&books, (80, 4)).concat(), "");
    }

    #[test]
    fn books_are_side_by_side_each_with_its_own_state() {
        let doubtful = json!({"status": "stale", "reason": "silent", "crossed": true, "incomplete": true});
        let lines = render(&[book(json!({})), book(doubtful), book(json!({}))], (57, 5));
        assert_eq!(lines[0], "A live                        A stale: no updates");
        assert_eq!(lines[3], "──── spread 0.5 ───────────   ──── crossed  incomplete ──");
    }
}
