//! NATS JetStream. An ordered consumer reads a stream, and a key-value bucket keeps the offsets.
//!
//! A durable consumer would repeat old messages after newer ones, and the market would drop those as duplicates.

mod creds;

use std::{
    error::Error,
    future::ready,
    io,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, Ordering},
    },
};

use async_nats::{
    Auth, AuthError, ConnectError, ConnectErrorKind, ConnectOptions, Event, HeaderMap, HeaderValue, ServerError,
    header::NATS_MESSAGE_ID,
    jetstream::{
        self, ErrorCode,
        consumer::{DeliverPolicy, pull::OrderedConfig},
        context::{GetStreamByNameErrorKind, GetStreamErrorKind, PublishAckFuture, PublishError, PublishErrorKind},
        kv,
        stream::{self, DiscardPolicy, RetentionPolicy, Stream},
    },
};
use async_trait::async_trait;
use bytes::Bytes;
use futures_util::TryStreamExt as _;

use self::creds::Creds;
use super::{
    CLIENT_NAME, files,
    routing::{PLACEHOLDER, escape, key_of, may_end_in_suffix, with_key},
    stream_reader::reader,
};
use crate::{
    BrokerError, Connection, ConnectionSettings, ErrorKind, OpenPartition, OutgoingRecord, Partition, Progress, Record,
    Start,
};

/// The bucket with the offsets of all groups and streams.
const OFFSETS_BUCKET: &str = "tickwire-offsets";
/// The number of sent messages that wait for their confirmation. The library blocks at 5,000.
const UNCONFIRMED_MAX: usize = 2_000;
/// The server closes a connection whose line with the subject has more than 4 KiB.
const SUBJECT_BYTES_MAX: usize = 2_048;

#[derive(Clone)]
struct NatsConnection {
    context: jetstream::Context,
    /// The server does not respond to a forbidden request, and reports the missing permission in a separate event.
    violation: Arc<OnceLock<String>>,
}

pub(super) async fn connect(settings: &ConnectionSettings) -> Result<Arc<dyn Connection>, BrokerError> {
    let mut login = Auth::new();
    if let Some(credentials) = &settings.credentials {
        login.username = Some(credentials.username.clone());
        login.password = Some(files::password(credentials).await?);
    }
    let creds = match &settings.creds_file {
        Some(file) => Some(Creds::read(file).await?),
        None => None,
    };
    let has_login = creds.is_some() || settings.credentials.is_some();
    // The library must not reconnect by itself, because it would send the end of a batch whose start was lost, and so
    // reorder the stream. It has no option for that, so this makes every later login fail.
    let was_connected = Arc::new(AtomicBool::new(false));
    let is_repeat = was_connected.clone();
    let options = ConnectOptions::with_auth_callback(move |challenge| {
        ready(if is_repeat.load(Ordering::Relaxed) {
            Err(AuthError::new("the connection was lost"))
        } else {
            creds.as_ref().map_or_else(|| Ok(login.clone()), |creds| creds.answer(&challenge))
        })
    });
    let violation = Arc::new(OnceLock::new());
    let seen = violation.clone();
    let mut options = options.name(CLIENT_NAME).max_reconnects(settings.servers.len()).event_callback(move |event| {
        if let Event::ServerError(ServerError::Other(text)) = event
            && text.to_ascii_lowercase().contains("permissions violation")
        {
            seen.get_or_init(|| text);
        }
        ready(())
    });
    if let Some(tls) = &settings.tls {
        options = tls.ca.iter().cloned().fold(options.require_tls(true), ConnectOptions::add_root_certificates);
        if let Some(client) = &tls.identity {
            options = options.add_client_certificate(client.cert.clone(), client.key.clone());
        }
    }
    let client = Box::pin(options.connect(&settings.servers)).await.map_err(|error| {
        // The library reports a failed TLS handshake as invalid data on the socket.
        let cause = error.source().and_then(|cause| cause.downcast_ref()).map(io::Error::kind);
        let is_denied = cause == Some(io::ErrorKind::InvalidData)
            || matches!(
                error.kind(),
                ConnectErrorKind::Authentication | ConnectErrorKind::AuthorizationViolation | ConnectErrorKind::Tls
            );
        BrokerError::new(if is_denied { ErrorKind::Denied } else { ErrorKind::Unavailable }, explain(&error, has_login))
    })?;
    was_connected.store(true, Ordering::Relaxed);
    Ok(Arc::new(NatsConnection { context: jetstream::new(client), violation }))
}

/// The messages of the library name its own functions instead of the settings.
fn explain(error: &ConnectError, has_login: bool) -> String {
    let message = error.to_string();
    if message.contains("require_tls") {
        "the server does not use TLS; remove the settings of `tls`".to_owned()
    } else if error.kind() == ConnectErrorKind::AuthorizationViolation && !has_login {
        "authorization violation; set `username` and `password_file`, or `creds_file`".to_owned()
    } else {
        message
    }
}

#[async_trait]
impl Connection for NatsConnection {
    async fn partitions(&self, topic: &str) -> Result<Vec<Partition>, BrokerError> {
        let stream = self.stream(topic).await?;
        let info = stream.cached_info();
        if info.config.retention != RetentionPolicy::Limits {
            let message = format!(
                "the stream {topic:?} removes messages that were read, so they would be lost in a crash; use a stream with the retention `limits`"
            );
            return Err(BrokerError::new(ErrorKind::Unsupported, message));
        }
        Ok(vec![Partition { topic: topic.to_owned(), index: 0, topic_id: id_of(&stream), has_offsets: true }])
    }

    async fn committed(&self, partition: &Partition, group: &str) -> Result<Option<u64>, BrokerError> {
        let bucket = self.bucket(&self.stream(&partition.topic).await?).await?;
        let value = bucket.get(offset_key(partition, group)).await.map_err(|error| self.failure(error))?;
        Ok(value.and_then(|value| {
            let (next, topic_id) = str::from_utf8(&value).ok()?.split_once(' ')?;
            // All messages of a stream that was created again are new.
            if topic_id == partition.topic_id { next.parse().ok() } else { Some(1) }
        }))
    }

    async fn open(&self, partition: &Partition, group: &str, start: Start) -> Result<OpenPartition, BrokerError> {
        let stream = self.same_stream(partition).await?;
        let bucket = self.bucket(&stream).await?;
        let end = stream.cached_info().state.last_sequence + 1;
        let deliver_policy = match start {
            Start::Offset(offset) => DeliverPolicy::ByStartSequence { start_sequence: offset.clamp(1, end) },
            Start::Oldest => DeliverPolicy::All,
            Start::Newest => DeliverPolicy::ByStartSequence { start_sequence: end },
            Start::Time(time_us) => {
                let time = async_nats::datetime::from_nanos(i128::from(time_us) * 1_000);
                DeliverPolicy::ByStartTime {
                    start_time: time.map_err(|error| BrokerError::new(ErrorKind::Unsupported, error))?,
                }
            }
        };
        let config = OrderedConfig { deliver_policy, ..OrderedConfig::default() };
        let consumer = stream.create_consumer(config).await.map_err(|error| self.failure(error))?;
        let first = consumer.cached_info().delivered.stream_sequence + 1;
        let mut checked = consumer.cached_info().name.clone();
        let messages = consumer.messages().await.map_err(|error| self.failure(error))?;
        let connection = self.clone();
        let messages = messages.map_err(move |error| connection.failure(error));
        let origin = (self.clone(), partition.clone());
        let records = messages.and_then(move |message| {
            // The library replaces a lost consumer and continues at the old sequence number, even if the stream was
            // created again in the meantime.
            let replaced = message.info().ok().filter(|info| info.consumer != checked);
            let unchecked = replaced.map(|info| {
                info.consumer.clone_into(&mut checked);
                origin.clone()
            });
            async move {
                if let Some((connection, partition)) = unchecked {
                    Box::pin(connection.same_stream(&partition)).await?;
                }
                incoming(message)
            }
        });
        // If the library replaces a consumer that has delivered nothing yet, the new one starts with the oldest
        // message.
        let records = records.try_filter(move |record| ready(record.offset >= first));
        // Sequences have no gaps, so each missing one was removed.
        let mut next = first;
        let records = records.map_ok(move |record| {
            let expected = std::mem::replace(&mut next, record.offset + 1);
            Record { removed_before: record.offset.saturating_sub(expected), ..record }
        });
        let progress = NatsProgress {
            connection: self.clone(),
            bucket,
            key: offset_key(partition, group),
            partition: partition.clone(),
        };
        Ok(OpenPartition { first: Some(first), reader: reader(records), progress: Arc::new(progress) })
    }

    async fn send(&self, topic: &str, records: &[OutgoingRecord]) -> Result<(), BrokerError> {
        self.send_rows(topic, records, &mut vec![false; records.len()]).await
    }

    async fn send_rows(
        &self,
        topic: &str,
        records: &[OutgoingRecord],
        confirmed: &mut [bool],
    ) -> Result<(), BrokerError> {
        for (part, confirmed) in records.chunks(UNCONFIRMED_MAX).zip(confirmed.chunks_mut(UNCONFIRMED_MAX)) {
            let mut confirmations = Vec::with_capacity(part.len());
            let mut result = Ok(());
            for record in part {
                result = self.publish(topic, record).await.map(|confirmation| confirmations.push(confirmation));
                if result.is_err() {
                    break;
                }
            }
            for (confirmation, is_confirmed) in confirmations.into_iter().zip(confirmed) {
                match confirmation.await {
                    Ok(_) => *is_confirmed = true,
                    // Waiting for each of the other confirmations would take as long again.
                    Err(error) if error.kind() == PublishErrorKind::TimedOut => return Err(self.failure(error)),
                    Err(error) => result = result.and(Err(self.send_failure(topic, error))),
                }
            }
            result?;
        }
        Ok(())
    }

    async fn check_destination(&self, topic: &str) -> Result<(), BrokerError> {
        let tokens: Vec<_> =
            topic.split('.').map(|token| if token.contains(PLACEHOLDER) { "*" } else { token }).collect();
        self.context.stream_by_subject(tokens.join(".")).await.map(drop).map_err(|error| match error.kind() {
            GetStreamByNameErrorKind::NotFound | GetStreamByNameErrorKind::InvalidSubject => no_stream_for(topic),
            _ => self.failure(error),
        })
    }
}

impl NatsConnection {
    async fn stream(&self, name: &str) -> Result<Stream, BrokerError> {
        self.context.get_stream(name).await.map_err(|error| match error.kind() {
            GetStreamErrorKind::Request => self.failure(error),
            GetStreamErrorKind::JetStream(cause) if cause.error_code() != ErrorCode::STREAM_NOT_FOUND => {
                self.failure(error)
            }
            _ => BrokerError::new(
                ErrorKind::NotFound,
                format!("the stream {name:?} does not exist; name a stream in its exact case, not a subject"),
            ),
        })
    }

    async fn same_stream(&self, partition: &Partition) -> Result<Stream, BrokerError> {
        let stream = self.stream(&partition.topic).await?;
        if id_of(&stream) == partition.topic_id { Ok(stream) } else { Err(partition.created_again()) }
    }

    async fn publish(&self, topic: &str, record: &OutgoingRecord) -> Result<PublishAckFuture, BrokerError> {
        let subject = with_key(topic, record.key.as_deref());
        if subject.len() > SUBJECT_BYTES_MAX {
            return Err(BrokerError::new(ErrorKind::Refused, "the key is too long for a subject"));
        }
        let sent = self.context.publish_with_headers(subject, headers_of(record), record.value.clone()).await;
        sent.map_err(|error| self.send_failure(topic, error))
    }

    /// Opens the bucket of the offsets. A new one gets as many replicas as the stream.
    async fn bucket(&self, stream: &Stream) -> Result<kv::Store, BrokerError> {
        // A bucket is a stream with these settings. The library's own way to create one fails with servers of version
        // 2.9.
        let config = stream::Config {
            name: format!("KV_{OFFSETS_BUCKET}"),
            subjects: vec![format!("$KV.{OFFSETS_BUCKET}.>")],
            max_messages_per_subject: 1,
            num_replicas: stream.cached_info().config.num_replicas,
            discard: DiscardPolicy::New,
            allow_rollup: true,
            deny_delete: true,
            ..stream::Config::default()
        };
        self.context.get_or_create_stream(config).await.map_err(|error| self.failure(error))?;
        self.context.get_key_value(OFFSETS_BUCKET).await.map_err(|error| self.failure(error))
    }

    fn failure(&self, error: impl Error) -> BrokerError {
        match self.violation.get() {
            Some(violation) => BrokerError::new(ErrorKind::Denied, violation),
            None => BrokerError::new(ErrorKind::Unavailable, error),
        }
    }

    fn send_failure(&self, topic: &str, error: PublishError) -> BrokerError {
        let code = error.source().and_then(|cause| cause.downcast_ref()).map(jetstream::Error::error_code);
        let is_too_large =
            matches!(code, Some(ErrorCode::STREAM_MESSAGE_EXCEEDS_MAXIMUM | ErrorCode::STREAM_HEADER_EXCEEDS_MAXIMUM));
        match error.kind() {
            PublishErrorKind::StreamNotFound => no_stream_for(topic),
            kind if is_too_large || kind == PublishErrorKind::MaxPayloadExceeded => {
                BrokerError::new(ErrorKind::Refused, error)
            }
            _ => self.failure(error),
        }
    }
}

struct NatsProgress {
    connection: NatsConnection,
    bucket: kv::Store,
    key: String,
    partition: Partition,
}

#[async_trait]
impl Progress for NatsProgress {
    async fn commit(&self, next: u64) -> Result<(), BrokerError> {
        let value = format!("{next} {}", self.partition.topic_id);
        self.bucket.put(&self.key, value.into()).await.map(drop).map_err(|error| self.connection.failure(error))
    }

    async fn lag(&self, next: u64) -> Result<Option<u64>, BrokerError> {
        let stream = self.connection.same_stream(&self.partition).await?;
        let state = &stream.cached_info().state;
        Ok(Some((state.last_sequence + 1).saturating_sub(next.max(state.first_sequence).max(1))))
    }
}

fn id_of(stream: &Stream) -> String {
    let info = stream.cached_info();
    format!("nats/{}/{}", info.config.name, info.created.unix_timestamp_nanos())
}

fn no_stream_for(subject: &str) -> BrokerError {
    BrokerError::new(ErrorKind::NotFound, format!("no stream stores the subject {subject:?}"))
}

/// `GROUP.STREAM`, with the few characters that a bucket allows in keys.
fn offset_key(partition: &Partition, group: &str) -> String {
    let token = |name: &str| escape(name.as_bytes(), '=', |byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte));
    format!("{}.{}", token(group), token(&partition.topic))
}

fn headers_of(record: &OutgoingRecord) -> HeaderMap {
    let mut headers = HeaderMap::new();
    for (name, value) in &record.headers {
        headers.append(name.as_str(), HeaderValue::from_lossy(value));
    }
    if let Some(id) = &record.id {
        headers.insert(NATS_MESSAGE_ID, HeaderValue::from_lossy(id));
    }
    headers
}

fn incoming(message: jetstream::Message) -> Result<Record, BrokerError> {
    let info = message.info().map_err(|error| BrokerError::new(ErrorKind::Unavailable, error))?;
    let offset = info.stream_sequence;
    let timestamp_us = i64::try_from(info.published.unix_timestamp_nanos() / 1_000).ok();
    let async_nats::Message { subject, payload, headers, .. } = message.message;
    let id = headers.as_ref().and_then(|headers| headers.get(NATS_MESSAGE_ID)).map(ToString::to_string);
    let headers = headers.iter().flat_map(HeaderMap::iter);
    let headers = headers
        .filter_map(|(name, values)| Some((name.to_string(), Bytes::from(values.first()?.to_string()))))
        .collect();
    // The first token of a subject selects the stream.
    let is_key_doubtful = subject.split_once('.').is_some_and(|(_, rest)| may_end_in_suffix(rest));
    Ok(Record {
        offset,
        key: key_of(&subject),
        is_key_doubtful,
        value: payload,
        headers,
        timestamp_us,
        id,
        removed_before: 0,
    })
}
