//! `[balance]`.

use tickwire_cluster::balance::BalanceRule;

use super::{DAY, HOUR, Section, millis, secs};
use crate::BalanceConfig;

/// `None` if it is turned off.
pub(super) fn balance(s: &Section<'_>) -> Option<BalanceConfig> {
    let mut rule = BalanceRule::default();
    let is_enabled = s.value("enabled", true);
    rule.delay = s.between("delay", rule.delay, secs(1), DAY);
    let interval = s.between("interval", secs(30), millis(100), HOUR);
    rule.step = s.between("step", rule.step, 0.0001, 1.0);
    rule.tolerance = s.between("tolerance", rule.tolerance, 0, 10_000_000);
    is_enabled.then_some(BalanceConfig { rule, interval })
}
