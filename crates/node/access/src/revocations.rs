//! Permissions that end while their client is connected: by a disconnect, or because a reload revokes an API key or
//! reads tokens differently.
//!
//! Each disconnect begins a new generation, and each client carries the generation in which it was identified. So a
//! disconnect also reaches a client that is between its login and its first topic.

use std::{
    collections::BTreeMap,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicU64, Ordering},
    },
    task::{Context, Poll},
};

use futures_util::task::AtomicWaker;
use hashbrown::HashMap;
use parking_lot::{Mutex, RwLock};
use tickwire_auth::Principal;
use tickwire_runtime::telemetry;
use tokio::sync::Notify;

/// At least this many disconnected users are remembered. Only logins that are under way need them.
const USERS_MIN: usize = 50_000;

/// Why the permissions of a client have ended before its credential expired.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Revocation {
    Disconnected,
    KeyRevoked,
    /// The client gets the permissions that its token has now by logging in again, as after an expiry.
    TokenOutdated,
}

/// The disconnects of this node, and the connections that watch for a revocation.
#[derive(Debug)]
pub struct Revocations {
    generation: AtomicU64,
    /// The generation that the last disconnect of a user has begun. When the first table is full, it replaces the
    /// second one.
    users: RwLock<[HashMap<Box<str>, u64>; 2]>,
    watched: Mutex<BTreeMap<WatchKey, Arc<Watched>>>,
    last_watch: AtomicU64,
    /// Notified by a protocol that finds an open socket whose permissions have ended.
    pub has_late_socket: Notify,
}

/// The name of a client, and a number.
type WatchKey = (Arc<str>, u64);

#[derive(Debug)]
struct Watched {
    principal: Principal,
    end: OnceLock<Revocation>,
    waker: AtomicWaker,
}

/// Reports a revocation to a connection that no worker serves.
#[derive(Debug)]
pub struct RevocationWatch {
    revocations: Arc<Revocations>,
    key: WatchKey,
    watched: Arc<Watched>,
}

impl Revocation {
    /// The stable code of `docs/codes.md`.
    pub fn code(self) -> &'static str {
        match self {
            Self::Disconnected => "disconnected",
            Self::KeyRevoked => "key_withdrawn",
            Self::TokenOutdated => "token_expired",
        }
    }

    /// Counts and logs a connection that ends with its key. A disconnect is logged where it is requested.
    pub(super) fn report(self, principal: &Principal) {
        if self == Self::KeyRevoked {
            let cause =
                format_args!("{:?} was removed or has fewer permissions", principal.name().map_or("", |name| name));
            telemetry::refused(self.code(), "a connection ends with its API key", &cause);
        }
    }
}

impl Default for Revocations {
    fn default() -> Self {
        Self {
            generation: AtomicU64::new(1),
            users: RwLock::default(),
            watched: Mutex::default(),
            last_watch: AtomicU64::new(0),
            has_late_socket: Notify::new(),
        }
    }
}

impl Revocations {
    /// Notes that a client is identified now. Call it before a script reads the client's permissions.
    pub fn identified(&self, principal: Principal) -> Principal {
        principal.with_generation(self.generation())
    }

    /// The generation of a client whose login begins now.
    pub fn generation(&self) -> u64 {
        self.generation.load(Ordering::Acquire)
    }

    /// Whether the user was disconnected after this client was identified. A user can have the name of a server's key,
    /// so servers are exempt.
    pub fn is_disconnected(&self, principal: &Principal) -> bool {
        let identified = principal.generation();
        if identified == 0 || identified == self.generation() || principal.is_server() {
            return false;
        }
        let Some(name) = principal.name() else { return false };
        self.users.read().iter().find_map(|users| users.get(&**name)).is_some_and(|began| *began > identified)
    }

    /// Ends the permissions of all clients with this name that were identified until now.
    pub(super) fn disconnect(&self, user: &str) {
        {
            let [newer, older] = &mut *self.users.write();
            if newer.len() >= USERS_MIN {
                *older = std::mem::take(newer);
            }
            newer.insert(user.into(), self.generation.fetch_add(1, Ordering::AcqRel) + 1);
        }
        let name = Arc::from(user);
        for (_, watched) in self.watched.lock().range((Arc::clone(&name), 0)..=(name, u64::MAX)) {
            watched.check(|principal| self.is_disconnected(principal).then_some(Revocation::Disconnected));
        }
    }

    /// Checks all watched clients.
    pub(super) fn check_all(&self, end_of: impl Fn(&Principal) -> Option<Revocation>) {
        let all: Vec<_> = self.watched.lock().values().map(Arc::clone).collect();
        all.iter().for_each(|watched| watched.check(&end_of));
    }

    /// `None` for a client without a name, whose permissions only expire.
    pub(super) fn watch(
        self: &Arc<Self>,
        principal: &Principal,
        end_of: impl Fn(&Principal) -> Option<Revocation>,
    ) -> Option<RevocationWatch> {
        let key = (Arc::clone(principal.name()?), self.last_watch.fetch_add(1, Ordering::Relaxed));
        let watched =
            Arc::new(Watched { principal: principal.clone(), end: OnceLock::new(), waker: AtomicWaker::new() });
        self.watched.lock().insert(key.clone(), Arc::clone(&watched));
        watched.check(end_of);
        Some(RevocationWatch { revocations: Arc::clone(self), key, watched })
    }
}

impl Watched {
    fn check(&self, end_of: impl Fn(&Principal) -> Option<Revocation>) {
        if let Some(end) = end_of(&self.principal).filter(|end| self.end.set(*end).is_ok()) {
            end.report(&self.principal);
            self.waker.wake();
        }
    }
}

impl RevocationWatch {
    pub fn principal(&self) -> &Principal {
        &self.watched.principal
    }

    pub fn end(&self) -> Option<Revocation> {
        self.watched.end.get().copied()
    }

    pub fn poll_end(&self, context: &Context<'_>) -> Poll<Revocation> {
        self.watched.waker.register(context.waker());
        self.end().map_or(Poll::Pending, Poll::Ready)
    }
}

impl Drop for RevocationWatch {
    fn drop(&mut self) {
        self.revocations.watched.lock().remove(&self.key);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn disconnect_reaches_only_earlier_logins_of_its_user() {
        let revocations = Arc::<Revocations>::default();
        let login = |name: &str| revocations.identified(Principal::of_certificate(name.into()));
        let watch = |client| {
            revocations
                .watch(&client, |it| revocations.is_disconnected(it).then_some(Revocation::Disconnected))
                .unwrap()
        };
        let open = watch(login("ann"));
        let other = watch(login("anna"));
        let under_way = login("ann");
        revocations.disconnect("ann");
        let later = login("ann");
        revocations.disconnect("bob");
        let ends = [open, watch(under_way), other, watch(later)].map(|watch| watch.end().is_some());
        assert_eq!(ends, [true, true, false, false]);
        assert!(revocations.watched.lock().is_empty());
    }
}
