//! The numbers and names that stand for topics and partitions. They are the same on all nodes and in all versions.

use std::hash::Hasher as _;

use fnv::FnvHasher;
use smol_str::SmolStr;
use tickwire_connectors::{Partition, Record};
use tickwire_market::partition_publisher;

use crate::SourceConfig;

/// A partition as a group reads it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct PartitionKey {
    /// The hash of the group and the topic.
    pub(crate) topic: u64,
    /// The hash of the group, the topic and the partition.
    pub(crate) hash: u64,
    /// Decides the order of the nodes.
    pub(crate) name: String,
}

impl PartitionKey {
    pub(crate) fn new(group: &str, partition: &Partition) -> Self {
        let Partition { topic, index, topic_id, .. } = partition;
        let hash_of_partition = hash(&[group, topic_id, &index.to_string()]);
        Self { topic: hash(&[group, topic_id]), hash: hash_of_partition, name: format!("{topic}/{index}") }
    }
}

/// The `publisher` of the quotes from a partition. If the partition has no offsets, numbers start again whenever it is
/// opened, and `reading` tells these periods apart. Otherwise, `generation` tells apart records that have had the same
/// offset.
pub(crate) fn publisher(partition: &Partition, reading: &str, generation: u32) -> SmolStr {
    let generation = if generation == 0 { String::new() } else { generation.to_string() };
    let reading = if partition.has_offsets { &generation } else { reading };
    partition_publisher(hash(&[&partition.topic_id, &partition.index.to_string(), reading]))
}

/// A hash that stays the same if the topic of a partition is deleted and created again.
pub(crate) fn lasting_name(config: &SourceConfig, partition: &Partition) -> u64 {
    let mut servers = config.connection.servers.clone();
    servers.sort();
    let host = &config.connection.virtual_host;
    hash(&[&config.group, &servers.join(","), host, &partition.topic, &partition.index.to_string()])
}

/// Tells two records with the same offset apart.
pub(crate) fn checksum(record: &Record) -> u64 {
    /// Records can be large, and their first bytes are enough to tell them apart.
    const BYTES_MAX: usize = 1_024;
    let time = record.timestamp_us.unwrap_or_default().to_le_bytes();
    fnv(time.iter().chain(record.key.iter().flatten()).chain(&record.value).copied().take(BYTES_MAX))
}

/// A zero byte ends each part.
fn hash(parts: &[&str]) -> u64 {
    fnv(parts.iter().flat_map(|part| part.bytes().chain([0])))
}

/// FNV-1a.
fn fnv(bytes: impl Iterator<Item = u8>) -> u64 {
    let mut hasher = FnvHasher::default();
    bytes.for_each(|byte| hasher.write_u8(byte));
    hasher.finish()
}

#[cfg(test)]
mod tests {
    use tickwire_quotes::{Quote, rename_reserved_publishers};

    use super::*;

    /// Receivers drop repeated rows by this name, so it must never change.
    #[test]
    fn publisher_depends_only_on_the_topic_and_the_partition() {
        let partition = Partition { topic: "quotes".into(), index: 7, topic_id: "c/t".into(), has_offsets: true };
        assert_eq!([publisher(&partition, "a", 0), publisher(&partition, "b", 0)], ["stream/a6b06fa851e94bf4"; 2]);
        let queue = Partition { has_offsets: false, ..partition };
        assert_ne!(publisher(&queue, "a", 0), publisher(&queue, "b", 0));
    }

    #[test]
    fn client_cannot_publish_as_a_partition() {
        let quote = |name: &str| format!(r#"{{"symbol":"A","bid":1,"publisher":"{name}","pseq":7}}"#);
        let body = format!("[{},0,{}]", quote("stream/a"), quote(&partition_publisher(0xab)));
        let batch = rename_reserved_publishers(tickwire_quotes::decode::decode_json(body.as_bytes(), 3).unwrap());
        let marks: Vec<_> = batch.quotes().filter_map(Quote::mark).map(|it| (&*it.publisher, it.pseq)).collect();
        assert_eq!(marks, [("stream/a", 7), ("client/stream/00000000000000ab", 7)]);
        assert_eq!((batch.len(), batch.rejected()[0].index), (3, 1));
    }
}
