//! This version opens all data that a release has stored, and gives all of it to clients.
//!
//! `saved` opens the data in `tests/compat/stored`. `running` lets a release write the same data first. In the modules for the kinds of data,
//! `write` talks to the release and `expect` to this version. Saved data never changes, so a new kind needs a condition on the release.

mod auctions;
mod coap;
mod delayed;
mod halts;
mod imports;
mod journal;
mod market;
mod mqtt;
mod nodes;
mod parts;
mod receiver;
mod release;
mod running;
mod saved;
mod scripts;
mod seen;
mod sessions;
mod signs;
mod site;
mod store;
mod store_contents;
mod summaries;
mod tick_log;
mod topics;
mod trades;
