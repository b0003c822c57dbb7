//! The market of an edge node. It owns no symbols and shows those of the core.

use std::{fmt::Debug, sync::Arc, time::Duration};

use tickwire_pubsub::{Broadcast, Class, NodeId, Role, Topic};

use super::{JoinRefusal, JoinRequest, LatestError, Market};
use crate::{Answer, JoinSnapshot, Latest, Resume, Sides, State, Symbol, TapUpdate, halt::Halt, value::Value};

/// The core, as the market of an edge node sees it. It publishes the messages of followed topics to the subscribers of this node.
pub trait Upstream: Send + Sync + Debug {
    /// The node that stands for the whole core in requests.
    fn node(&self) -> &NodeId;

    /// Whether a link to the core carries updates.
    fn is_linked(&self) -> bool;

    /// The round trip of the line.
    fn round_trip(&self) -> Duration;

    /// Like [`Market::join`].
    fn join(&self, request: JoinRequest) -> Answer<Result<JoinSnapshot, JoinRefusal>>;

    /// Gets the messages of a topic as long as it has subscribers on this node.
    fn follow(&self, topic: &Topic);

    /// The symbols of the core that this node may read.
    fn symbols(&self) -> Vec<Symbol>;

    /// Like [`Market::list`], for the followed symbols.
    fn list(&self, after: Option<&str>, limit: usize) -> Vec<Latest>;

    /// The trading halt of a followed symbol.
    fn halt(&self, _symbol: &Symbol) -> Option<Arc<Halt>> {
        None
    }
}

impl Market {
    /// Makes this the market of an edge node. It must have no other members, and its peers must reach the upstream's node. Only the first call has an
    /// effect.
    pub fn set_upstream(&self, upstream: Arc<dyn Upstream>) {
        let _ = self.0.upstream.set(upstream);
    }

    /// The core, if this is an edge node.
    #[must_use]
    pub fn upstream(&self) -> Option<&Arc<dyn Upstream>> {
        self.0.upstream.get()
    }

    /// How long a client waits for trades. An edge node may need two requests.
    pub(super) fn trades_timeout(&self) -> Duration {
        self.0.config.owner_timeout + self.upstream().map_or(Duration::ZERO, |upstream| 2 * upstream.round_trip())
    }

    pub(super) fn join_upstream(
        upstream: &Arc<dyn Upstream>,
        request: JoinRequest,
    ) -> Answer<Result<JoinSnapshot, JoinRefusal>> {
        let symbol = request.symbol.clone();
        let upstream = Arc::clone(upstream);
        upstream.join(request).map(move |joined| {
            let snapshot = joined?;
            let halt = if snapshot.status.state == State::Stale { upstream.halt(&symbol) } else { None };
            Ok(JoinSnapshot { halt, ..snapshot })
        })
    }

    pub(super) fn latest_of(upstream: &Arc<dyn Upstream>, symbol: &Symbol) -> Answer<Result<Latest, LatestError>> {
        let request = JoinRequest { symbol: symbol.clone(), since: None, merge_missed: false };
        let symbol = symbol.clone();
        Self::join_upstream(upstream, request).map(move |joined| match joined {
            Ok(snapshot) if snapshot.resume == Resume::OwnerUnreachable => Err(LatestError::OwnerUnreachable),
            joined => joined.ok().and_then(|snapshot| snapshot.into_latest(symbol)).ok_or(LatestError::UnknownSymbol),
        })
    }

    /// Gives the taps of an edge node the updates among the messages from the core.
    pub fn offer_to_taps(&self, messages: &[Arc<Broadcast>]) {
        let publisher = &self.0.publisher;
        if publisher.taps.iter().all(|tap| tap.is_idle()) {
            return;
        }
        let now = publisher.clock.now();
        let update = |message: &Arc<Broadcast>| {
            let symbol = Symbol::from_ticker_topic(&message.topic)?;
            let (Value { sides, last, ts, source, .. }, _) = Value::from_json(message.payload.bytes())?;
            let Sides { bid, ask, bid_size, ask_size } = sides;
            let (stamp, accepted_us) = (message.stamp?, now.at(message.accepted_at).unix_us);
            Some(TapUpdate {
                symbol,
                stamp,
                bid,
                ask,
                bid_size,
                ask_size,
                last,
                ts,
                source,
                accepted_us,
                resumes: false,
            })
        };
        let updates = messages.iter().filter(|message| message.class == Class::Latest(Role::Update));
        let updates: Vec<_> = updates.filter_map(update).collect();
        if !updates.is_empty() {
            publisher.with_each_tap(|tap| tap.offer(&updates));
        }
    }

    /// An edge node no longer follows a symbol, so its taps forget it.
    pub fn remove_from_taps(&self, symbol: &Symbol) {
        self.0.publisher.with_each_tap(|tap| tap.forget(symbol));
    }
}
