//! The behaviour that all message brokers share. tests/extensions/streams runs it with each real message broker, and
//! otherwise it runs with the one in memory.
#![allow(clippy::unwrap_used, clippy::panic, reason = "a test fails by panicking")]

use std::{env, sync::Arc};

use tickwire_connectors::{memory::MemoryBroker, *};

const GROUP: &str = "contract group";

/// A message broker with an empty topic of one partition, which accepts no value of 2 MB.
struct Subject {
    connector: Arc<dyn Connector>,
    topic: String,
    destination: String,
}

impl Subject {
    /// `TICKWIRE_CONTRACT` is `KIND SERVER TOPIC DESTINATION`.
    fn from_environment() -> Self {
        let Ok(words) = env::var("TICKWIRE_CONTRACT") else {
            let broker = MemoryBroker::default();
            broker.create_topic("quotes", 1);
            broker.limit_values(1 << 20);
            return Self { connector: Arc::new(broker), topic: "quotes".to_owned(), destination: "quotes".to_owned() };
        };
        let [kind, server, topic, destination] = words.split(' ').collect::<Vec<_>>()[..] else { panic!("{words}") };
        let mut settings = ConnectionSettings::new(BrokerKind::named(kind).unwrap(), vec![server.to_owned()]);
        // The contract reads many records before it commits.
        settings.starts_slowly = false;
        Self { connector: connector(&settings).unwrap(), topic: topic.to_owned(), destination: destination.to_owned() }
    }
}

fn numbered(number: usize) -> OutgoingRecord {
    OutgoingRecord {
        key: Some("BRK.B".into()),
        value: number.to_string().into(),
        headers: vec![("code".to_owned(), "none".to_owned())],
        ..OutgoingRecord::default()
    }
}

/// Reads exactly these numbers, and returns the offset after them.
async fn expect(open: &mut OpenPartition, mut numbers: std::ops::Range<usize>) -> u64 {
    loop {
        let records_max = numbers.len().min(300);
        let batch = open.reader.read(records_max).await.unwrap();
        assert!((1..=records_max).contains(&batch.records.len()));
        for record in batch.records {
            assert_eq!(record.value, numbers.next().unwrap().to_string());
            assert_eq!(record.key.unwrap(), "BRK.B");
            assert!(record.headers.contains(&("code".to_owned(), "none".into())), "{:?}", record.headers);
        }
        if numbers.is_empty() {
            return batch.next;
        }
    }
}

#[tokio::test]
async fn broker_keeps_the_contract() {
    let Subject { connector, topic, destination } = Subject::from_environment();
    check(&*connector, std::slice::from_ref(&topic), std::slice::from_ref(&destination)).await.unwrap();
    let connection = connector.connect().await.unwrap();
    let partition = connection.partitions(&topic).await.unwrap().remove(0);
    assert_eq!(connection.committed(&partition, GROUP).await, Ok(None));

    // The records are more than any client has on their way at once.
    let mut open = connection.open(&partition, GROUP, Start::Newest).await.unwrap();
    connection.send(&destination, &(0..2_500).map(numbered).collect::<Vec<_>>()).await.unwrap();
    for numbers in [0..900, 900..1_800] {
        let next = expect(&mut open, numbers).await;
        open.progress.commit(next).await.unwrap();
        open.progress.commit(next).await.unwrap();
    }
    let next = expect(&mut open, 1_800..1_900).await;
    let lag = open.progress.lag(next).await.unwrap();
    // RabbitMQ, which does not know its first offset, counts its newest chunk as one record.
    let expected = if open.first.is_some() { 600..=600 } else { 0..=600 };
    assert!(!partition.has_offsets || lag.is_some_and(|lag| expected.contains(&lag)), "{lag:?}");
    drop((open, connection));

    let connection = connector.connect().await.unwrap();
    assert_eq!(connection.partitions(&topic).await.unwrap(), std::slice::from_ref(&partition));
    let start = connection.committed(&partition, GROUP).await.unwrap().map_or(Start::Newest, Start::Offset);
    expect(&mut connection.open(&partition, GROUP, start).await.unwrap(), 1_800..2_500).await;
    if partition.has_offsets {
        starts_are_found(&*connection, &partition, &destination).await;
    }
    errors_have_their_kinds(&*connection, &destination).await;
}

async fn starts_are_found(connection: &dyn Connection, partition: &Partition, destination: &str) {
    assert_eq!(connection.committed(partition, "another group").await, Ok(None));
    let open = async |start| connection.open(partition, GROUP, start).await.unwrap();
    expect(&mut open(Start::Oldest).await, 0..2_500).await;
    let mut newest = open(Start::Newest).await;
    let in_the_year_2100 = 4_102_444_800_000_000;
    let late = open(Start::Time(in_the_year_2100)).await;
    assert_eq!(late.first, newest.first);
    let mut beyond_the_end = open(Start::Offset(1_000_000)).await;
    connection.send(destination, &[numbered(2_500)]).await.unwrap();
    let next = expect(&mut newest, 2_500..2_501).await;
    assert!(newest.first.is_none_or(|first| first + 1 == next), "{newest:?}");
    // RabbitMQ waits for the offset.
    if newest.first.is_some() {
        expect(&mut beyond_the_end, 2_500..2_501).await;
    }
}

async fn errors_have_their_kinds(connection: &dyn Connection, destination: &str) {
    assert_eq!(connection.partitions("missing").await.unwrap_err().kind, ErrorKind::NotFound);
    assert_eq!(connection.check_destination("missing").await.unwrap_err().kind, ErrorKind::NotFound);
    assert_eq!(connection.send("missing", &[numbered(0)]).await.unwrap_err().kind, ErrorKind::NotFound);
    // Compression must not make it small.
    let noise = (0..250_000_u64).flat_map(|number| number.wrapping_mul(0x9E37_79B9_7F4A_7C15).to_le_bytes());
    let large = OutgoingRecord { value: noise.collect(), ..numbered(0) };
    let error = connection.send(destination, &[numbered(0), large, numbered(1)]).await.unwrap_err();
    assert_eq!(error.kind, ErrorKind::Refused, "{error}");
    connection.send(destination, &[numbered(0)]).await.unwrap();
}
