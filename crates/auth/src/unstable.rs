//! Items that only the crates of Tickwire use. They may change in any release.

use crate::{Auth, Principal};

/// A number with which the server notes when it has identified a client. 0 if it has set none.
pub fn generation_of(principal: &Principal) -> u64 {
    principal.generation
}

/// Sets [that number](generation_of).
pub fn with_generation(mut principal: Principal, generation: u64) -> Principal {
    principal.generation = generation;
    principal
}

/// Whether the settings no longer have the API key of a client, or give it fewer rights or less time.
pub fn is_key_withdrawn(auth: &Auth, principal: &Principal) -> bool {
    // The client ends at its expiry in any case, with another reason.
    const BEFORE_ANY_EXPIRY: u64 = 0;
    let Some((name, print)) = principal.key() else { return false };
    auth.key_of_print(name, print, BEFORE_ANY_EXPIRY).is_none_or(|present| !present.has_rights_of(principal))
}
