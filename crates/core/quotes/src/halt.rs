//! The fields `status` and `reason`, with which a publisher halts and resumes trading in a symbol.

use smol_str::SmolStr;

use crate::{Field, Quote, QuoteFields, Rejection};

/// A longer reason is shortened, because refusing the record would leave a halted symbol looking live.
const REASON_BYTES_MAX: usize = 128;

/// What a record says about trading in its symbol.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum TradingStatus {
    /// Trading is halted for this reason, which may be empty.
    Halted(SmolStr),
    /// Trading has resumed.
    Trading,
}

impl TradingStatus {
    /// Returns `None` for any other status, because publishers also use this field for their own purposes.
    #[must_use]
    pub fn parse(status: &[u8], reason: &str) -> Option<Self> {
        let status = status.trim_ascii();
        if status.eq_ignore_ascii_case(b"halted") {
            return Some(Self::Halted(reason[..reason.floor_char_boundary(REASON_BYTES_MAX)].into()));
        }
        status.eq_ignore_ascii_case(b"trading").then_some(Self::Trading)
    }

    /// The values of the fields `status` and `reason`.
    #[must_use]
    pub fn texts(&self) -> [&str; 2] {
        match self {
            Self::Halted(reason) => ["halted", reason],
            Self::Trading => ["trading", ""],
        }
    }

    /// Builds a record with this status. `build` validates its quote or trade, which the record does not need to have.
    ///
    /// # Errors
    /// If the record has an invalid field.
    #[cold]
    pub fn record(
        self,
        fields: QuoteFields,
        build: impl FnOnce(QuoteFields) -> Result<Quote, Rejection>,
    ) -> Result<Quote, Rejection> {
        let has_no_price = Field::ALL.iter().all(|field| fields.number(*field).is_none_or(|number| number.is_zero()));
        match build(fields.clone()) {
            Err(Rejection::MissingField(_)) if has_no_price => Quote::new_status(fields, self),
            built => Ok(built?.with_trading_status(Some(self))),
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::{
        Batch, Quote,
        decode::{decode_csv, decode_json},
    };

    fn described(batch: &Batch) -> Vec<String> {
        let describe = |quote: &Quote| {
            let status = quote.trading_status().map(|status| status.texts().join("/")).unwrap_or_default();
            if quote.is_only_status() { status } else { format!("{status}+prices") }
        };
        let rejected = batch.rejected().iter().map(|rejected| rejected.rejection.code().to_owned());
        batch.quotes().map(describe).chain(rejected).collect()
    }

    #[test]
    fn only_halted_and_trading_have_a_meaning_in_json() {
        for (members, expected) in [
            (r#""status":"HALTED","reason":"a \"b\"""#, "halted/a \"b\""),
            (r#""status":"halted","reason":7,"last":0"#, "halted/7"),
            (r#""status":"halted","reason":null,"last":1,"trade":5"#, "halted/+prices"),
            (r#""status":"halted","book":"snapshot","bids":[]"#, "halted/+prices"),
            (r#""status":"Trading","bid":1"#, "trading/+prices"),
            (r#""status":{"code":1},"reason":[],"bid":1"#, "+prices"),
            (r#""status":"open","bid":1"#, "+prices"),
            (r#""status":"paused""#, "missing_field"),
            (r#""status":"halted","bid_size":1"#, "missing_field"),
        ] {
            let batch = decode_json(format!(r#"{{"symbol":"A",{members}}}"#).as_bytes(), 1).unwrap();
            assert_eq!(described(&batch), [expected], "{members}");
        }
    }

    #[test]
    fn table_needs_no_prices_for_a_status() {
        let decode = |body: &str| described(&decode_csv(body.as_bytes(), 9).unwrap());
        assert_eq!(
            decode("Symbol,Status,Reason\nA,halted,\"T1, news\"\nB,trading,\n"),
            ["halted/T1, news", "trading/"]
        );
        assert_eq!(decode("symbol,status\naapl,halted\n"), ["halted/"]);
        assert_eq!(
            decode("symbol,bid,status\nA,,halted\nA,1,ok\nA,1,trading\n"),
            ["halted/", "+prices", "trading/+prices"]
        );
    }

    #[test]
    fn long_reason_is_cut_between_characters() {
        let status = super::TradingStatus::parse(b"halted", &"€".repeat(50)).unwrap();
        assert_eq!(status.texts()[1], "€".repeat(42));
    }
}
