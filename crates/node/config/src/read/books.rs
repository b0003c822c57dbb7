//! `[books]`: the limits and readers of order books.

use tickwire_market::{Book, BooksConfig};

use super::channel::{default_access, warn_if_opened};
use crate::{Access, AnonymousPermissions, reader::Section, values::Size};

pub(super) fn books(s: &Section<'_>, anonymous: AnonymousPermissions) -> (BooksConfig, Access) {
    let BooksConfig { levels_max, bytes_max } = BooksConfig::default();
    let limits = s.until_restart(|s| BooksConfig {
        levels_max: s.between("levels", levels_max, 1, Book::LEVELS_MAX),
        bytes_max: s.between("memory", Size(bytes_max), Size(1 << 20), Size(1 << 40)).0,
    });
    let (default, _) = default_access(anonymous);
    let join = s.choice("join", default, &[("anyone", Access::Anyone), ("token", Access::Token)]);
    warn_if_opened(s, anonymous, "the order books of public tickers", join, Access::Nobody);
    (limits, join)
}
