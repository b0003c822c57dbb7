//! A message broker in memory, for the tests of the crates that use message brokers. It needs no timer, so it works
//! with paused time.

use std::{collections::HashMap, sync::Arc};

use async_trait::async_trait;
use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::{
    Batch, BrokerError, Connection, Connector, ErrorKind, OpenPartition, OutgoingRecord, Partition, Progress, Reader,
    Record, Start,
};

/// A message broker with topics and committed offsets. Clones share them.
#[derive(Debug, Clone, Default)]
pub struct MemoryBroker {
    content: Arc<Mutex<Content>>,
    /// Wakes in the order of waiting, so that a seed of the simulator repeats.
    changed: Arc<Notify>,
    /// The partition that this client cannot open.
    unreachable: Arc<Mutex<Option<u32>>>,
}

#[derive(Debug, Default)]
struct Content {
    topics: HashMap<String, Topic>,
    topics_created: u64,
    failure: Option<ErrorKind>,
    value_bytes_max: Option<usize>,
}

#[derive(Debug)]
struct Topic {
    id: String,
    has_offsets: bool,
    partitions: Vec<PartitionLog>,
}

#[derive(Debug, Clone, Default)]
struct PartitionLog {
    records: Vec<Record>,
    /// The offset of each group.
    committed: HashMap<String, u64>,
}

impl MemoryBroker {
    /// Creates a topic. If it exists, it is replaced by an empty topic with another id.
    pub fn create_topic(&self, topic: &str, partitions: u32) {
        self.create(topic, partitions, true);
    }

    /// Creates a topic with one partition without offsets, like a queue of RabbitMQ.
    pub fn create_queue(&self, topic: &str) {
        self.create(topic, 1, false);
    }

    fn create(&self, name: &str, partitions: u32, has_offsets: bool) {
        self.change(|content| {
            content.topics_created += 1;
            let id = format!("memory/{name}/{}", content.topics_created);
            let partitions = vec![PartitionLog::default(); partitions as usize];
            content.topics.insert(name.to_owned(), Topic { id, has_offsets, partitions });
        });
    }

    /// Appends a record to a partition that exists, and gives it the next offset.
    pub fn push(&self, topic: &str, partition: u32, record: Record) {
        self.change(|content| {
            let topic = content.topics.get_mut(topic).expect("the test has created the topic");
            topic.partitions[partition as usize].push(record);
        });
    }

    /// Lets a partition that exists lose all but its first records. The committed offsets stay.
    pub fn truncate(&self, topic: &str, partition: u32, records: usize) {
        self.change(|content| {
            let topic = content.topics.get_mut(topic).expect("the test has created the topic");
            topic.partitions[partition as usize].records.truncate(records);
        });
    }

    /// All records of a partition that exists.
    pub fn records(&self, topic: &str, partition: u32) -> Vec<Record> {
        self.content.lock().topics[topic].partitions[partition as usize].records.clone()
    }

    /// The offset that a group has committed in a partition that exists.
    pub fn committed_offset(&self, topic: &str, partition: u32, group: &str) -> Option<u64> {
        self.content.lock().topics[topic].partitions[partition as usize].committed.get(group).copied()
    }

    /// Makes all calls fail with this kind of error, also reads that wait. `None` ends the failure.
    pub fn fail(&self, failure: Option<ErrorKind>) {
        self.change(|content| content.failure = failure);
    }

    /// A further client of this message broker. [`cut_off`](Self::cut_off) only affects one client and its clones.
    #[must_use]
    pub fn client(&self) -> Self {
        Self { unreachable: Arc::default(), ..self.clone() }
    }

    /// Prevents this client from opening the partitions with this number. `None` ends the failure.
    pub fn cut_off(&self, partition: Option<u32>) {
        *self.unreachable.lock() = partition;
    }

    /// Refuses each batch that has a longer value.
    pub fn limit_values(&self, bytes_max: usize) {
        self.change(|content| content.value_bytes_max = Some(bytes_max));
    }

    /// Waits until `condition` holds. It is checked after each change of the message broker.
    pub async fn until(&self, mut condition: impl FnMut(&Self) -> bool) {
        loop {
            let changed = self.changed.notified();
            if condition(self) {
                return;
            }
            changed.await;
        }
    }

    fn change<T>(&self, change: impl FnOnce(&mut Content) -> T) -> T {
        let result = change(&mut self.content.lock());
        self.changed.notify_waiters();
        result
    }
}

impl Content {
    fn check_up(&self) -> Result<(), BrokerError> {
        self.failure.map_or(Ok(()), |kind| Err(BrokerError::new(kind, "the broker fails on purpose")))
    }

    fn topic(&self, name: &str) -> Result<&Topic, BrokerError> {
        self.check_up()?;
        self.topics.get(name).ok_or_else(|| not_found(name))
    }

    fn topic_mut(&mut self, name: &str) -> Result<&mut Topic, BrokerError> {
        self.check_up()?;
        self.topics.get_mut(name).ok_or_else(|| not_found(name))
    }

    fn log(&self, partition: &Partition) -> Result<&PartitionLog, BrokerError> {
        let topic = self.topic(&partition.topic)?;
        let log = topic.partitions.get(partition.index as usize).filter(|_| topic.id == partition.topic_id);
        log.ok_or_else(|| not_found(&partition.topic))
    }
}

fn not_found(topic: &str) -> BrokerError {
    BrokerError::new(ErrorKind::NotFound, format!("the topic {topic:?} does not exist"))
}

impl PartitionLog {
    fn end(&self) -> u64 {
        self.records.len() as u64
    }

    fn push(&mut self, record: Record) {
        self.records.push(Record { offset: self.end(), ..record });
    }

    fn offset_of(&self, start: Start) -> u64 {
        match start {
            Start::Offset(offset) => offset.min(self.end()),
            Start::Oldest => 0,
            Start::Newest => self.end(),
            Start::Time(time) => {
                let first = self.records.iter().find(|record| record.timestamp_us >= Some(time));
                first.map_or(self.end(), |record| record.offset)
            }
        }
    }
}

#[async_trait]
impl Connector for MemoryBroker {
    async fn connect(&self) -> Result<Arc<dyn Connection>, BrokerError> {
        self.content.lock().check_up()?;
        Ok(Arc::new(self.clone()))
    }
}

#[async_trait]
impl Connection for MemoryBroker {
    async fn partitions(&self, name: &str) -> Result<Vec<Partition>, BrokerError> {
        let content = self.content.lock();
        let topic = content.topic(name)?;
        let partition = |(index, _)| Partition {
            topic: name.to_owned(),
            index,
            topic_id: topic.id.clone(),
            has_offsets: topic.has_offsets,
        };
        Ok((0..).zip(&topic.partitions).map(partition).collect())
    }

    async fn committed(&self, partition: &Partition, group: &str) -> Result<Option<u64>, BrokerError> {
        Ok(self.content.lock().log(partition)?.committed.get(group).copied().filter(|_| partition.has_offsets))
    }

    async fn open(&self, partition: &Partition, group: &str, start: Start) -> Result<OpenPartition, BrokerError> {
        if *self.unreachable.lock() == Some(partition.index) {
            return Err(BrokerError::new(ErrorKind::Unavailable, "the partition is cut off on purpose"));
        }
        let content = self.content.lock();
        let log = content.log(partition)?;
        let acknowledged = log.committed.get(group).copied().unwrap_or_default();
        let next = if partition.has_offsets { log.offset_of(start) } else { acknowledged };
        let reader = MemoryReader { broker: self.clone(), partition: partition.clone(), next };
        let progress = MemoryProgress { broker: self.clone(), partition: partition.clone(), group: group.to_owned() };
        let first = partition.has_offsets.then_some(next);
        Ok(OpenPartition { first, reader: Box::new(reader), progress: Arc::new(progress) })
    }

    async fn send(&self, topic: &str, records: &[OutgoingRecord]) -> Result<(), BrokerError> {
        self.change(|content| {
            let bytes_max = content.value_bytes_max.unwrap_or(usize::MAX);
            let partitions = &mut content.topic_mut(topic)?.partitions;
            if records.iter().any(|record| record.value.len() > bytes_max) {
                return Err(BrokerError::new(ErrorKind::Refused, format!("a record has more than {bytes_max} bytes")));
            }
            for OutgoingRecord { key, value, headers, timestamp_us, id } in records.iter().cloned() {
                let index = key.iter().flatten().map(|byte| usize::from(*byte)).sum::<usize>() % partitions.len();
                let headers = headers.into_iter().map(|(name, value)| (name, Bytes::from(value))).collect();
                partitions[index].push(Record { key, value, headers, timestamp_us, id, ..Record::default() });
            }
            Ok(())
        })
    }

    async fn check_destination(&self, topic: &str) -> Result<(), BrokerError> {
        self.content.lock().topic(topic).map(drop)
    }
}

struct MemoryReader {
    broker: MemoryBroker,
    partition: Partition,
    next: u64,
}

#[async_trait]
impl Reader for MemoryReader {
    async fn read(&mut self, records_max: usize) -> Result<Batch, BrokerError> {
        let is_ready = |content: &Content| content.log(&self.partition).ok().is_none_or(|log| log.end() > self.next);
        self.broker.until(|broker| is_ready(&broker.content.lock())).await;
        let content = self.broker.content.lock();
        let all = &content.log(&self.partition)?.records;
        let unread = &all[all.partition_point(|record| record.offset < self.next)..];
        let records = unread[..unread.len().min(records_max)].to_vec();
        self.next += records.len() as u64;
        Ok(Batch { records, next: self.next })
    }
}

struct MemoryProgress {
    broker: MemoryBroker,
    partition: Partition,
    group: String,
}

#[async_trait]
impl Progress for MemoryProgress {
    async fn commit(&self, next: u64) -> Result<(), BrokerError> {
        self.broker.change(|content| {
            content.log(&self.partition)?;
            let log = &mut content.topic_mut(&self.partition.topic)?.partitions[self.partition.index as usize];
            log.committed.insert(self.group.clone(), next);
            Ok(())
        })
    }

    async fn lag(&self, next: u64) -> Result<Option<u64>, BrokerError> {
        Ok(Some(self.broker.content.lock().log(&self.partition)?.end().saturating_sub(next)))
    }
}
