//! Shows the progress of an import: a bar on a terminal, and nothing elsewhere.

use indicatif::{ProgressBar, ProgressDrawTarget, ProgressFinish, ProgressStyle};

/// The bar disappears when this is dropped.
pub(super) struct Progress(ProgressBar);

impl Progress {
    pub(super) fn new() -> Self {
        let style = ProgressStyle::with_template("{prefix:9} {bar:30} {percent:>3} %  {wide_msg}");
        let bar = ProgressBar::with_draw_target(Some(0), ProgressDrawTarget::stderr_with_hz(8));
        Self(
            bar.with_style(style.expect("the template is a constant that every run uses"))
                .with_finish(ProgressFinish::AndClear),
        )
    }

    pub(super) fn begin(&self, step: &'static str, total: u64) {
        self.0.set_position(0);
        self.0.set_length(total);
        self.0.set_prefix(step);
    }

    pub(super) fn show(&self, done: u64, subject: impl ToString) {
        self.0.set_position(done);
        self.0.set_message(subject.to_string());
    }

    /// Hides the bar while other lines are printed.
    pub(super) fn suspend(&self, print: impl FnOnce()) {
        self.0.suspend(print);
    }

    pub(super) fn clear(&self) {
        self.0.finish_and_clear();
    }
}
