//! The names of the columns in tables of bars.

use crate::table::header::normalized;

/// The four prices of a bar. Roles refer to them by their index.
pub(super) const PRICES: [&str; 4] = ["open", "high", "low", "close"];

/// The content of a column.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) enum Role {
    /// A date, a time of day, or both.
    Time,
    EndTime,
    Symbol,
    Interval,
    Price(usize),
    Bid(usize),
    Ask(usize),
    Volume,
    TickVolume,
    Turnover,
    Trades,
}

/// The names of each role. If a table has several of them, the earliest one is read.
const NAMES: [(Role, &str); 12] = [
    (
        Role::Time,
        "start opentime starttime windowstart timeperiodstart timeopen begin tsevent datetime timestamp date time unix unixtimestamp ts t \
         gmttime utctime timeutc dateutc datetimeutc timestamputc localtime day tradedate tradingday dtyyyymmdd data czas datum zeit",
    ),
    (Role::EndTime, "end closetime endtime timeperiodend timeclose"),
    (Role::Symbol, "symbol ticker instrument pair tscode code productid instrumentid name"),
    (Role::Interval, "interval per timeframe"),
    (Role::Price(0), "open openprice priceopen o otwarcie eröffnung eröffn erster"),
    (Role::Price(1), "high highprice pricehigh h najwyzszy najwyższy hoch"),
    (Role::Price(2), "low lowprice pricelow l najnizszy najniższy tief"),
    (
        Role::Price(3),
        "close closeprice priceclose closelast c zamkniecie zamknięcie schluss schlusskurs zuletzt last price",
    ),
    (Role::Volume, "realvolume volume vol basevolume volumetraded totalvolume v wolumen volumen"),
    (Role::TickVolume, "tickvol tickvolume"),
    (Role::Turnover, "turnover quotevolume quoteassetvolume"),
    (Role::Trades, "trades numberoftrades tradecount tradescount transactions count"),
];

impl Role {
    /// The role of a column with this name, and the rank of the name, from 0 for the best.
    pub(super) fn of(name: &[u8]) -> Option<(Self, usize)> {
        let name = normalized(name);
        let name = std::str::from_utf8(&name).ok().filter(|name| !name.is_empty())?;
        let side = |side: &str| {
            let price = name.strip_prefix(side).or_else(|| name.strip_suffix(side))?;
            PRICES.iter().position(|known| *known == price)
        };
        if let Some(role) = side("bid").map(Self::Bid).or_else(|| side("ask").map(Self::Ask)) {
            return Some((role, 0));
        }
        NAMES.iter().find_map(|(role, names)| Some((*role, names.split(' ').position(|known| known == name)?)))
    }

    pub(super) const fn is_price(self) -> bool {
        matches!(self, Self::Price(_) | Self::Bid(_) | Self::Ask(_))
    }
}
