//! Ownership of symbols and how it changes. Pure. docs/design/ownership.md has the rules.
//!
//! A [`Claim`] says which node owns a symbol. A [`SymbolReplica`] is the newest value of a symbol on a node that may have to take it over.
//! A [`HandoverState`] is the full state of a symbol on its way to the next owner. The [`Directory`] has the claims and replicas of symbols
//! that a shard does not own. The module `aggregator::ownership` applies the rules to a shard.

mod attraction;
mod claim;
mod directory;
mod forgotten;
mod forward_buffer;
pub(crate) mod forward_wire;
mod marks_wire;
mod mutation;
pub(crate) mod packed_wire;
mod refusals;
mod replica;
pub(crate) mod wire;
mod withheld;

pub(crate) use attraction::{ArrivalNotes, Arrivals, Entrance, Hint, Origin, Pattern, QuoteRate, Steadiness};
pub use attraction::{AttractionConfig, HomeMutation};
pub(crate) use claim::{Claim, ClaimMessage};
pub(crate) use directory::{ClaimOutcome, Directory, Owner};
pub(crate) use forgotten::{Forgotten, ForgottenSymbols, RemovalCause};
pub(crate) use forward_buffer::{BufferedQuote, ForwardBuffer, InFlight};
pub use mutation::{OwnerMutation, TakeoverMutation};
pub(crate) use refusals::{ForwardOrder, Refusals};
pub(crate) use replica::{Freshness, HandoverState, SymbolReplica};
pub(crate) use withheld::Withheld;
