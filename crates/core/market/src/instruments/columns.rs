//! Decides which column of a table holds which field of an instrument.

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Column {
    Symbol,
    Name,
    Type,
    Exchange,
    Currency,
    TickSize,
    Market,
    Splits,
    Entitlement,
    FeedDelay,
    Underlying,
    Expiry,
    Strike,
    Right,
    Multiplier,
}

impl Column {
    /// The terms of a contract. They do not help to find the header, and they count as a vendor's columns, because a
    /// table that has them as further columns must keep loading.
    pub(super) const OF_CONTRACT: [Self; 5] =
        [Self::Underlying, Self::Expiry, Self::Strike, Self::Right, Self::Multiplier];
}

/// The position of each [`Column`] in a row.
pub(super) type Places = [Option<usize>; FIELDS.len()];

/// The places that a table has, without those of the terms of a contract.
pub(super) fn main_places(places: &Places) -> impl Iterator<Item = usize> {
    places[..FIELDS.len() - Column::OF_CONTRACT.len()].iter().flatten().copied()
}

const FIELDS: [&str; 15] = [
    "symbol",
    "name",
    "type",
    "exchange",
    "currency",
    "tick_size",
    "market",
    "splits",
    "entitlement",
    "feed_delay",
    "underlying",
    "expiry",
    "strike",
    "right",
    "multiplier",
];

/// The usual names of each [`Column`], without case and punctuation. If a table has several of them, the earliest is read, so add names at the end.
const NAMES: [&str; FIELDS.len()] = [
    "symbol ticker tickersymbol tradingsymbol actsymbol sym code instrumentid instrument symbols tickers stocksymbol stockticker holdingticker \
     tckrsymb mnemonic tidm epic asxcode stockcode tickercode tradingcode tscode localcode secid instid scripid securitycode scripcode sccode \
     instrumentcode companycode ric pair symbole símbolo simbolo código codigo kürzel kode тикер 代码 证券代码 股票代码 a股代码 公司代號 證券代號 \
     股份代號 コード 銘柄コード 종목코드 단축코드",
    "name securityname companyname instrumentname longname fullname displayname shortname nameofcompany company security description \
     securitydescription nameofsecurities stockname issuename scripname scname secname codename nameenglish fininstrmnm etfname issuername \
     holdingname title nom nombre nome bezeichnung название 名称 证券简称 证券名称 股票简称 股票名称 a股简称 公司名稱 證券名稱 股份名稱 銘柄名 종목명 \
     한글종목명 회사명",
    "type instrumenttype securitytype sectype assettype quotetype assetclass kind",
    "exchange primaryexchange listingexchange listedexchange exchangename exchangecode venue mic miccode exch börse stockexchange primaryexch",
    "currency quotecurrency currencycode currencyname ccy tradingcurrency währung devise",
    "ticksize tick mintick pricetick pricestep priceincrement minpriceincrement minimumpricevariation ticksz minstep",
    "market calendar",
    "splits split stocksplits",
    "entitlement entitlements entitlementgroup",
    "feeddelay",
    "underlyingsymbol underlyingticker underlying underlier undersymbol underlyinginstrid",
    // A `lasttradedate` is usually the day of the latest trade.
    "expiry expirydate expiration expirationdate expires expdate expiredate xprydt expirationtimestamp lasttradingday \
     lasttradedateorcontractmonth maturity maturitydate",
    "strike strikeprice strkpric exerciseprice",
    "right putcall callput putorcall optiontype optionstype optntp cp cpflag contracttype instrumentclass",
    "multiplier contractmultiplier contractsize sharespercontract pointvalue volumemultiple",
];

/// Lists in which the usual names mislead, each with a further column that identifies it: those of the BSE, of Xetra, and of the LSE, whose other
/// names are classes of shares such as `ORD 10P`.
const LAYOUTS: [(&str, [(Column, &str); 2]); 4] = [
    ("securitycode", [(Column::Symbol, "securityid"), (Column::Type, "instrument")]),
    ("isin", [(Column::Symbol, "mnemonic"), (Column::Name, "instrument")]),
    ("sedol", [(Column::Symbol, "mnemonic"), (Column::Name, "issuername")]),
    ("isin", [(Column::Symbol, "tidm"), (Column::Name, "issuername")]),
];

/// A cell of a header, without case and punctuation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct ColumnName {
    whole: String,
    /// The English part of a name in two scripts.
    ascii: String,
}

impl ColumnName {
    pub(super) fn new(cell: &[u8]) -> Self {
        let text = String::from_utf8_lossy(cell);
        let whole: String = text.chars().filter(|it| it.is_alphanumeric()).flat_map(char::to_lowercase).collect();
        Self { ascii: whole.chars().filter(char::is_ascii).collect(), whole }
    }

    pub(super) fn is(&self, name: &str) -> bool {
        self.whole == name || self.ascii == name
    }

    pub(super) fn is_usual_for(&self, column: Column) -> bool {
        NAMES[column as usize].split(' ').any(|name| self.is(name))
    }

    /// Whether only another program would name a column like this.
    pub(super) fn is_foreign(&self) -> bool {
        let own = &FIELDS[..FIELDS.len() - Column::OF_CONTRACT.len()];
        !self.whole.is_empty() && !own.iter().any(|field| self.whole == field.replace('_', ""))
    }
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
enum Choice {
    #[default]
    Usual,
    Unread,
    Named(ColumnName),
    /// Counted from 0.
    Place(usize),
}

/// The columns that an operator has chosen. All others are found by their usual names.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct InstrumentColumns([Choice; FIELDS.len()]);

impl InstrumentColumns {
    /// Reads pairs of a field and its column: a name, `-` for none, or a number if the table has no header.
    ///
    /// # Errors
    /// If a field is unknown, or the choices contradict each other.
    pub fn new(pairs: &[(String, String)]) -> Result<Self, String> {
        let mut columns = Self::default();
        for (field, column) in pairs {
            let index = FIELDS.iter().position(|known| known == field);
            let index = index.ok_or_else(|| format!("{field:?} is not one of {}", FIELDS.join(", ")))?;
            columns.0[index] = match column.parse::<usize>() {
                Ok(number) => Choice::Place(number.checked_sub(1).ok_or("columns are numbered from 1")?),
                Err(_) if column == "-" => Choice::Unread,
                Err(_) => Choice::Named(ColumnName::new(column.as_bytes())),
            };
        }
        let is_mixed = columns.0.iter().any(|choice| match choice {
            Choice::Named(_) => columns.are_numbered(),
            Choice::Place(_) => !columns.are_numbered(),
            Choice::Usual | Choice::Unread => false,
        });
        if is_mixed {
            return Err("numbers are for a file without a header; number symbol and all other columns, or none".into());
        }
        Ok(columns)
    }

    pub(super) fn are_numbered(&self) -> bool {
        matches!(self.0[Column::Symbol as usize], Choice::Place(_))
    }

    pub(super) fn is_chosen(&self, column: Column) -> bool {
        self.0[column as usize] != Choice::Usual
    }

    /// Replaces the places that were found in a header with the chosen ones.
    pub(super) fn apply(&self, names: &[ColumnName], found: Places) -> Places {
        let chosen = self.0.each_ref().map(|choice| match choice {
            Choice::Named(name) => names.iter().position(|it| it == name),
            Choice::Place(place) => Some(*place).filter(|place| *place < names.len()),
            Choice::Usual | Choice::Unread => None,
        });
        std::array::from_fn(|index| match self.0[index] {
            Choice::Usual if !chosen.contains(&found[index]) => found[index],
            _ => chosen[index],
        })
    }

    /// The first field whose chosen column does not exist.
    pub(super) fn missing(&self, places: &Places) -> Option<&'static str> {
        let is_missing =
            |at: &usize| matches!(self.0[*at], Choice::Named(_) | Choice::Place(_)) && places[*at].is_none();
        (0..FIELDS.len()).find(is_missing).map(|index| FIELDS[index])
    }
}

/// Finds the columns by their usual names.
pub(super) fn usual_places(names: &[ColumnName]) -> Places {
    let place = |usual: &str| names.iter().position(|name| name.is(usual));
    let mut places = NAMES.map(|usual| usual.split(' ').find_map(place));
    for (mark, columns) in LAYOUTS {
        let has_layout = place(mark).is_some() && columns.iter().all(|(_, name)| place(name).is_some());
        if has_layout && place("symbol").or(place("ticker")).is_none() {
            for (column, name) in columns {
                places[column as usize] = place(name);
            }
        }
    }

    // The NSE's contract master counts seconds from 1980, and its strikes have a scale that depends on the segment.
    if place("undrlygfininstrmid").is_some() {
        places[Column::Expiry as usize] = None;
        places[Column::Strike as usize] = None;
    }
    places
}

/// Also accepts a qualified name such as `Fund Symbol`, if the header has only one, together with `Fund Name`.
pub(super) fn qualified_places(names: &[ColumnName]) -> Places {
    let qualifiers = names.iter().enumerate().filter_map(|(place, name)| {
        let qualifier = name.ascii.strip_suffix("symbol").or(name.ascii.strip_suffix("ticker"))?;
        (!["underlying", "currency", "base", "quote"].contains(&qualifier)).then_some((place, qualifier))
    });
    let mut places = usual_places(names);
    if let [(place, qualifier)] = qualifiers.collect::<Vec<_>>()[..]
        && names.len() > 1
    {
        let name = format!("{qualifier}name");
        places[Column::Symbol as usize] = Some(place);
        places[Column::Name as usize] = names.iter().position(|it| it.is(&name)).or(places[Column::Name as usize]);
    }
    places
}
