//! `[topics]` and `[books]`: the names that the server takes from `[[channel]]` entries, and the limits and readers of order books.

use crate::config::{
    Access, AnonymousRights,
    prefixes::{BOOK, PrefixRule},
    reader::Section,
    settings::BooksConfig,
    values::Size,
};

pub(super) fn books(s: &Section<'_>, anonymous: AnonymousRights) -> (BooksConfig, Access) {
    let limits = s.until_restart(|s| BooksConfig {
        levels: s.between("levels", 5_000, 1, 50_000),
        bytes: s.between("memory", Size(256 << 20), Size(1 << 20), Size(1 << 40)).0,
    });
    let default = if anonymous.read { Access::Anyone } else { Access::Token };
    (limits, s.choice("join", default, &[("anyone", Access::Anyone), ("token", Access::Token)]))
}

pub(super) fn prefixes(s: &Section<'_>, books_join: Access) -> Vec<PrefixRule> {
    const KEY: &str = "reserved";
    let joins = [(BOOK, books_join)];
    let words = joins.map(|(word, _)| word);
    let reserved: Vec<String> = s.value(KEY, Vec::new());
    if let Some(unknown) = reserved.iter().find(|word| !words.contains(&word.as_str())) {
        s.problem(KEY, format!("contains {unknown:?}; expected only words of {words:?}"));
    }
    joins.map(|(word, join)| PrefixRule { word, is_reserved: reserved.iter().any(|it| it == word), join }).into()
}
