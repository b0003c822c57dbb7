//! The requests between the feeds of two nodes, in protobuf.

use bytes::{Bytes, BytesMut};
use prost::Message as _;
use tickwire_proto::mesh::v1 as pb;
use tickwire_pubsub::{
    Lane,
    requests::{Request, write_message},
};

use crate::{assignment::Announcement, bookmarks::Bookmark};

/// The bookmarks come with each announcement, so a node has them before it takes a partition that another one has
/// released.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct FeedNews {
    pub(crate) announcement: Announcement,
    pub(crate) bookmarks: Vec<Bookmark>,
}

impl Request for FeedNews {
    type Answer = Self;
    const NUMBER: u32 = 20;
    const ANSWER_NUMBER: u32 = 19;

    fn lane(&self) -> Lane {
        Lane::Control
    }

    fn encode(&self, body: &mut BytesMut) {
        let topics = self.announcement.topics.iter().copied().collect();
        let partitions = self.announcement.partitions.iter().copied().collect();
        let bookmark = |&Bookmark { partition, name, generation, restarts, noted_us, time_us, next, checksum }| {
            pb::ServerBookmark { partition, name, generation, restarts, noted_us, time_us, next, checksum }
        };
        let bookmarks = self.bookmarks.iter().map(bookmark).collect();
        write_message(&pb::ServerFeeds { version: self.announcement.version, topics, partitions, bookmarks }, body);
    }

    fn decode(body: Bytes) -> Option<Self> {
        let pb::ServerFeeds { version, topics, partitions, bookmarks } = pb::ServerFeeds::decode(body).ok()?;
        let announcement = Announcement {
            version,
            topics: topics.into_iter().collect(),
            partitions: partitions.into_iter().collect(),
        };
        let bookmark =
            |pb::ServerBookmark { partition, name, generation, restarts, noted_us, time_us, next, checksum }| {
                Bookmark { partition, name, generation, restarts, noted_us, time_us, next, checksum }
            };
        Some(Self { announcement, bookmarks: bookmarks.into_iter().map(bookmark).collect() })
    }

    fn encode_answer(answer: &Self, body: &mut BytesMut) {
        answer.encode(body);
    }

    fn decode_answer(body: Bytes) -> Option<Self> {
        Self::decode(body)
    }
}

/// Asks whether all ticks that a node has had so far are on its disk.
#[derive(Debug)]
pub(crate) struct SyncLog;

impl Request for SyncLog {
    type Answer = bool;
    const NUMBER: u32 = 21;
    const ANSWER_NUMBER: u32 = 20;

    /// It is sent only after the quotes were answered, so it cannot overtake them. The bulk lane keeps it from delaying
    /// claims and joins.
    fn lane(&self) -> Lane {
        Lane::Bulk
    }

    fn encode(&self, body: &mut BytesMut) {
        write_message(&pb::ServerLogSyncRequest {}, body);
    }

    fn decode(body: Bytes) -> Option<Self> {
        pb::ServerLogSyncRequest::decode(body).ok().map(|_| Self)
    }

    fn encode_answer(is_logged: &bool, body: &mut BytesMut) {
        write_message(&pb::ServerLogSynced { is_logged: *is_logged }, body);
    }

    fn decode_answer(body: Bytes) -> Option<bool> {
        Some(pb::ServerLogSynced::decode(body).ok()?.is_logged)
    }
}

#[cfg(test)]
mod tests {
    use tickwire_pubsub::requests::{decode_answer, encode_answer, encode_request};

    use self::pb::{server_request::Body as Asked, server_response::Body as Answered};
    use super::*;

    fn check<R: Request<Answer: PartialEq + std::fmt::Debug>>(own: (R, R::Answer), asked: Asked, answered: Answered) {
        assert_eq!(encode_request(&own.0), pb::ServerRequest { body: Some(asked) }.encode_to_vec());
        assert_eq!(encode_answer::<R>(&own.1), pb::ServerResponse { body: Some(answered) }.encode_to_vec());
        assert_eq!(decode_answer::<R>(encode_answer::<R>(&own.1)), Some(own.1));
    }

    #[test]
    fn messages_have_the_bytes_of_the_generated_types() {
        let announcement = Announcement { version: 3, topics: [1, 2].into(), partitions: [u64::MAX].into() };
        let own = FeedNews { announcement, bookmarks: vec![Bookmark { next: 7, ..Bookmark::default() }] };
        let bookmarks = vec![pb::ServerBookmark { next: 7, ..Default::default() }];
        let feeds = pb::ServerFeeds { version: 3, topics: vec![1, 2], partitions: vec![u64::MAX], bookmarks };
        check((own.clone(), own), Asked::Feeds(feeds.clone()), Answered::Feeds(feeds));
        for is_logged in [false, true] {
            let answered = Answered::LogSynced(pb::ServerLogSynced { is_logged });
            check((SyncLog, is_logged), Asked::LogSync(pb::ServerLogSyncRequest {}), answered);
        }
    }
}
