//! The reasons for which a valid book record is refused.

use crate::Rejection;

/// Sending the same record again never helps: the next one must be a snapshot.
fn refusal(code: &str, message: String) -> Rejection {
    Rejection::Remote { code: code.to_owned(), message, retryable: false }
}

pub(super) fn gap(cause: &str) -> Rejection {
    refusal("book_gap", format!("{cause}; send a snapshot with book_seq"))
}

pub(super) fn taken() -> Rejection {
    refusal("book_taken", "another publisher has the book until it is stale, or silent for 3 s".to_owned())
}

pub(super) fn full() -> Rejection {
    refusal(
        "books_full",
        "the memory for books is full; raise books.memory and limits.memory, lower books.levels, or add nodes"
            .to_owned(),
    )
}
