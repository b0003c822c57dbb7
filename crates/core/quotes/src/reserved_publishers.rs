//! Keeps clients from publishing under the names that stand for the partitions of brokers.

use std::collections::BTreeMap;

use smol_str::format_smolstr;

use crate::{Batch, PublisherMark, Quote, batch::BatchParts, quote::identify};

/// Puts `client/` before each `publisher` that looks like a partition's name. Otherwise a client could make the quotes of a broker look like repeats.
///
/// The quotes are not rejected, because version 0.3.0 accepts every name.
#[must_use]
pub fn rename_reserved_publishers(batch: Batch) -> Batch {
    if batch.quotes().any(|quote| reserved_mark(quote).is_some()) { renamed(batch) } else { batch }
}

fn reserved_mark(quote: &Quote) -> Option<&PublisherMark> {
    quote.mark().filter(|mark| mark.publisher.strip_prefix("stream/").is_some_and(|hash| hash.len() == 16))
}

#[cold]
fn renamed(batch: Batch) -> Batch {
    let BatchParts { quotes, rejected, publisher, .. } = batch.into();
    let quotes = quotes.into_iter().map(|indexed| {
        let mut quote = indexed.quote;
        if let Some(PublisherMark { publisher, pseq }) = reserved_mark(&quote).cloned() {
            identify(&mut quote, PublisherMark { publisher: format_smolstr!("client/{publisher}"), pseq }, None);
        }
        (indexed.index, Ok(quote))
    });
    let records: BTreeMap<_, _> = quotes.chain(rejected.into_iter().map(|it| (it.index, Err(it.rejection)))).collect();
    let batch: Batch = records.into_values().collect();
    match publisher {
        Some(name) => batch.published_by(&name),
        None => batch,
    }
}
