//! The names of the columns in tables of bars.

use std::{collections::HashMap, sync::LazyLock};

use super::layout::begins_like;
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
    /// The kind of security at the NSE, such as `EQ`.
    Series,
    Interval,
    Settlement,
    Price(usize),
    Bid(usize),
    Ask(usize),
    Volume,
    TickVolume,
    Turnover,
    Trades,
    Gap,
}

/// The names of each role. If a table has several of them, the earliest one is read.
const NAMES: [(Role, &str); 15] = [
    (
        Role::Time,
        "start opentime starttime windowstart timeperiodstart timeopen begin tsevent datetime timestamp date time unix unixtimestamp ts t \
         gmttime utctime timeutc dateutc datetimeutc timestamputc localtime day tradedate tradingday dtyyyymmdd data czas datum zeit \
         date1 traddt tradingdate exchangedate dates fecha tarih tanggal ngày дата время 日期 交易日期 时间 日付 날짜 일자 mdate",
    ),
    (Role::EndTime, "end closetime endtime timeperiodend timeclose"),
    (
        Role::Symbol,
        "symbol ticker instrument pair tscode code productid instrumentid name \
         tckrsymb sccode secid indexname 股票代码 证券代码",
    ),
    (Role::Series, "series sctysrs"),
    (Role::Settlement, "settle settleprice settlement settlementprice"),
    (Role::Interval, "interval per timeframe"),
    (
        Role::Price(0),
        "open openprice priceopen o otwarcie eröffnung eröffn erster \
         opening openingprice opnpric openindexvalue eröffnungskurs apertura abertura ouverture ouv açılış pembukaan mở откр 开盘 开盘价 開盤價 始値 시가 opend openfixed",
    ),
    (
        Role::Price(1),
        "high highprice pricehigh h najwyzszy najwyższy hoch \
         highest highestprice hghpric highindexvalue max tageshoch máximo máxima massimo plushaut haut yüksek tertinggi cao макс 最高 最高价 最高價 高値 고가 highd maxima maximo highfixed",
    ),
    (
        Role::Price(2),
        "low lowprice pricelow l najnizszy najniższy tief \
         lowest lowestprice lwpric lowindexvalue min tagestief mínimo mínima minimo plusbas bas düşük terendah thấp мин 最低 最低价 最低價 安値 저가 lowd minima lowfixed",
    ),
    (
        Role::Price(3),
        "close closeprice priceclose closelast c zamkniecie zamknięcie schluss schlusskurs zuletzt closing closingprice \
         clspric closingindexvalue cierre fechamento chiusura clôture kapanış last price lastprice latest último ultimo dernier şimdi \
         terakhir lầncuối цена 收盘 收盘价 收盤價 終値 종가 closed closefixed",
    ),
    (
        Role::Volume,
        "realvolume volume vol basevolume volumetraded totalvolume v wolumen volumen \
         tottrdqty ttltrdqnty ttltradgvol totaltradedquantity totaltradequantity noofshrs noofshares numberofshares sharestraded \
         tradedvolume tradingvolume stücke stuecke hacim hac kl объём объем 成交量 交易量 成交股數 出来高 거래량",
    ),
    (Role::Gap, "gap"),
    (Role::TickVolume, "tickvol tickvolume"),
    (Role::Turnover, "turnover quotevolume quoteassetvolume tottrdval ttltrfval netturnov"),
    (
        Role::Trades,
        "trades numberoftrades tradecount tradescount transactions count totaltrades notrades nooftrades ttlnboftxsexctd",
    ),
];

static ROLES: LazyLock<HashMap<&str, (Role, usize)>> = LazyLock::new(|| {
    let ranked = NAMES.map(|(role, names)| names.split(' ').enumerate().map(move |(rank, name)| (name, (role, rank))));
    ranked.into_iter().flatten().collect()
});

impl Role {
    /// The role of a column with this name, and the rank of the name, from 0 for the best.
    pub(super) fn of(name: &[u8]) -> Option<(Self, usize)> {
        // Alpha Vantage numbers its columns.
        let name = normalized(if begins_like(name, "0. ") { &name[3..] } else { name });
        let name = std::str::from_utf8(&name).ok()?.to_lowercase();
        let side = |side: &str| {
            let price = name.strip_prefix(side).or_else(|| name.strip_suffix(side))?;
            PRICES.iter().position(|known| *known == price)
        };
        if let Some(role) = side("bid").map(Self::Bid).or_else(|| side("ask").map(Self::Ask)) {
            return Some((role, 0));
        }
        ROLES.get(name.as_str()).copied()
    }

    pub(super) const fn is_optional(self) -> bool {
        !self.is_price() && !matches!(self, Self::Time | Self::Symbol)
    }

    pub(super) const fn is_price(self) -> bool {
        matches!(self, Self::Price(_) | Self::Bid(_) | Self::Ask(_))
    }
}
