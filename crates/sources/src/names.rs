//! The numbers that stand for topics and partitions. They are the same on all nodes and in all versions.

use smol_str::SmolStr;
use tickwire_connectors::Partition;
use tickwire_market::partition_publisher;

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

/// The publisher of the quotes of a partition. `reading` identifies one period of reading. It only counts if the offsets start again with each.
pub(crate) fn publisher(partition: &Partition, reading: &str) -> SmolStr {
    let reading = if partition.has_offsets { "" } else { reading };
    partition_publisher(hash(&[&partition.topic_id, &partition.index.to_string(), reading]))
}

/// FNV-1a. A zero byte ends each part.
fn hash(parts: &[&str]) -> u64 {
    let bytes = parts.iter().flat_map(|part| part.bytes().chain([0]));
    bytes.fold(0xcbf2_9ce4_8422_2325, |hash, byte| (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Receivers drop repeated rows by this name, so it must never change.
    #[test]
    fn publisher_depends_only_on_the_topic_and_the_partition() {
        let partition = Partition { topic: "quotes".into(), index: 7, topic_id: "c/t".into(), has_offsets: true };
        assert_eq!([publisher(&partition, "a"), publisher(&partition, "b")], ["stream/a6b06fa851e94bf4"; 2]);
        let queue = Partition { has_offsets: false, ..partition };
        assert_ne!(publisher(&queue, "a"), publisher(&queue, "b"));
    }
}
