//! Tables of trades: which tables have trades, and which columns have their ids and sides.

use smallvec::SmallVec;
use smol_str::format_smolstr;

use super::{RowTime, columns::Column, detect::Source, header::normalized, lean::Conditions};
use crate::{
    Auction, Field, Rejection, TradeSide, TradeTerms,
    decode::trade::{self, TradeFields, TradeTexts},
};

/// The rows of a table that are trades.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum TradeRows {
    /// Rows with a value in the column `trade`, as in all other formats.
    Marked,
    /// All rows.
    All,
    /// All rows, and their `id` may only number them. It is unique together with the time.
    Numbered,
    /// All rows, and each is the sum of the trades of one order at one price.
    Aggregated,
}

/// A column that only trades have.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum TradeColumn {
    Id,
    Side,
    /// True if the seller has started the trade.
    IsSale,
    Effect,
    Action,
    Auction,
    /// The hexadecimal conditions of Lean.
    LeanFlags,
    LeanSuspicious,
}

/// The cells of a row by [`TradeColumn`].
pub(super) type TradeCells<'a> = [&'a [u8]; 8];

/// The names of each column, best first, without blanks, underscores and capital letters.
const IDS: &[&str] = &["aggtradeid", "tradeid", "tid", "trdmatchid", "execid", "guid", "id"];
const SIDES: &[&str] = &["takerside", "aggressorside", "aggressor", "side", "buysell", "direction", "oper", "type"];
const SALES: &[&str] =
    &["isbuyermaker", "buyermaker", "buyerismaker", "wasbuyermaker", "takersidesell", "issell", "sell"];

/// The names of a price that a program can repeat in every row.
const LAST_PRICES: &[&str] = &["last", "lastprice", "lasttrade", "lasttradeprice"];

/// The columns of trades in a table with names.
#[derive(Debug)]
pub(super) struct TradeLayout {
    pub(super) rows: TradeRows,
    /// The index and the content of each column.
    pub(super) columns: SmallVec<(usize, TradeColumn), 5>,
}

/// The names of a table.
struct Names<'a>(&'a [&'a [u8]]);

impl Names<'_> {
    /// The index of the first of these names that the table has.
    fn find(&self, wanted: &[&str]) -> Option<usize> {
        let rank = |name: &[u8]| {
            let name = normalized(name);
            wanted.iter().position(|wanted| wanted.as_bytes() == name.as_slice())
        };
        let found = self.0.iter().enumerate().filter_map(|(at, name)| Some((rank(name)?, at)));
        found.min().map(|(_, at)| at)
    }

    fn is_one_of(&self, at: usize, wanted: &[&str]) -> bool {
        Names(&self.0[at..=at]).find(wanted).is_some()
    }
}

/// Whether a header has the column `trade`. `trade_id` replaces it in a table with `effect` or `action`, unless the table has quotes or orders.
pub(super) fn is_marked(names: &[&[u8]]) -> bool {
    let has = |wanted: &[u8]| names.iter().any(|name| name.eq_ignore_ascii_case(wanted));
    let is_of_book =
        |name: &&[u8]| ["bid", "ask", "orderid"].iter().any(|word| normalized(name).starts_with(word.as_bytes()));
    let has_terms = has(b"effect") || has(b"action");
    has(b"trade") || (has_terms && Names(names).find(&["tradeid"]).is_some() && !names.iter().any(is_of_book))
}

/// Whether a header has the columns of cancellations, which need no price.
pub(super) fn has_actions(names: &[&[u8]]) -> bool {
    is_marked(names) && Names(names).find(&["action"]).is_some()
}

/// Whether only the id of a trade can have this name.
pub(super) fn is_trade_id(name: &[u8]) -> bool {
    matches!(
        normalized(name).as_slice(),
        b"trade" | b"istrade" | b"tradeid" | b"aggtradeid" | b"trdmatchid" | b"execid"
    )
}

/// Whether a column with this name can belong to trades.
pub(super) fn is_known(name: &[u8]) -> bool {
    [&["trade", "effect", "action", "auction"], IDS, SIDES, SALES]
        .iter()
        .any(|known| Names(&[name]).find(known).is_some())
}

impl TradeLayout {
    /// Finds the trades of a table. `columns` is the meaning of its names in a table of quotes.
    pub(super) fn find(names: &[&[u8]], columns: &[Column], source: Source) -> Option<Self> {
        let at = |field| columns.iter().position(|column| *column == Column::Number(field));
        if is_marked(names) && (at(Field::Last).is_some() || has_actions(names)) {
            return Some(Self::marked(&Names(names)));
        }
        if at(Field::Bid).is_some() || at(Field::Ask).is_some() {
            return None;
        }
        let price = at(Field::Last)?;
        let size = at(Field::LastSize)?;
        let is_finam = names[price].starts_with(b"<");
        let names = Names(names);
        // The consolidated tape has the ids of many exchanges, which are not unique together.
        let id = names.find(IDS).filter(|_| names.find(&["tape"]).is_none());
        let has_trade_id = id.is_some_and(|id| !names.is_one_of(id, &["id"]));
        if names.is_one_of(price, LAST_PRICES) && !is_finam && !has_trade_id {
            return None;
        }
        let sale = names.find(SALES).map(|at| (at, TradeColumn::IsSale));
        let side = sale.or_else(|| names.find(SIDES).map(|at| (at, TradeColumn::Side)));
        let has_time = columns.iter().any(|column| column.is_time());
        // Programs send a table of current prices again and again. Its `id` numbers the symbols, and its `volume` is the sum of a day.
        let has_day_volume =
            side.is_none() && columns.contains(&Column::Symbol) && names.is_one_of(size, &["volume", "vol"]);
        let has_trades = match (source, id) {
            _ if has_trade_id => true,
            (_, Some(_)) => has_time && !has_day_volume,
            (Source::File, None) => has_time || side.is_some(),
            // These layouts have only trades, although no id can be used.
            (Source::Body, None) => {
                has_time
                    && !has_day_volume
                    && (names.find(IDS).is_some() || names.find(&["tsrecv", "siptimestamp"]).is_some())
            }
        };
        if !has_trades {
            return None;
        }
        // Binance, Kaiko, tardis.dev and Finam have the venue's id under the plain name.
        let has_venue_id = has_trade_id || is_finam || sale.is_some() || names.find(&["exchange"]).is_some();
        let rows = match names.find(&["aggtradeid", "firsttradeid"]) {
            Some(_) => TradeRows::Aggregated,
            None if has_venue_id => TradeRows::All,
            None => TradeRows::Numbered,
        };
        let auction = names.find(&["auction"]).map(|at| (at, TradeColumn::Auction));
        Some(Self {
            rows,
            columns: id.map(|at| (at, TradeColumn::Id)).into_iter().chain(side).chain(auction).collect(),
        })
    }

    fn marked(names: &Names<'_>) -> Self {
        use TradeColumn::{Action, Effect, Id, IsSale, Side};
        let wanted = [
            (&["trade", "tradeid"][..], Id),
            (&["side"], Side),
            (SALES, IsSale),
            (&["effect"], Effect),
            (&["action"], Action),
            (&["auction"], TradeColumn::Auction),
        ];
        let columns = wanted.into_iter().filter_map(|(wanted, column)| Some((names.find(wanted)?, column)));
        Self { rows: TradeRows::Marked, columns: columns.collect() }
    }

    /// Marks its columns in the table.
    pub(super) fn apply(&self, columns: &mut [Column]) {
        for &(at, column) in &self.columns {
            columns[at] = Column::Trade(column);
        }
    }
}

impl TradeRows {
    /// The trade of a row, if it is one.
    pub(super) fn trade(self, cells: &TradeCells<'_>, time: Option<RowTime>) -> Result<Option<TradeFields>, Rejection> {
        let [id, side, is_sale, effect, action, auction, flags, suspicious] = *cells;
        let side = if side.is_empty() { side_of_flag(is_sale) } else { side };
        if self == Self::Marked {
            let trade = TradeTexts { trade: id, side, effect, action, auction: &[] }.parse()?;
            return Ok(trade.map(|trade| TradeFields {
                terms: TradeTerms { auction: auction_of(auction), ..trade.terms },
                ..trade
            }));
        }
        // These tables are written for other programs. An odd id or side must not cost the volume of the trade.
        let id = Some(id).filter(|id| !trade::is_absent(id) && *id != b"None").and_then(|id| trade::id(id).ok());
        let id = match self {
            Self::Numbered => id.zip(time).map(|(id, time)| format_smolstr!("{id}@{}", time.nanoseconds() / 1_000)),
            _ => id,
        };
        // For databento, a seller's order is an ask.
        let side = if side == b"A" { Some(TradeSide::Sell) } else { trade::side(side).unwrap_or_default() };
        let mut terms = TradeTerms { side, auction: auction_of(auction), ..TradeTerms::default() };
        if !flags.is_empty() || !suspicious.is_empty() {
            Conditions { flags, suspicious }.apply(&mut terms)?;
        }
        Ok(Some(TradeFields { id, terms }))
    }
}

fn auction_of(cell: &[u8]) -> Option<Auction> {
    let is = |words: [&[u8]; 2]| words.iter().any(|word| cell.eq_ignore_ascii_case(word));
    match cell {
        _ if is([b"open", b"opening"]) => Some(Auction::Open),
        _ if is([b"close", b"closing"]) => Some(Auction::Close),
        _ => None,
    }
}

/// Whether the cell of the auction neither names one nor says that there is none.
pub(super) fn has_unknown_auction(cells: &TradeCells<'_>) -> bool {
    let cell = cells[TradeColumn::Auction as usize];
    let is_none = || [&b"none"[..], b"false", b"no", b"n", b"0"].iter().any(|word| cell.eq_ignore_ascii_case(word));
    !trade::is_absent(cell) && auction_of(cell).is_none() && !is_none()
}

fn side_of_flag(is_sale: &[u8]) -> &'static [u8] {
    let is = |words: [&[u8]; 4]| words.iter().any(|word| is_sale.eq_ignore_ascii_case(word));
    match is_sale {
        [] => b"",
        _ if is([b"true", b"1", b"t", b"yes"]) => b"sell",
        _ if is([b"false", b"0", b"f", b"no"]) => b"buy",
        _ => b"",
    }
}

#[cfg(test)]
mod tests {
    use super::super::{Columns, Table, TableRecord};

    fn show(record: &TableRecord) -> String {
        let Some(trade) = &record.trade else { return "quote".to_owned() };
        // The ids of file and row begin with a hash.
        let id = trade.id.as_deref().filter(|id| id.len() < 9 || id.contains('@')).unwrap_or("-");
        format!("{id} {}", trade.terms.side.map_or("-", |side| side.as_str()))
    }

    fn table(text: &str, file_name: &str, columns: &str) -> Table {
        let lines: Vec<_> = text.lines().map(str::as_bytes).collect();
        let columns: Option<Columns> = (!columns.is_empty()).then(|| columns.parse().unwrap());
        Table::detect(&lines, Some(file_name), columns.as_ref()).unwrap_or_else(|error| panic!("{error}\n{text}"))
    }

    /// Id and side of each row.
    fn read(text: &str, file_name: &str, columns: &str) -> String {
        let mut table = table(text, file_name, columns);
        let records = text.lines().filter_map(|line| table.parse_record(line.as_bytes()).unwrap());
        records.map(|record| show(&record)).collect::<Vec<_>>().join(", ")
    }

    #[test]
    fn layouts_of_trades_have_their_ids_and_sides() {
        for (text, expected) in [
            ("id,price,qty,quote_qty,time,is_buyer_maker\n7,45000.1,0.5,22500.05,1704187800000,true", "7 sell"),
            ("7,45000.1,0.5,22500.05,1704187800000000,False,True", "7 buy"),
            ("7,45000.1,0.5,9,11,1704187800000,True,True", "7 sell"),
            (
                "agg_trade_id,price,quantity,first_trade_id,last_trade_id,transact_time,is_buyer_maker\n7,1,2,9,11,1704187800000,false",
                "7 buy",
            ),
            (
                "exchange,symbol,timestamp,local_timestamp,id,side,price,amount\nx,A,1704187800000000,1704187800000400,a-1,buy,1,2\n\
                 x,A,1704187800000000,1704187800000400,,unknown,1,2",
                "a-1 buy, - -",
            ),
            ("id,exchange,symbol,date,price,amount,sell\n7,kk,btcusd,1704187800000,45000.1,0.5,false", "7 buy"),
            (
                "ts_recv,ts_event,action,side,depth,price,size,sequence,symbol\n1704187800,1704187800,T,A,0,1.5,2,9,X\n\
                 1704187800,1704187800,T,B,0,1.5,2,9,X\n1704187800,1704187800,T,N,0,1.5,2,9,X",
                "- sell, - buy, - -",
            ),
            ("<TICKER>;<PER>;<DATE>;<TIME>;<LAST>;<VOL>\nSBER;0;20240102;093000;271.9;10", "- -"),
            ("<DATE>;<TIME>;<LAST>;<VOL>;<ID>;<OPER>\n20240102;093000;271.9;10;77;S", "77 sell"),
            ("Time,Trade ID,Price,Size,Type\n1704187800,7.0,1,2,limit\n1704187800,3.71E+09,1,2,Sell", "7 -, - sell"),
            ("ticker,id,price,size,sip_timestamp,tape\nA,1,1.5,2,1704187800000000000,3", "- -"),
            ("time,bid,ask,last,last_size,trade\n1704187800,1,2,,,\n1704187800,,,1.5,3,7", "quote, 7 -"),
            ("time,last,last_size,id\n1704187800,1.5,2,7", "quote"),
            ("time,price\n1704187800,1.5", "quote"),
            ("symbol,price,volume\nA,100,5000", "quote"),
            ("id,symbol,price,size\n1,A,100,5", "quote"),
            ("id,symbol,price,volume,time\n1,A,100,5000,1704187800", "quote"),
            ("id,time,price,volume\n1,1704187800,1,2\n1,1704274200,1,2", "1@1704187800000000 -, 1@1704274200000000 -"),
            ("<DATE>;<TIME>;<BID>;<ASK>;<LAST>;<VOLUME>\n2024.01.02;09:30:00;1;2;1.5;10", "quote"),
        ] {
            assert_eq!(read(text, "x.csv", ""), expected, "{text}");
        }
        assert_eq!(read("34200009.367,137450,100,D,1,0", "20240102_bac_Trade_Tick.csv", ""), "- -");
    }

    #[test]
    fn option_names_the_columns_of_trades() {
        for (columns, expected) in [
            ("time,price,size,trade_id,side", "7 sell"),
            ("time,price,size,id,side", "7@1704187800000000 sell"),
            ("time,price,size,-,-", "- -"),
            ("time,last,last_size,trade,side", "7 sell"),
            ("time,last,last_size,-,-", "quote"),
        ] {
            assert_eq!(read("1704187800,1.5,2,7,s", "x.csv", columns), expected, "{columns}");
        }
        let error = "time,bid,ask,side".parse::<Columns>().unwrap_err().to_string();
        assert!(error.contains("\"side\" is a column of trades"), "{error}");
    }

    #[test]
    fn columns_of_trades_need_no_warning() {
        let table = table("time,price,size,taker_side,guid,note\n1704187800,1,2,BUY,x,y", "x.csv", "");
        assert_eq!(table.ignored(), ["note"]);
    }

    #[test]
    fn aggregated_trades_are_told_from_single_ones() {
        for (text, expected) in [
            ("7,45000.1,0.5,9,11,1704187800000,true", true),
            ("agg_trade_id,price,quantity,transact_time\n7,1,2,1704187800000", true),
            ("7,45000.1,0.5,22500.05,1704187800000,true", false),
        ] {
            assert_eq!(table(text, "x.csv", "").has_aggregated_trades(), expected, "{text}");
        }
    }
}
