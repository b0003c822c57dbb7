//! Puts settings in force for subscriptions, and chooses the kind of channel for each of their routes.

use std::sync::Arc;

use tickwire_access::{
    gate,
    permissions::Gate,
    settings::{ActiveSettings, Route},
};
use tickwire_channels::{Kind, Router};
use tickwire_node::protocols::phoenix::{
    demo, reading::TopicTypeKind, renewal::Renewer, versions::BestVersion, watchlist::WatchlistKind,
};
use tickwire_topics::{presence::TrackedKind, reading::Reload, room::RoomKind};

use super::Server;

impl Server {
    /// Replaces the settings and their routes, and authorizes all open subscriptions again. Watchlists, documents,
    /// devices and the links of edge nodes do that themselves when the settings change.
    pub(super) fn put_in_force(&self, now: Arc<ActiveSettings>, router: Router) {
        let before = self.settings.load();
        self.workers.route(router);
        self.settings.replace(Arc::clone(&now));

        if !Arc::ptr_eq(&now.auth, &before.auth) {
            self.disconnects.close_ended();
        }
        self.streams.reauthorize();

        let catalog = Arc::clone(&self.catalog);
        let demo_topics = demo::patterns(&now.config);
        self.workers.interrupt_joins_where(move |socket, topic| {
            if demo_topics.iter().any(|pattern| pattern.matches(topic)) {
                return !before.config.demo.enabled;
            }
            let reload = Reload { catalog: &catalog, before: &before, now: &now };
            !gate::owner(socket).is_some_and(|owner| reload.keeps_join(&owner.principal(), topic))
        });
    }

    /// The routes from topics to channels, for the socket workers.
    pub(super) fn router(&self, settings: &Arc<ActiveSettings>) -> Router {
        let demo = demo::routes(&settings.config, &self.presence);
        let renewer = Renewer::new(Arc::clone(settings), Arc::clone(&self.catalog), demo.clone());
        let mut router = demo.common(Arc::new(renewer));
        if !settings.delays.is_empty() {
            let best = BestVersion { catalog: Arc::clone(&self.catalog), settings: Arc::clone(settings) };
            router = router.with_redirect(Arc::new(best));
        }

        settings.routes().fold(router, |router, (pattern, route)| router.route(pattern, self.kind(settings, route)))
    }

    /// The kind of channel for a route, with its presence and its guard.
    fn kind(&self, settings: &Arc<ActiveSettings>, route: Route) -> Arc<dyn Kind> {
        let topic_type = TopicTypeKind { catalog: Arc::clone(&self.catalog), settings: Arc::clone(settings), route };
        let entry = settings.channel_on(route);
        let (rule, gate) = match (entry, route) {
            (Some(entry), _) => (&entry.rule, entry.gate),
            (None, Route::Custom(index)) => {
                (&settings.custom_channels[index], Gate::of_custom_channel(&settings.custom_channels[index]))
            }
            (None, Route::Watchlist) => {
                let backlogs = Arc::clone(self.workers.pool().backlogs());
                return topic_type.check_for(Arc::new(WatchlistKind { lists: Arc::clone(&self.watchlists), backlogs }));
            }
            _ => return Arc::new(topic_type),
        };
        let writable = match entry.and_then(|entry| entry.room.clone()) {
            Some(rule) => Some(Arc::new(RoomKind { rooms: Arc::clone(&self.rooms), rule, gate }) as _),
            None => self.extensions.iter().find_map(|extension| extension.channel(settings, route)),
        };
        let guarded = entry.filter(|entry| entry.guard.is_some());
        // A guard has effects, so it must not run for a client that is refused anyway.
        let needs_check = writable.is_some() || guarded.is_some();
        let mut kind = writable.unwrap_or_else(|| Arc::new(topic_type.clone()));
        if rule.presence {
            kind = Arc::new(TrackedKind::new(kind, self.presence.clone(), gate));
        }
        if let Some(entry) = guarded {
            kind = self.extensions.iter().fold(kind, |kind, extension| extension.guard(entry, kind));
        }
        if needs_check { topic_type.check_for(kind) } else { kind }
    }
}
