//! What a terminal shows: a ladder for each book, and a row for each other topic.

use std::time::Instant;

use super::{TopicEvent, book::Book, table::Row};

#[derive(Debug, Default)]
pub(super) struct Content {
    pub(super) rows: Vec<Row>,
    pub(super) books: Vec<Book>,
    /// The place of each topic, in the order of the command line.
    places: Vec<Place>,
}

#[derive(Debug, Clone, Copy)]
enum Place {
    Row(usize),
    Book(usize),
}

impl Content {
    /// Adds the next topic of the command line.
    pub(super) fn add(&mut self, topic: &str, book: Option<Book>) {
        if let Some(book) = book {
            self.places.push(Place::Book(self.books.len()));
            self.books.push(book);
        } else {
            self.places.push(Place::Row(self.rows.len()));
            self.rows.push(Row::new(topic));
        }
    }

    /// Applies a message of the topic with this index. Returns whether it contained data.
    pub(super) fn apply(&mut self, index: usize, seen: TopicEvent, now: Instant) -> bool {
        match self.places[index] {
            Place::Row(row) => self.rows[row].apply(seen, now),
            Place::Book(book) => self.books[book].apply(seen),
        }
    }
}
