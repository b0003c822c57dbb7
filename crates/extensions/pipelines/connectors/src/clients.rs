//! The clients of the real message brokers. Each has its cargo feature.

mod files;
#[cfg(feature = "kafka")]
mod kafka;
#[cfg(feature = "nats")]
mod nats;
#[cfg(feature = "rabbitmq")]
mod rabbitmq;
#[cfg(any(feature = "nats", feature = "rabbitmq"))]
mod routing;
mod stream_reader;
mod timeout;

use std::sync::Arc;

use futures_util::future::BoxFuture;

use self::timeout::{Timed, within_timeout};
use crate::{BrokerError, BrokerKind, Connection, ConnectionSettings};

/// The name of the connection in the message broker's lists and logs.
const CLIENT_NAME: &str = "tickwire";

pub(crate) async fn connect(settings: &ConnectionSettings) -> Result<Arc<dyn Connection>, BrokerError> {
    let attempt: BoxFuture<'_, Result<Arc<dyn Connection>, BrokerError>> = match settings.kind {
        #[cfg(feature = "kafka")]
        BrokerKind::Kafka => Box::pin(kafka::connect(settings)),
        #[cfg(feature = "nats")]
        BrokerKind::Nats => Box::pin(nats::connect(settings)),
        #[cfg(feature = "rabbitmq")]
        BrokerKind::RabbitMq => Box::pin(rabbitmq::connect(settings)),
        #[cfg(not(all(feature = "kafka", feature = "nats", feature = "rabbitmq")))]
        other => return Err(other.not_built()),
    };
    let connection = within_timeout(attempt).await.map_err(|BrokerError { kind, message }| {
        BrokerError::new(
            kind,
            format!("cannot connect to {} at {}: {message}", settings.kind, settings.servers.join(", ")),
        )
    })?;
    Ok(Arc::new(Timed(connection)))
}

#[cfg(any(feature = "kafka", feature = "nats"))]
impl crate::Partition {
    fn created_again(&self) -> BrokerError {
        BrokerError::new(crate::ErrorKind::Unavailable, format!("{:?} was created again", self.topic))
    }
}
