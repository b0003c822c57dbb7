//! `[balance]`.

use tickwire_cluster::balance::BalanceRule;

use super::{DAY, HOUR, Section, millis, secs};

/// Checks and records the settings. `config::added` returns them.
pub(super) fn balance(s: &Section<'_>) {
    let default = BalanceRule::default();
    s.value("enabled", true);
    s.between("delay", default.delay, secs(1), DAY);
    s.between("interval", secs(30), millis(100), HOUR);
    s.between("step", default.step, 0.0001, 1.0);
    s.between("tolerance", default.tolerance, 0, 10_000_000);
    s.value("replaces_max_age", false);
}
