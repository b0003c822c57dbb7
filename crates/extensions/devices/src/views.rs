//! What operators see of devices. The socket workers report the MQTT connections themselves.

use futures_util::future::BoxFuture;
use serde_json::json;
use tickwire_node::operate::observe::{
    Observable, Row, ViewQuery,
    rows::{row, user_row},
};
use tickwire_topics::events::CountedEvent;

use super::{coap::CoapGateway, extension::Gateways};

impl Observable for Gateways {
    fn metrics(&self, _: &mut String) {
        self.devices.sample();
    }

    fn events(&self) -> &'static [CountedEvent] {
        &[(tickwire_coap::metrics::GONE, "device_gone")]
    }

    fn memory(&self) -> Vec<(&'static str, usize)> {
        let usage = self.devices.broker.usage();
        vec![("mqtt", usage.queued_bytes + usage.retained_bytes + usage.missed_bytes + usage.known_bytes)]
    }

    fn connections(&self) -> usize {
        self.coap.as_ref().map_or(0, CoapGateway::client_count)
    }

    fn rows<'a>(&'a self, query: &'a ViewQuery) -> BoxFuture<'a, Vec<Row>> {
        Box::pin(async move {
            match (query.view.as_str(), &self.coap) {
                ("sockets", Some(coap)) => coap.reports(query.for_sockets()).await,
                ("users", Some(coap)) => coap.users(query.for_users()).await.into_iter().map(user_row).collect(),
                ("topics", coap) => {
                    let query = query.for_topics();
                    let mut topics =
                        self.devices.topics(&query.filter.to_lowercase(), query.only.as_ref(), query.limit);
                    if let Some(coap) = coap {
                        topics.extend(coap.live_topics(query).await);
                    }
                    topics
                        .iter()
                        .map(|(topic, count)| row(json!({"topic": topic.as_str(), "subscribers": count})))
                        .collect()
                }
                _ => Vec::new(),
            }
        })
    }
}
