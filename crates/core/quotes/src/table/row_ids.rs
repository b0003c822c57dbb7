//! Ids for the trades of a file that has none. With them, a file that is sent twice counts once.

use smol_str::{SmolStr, format_smolstr};

use super::TableRow;
use crate::Field;

/// Numbers the trades of one file.
#[derive(Debug, Clone)]
pub(super) struct RowIds {
    /// The hash of the file's name. `None` for a pipe.
    file: Option<u32>,
    rows: u64,
    is_request: bool,
}

impl RowIds {
    pub(super) fn new(file_name: Option<&str>) -> Self {
        let unpacked = file_name.map(|name| without_copy_marks(name.strip_suffix(".gz").unwrap_or(name)));
        Self { file: unpacked.map(|name| hash(HASH_START, name.as_bytes())), rows: 0, is_request: false }
    }

    pub(super) fn of_request() -> Self {
        Self { is_request: true, ..Self::new(None) }
    }

    /// The id of the trade in the next line. Each request counts its rows from 1, so all cells must tell their trades apart.
    pub(super) fn of_line(&mut self, line: &[u8], row: &TableRow) -> Option<SmolStr> {
        if !self.is_request {
            return self.next(row);
        }
        self.rows += 1;
        Some(format_smolstr!("{:08x}-{}@{}", hash(HASH_START, line), self.rows, row.time?.nanoseconds() / 1_000))
    }

    /// The id of the next trade, such as `9f3a2c41-17`. The values of the row are part of it, because the files of different days can have
    /// the same name. A row of a pipe without a time has no id: the same text may be a new trade.
    fn next(&mut self, row: &TableRow) -> Option<SmolStr> {
        self.rows += 1;
        let file = self.file.or(row.time.map(|_| HASH_START))?;
        let time = hash(file, &row.time.map_or(0, |time| time.nanoseconds()).to_le_bytes());
        let numbers = [Field::Last, Field::LastSize].into_iter().filter_map(|field| row.number(field));
        let values = numbers.fold(time, |state, number| hash(state, &number.signed_mantissa().to_le_bytes()));
        Some(format_smolstr!("{values:08x}-{}", self.rows))
    }
}

/// Removes the marks that file managers and browsers add to the name of a second copy: `eurusd (1).csv`, `eurusd - Copy.csv`, `Copy of eurusd.csv`.
#[must_use]
pub fn without_copy_marks(name: &str) -> String {
    let (stem, extension) = name.split_at(name.find('.').unwrap_or(name.len()));
    let lower = stem.to_ascii_lowercase();
    let mut kept = lower.strip_prefix("copy of ").unwrap_or(&lower);
    let start = lower.len() - kept.len();
    kept = kept.trim_end();
    if let Some((rest, number)) = kept.strip_suffix(')').and_then(|rest| rest.rsplit_once('('))
        && !number.is_empty()
        && number.bytes().all(|byte| byte.is_ascii_digit())
    {
        kept = rest.trim_end();
    }
    kept = kept.strip_suffix(" - copy").or_else(|| kept.strip_suffix(" copy")).unwrap_or(kept);
    format!("{}{extension}", &stem[start..start + kept.len()])
}

const HASH_START: u32 = 0x811c_9dc5;

/// FNV-1a. All versions and machines must compute the same ids, which the hashers of the standard library do not promise.
fn hash(state: u32, bytes: &[u8]) -> u32 {
    bytes.iter().fold(state, |state, byte| (state ^ u32::from(*byte)).wrapping_mul(0x0100_0193))
}

#[cfg(test)]
mod tests {
    use super::super::Table;

    fn ids(text: &str, file_name: Option<&str>) -> Vec<Option<String>> {
        let lines: Vec<_> = text.lines().map(str::as_bytes).collect();
        let mut table = Table::detect(&lines, file_name, None).unwrap();
        let records = lines.iter().filter_map(|line| table.parse_record(line).unwrap());
        records.map(|record| record.trade.unwrap().id.map(Into::into)).collect()
    }

    #[test]
    fn file_and_row_are_the_id() {
        let text = "time,price,size\n09:30:00,1.5,2\n09:30:00,1.5,2\n";
        let first = ids(text, Some("a.csv"));
        assert_ne!(first[0], first[1], "equal rows are two trades");
        assert_eq!(ids(&format!("Trades\n\n{text}"), Some("a.csv.gz")), first);
        for copy in ["a (1).csv", "a - Copy.csv", "Copy of a.csv"] {
            assert_eq!(ids(text, Some(copy)), first, "{copy}");
        }
        assert_ne!(ids(text, Some("b.csv"))[0], first[0]);
        assert_ne!(ids(&text.replace("09:30", "09:31"), Some("a.csv"))[0], first[0]);
    }

    #[test]
    fn trade_id_beside_effect_and_action_marks_trades() {
        let lines = [&b"time,trade_id,price,size,effect,action"[..], b"1704187800,7,1.5,2,none,correct"];
        let mut table = Table::detect(&lines, Some("a.csv"), None).unwrap();
        let trade = lines.iter().find_map(|line| table.parse_record(line).unwrap()).unwrap().trade.unwrap();
        let expected = (Some("7".into()), Some(crate::TradeEffect::None), crate::TradeAction::Correct);
        assert_eq!((trade.id, trade.terms.effect, trade.terms.action), expected);
    }

    #[test]
    fn rows_of_a_pipe_have_ids_only_with_their_times() {
        assert_eq!(ids("price,size,side\n1.5,2,buy\n", None), [None]);
        assert!(ids("time,price,size\n1704187800,1.5,2\n", None)[0].is_some());
    }
}
