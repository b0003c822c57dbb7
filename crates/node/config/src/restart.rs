//! The settings that a running node keeps until it is restarted.
//!
//! The readers mark these settings with `until_restart`, and [`Entry::needs_restart`](super::Entry::needs_restart) shows the mark.

use super::{Config, LimitsConfig};

impl Config {
    /// Replaces all settings that need a restart by those of the running node.
    ///
    /// Every field of a configuration is named here, so that a new one cannot be forgotten. Extensions keep
    /// their settings while they read them.
    pub fn keep_until_restart(&mut self, running: &Self) {
        let Self {
            node,
            listen,
            cluster,
            is_edge,
            has_mqtt,
            sessions,
            limits,
            room_bounds,
            memory_limit,
            presence,
            market,
            delivery,
            attract_max,
            delays,
            field_names,
            trades,
            books,
            bars,
            bar_prices,
            store,
            data_directory,
            runtime,
            log,
            otel,
            otel_tls,
            auth: _,
            edge_keys: _,
            reader_keys: _,
            psk_encodings: _,
            jwks_tls: _,
            permissions_script: _,
            licence_claims: _,
            rsa_algorithms: _,
            is_anonymous_write_set: _,
            drain: _,
            balance: _,
            demo: _,
            sockets: _,
            channels: _,
            custom_channels: _,
            channel_guards: _,
            has_channel_rules: _,
            feeds: _,
            feed_books: _,
            venues: _,
            instruments_file: _,
            instruments: _,
            books_join: _,
            warnings: _,
            defects: _,
            entries: _,
            extensions: _,
            kept_sections: _,
        } = running;

        self.node.clone_from(node);
        self.listen.clone_from(listen);
        self.is_edge = *is_edge;
        self.has_mqtt = *has_mqtt;
        self.room_bounds = *room_bounds;
        self.memory_limit = *memory_limit;
        self.presence.clone_from(presence);
        self.market.clone_from(market);
        self.delivery.clone_from(delivery);
        self.attract_max = *attract_max;
        self.delays.clone_from(delays);
        self.field_names.clone_from(field_names);
        self.trades = *trades;
        self.books = *books;
        self.bars.clone_from(bars);
        self.bar_prices.clone_from(bar_prices);
        self.store.clone_from(store);
        self.data_directory.clone_from(data_directory);
        self.runtime.clone_from(runtime);
        self.otel.clone_from(otel);
        self.otel_tls.clone_from(otel_tls);

        let expect = self.cluster.expect.or(cluster.expect);
        self.cluster.clone_from(cluster);
        self.cluster.expect = expect;
        self.sessions.has_records = sessions.has_records;
        self.log.format = log.format;

        let LimitsConfig { joins_per_second, outbox_bytes, header_timeout, keep_alive_timeout, .. } = limits;
        self.limits.joins_per_second = *joins_per_second;
        self.limits.outbox_bytes = *outbox_bytes;
        self.limits.header_timeout = *header_timeout;
        self.limits.keep_alive_timeout = *keep_alive_timeout;
    }
}
