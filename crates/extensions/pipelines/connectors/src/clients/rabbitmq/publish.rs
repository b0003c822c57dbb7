//! Sends persistent messages, and waits for their confirmations.

use lapin::{
    BasicProperties, Channel, Confirmation, PublisherConfirm,
    options::{BasicPublishOptions, ConfirmSelectOptions},
    types::{AMQPValue, FieldTable, ShortString},
};

use super::{Destination, classify, is_failed_precondition, name};
use crate::{BrokerError, ErrorKind, OutgoingRecord, clients::routing::with_key};

/// The delivery mode of messages that survive a restart of the message broker.
const PERSISTENT: u8 = 2;

/// A channel whose messages the message broker confirms.
pub(super) struct Publisher {
    channel: Channel,
}

impl Publisher {
    pub(super) async fn new(channel: Channel) -> Result<Self, BrokerError> {
        channel.confirm_select(ConfirmSelectOptions::default()).await.map_err(classify)?;
        Ok(Self { channel })
    }

    /// Fails if a message reaches no queue.
    pub(super) async fn send(&self, to: Destination<'_>, records: &[OutgoingRecord]) -> Result<(), BrokerError> {
        self.send_at_once(to, true, records, &mut vec![false; records.len()]).await
    }

    /// Like `send`, but an exchange may drop rows, because it may have bindings for only some symbols. A missing queue
    /// is still an error.
    pub(super) async fn send_rows(
        &self,
        to: Destination<'_>,
        rows: &[OutgoingRecord],
        confirmed: &mut [bool],
    ) -> Result<(), BrokerError> {
        self.send_at_once(to, to.exchange.is_empty(), rows, confirmed).await
    }

    async fn send_at_once(
        &self,
        to: Destination<'_>,
        mandatory: bool,
        records: &[OutgoingRecord],
        confirmed: &mut [bool],
    ) -> Result<(), BrokerError> {
        let mut confirmations = Vec::with_capacity(records.len());
        let mut result = Ok(());
        for record in records {
            match self.publish(to, mandatory, record).await {
                Ok(confirmation) => confirmations.push(confirmation),
                Err(error) => {
                    result = Err(error);
                    break;
                }
            }
        }
        // If the message broker has closed the channel, the confirmations have its reason.
        for (index, confirmation) in confirmations.into_iter().enumerate() {
            match confirmation.await.map_err(send_failure)? {
                Confirmation::Ack(None) => confirmed[index] = true,
                Confirmation::Ack(Some(_)) => {
                    // A returned message has no number, so it can be any of these.
                    confirmed.fill(false);
                    let cause = match to {
                        Destination { exchange: "", route } => format!("the queue {route:?} does not exist"),
                        Destination { exchange, route } => format!("no queue is bound to {route:?} at {exchange:?}"),
                    };
                    return Err(BrokerError::new(ErrorKind::NotFound, cause));
                }
                Confirmation::Nack(_) | Confirmation::NotRequested => {
                    result = Err(BrokerError::new(
                        ErrorKind::Unavailable,
                        "the message broker has not stored a message; a queue may be full",
                    ));
                }
            }
        }
        result
    }

    async fn publish(
        &self,
        to: Destination<'_>,
        mandatory: bool,
        record: &OutgoingRecord,
    ) -> Result<PublisherConfirm, BrokerError> {
        let route = short(with_key(to.route, record.key.as_deref()))?;
        let options = BasicPublishOptions { mandatory, ..BasicPublishOptions::default() };
        self.channel
            .basic_publish(name(to.exchange)?, route, options, &record.value, properties_of(record)?)
            .await
            .map_err(send_failure)
    }
}

fn properties_of(record: &OutgoingRecord) -> Result<BasicProperties, BrokerError> {
    let mut properties = BasicProperties::default().with_delivery_mode(PERSISTENT);
    if let Some(id) = &record.id {
        properties = properties.with_message_id(short(id.clone())?);
    }
    if let Some(time_us) = record.timestamp_us {
        properties = properties.with_timestamp(time_us.max(0).cast_unsigned() / 1_000_000);
    }
    if !record.headers.is_empty() {
        let mut headers = FieldTable::default();
        for (name, value) in &record.headers {
            headers.insert(short(name.clone())?, AMQPValue::LongString(value.as_str().into()));
        }
        properties = properties.with_headers(headers);
    }
    Ok(properties)
}

fn short(text: String) -> Result<ShortString, BrokerError> {
    ShortString::try_new(text).map_err(|_| {
        BrokerError::new(ErrorKind::Refused, "a routing key, an id or the name of a header has more than 255 bytes")
    })
}

/// The message broker reports a message that is too large as a failed precondition.
fn send_failure(error: lapin::Error) -> BrokerError {
    if is_failed_precondition(&error) { BrokerError::new(ErrorKind::Refused, error) } else { classify(error) }
}
