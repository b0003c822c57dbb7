"""Prints the figures that DuckDB computes from a day of quotes: activity.py FILE

Each line has a time in microseconds, and the rate, the spread and the volatility at that time. The last times are on the next day.
"""

import sys

import duckdb

QUERY = """
WITH numbered AS (
    SELECT floor(ms * 1000)::BIGINT AS ts, bid, ask, row_number() OVER () AS line
    FROM read_csv($file, columns = {'ms': 'DECIMAL(18, 6)', 'bid': 'DOUBLE', 'ask': 'DOUBLE'}, header = false)
), quotes AS (
    SELECT *, lead(ts, 1, 1::BIGINT << 62) OVER (ORDER BY line) AS until FROM numbered
), times AS (
    SELECT unnest(range(1201, 120000, 1201)) * 1000000 AS now
), last_minutes AS (
    SELECT now, count(*) FILTER (ts >= now - 60000000) / 60 AS rate,
           weighted_avg((ask - bid) / (ask + bid) * 20000, least(until, now) - greatest(ts, now - 60000000)) AS spread_bp
    FROM times JOIN quotes ON ts < now AND until >= now - 60000000
    GROUP BY now
), closes AS (
    SELECT now, ts - ts % 60000000 AS minute, arg_max((bid + ask) / 2, line) AS close
    FROM times JOIN quotes ON ts < now
    GROUP BY now, minute
), returns AS (
    SELECT now, minute, ln(close / lag(close) OVER (PARTITION BY now ORDER BY minute)) AS log_return FROM closes
), days AS (
    SELECT now, 100 * sqrt(sum(log_return ** 2)) AS volatility
    FROM returns
    WHERE minute >= now - now % 300000000 - 86400000000
    GROUP BY now
)
SELECT now, rate, spread_bp, volatility FROM last_minutes JOIN days USING (now) ORDER BY now
"""

database = duckdb.connect(config={"autoinstall_known_extensions": False, "threads": 1})
database.execute("SET enable_progress_bar = false")
for now, rate, spread_bp, volatility in database.execute(QUERY, {"file": sys.argv[1]}).fetchall():
    print(f"{now} {rate:.2f} {spread_bp:.4f} {volatility:.4f}")
