//! Reads JSON in the layouts of other programs, for brokers and venues: `message` follows paths, `filter` compares their values with patterns,
//! and `fields` gives them the usual names.

pub(crate) mod fields;
pub(crate) mod filter;
pub(crate) mod message;
