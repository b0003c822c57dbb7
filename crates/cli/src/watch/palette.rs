//! The colours of the live table and of ladders.

use std::time::Instant;

use ratatui::{
    layout::Alignment,
    style::{Color, Style},
    text::{Line, Text},
};

use super::table::{Direction, Price};

/// Styles, or no styles without colours. Every colour is accompanied by a symbol or a word.
pub(super) struct Palette {
    pub(super) colors: bool,
}

impl Palette {
    pub(super) fn style(&self, style: Style) -> Style {
        if self.colors { style } else { Style::new() }
    }

    pub(super) fn price(&self, price: &Price, now: Instant) -> Text<'static> {
        let (sign, style) = match price.flash(now) {
            Some(Direction::Up) => ("▲", Style::new().fg(Color::Green)),
            Some(Direction::Down) => ("▼", Style::new().fg(Color::Red)),
            None => (" ", Style::new()),
        };
        let line = Line::styled(format!("{}{sign}", price.text), self.style(style));
        Text::from(line.alignment(Alignment::Right))
    }
}
