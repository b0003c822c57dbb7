import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.TimeUnit;
import tickwire.v1.Watchlist.WatchResponse;
import tickwire.v1.Watchlist.WatchRow;

/** Holds the rows of a watchlist. It is thread-safe. */
final class Table {
  private static final long MAX_LAG_NANOS = TimeUnit.SECONDS.toNanos(5);

  /** Show a row's prices as current only if it is live. */
  record Row(boolean live, WatchRow values) {}

  private final Map<Integer, WatchRow> rows = new HashMap<>();
  private boolean hasResponse;
  /** The time up to which the rows are complete. */
  private long currentNanos;

  synchronized void apply(WatchResponse response) {
    long now = System.nanoTime();
    if (!hasResponse) {
      hasResponse = true;
      rows.clear();
      currentNanos = now;
    }

    response.getRemovedList().forEach(rows::remove);
    for (WatchRow row : response.getRowsList()) {
      int number = row.getNumber();
      rows.put(number, row.hasSymbol() ? row : rows.get(number).toBuilder().mergeFrom(row).build());
    }

    currentNanos += Math.min(now - currentNanos, TimeUnit.MILLISECONDS.toNanos(response.getClockMs()));
  }

  /** Keeps the rows, but none is live until the next call. Returns whether the call had a response. */
  synchronized boolean endCall() {
    boolean hadResponse = hasResponse;
    hasResponse = false;
    return hadResponse;
  }

  /** Returns the rows in no particular order. */
  synchronized List<Row> rows() {
    boolean isCurrent = hasResponse && System.nanoTime() - currentNanos <= MAX_LAG_NANOS;
    return rows.values().stream().map(row -> new Row(isCurrent && row.getStatus().equals("ok"), row)).toList();
  }
}
