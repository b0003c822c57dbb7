"""Prints the bars that DuckDB computes from the trades in recordings of Binance: bars.py FOLDER

Each line has the market and symbol, the seconds of the interval, the start in microseconds, open, high, low, close, volume, turnover and the number of trades.
"""

import sys

import duckdb

QUERY = r"""
WITH lines AS (
    SELECT line, filename
    FROM read_csv($files, columns = {'line': 'VARCHAR'}, delim = '\t', quote = '', escape = '', header = false, auto_detect = false, filename = true)
    WHERE contains(line, '"e":"trade"')
), trades AS (
    SELECT regexp_extract(filename, '([^/]+)_\d+\.jsonl\.gz$', 1) AS symbol,
           regexp_extract(line, '"t":(\d+)', 1)::BIGINT AS id,
           regexp_extract(line, '"T":(\d+)', 1)::BIGINT * 1000 AS ts,
           regexp_extract(line, '"p":"([\d.]+)"', 1)::DECIMAL(19, 8) AS price,
           regexp_extract(line, '"q":"([\d.]+)"', 1)::DECIMAL(19, 8) AS size
    FROM lines
)
SELECT symbol, seconds, ts - ts % (seconds * 1000000::BIGINT) AS start,
       first(price ORDER BY ts, id)::VARCHAR, max(price)::VARCHAR, min(price)::VARCHAR, last(price ORDER BY ts, id)::VARCHAR,
       sum(size)::VARCHAR, sum(price * size)::VARCHAR, count(*)
FROM trades, unnest([1, 5, 60, 300, 900, 3600, 86400]) AS intervals(seconds)
GROUP BY symbol, seconds, start
ORDER BY symbol, seconds, start
"""

database = duckdb.connect(config={"autoinstall_known_extensions": False, "threads": 1})
database.execute("SET enable_progress_bar = false")
for row in database.execute(QUERY, {"files": f"{sys.argv[1]}/*.jsonl.gz"}).fetchall():
    print(*row)
