//! The columns of the Parquet files, and how a file is written. `docs/tick-log.md` lists the columns.

use std::{fs::File, sync::Arc};

use parquet::{
    basic::{Compression, Encoding, ZstdLevel},
    data_type::{BoolType, ByteArray, ByteArrayType, DataType, DoubleType, Int64Type},
    errors::ParquetError,
    file::{
        properties::WriterProperties,
        writer::{SerializedColumnWriter, SerializedFileWriter},
    },
    schema::parser::parse_message_type,
};
use tickwire_market::{Decimal, LastTrade, Sides, Tick, TickKind, TradeTick};

/// Readers skip the groups whose symbols they do not need. A group takes 16 MiB while it is written.
const GROUP_ROWS: usize = 1 << 16;

/// The type of a column, and how a tick gives its value.
#[derive(Clone, Copy)]
enum Cell {
    Text(fn(&Tick) -> Option<&str>),
    Epoch,
    Time(fn(&Tick) -> Option<i64>),
    Count(fn(&Tick) -> Option<u64>),
    Number(fn(&Tick) -> Option<Decimal>),
    Flag(fn(&Tick) -> bool),
}

/// Whether a column can be null.
const OPTIONAL: bool = true;
const REQUIRED: bool = false;

type Column = (&'static str, bool, Cell);

const FIRST_COLUMNS: [Column; 3] = [
    ("symbol", REQUIRED, Cell::Text(|tick| Some(tick.symbol.as_str()))),
    ("accepted", REQUIRED, Cell::Time(|tick| Some(tick.accepted_us))),
    ("ts", OPTIONAL, Cell::Time(|tick| tick.ts)),
];

const QUOTE_COLUMNS: [Column; 8] = [
    ("bid", OPTIONAL, Cell::Number(|tick| sides(tick)?.bid)),
    ("ask", OPTIONAL, Cell::Number(|tick| sides(tick)?.ask)),
    ("bid_size", OPTIONAL, Cell::Number(|tick| sides(tick)?.bid_size)),
    ("ask_size", OPTIONAL, Cell::Number(|tick| sides(tick)?.ask_size)),
    ("has_sides", REQUIRED, Cell::Flag(|tick| sides(tick).is_some())),
    ("last", OPTIONAL, Cell::Number(|tick| Some(last(tick)?.price))),
    ("last_size", OPTIONAL, Cell::Number(|tick| last(tick)?.size)),
    ("id", OPTIONAL, Cell::Text(|tick| tick.id.as_deref())),
];

const TRADE_COLUMNS: [Column; 6] = [
    ("trade", OPTIONAL, Cell::Text(|tick| tick.id.as_deref())),
    ("price", REQUIRED, Cell::Number(|tick| Some(trade(tick)?.price))),
    ("size", OPTIONAL, Cell::Number(|tick| trade(tick)?.size)),
    ("side", OPTIONAL, Cell::Text(|tick| Some(trade(tick)?.side?.as_str()))),
    ("effect", REQUIRED, Cell::Text(|tick| Some(trade(tick)?.effect.as_str()))),
    ("action", REQUIRED, Cell::Text(|tick| Some(trade(tick)?.action.as_str()))),
];

const LAST_COLUMNS: [Column; 6] = [
    ("epoch", REQUIRED, Cell::Epoch),
    ("epoch_us", REQUIRED, Cell::Count(|tick| Some(tick.epoch_us()))),
    ("seq", REQUIRED, Cell::Count(|tick| Some(tick.stamp.seq))),
    ("publisher", OPTIONAL, Cell::Text(|tick| Some(tick.mark.as_ref()?.publisher.as_str()))),
    ("pseq", OPTIONAL, Cell::Count(|tick| Some(tick.mark.as_ref()?.pseq))),
    ("source", OPTIONAL, Cell::Text(|tick| Some(tick.source?.as_str()))),
];

fn sides(tick: &Tick) -> Option<&Sides> {
    if let TickKind::Quote { sides, .. } = &tick.kind { sides.as_ref() } else { None }
}

fn last(tick: &Tick) -> Option<&LastTrade> {
    if let TickKind::Quote { last, .. } = &tick.kind { last.as_ref() } else { None }
}

fn trade(tick: &Tick) -> Option<&TradeTick> {
    if let TickKind::Trade(trade) = &tick.kind { Some(trade) } else { None }
}

/// A kind of file.
#[derive(Debug, Clone, Copy)]
pub(super) enum Table {
    Quotes,
    Trades,
}

impl Table {
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Quotes => "quotes",
            Self::Trades => "trades",
        }
    }

    fn columns(self) -> Vec<Column> {
        let own = match self {
            Self::Quotes => &QUOTE_COLUMNS[..],
            Self::Trades => &TRADE_COLUMNS[..],
        };
        [&FIRST_COLUMNS[..], own, &LAST_COLUMNS[..]].concat()
    }

    /// Writes ticks of this kind.
    pub(super) fn write(self, file: &File, mut ticks: impl Iterator<Item = Tick>) -> Result<(), ParquetError> {
        let columns = self.columns();
        let fields: String = columns.iter().map(field).collect();
        let schema = parse_message_type(&format!("message {} {{ {fields} }}", self.name()))?;
        let mut writer = SerializedFileWriter::new(file, Arc::new(schema), Arc::new(properties(&columns)))?;
        loop {
            let rows: Vec<Tick> = ticks.by_ref().take(GROUP_ROWS).collect();
            if rows.is_empty() {
                return writer.close().map(drop);
            }
            let mut group = writer.next_row_group()?;
            for (_, is_optional, cell) in &columns {
                let mut column = group.next_column()?.expect("the schema was made from these columns");
                cell.write(&mut column, *is_optional, &rows)?;
                column.close()?;
            }
            group.close()?;
        }
    }
}

fn field((name, is_optional, cell): &Column) -> String {
    let (physical, logical) = match cell {
        Cell::Text(_) | Cell::Epoch => ("BYTE_ARRAY", "(STRING)"),
        Cell::Time(_) => ("INT64", "(TIMESTAMP(MICROS,true))"),
        Cell::Count(_) => ("INT64", "(INTEGER(64,false))"),
        Cell::Number(_) => ("DOUBLE", ""),
        Cell::Flag(_) => ("BOOLEAN", ""),
    };
    format!("{} {physical} {name} {logical};", if *is_optional { "OPTIONAL" } else { "REQUIRED" })
}

/// Times and counts rise slowly, so their differences are much smaller than a dictionary.
fn properties(columns: &[Column]) -> WriterProperties {
    let mut properties = WriterProperties::builder().set_compression(Compression::ZSTD(ZstdLevel::default()));
    for (name, ..) in columns.iter().filter(|(.., cell)| matches!(cell, Cell::Time(_) | Cell::Count(_))) {
        properties = properties
            .set_column_dictionary_enabled((*name).into(), false)
            .set_column_encoding((*name).into(), Encoding::DELTA_BINARY_PACKED);
    }
    properties.build()
}

impl Cell {
    fn write(
        self,
        column: &mut SerializedColumnWriter<'_>,
        is_optional: bool,
        rows: &[Tick],
    ) -> Result<(), ParquetError> {
        let ticks = rows.iter();
        match self {
            Self::Text(of) => {
                write_values::<ByteArrayType>(column, is_optional, ticks.map(|it| of(it).map(ByteArray::from)))
            }
            Self::Epoch => {
                let tags = ticks.map(|tick| Some(tick.stamp.epoch.tag().as_str().into()));
                write_values::<ByteArrayType>(column, is_optional, tags)
            }
            Self::Time(of) => write_values::<Int64Type>(column, is_optional, ticks.map(of)),
            Self::Count(of) => {
                write_values::<Int64Type>(column, is_optional, ticks.map(|it| of(it).map(u64::cast_signed)))
            }
            Self::Number(of) => {
                write_values::<DoubleType>(column, is_optional, ticks.map(|it| of(it).map(nearest_double)))
            }
            Self::Flag(of) => write_values::<BoolType>(column, is_optional, ticks.map(|it| Some(of(it)))),
        }
    }
}

fn write_values<T: DataType>(
    column: &mut SerializedColumnWriter<'_>,
    is_optional: bool,
    cells: impl Iterator<Item = Option<T::T>>,
) -> Result<(), ParquetError> {
    let mut levels = Vec::new();
    let values: Vec<_> = cells.inspect(|cell| levels.push(i16::from(cell.is_some()))).flatten().collect();
    column.typed::<T>().write_batch(&values, is_optional.then_some(&levels[..]), None).map(drop)
}

/// The same number that an engine reads from the text, so that `WHERE bid = 1.08253` finds its rows.
/// [`Decimal::to_f64`] rounds twice.
pub(super) fn nearest_double(number: Decimal) -> f64 {
    if number.mantissa() < 1 << f64::MANTISSA_DIGITS {
        // Both numbers are exact, so only the division rounds.
        return number.signed_mantissa() as f64 / 10_u64.pow(number.scale().into()) as f64;
    }
    number.to_string().parse().expect("a decimal is a valid floating-point number")
}
