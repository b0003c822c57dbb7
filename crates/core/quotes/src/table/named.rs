//! The columns with [named fields](crate::named).

use smol_str::SmolStr;

use super::{cells::Cells, header::normalized, numbers::Notation, row::TableRecord};
use crate::{
    Rejection,
    named::{FieldNames, NamedFields},
};

/// The field that a name in a header stands for. Blanks, underscores and capital letters do not matter.
pub(super) fn field_of<'a>(name: &[u8], names: Option<&'a FieldNames>) -> Option<&'a str> {
    let names = names?;
    let exact = names.all().find(|field| field.as_bytes().eq_ignore_ascii_case(name));
    let name = normalized(name);
    exact.or_else(|| names.all().find(|field| normalized(field.as_bytes()) == name))
}

/// The index and the field of each such column.
#[derive(Debug, Clone, Default)]
pub(super) struct NamedColumns(pub(super) Vec<(usize, SmolStr)>);

impl NamedColumns {
    /// An empty cell leaves its field as it is. A word for a missing number, such as `NaN` or `null`, clears it.
    #[cold]
    pub(super) fn read(&self, cells: Cells<'_>, notation: Notation) -> Result<NamedFields, Rejection> {
        let mut fields = NamedFields::default();
        let mut columns = self.0.iter().peekable();
        for (at, cell) in cells.enumerate() {
            if let Some((_, name)) = columns.next_if(|(column, _)| *column == at)
                && !cell.is_empty()
            {
                fields.set(name, notation.named(name, cell)?.as_deref())?;
            }
        }
        Ok(fields)
    }
}

impl TableRecord {
    /// Whether the row has named fields.
    #[must_use]
    pub fn has_named_fields(&self) -> bool {
        !self.named.is_empty()
    }

    /// Continues [`TableRecord::write_csv`] up to the column `reason`, and then with a column for each of these names.
    pub fn write_named_row(&self, names: &FieldNames, out: &mut Vec<u8>) {
        self.write_status_row(out);
        if self.status.is_none() {
            out.extend_from_slice(b",,");
        }

        for name in names.all() {
            let value = self.named.iter().find(|(own, _)| *own == name).map(|(_, value)| value);
            let text = value.map(|value| value.map_or_else(|| "NaN".to_owned(), |value| value.to_string()));
            out.push(b',');
            out.extend_from_slice(text.unwrap_or_default().as_bytes());
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::{decode::csv::decode_body, named::FieldNames};

    /// For each record its named fields or its rejection, and then the warnings.
    fn decode(body: &str) -> Vec<String> {
        let names = FieldNames::new(&["open_interest".to_owned(), "delta".to_owned()]).unwrap();
        let (batch, notes) = decode_body(body.as_bytes(), 9, &names).unwrap();
        let named = batch.quotes().map(|quote| quote.named_fields().cloned().unwrap_or_default());
        let accepted = named.map(|fields| Vec::from_iter(fields.assignments()).join(" "));
        accepted.chain(batch.rejected().iter().map(|it| it.rejection.to_string())).chain(notes.warnings).collect()
    }

    #[test]
    fn columns_are_read_in_any_spelling() {
        for body in [
            "symbol,bid,open_interest,delta\nA,1,1234,-0.250\n",
            "Symbol;Bid;Open Interest;DELTA\nA;1,5;1 234;-0,250\n",
            "OpenInterest\tticker\tdelta\n1234\tA\t-2.50e-1\n",
        ] {
            assert_eq!(decode(body), ["open_interest=1234 delta=-0.250"], "{body}");
        }
    }

    #[test]
    fn empty_cell_keeps_a_field_and_a_word_clears_it() {
        assert_eq!(decode("symbol,last,delta,day_high\nA,1,,2\nA,,N/A,\nA,1,,\n"), ["day_high=2", "delta=", ""]);
    }

    #[test]
    fn invalid_cell_rejects_its_row() {
        let records = decode("symbol,bid,delta\nA,1,high\nA,1,\"1,234\"\n");
        assert!(records[0].starts_with("delta ") && records[1].contains("can mean 1.234 or 1234"), "{records:?}");
    }

    #[test]
    fn ctp_has_its_own_names_for_the_figures() {
        let header =
            "InstrumentID,TradingDay,UpdateTime,LastPrice,PreSettlementPrice,SettlementPrice,HighestPrice,OpenInterest";
        let records =
            decode(&format!("symbol,{header}\nA,rb2405,20240305,09:00:01,3700,3690,0,1.7976931348623157e+308,12\n"));
        assert_eq!(records[0], "previous_close=3690 day_high= open_interest=12");
        assert!(!records.concat().contains("SettlementPrice is not read"), "{records:?}");
    }

    #[test]
    fn volume_never_becomes_that_of_the_day() {
        let records = decode("symbol,last,volume,high,delta\nA,1,500,2,0.5\n");
        let hint = "high is not read; if it covers the trading day, send it as day_high";
        assert_eq!(records, ["delta=0.5", "these columns are not read: volume", hint]);
    }
}
