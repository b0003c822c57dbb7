//! Lists the latest quotes of all nodes.

use std::{collections::BTreeSet, time::Instant};

use tickwire_market::{Latest, Moment};
use tickwire_pubsub::{MemberState, NodeId, requests::NodeAnswer};

use super::{DEADLINE, Quotes, RETRY_PAUSE, SymbolStatistics, wire::ListQuotes};

/// The smallest number of quotes to request from a node, about 10 KiB.
const PER_NODE_MIN: usize = 32;

/// The latest quote of a symbol, with its last 24 hours.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LatestWithStatistics {
    pub latest: Latest,
    pub statistics: SymbolStatistics,
}

/// A part of the list of all quotes.
#[derive(Debug, PartialEq, Eq)]
pub struct QuotesPage {
    pub quotes: Vec<LatestWithStatistics>,
    /// Whether this is the end of the list.
    pub is_last: bool,
}

impl Quotes {
    /// The latest quotes of this node, sorted by symbol: at most `limit` after the symbol `after`.
    pub fn own_quotes(&self, after: Option<&str>, limit: usize) -> Vec<LatestWithStatistics> {
        let now = Moment::now().unix_us;
        let quotes = self.market.list(after, limit).into_iter();
        quotes
            .map(|latest| LatestWithStatistics { statistics: self.own_last_day(&latest.symbol, now), latest })
            .collect()
    }

    /// The latest quotes of all nodes, sorted by symbol: at most `limit` after the symbol `after`. Nodes that do not
    /// answer are added to `missing`, and nodes in `missing` are not asked.
    pub async fn list(&self, after: Option<String>, limit: usize, missing: &mut BTreeSet<NodeId>) -> QuotesPage {
        // Symbols are spread evenly over the nodes, so this requests only about as many quotes as are needed.
        let nodes = self.peers.view().members().len().max(1);
        let per_node = (2 * limit / nodes).max(PER_NODE_MIN).min(limit);
        let request = ListQuotes { after: after.clone(), limit: per_node };
        let others = self.ask_until_stable(missing, &request).await;
        // An edge node has only a part of the core cluster's list, without statistics.
        let has_all = self.market.upstream().is_some() && others.iter().any(|other| other.answer.is_ok());
        let mut lists = Vec::from_iter((!has_all).then(|| self.own_quotes(after.as_deref(), per_node)));
        for NodeAnswer { node, answer, .. } in others {
            match answer {
                Ok(quotes) => lists.push(quotes),
                Err(error) => {
                    tracing::debug!(%node, %error, "node does not answer; its symbols are missing in a list");
                    missing.insert(node);
                }
            }
        }
        let mut page = merge(lists, per_node, limit);
        let now = Moment::now().unix_us;
        for quote in &mut page.quotes {
            self.sessions.renew(&mut quote.statistics.session, &quote.latest.symbol, now);
        }
        page
    }

    /// Asks the other nodes, and asks again if one of them left in between: it may have moved its symbols to a node
    /// that had answered before.
    async fn ask_until_stable(
        &self,
        missing: &BTreeSet<NodeId>,
        request: &ListQuotes,
    ) -> Vec<NodeAnswer<Vec<LatestWithStatistics>>> {
        let began = Instant::now();
        loop {
            let answers = self.peers.ask_others_except(missing, request, DEADLINE).await;
            let view = self.peers.view();
            let stays = |node: &NodeId| view.member(node).is_some_and(|member| member.state != MemberState::Draining);
            let has_left = |answer: &NodeAnswer<_>| answer.answer.is_err() && !stays(&answer.node);
            if began.elapsed() >= DEADLINE || !answers.iter().any(has_left) {
                return answers;
            }
            tokio::time::sleep(RETRY_PAUSE).await;
        }
    }
}

/// Merges the lists of all nodes. Each list has the first `per_node` symbols of its node.
fn merge(lists: Vec<Vec<LatestWithStatistics>>, per_node: usize, limit: usize) -> QuotesPage {
    // A full list may continue, so the merged list is complete only up to the end of the shortest full one.
    let full = lists.iter().filter(|list| list.len() >= per_node);
    let known_to = full.filter_map(|list| list.last()).map(|last| last.latest.symbol.clone()).min();
    let mut quotes: Vec<_> = lists.into_iter().flatten().collect();
    // While a symbol moves, two nodes may have it. The higher stamp is newer.
    quotes.sort_by(|LatestWithStatistics { latest: one, .. }, LatestWithStatistics { latest: other, .. }| {
        one.symbol.cmp(&other.symbol).then(other.stamp.cmp(&one.stamp))
    });
    quotes.dedup_by(|later, first| later.latest.symbol == first.latest.symbol);
    let known =
        known_to.as_ref().map_or(quotes.len(), |end| quotes.partition_point(|quote| quote.latest.symbol <= *end));
    quotes.truncate(known.min(limit));
    QuotesPage { quotes, is_last: known_to.is_none() && known <= limit }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tickwire_market::{State, Status, Symbol};
    use tickwire_pubsub::Stamp;

    use super::*;

    fn latest(symbol: &str, seq: u64) -> LatestWithStatistics {
        let latest = Latest {
            symbol: Symbol::new(symbol).unwrap(),
            quote: seq.to_string().into(),
            stamp: Stamp { seq, ..Stamp::default() },
            status: Status { state: State::Ok, since_us: 0 },
            age: Duration::ZERO,
            halt: None,
        };
        LatestWithStatistics { latest, statistics: SymbolStatistics::default() }
    }

    #[test]
    fn lists_are_merged_by_name_and_the_newer_value_wins() {
        let lists = || vec![vec![latest("A", 1), latest("C", 3)], vec![latest("B", 1), latest("C", 4)], Vec::new()];
        let shown = |per_node, limit| {
            let QuotesPage { quotes, is_last } = merge(lists(), per_node, limit);
            let quotes: Vec<_> =
                quotes.iter().map(|it| format!("{}{}", it.latest.symbol, it.latest.stamp.seq)).collect();
            (quotes.join(" "), is_last)
        };
        assert_eq!(shown(3, 9), ("A1 B1 C4".to_owned(), true));
        assert_eq!(shown(3, 2), ("A1 B1".to_owned(), false));
        assert_eq!(shown(2, 9), ("A1 B1 C4".to_owned(), false), "more may follow");
    }

    #[test]
    fn merged_list_ends_where_the_list_of_a_node_may_continue() {
        let lists =
            vec![vec![latest("A", 1), latest("B", 1)], vec![latest("C", 1), latest("D", 1)], vec![latest("E", 1)]];
        let QuotesPage { quotes, is_last } = merge(lists, 2, 9);
        assert_eq!((quotes, is_last), (vec![latest("A", 1), latest("B", 1)], false));
    }
}
