//! The lists that operators can ask for.

use tickwire_pubsub::Topic;
use tickwire_workers::survey::{SocketOrder, SocketQuery, TopicOrder, TopicQuery, UserOrder, UserQuery};

use super::columns::Column;

/// The topics that are shown of each socket.
const TOPICS_SHOWN: usize = 5;

/// A list of a node or of the whole cluster.
#[derive(Debug)]
pub struct View {
    /// The name in paths and in messages between nodes.
    pub name: &'static str,
    /// The columns that rows can be sorted by. The first one is the default.
    pub sort_columns: &'static [&'static str],
    pub columns: &'static [Column],
}

/// Selects the rows of a view.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ViewQuery {
    /// The name of the view.
    pub view: String,
    /// A column of the view.
    pub sort: String,
    /// Whether the smallest number comes first.
    pub reverse: bool,
    /// Only rows that contain this text.
    pub filter: String,
    /// Only these topics or users. Empty: all.
    pub only: Vec<String>,
    /// The maximum number of rows of each node.
    pub limit: usize,
}

/// The view cannot be sorted by this column.
#[derive(Debug, thiserror::Error)]
#[error("sort is {seen:?}, expected one of: {}", columns.join(", "))]
pub struct BadColumn {
    seen: String,
    columns: &'static [&'static str],
}

impl ViewQuery {
    /// # Errors
    /// If the view has no such column.
    pub fn new(view: &View, sort: Option<&str>, limit: usize) -> Result<Self, BadColumn> {
        let columns = view.sort_columns;
        let sort = sort.unwrap_or(columns[0]);
        if !columns.contains(&sort) {
            return Err(BadColumn { seen: sort.to_owned(), columns });
        }
        let (filter, only) = (String::new(), Vec::new());
        Ok(Self { view: view.name.to_owned(), sort: sort.to_owned(), reverse: false, filter, only, limit })
    }

    /// The column whose rows are added up over all nodes.
    pub(super) fn merged_by(&self) -> Option<&'static str> {
        match self.view.as_str() {
            "topics" => Some("topic"),
            "users" => Some("user"),
            _ => None,
        }
    }

    pub fn for_sockets(&self) -> SocketQuery {
        let order = match self.sort.as_str() {
            "blocked_s" => SocketOrder::Blocked,
            "merged" => SocketOrder::Merged,
            "messages_per_second" => SocketOrder::Messages,
            "bytes_per_second" => SocketOrder::Bytes,
            "joins" => SocketOrder::Joins,
            "idle_s" => SocketOrder::Idle,
            "age_s" => SocketOrder::Age,
            _ => SocketOrder::Waiting,
        };
        let Self { reverse, limit, .. } = *self;
        SocketQuery { order, reverse, filter: self.filter.clone(), only: None, limit, topics: TOPICS_SHOWN }
    }

    pub fn for_topics(&self) -> TopicQuery {
        let order = match self.sort.as_str() {
            "messages_per_second" => TopicOrder::Messages,
            "bytes_per_second" => TopicOrder::Bytes,
            "subscribers" => TopicOrder::Subscribers,
            _ => TopicOrder::Deliveries,
        };
        let Self { reverse, limit, ref only, .. } = *self;
        let only = (!only.is_empty()).then(|| only.iter().filter_map(|topic| Topic::new(topic).ok()).collect());
        TopicQuery { order, reverse, filter: self.filter.clone(), only, limit }
    }

    pub fn for_users(&self) -> UserQuery {
        let order = match self.sort.as_str() {
            "joins" => UserOrder::Joins,
            "waiting_bytes" => UserOrder::Waiting,
            "merged" => UserOrder::Merged,
            "messages_per_second" => UserOrder::Messages,
            "bytes_per_second" => UserOrder::Bytes,
            _ => UserOrder::Sockets,
        };
        let only = (!self.only.is_empty()).then(|| self.only.iter().cloned().collect());
        UserQuery { order, reverse: self.reverse, filter: self.filter.clone(), only, limit: self.limit }
    }
}
