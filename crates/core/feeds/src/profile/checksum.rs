//! The checksums with which venues state their best levels. Both use the venue's own digits.

use serde::Deserialize;
use tickwire_quotes::Book;

use super::scale::Scale;

const KRAKEN_LEVELS: usize = 10;
const OKX_LEVELS: usize = 25;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Checksum {
    Kraken,
    Okx,
}

impl Checksum {
    pub(super) fn of(self, book: &Book, scale: Scale) -> u32 {
        let mut crc = flate2::Crc::new();
        crc.update(&match self {
            Self::Kraken => kraken_text(book, scale),
            Self::Okx => okx_text(book, scale),
        });
        crc.sum()
    }
}

/// The asks and then the bids, without points and leading zeros.
fn kraken_text(book: &Book, scale: Scale) -> Vec<u8> {
    let levels = [book.asks(), book.bids()].into_iter().flat_map(|side| side.levels().take(KRAKEN_LEVELS));
    let numbers = levels.flat_map(|level| [scale.price.undo(level.price), scale.size.undo(level.size)]);
    numbers.map(|number| number.mantissa().to_string()).collect::<String>().into_bytes()
}

/// Bids and asks in turn, with colons between all numbers.
fn okx_text(book: &Book, scale: Scale) -> Vec<u8> {
    let mut bids = book.bids().levels();
    let mut asks = book.asks().levels();
    let levels = (0..OKX_LEVELS).flat_map(|_| [bids.next(), asks.next()]).flatten();
    let mut text = Vec::new();
    for number in levels.flat_map(|level| [scale.price.undo(level.price), scale.size.undo(level.size)]) {
        number.write(&mut text);
        text.push(b':');
    }
    text.pop();
    text
}
