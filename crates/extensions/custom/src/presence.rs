//! Presence with a key and data that the program chooses.

use parking_lot::Mutex;
use serde_json::value::RawValue;
use tickwire_access::settings::Route;
use tickwire_presence::PresenceGuard;
use tickwire_topics::presence::LONG_LIST;

use super::{Client, Error, Payload};

/// The entry of a channel in the list of its topic.
#[derive(Default)]
pub(super) struct Tracking(Mutex<State>);

#[derive(Default)]
enum State {
    #[default]
    Absent,
    Listed(PresenceGuard),
    Ended,
}

impl Tracking {
    /// Removes the entry for good.
    pub(super) fn end(&self) {
        *self.0.lock() = State::Ended;
    }
}

impl Client {
    /// Lists this client on its topic until the channel ends, like `Presence.track`. A later call replaces the key and
    /// the data.
    ///
    /// The client gets `presence_state`, and all clients on the topic get `presence_diff`. No client can change its
    /// entry.
    ///
    /// # Errors
    /// `gone` if the channel has ended. `failed` if `meta` is not a JSON object, the entry is too long, or the
    /// `[[channel]]` has `presence = true`.
    pub async fn track(&self, key: &str, meta: impl Into<Payload>) -> Result<(), Error> {
        let meta = meta.into();
        self.check_settings()?;
        if !self.set_entry(key, serde_json::from_slice(meta.bytes())?)? {
            return Ok(());
        }
        let presence = &self.code.core.presence;
        let _turn = if presence.count(self.handle.topic()).entries > LONG_LIST {
            // Yielding moves a join function off the socket's worker, which must not encode a long list.
            tokio::task::yield_now().await;
            self.code.list_permit.acquire().await.ok()
        } else {
            None
        };
        self.push("presence_state", Payload(presence.roster(self.handle.topic()).to_state()))
    }

    /// Returns whether this is the first entry.
    fn set_entry(&self, key: &str, meta: &RawValue) -> Result<bool, Error> {
        let mut state = self.tracking.0.lock();
        let is_first = matches!(*state, State::Absent);
        match &mut *state {
            State::Ended => return Err(Error::gone()),
            State::Listed(guard) if &*guard.entry().key == key => guard.update(meta)?,
            _ => *state = State::Listed(self.code.core.presence.track(self.handle.topic(), key, meta)?),
        }
        Ok(is_first)
    }

    fn check_settings(&self) -> Result<(), Error> {
        let settings = self.code.core.settings.load();
        if matches!(settings.route_of(self.topic()), Some(Route::Custom(index)) if settings.custom_channels[index].presence)
        {
            return Err("track would list the client twice; remove presence = true from its [[channel]]".into());
        }
        Ok(())
    }
}
