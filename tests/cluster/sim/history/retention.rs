//! The retention of silent symbols.

use std::{sync::Arc, time::Duration};

use tickwire_bars::{BarAges, BarPrice, BarsQuery, Interval};
use tickwire_history::{Lifetime, SavedSymbols, Search, expire, read_history};
use tickwire_market::Moment;

use super::{BarDisks, FEW_BARS, FIRST_DAY_US, record, symbols};
use crate::{disks::Storage, world::World};

const DAY: Duration = Duration::from_hours(24);

#[test]
fn bars_of_a_quiet_symbol_expire_by_their_own_ages() {
    World::run(0, async |world| {
        let disks = Arc::new(BarDisks::new(Some(Storage::Folders), FEW_BARS));
        world.bar_disks = Some(Arc::clone(&disks));
        world.save_values(Storage::Folders);
        world.start("a");
        world.wait_until_ready().await;

        let symbol = symbols().next().unwrap();
        let days_us = |days: i64| days * Interval::Day.micros();
        let records = (0..5).zip(1..).map(|(day, id)| record(symbol.clone(), id, FIRST_DAY_US + days_us(day)));
        world.node("a").unwrap().market.ingest(Vec::from_iter(records).into()).await;
        world.advance(3_000..3_001).await;
        world.stop_all();

        let disk = disks.of("a");
        let read = async |interval| {
            let query = BarsQuery { interval, from: Some(FIRST_DAY_US), to: None, limit: 10 };
            read_history(&*disk, BarPrice::Trade, &symbol, query, Moment::now()).await.unwrap().bars
        };
        let ages: BarAges = [Some(2 * DAY), None, Some(365 * DAY), None, None, None, None];

        for (quiet_days, expected) in [(0, [3, 5, 5]), (3, [0, 5, 5]), (363, [0, 3, 5]), (366, [0, 0, 5])] {
            let unowned_at = Some(FIRST_DAY_US + days_us(1_000 + quiet_days));
            let lifetime = Lifetime { symbol: symbol.clone(), days: read(Interval::Day).await, end: None, unowned_at };
            expire(&*disk, BarPrice::Trade, &[lifetime], &ages, |_| false).await.unwrap();

            let left = [read(Interval::Second).await, read(Interval::Minute).await, read(Interval::Day).await];
            assert_eq!(left.map(|bars| bars.len()), expected, "after {quiet_days} quiet days");
        }
    });
}

#[test]
fn usual_search_finds_only_the_symbols_with_new_bars() {
    World::run(0, async |world| {
        let disks = Arc::new(BarDisks::new(Some(Storage::Folders), FEW_BARS));
        world.bar_disks = Some(Arc::clone(&disks));
        world.save_values(Storage::Folders);
        world.start("a");
        world.wait_until_ready().await;

        let both: Vec<_> = symbols().take(2).collect();
        let mut saved = SavedSymbols::new(BarPrice::Trade);
        for (id, traded) in [(1_u8, &both[..]), (2, &[]), (3, &both[1..])] {
            let ts = FIRST_DAY_US + i64::from(id) * Interval::Hour.micros();
            let records = traded.iter().map(|symbol| record(symbol.clone(), id.into(), ts));
            world.node("a").unwrap().market.ingest(Vec::from_iter(records).into()).await;
            world.advance(5_000..5_001).await;

            let found = saved.search(&*disks.of("a"), Search::ChangedRows).await.unwrap();
            assert_eq!(found, traded.iter().cloned().collect());
        }
        assert_eq!(saved.search(&*disks.of("a"), Search::NewestRows).await.unwrap().len(), 2);
    });
}
