//! The *labels* of a record, which are its publisher's name and its id, between nodes and on disk.
//!
//! The released formats have no fields for some facts, and carry them in labels with a reserved prefix. This module
//! lists all of these prefixes, and keeps a publisher's own labels from having one.

use std::time::Duration;

use smol_str::{SmolStr, format_smolstr};

use super::{
    PublisherMark, Quote, RecordKind, RecordOrigin,
    computed::{ComputedKind, ComputedTerms, InputAge},
};
use crate::Batch;

/// With 16 digits, these two make names that are as long as a string can be without an allocation.
const PARTITION_PREFIX: &str = "stream/";
const COPY_PREFIX: &str = "\u{1}delay/";

/// Begins the names under which custom code publishes.
pub const CUSTOM_CODE_PREFIX: &str = "tickwire-app-";

/// Begins the id of a computed quote, and the marks that carry the lateness of a replica.
pub const INPUTS_PREFIX: &str = "tickwire-inputs/";

/// Precedes the id of a refused record in a handover.
pub const REFUSED_PREFIX: &str = "tickwire-refused/";

/// Reserved prefixes, and what replaces them in a publisher's label. No replacement is longer, so the label still fits.
const NAME_ESCAPES: [(&str, &str); 3] =
    [(CUSTOM_CODE_PREFIX, "client/app-"), (INPUTS_PREFIX, "client/inputs/"), (COPY_PREFIX, "?delay/")];
const ID_ESCAPES: [(&str, &str); 2] = [(INPUTS_PREFIX, "client/inputs/"), (REFUSED_PREFIX, "client/refused/")];

/// The name of the publisher that stands for the partition with this hash.
#[must_use]
pub fn partition_publisher(hash: u64) -> SmolStr {
    format_smolstr!("{PARTITION_PREFIX}{hash:016x}")
}

/// The name under which the tick log with this id publishes copies.
#[must_use]
pub fn copy_publisher(log: u64) -> SmolStr {
    format_smolstr!("{COPY_PREFIX}{log:016x}")
}

/// Renames each `publisher` and `id` that Tickwire reserves for itself. For example, it puts `client/` before the name
/// of a partition. Otherwise a client could make the quotes of a broker look like repeats.
#[must_use]
pub fn rename_reserved_publishers(mut batch: Batch) -> Batch {
    for record in batch.quotes.iter_mut().chain(&mut batch.notices) {
        record.quote.set_origin(RecordOrigin::Client);
    }
    batch
}

impl RecordOrigin {
    /// The origin in a mark that a node has written. Never use this on a mark that comes straight from a client.
    #[inline]
    #[must_use]
    pub fn decode(mark: Option<&PublisherMark>) -> Self {
        match mark.map(|mark| mark.publisher.as_str()) {
            Some(name) if is_partition_name(name) => Self::Partition,
            Some(name) if name.starts_with(COPY_PREFIX) => Self::Copy,
            Some(name) if name.starts_with(CUSTOM_CODE_PREFIX) => Self::CustomCode,
            _ => Self::Client,
        }
    }
}

impl Quote {
    /// Sets the origin, and renames the labels that another node would misread. A second call renames nothing more.
    #[inline]
    pub fn set_origin(&mut self, origin: RecordOrigin) {
        self.origin = origin;
        if self.mark.is_some() || self.id.is_some() {
            self.escape_labels();
        }
    }

    fn escape_labels(&mut self) {
        if let Some(PublisherMark { publisher, .. }) = &mut self.mark
            && self.origin == RecordOrigin::Client
        {
            escape(publisher, NAME_ESCAPES);
            if is_partition_name(publisher) {
                *publisher = format_smolstr!("client/{publisher}");
            }
        }

        // Readers see the id of a trade, and no format reserves one.
        if let Some(id) = &mut self.id
            && self.trade.is_none()
        {
            escape(id, ID_ESCAPES);
        }
    }

    /// The id that another node gets. It is empty if there is none.
    #[inline]
    #[must_use]
    pub fn encode_id(&self) -> String {
        match (self.kind(), &self.mark) {
            (RecordKind::Computed(terms), Some(mark)) => encode_terms(terms, mark),
            _ => self.id.as_deref().unwrap_or_default().to_owned(),
        }
    }

    /// Reads the origin and the terms from the labels of a record that another node has sent.
    #[inline]
    pub fn decode_labels(&mut self) {
        if self.mark.is_some()
            && let Some(terms) = self.id.as_deref().and_then(decode_terms)
            && matches!(self.kind(), RecordKind::Quote)
        {
            self.extras_mut().computed = Some(terms);
            self.id = None;
        }
        self.set_origin(RecordOrigin::decode(self.mark()));
    }
}

#[inline]
fn is_partition_name(name: &str) -> bool {
    name.len() == PARTITION_PREFIX.len() + 16 && name.starts_with(PARTITION_PREFIX)
}

#[inline]
fn escape<const N: usize>(label: &mut SmolStr, escapes: [(&str, &str); N]) {
    for (reserved, replacement) in escapes {
        if let Some(rest) = label.strip_prefix(reserved) {
            *label = format_smolstr!("{replacement}{rest}");
        }
    }
}

/// The mark makes the id unique.
fn encode_terms(terms: &ComputedTerms, PublisherMark { publisher, pseq }: &PublisherMark) -> String {
    let ComputedTerms { kind, inputs: InputAge { age, is_stale }, has_bar } = *terms;
    format!("{INPUTS_PREFIX}{}/{}/{is_stale}/{has_bar}/{publisher}/{pseq}", kind as u8, age.as_micros())
}

fn decode_terms(id: &str) -> Option<ComputedTerms> {
    const KINDS: [ComputedKind; 3] = [ComputedKind::Status, ComputedKind::Repeat, ComputedKind::Update];

    let mut parts = id.strip_prefix(INPUTS_PREFIX)?.split('/');
    let kind = *KINDS.get(parts.next()?.parse::<usize>().ok()?)?;
    let age = Duration::from_micros(parts.next()?.parse().ok()?);
    let is_stale = parts.next()?.parse().ok()?;
    let has_bar = parts.next()?.parse().ok()?;
    Some(ComputedTerms { kind, inputs: InputAge { age, is_stale }, has_bar })
}
