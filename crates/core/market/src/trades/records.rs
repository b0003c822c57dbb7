//! The records of a ledger. The old ones are rarely read, so they are packed.

use std::{borrow::Cow, collections::VecDeque, ops::Range};

use tickwire_bars::packed_rows::{PackedRows, join_wide, split_wide};
use tickwire_quotes::Auction;

use super::TradeRecord;
use crate::{Decimal, TradeAction, TradeEffect, TradeSide};

const ID_WORDS: usize = 8;
const COLUMNS: usize = 11 + ID_WORDS;

const ACTIONS: [TradeAction; 3] = [TradeAction::New, TradeAction::Correct, TradeAction::Cancel];
const SIDES: [Option<TradeSide>; 3] = [None, Some(TradeSide::Buy), Some(TradeSide::Sell)];
const EFFECTS: [TradeEffect; 3] = [TradeEffect::All, TradeEffect::Volume, TradeEffect::None];
const AUCTIONS: [Option<Auction>; 3] = [None, Some(Auction::Open), Some(Auction::Close)];

/// Oldest first.
#[derive(Debug, Default)]
pub(super) struct Records {
    packed: PackedRows<COLUMNS>,
    recent: VecDeque<TradeRecord>,
    /// The size of the ids in `recent` that are too long to be stored in their records.
    id_bytes: usize,
}

impl Records {
    #[inline]
    pub(super) fn len(&self) -> usize {
        self.packed.len() + self.recent.len()
    }

    /// The records that are not packed.
    #[inline]
    pub(super) fn recent(&self) -> &VecDeque<TradeRecord> {
        &self.recent
    }

    #[inline(always)]
    pub(super) fn get(&self, position: usize) -> Option<Cow<'_, TradeRecord>> {
        match position.checked_sub(self.packed.len()) {
            Some(position) => self.recent.get(position).map(Cow::Borrowed),
            None => self.packed_at(position).map(Cow::Owned),
        }
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = Cow<'_, TradeRecord>> {
        let packed = self.packed.range(0..self.packed.len()).filter_map(Self::unpack);
        packed.map(Cow::Owned).chain(self.recent.iter().map(Cow::Borrowed))
    }

    #[inline]
    pub(super) fn to_vec(&self, Range { start, end }: Range<usize>) -> Vec<TradeRecord> {
        match start.checked_sub(self.packed.len()) {
            Some(start) => self.recent.range(start..end - self.packed.len()).cloned().collect(),
            None => {
                let recent = self.recent.iter().take(end.saturating_sub(self.packed.len())).cloned();
                self.packed.range(start..end).filter_map(Self::unpack).chain(recent).collect()
            }
        }
    }

    pub(super) fn reserve(&mut self, count: usize) {
        self.recent.reserve_exact(count);
    }

    #[inline]
    pub(super) fn push(&mut self, record: TradeRecord) {
        if self.recent.len() == self.recent.capacity() {
            // The capacity grows by half instead of doubling, because the records are nearly all of the memory.
            self.recent.reserve_exact((self.recent.len() / 2).max(4));
        }
        self.id_bytes += heap_bytes(&record);
        self.recent.push_back(record);
    }

    #[inline]
    pub(super) fn pop_oldest(&mut self) -> Option<TradeRecord> {
        if self.packed.is_empty() {
            return self.pop_recent();
        }
        let oldest = self.packed_at(0);
        self.packed.remove_oldest(1);
        oldest
    }

    #[inline]
    fn pop_recent(&mut self) -> Option<TradeRecord> {
        self.recent.pop_front().inspect(|record| self.id_bytes -= heap_bytes(record))
    }

    /// Packs the records that were accepted before a time, except for a number of the newest ones.
    pub(super) fn pack(&mut self, before_us: i64, recent_min: usize) {
        let old = self.recent.range(..self.recent.len().saturating_sub(recent_min));
        let rows: Vec<_> = old.take_while(|record| record.accepted_us < before_us).map_while(pack).collect();

        self.id_bytes -= self.recent.drain(..rows.len()).map(|record| heap_bytes(&record)).sum::<usize>();
        self.packed.extend(&rows);
        self.shrink();
    }

    /// Frees unused memory if there is much of it.
    #[inline]
    pub(super) fn shrink(&mut self) {
        if self.recent.len() + 4 < self.recent.capacity() / 2 {
            // An allocator may keep the whole place of a list that only shrinks.
            let mut smaller = VecDeque::with_capacity(self.recent.len() + self.recent.len() / 4);
            smaller.append(&mut self.recent);
            self.recent = smaller;
        }
    }

    /// The memory, with a half for unused capacity. It is 0 without records.
    #[inline]
    pub(super) fn bytes(&self) -> usize {
        self.packed.capacity_bytes() + self.recent.len() * (size_of::<TradeRecord>() * 3 / 2) + self.id_bytes
    }

    #[cold]
    fn packed_at(&self, position: usize) -> Option<TradeRecord> {
        Self::unpack(self.packed.get(position)?)
    }

    fn unpack(row: [i64; COLUMNS]) -> Option<TradeRecord> {
        let [ts, delay, price, size, original, flags, id @ .., changed_ts, changed_us, gap, price_upper, size_upper] =
            row;
        let [side, price_scale, size_scale, id_length, effect, action, has_size, auction] = flags.to_le_bytes();
        let mut id = id.map(i64::to_le_bytes);
        let id = &mut id.as_flattened_mut()[..id_length.into()];
        id.reverse();
        Some(TradeRecord {
            id: str::from_utf8(id).ok()?.into(),
            price: Decimal::from_parts_with_sign(join_wide(price, price_upper), price_scale)?,
            size: Decimal::from_parts(join_wide(size, size_upper), size_scale).filter(|_| has_size > 0),
            ts,
            accepted_us: ts.wrapping_add(delay),
            original: original.cast_unsigned(),
            changed_ts,
            changed_us,
            follows_gap: gap != 0,
            action: ACTIONS[usize::from(action)],
            side: SIDES[usize::from(side)],
            effect: EFFECTS[usize::from(effect)],
            auction: AUCTIONS[usize::from(auction)],
        })
    }
}

/// `None` if the id is too long.
fn pack(record: &TradeRecord) -> Option<[i64; COLUMNS]> {
    let mut words = [[0; 8]; ID_WORDS];
    let id = words.as_flattened_mut().get_mut(..record.id.len())?;
    id.copy_from_slice(record.id.as_bytes());
    // Most ids count up, so only their ends differ.
    id.reverse();
    let [price, price_upper] = split_wide(record.price.mantissa());
    let [size, size_upper] = split_wide(record.size.map_or(0, Decimal::mantissa));
    let flags = i64::from_le_bytes([
        place_in(&SIDES, &record.side)?,
        record.price.scale_with_sign(),
        record.size.map_or(0, Decimal::scale),
        record.id.len().try_into().ok()?,
        place_in(&EFFECTS, &record.effect)?,
        place_in(&ACTIONS, &record.action)?,
        record.size.is_some().into(),
        place_in(&AUCTIONS, &record.auction)?,
    ]);

    let usual =
        [record.ts, record.accepted_us.wrapping_sub(record.ts), price, size, record.original.cast_signed(), flags];
    let rare = [record.changed_ts, record.changed_us, record.follows_gap.into(), price_upper, size_upper];
    let mut row = [0; COLUMNS];
    row[..usual.len()].copy_from_slice(&usual);
    row[usual.len()..][..ID_WORDS].copy_from_slice(&words.map(i64::from_le_bytes));
    row[COLUMNS - rare.len()..].copy_from_slice(&rare);
    Some(row)
}

fn place_in<T: PartialEq>(all: &[T], one: &T) -> Option<u8> {
    all.iter().position(|other| other == one)?.try_into().ok()
}

fn heap_bytes(record: &TradeRecord) -> usize {
    if record.id.is_heap_allocated() { record.id.len() + 2 * size_of::<usize>() } else { 0 }
}

#[test]
fn packed_records_are_equal_and_small() {
    let record = |number: u16| TradeRecord {
        id: (4_000_000_000 + u64::from(number)).to_string().into(),
        price: format!("182.{:02}", number % 90).parse().unwrap(),
        size: Some((number % 700).to_string().parse().unwrap()),
        ts: i64::from(number) * 900_000,
        accepted_us: i64::from(number) * 900_100,
        original: number.into(),
        changed_ts: 0,
        changed_us: 0,
        follows_gap: number == 7,
        action: TradeAction::New,
        side: SIDES[usize::from(number % 3)],
        effect: TradeEffect::All,
        auction: (number == 5).then_some(Auction::Close),
    };
    let mut all: Vec<_> = (0..1_000).map(record).collect();
    all[1] = TradeRecord { id: "".into(), size: None, action: ACTIONS[2], effect: EFFECTS[1], ..record(1) };
    let price = "999999999999999999.999999999999999990".parse().unwrap();
    all[2] =
        TradeRecord {
            id: "ä".repeat(32).into(), price, size: Some(price), changed_ts: -7, changed_us: 9, ..record(2)
        };
    let mut records = Records::default();
    all.iter().for_each(|record| records.push(record.clone()));
    records.pack(i64::MAX, 3);
    assert!(records.bytes() < 20_000, "{} bytes", records.bytes());
    assert_eq!(format!("{:?}", records.to_vec(0..1_000)), format!("{all:?}"));
    assert_eq!(std::iter::from_fn(|| records.pop_oldest()).collect::<Vec<_>>(), all);
    assert_eq!(records.bytes(), 0);
}
