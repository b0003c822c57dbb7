//! Items that only the crates of Tickwire use. They may change in any release.

pub use crate::decimal::{join_decimal, split_decimal};
pub use crate::table::bars::{
    BarColumns, BarFile, BarOptions, BarTable, BarTableError, BarTimes, TableBar, read_bar_body,
};
