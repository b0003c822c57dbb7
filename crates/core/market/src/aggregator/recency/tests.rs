//! Late records, confirmations, failed sources and refused records.
