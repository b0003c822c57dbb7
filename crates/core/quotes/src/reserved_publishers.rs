//! Keeps clients from publishing under the names that stand for the partitions of brokers.

use smol_str::format_smolstr;

use crate::{Batch, PublisherMark, Quote, batch::Indexed, quote::identify};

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
fn renamed(mut batch: Batch) -> Batch {
    for Indexed { quote, .. } in batch.quotes.iter_mut().chain(&mut batch.notices) {
        if let Some(PublisherMark { publisher, pseq }) = reserved_mark(quote).cloned() {
            identify(quote, PublisherMark { publisher: format_smolstr!("client/{publisher}"), pseq }, None);
        }
    }
    batch
}
