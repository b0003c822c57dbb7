"""Decides which trades of a message are next, and which are missing. It does no I/O."""

from collections import deque

from ._errors import TradesMissed
from ._values import Fields

# As many as the owner of a symbol remembers.
RECENT_MAX = 2000
# The id of a trade can return after this time.
SAME_TRADE_US = 4 * 3600 * 10**6

Step = list[Fields | TradesMissed]


def _key(trade: Fields) -> tuple[object, ...]:
    return trade["action"], trade["price"], trade.get("size"), trade.get("trade", trade["ts"])


class TradeOrder:
    """A message is a push, the reply to a join, or the answer to a request. Its last trade has the number `seq`."""

    def __init__(self, symbol: str, reply: Fields) -> None:
        self.epoch: str = reply["epoch"]
        self.seq: int = reply["seq"]
        # The newest message, while trades before it are missing or the reader has no room.
        self.waiting: Fields | None = None
        self._symbol = symbol
        self._recent: deque[Fields] = deque(reply["trades"], RECENT_MAX)
        # The times of the trades before the last new epoch, which can repeat them.
        self._repeats: dict[tuple[object, ...], int] = {}

    def receive(self, message: Fields, room: int) -> Step:
        """Takes a message of the socket."""
        step: Step = []
        # The first trade of a symbol begins an epoch too.
        if self.seq == 0 and message["seq"] > 0:
            self.epoch = message["epoch"]
        if message["epoch"] != self.epoch:
            self._begin_epoch(message)
            step.append(TradesMissed(self._symbol, "new_epoch"))
        is_next = self._missing_before(message) <= 0 and message["seq"] - self.seq <= max(room, 0)
        self.waiting = None if is_next else message
        return step + self._take(message) if is_next else step

    def fill(self, page: Fields, room: int) -> Step:
        """Takes the answer to a request for the next trades."""
        waiting = self.waiting
        if waiting is None:
            return []
        # If the page is of no use, the trades before the waiting ones are lost.
        following = page if page["epoch"] == self.epoch and page["seq"] > self.seq else waiting
        count = self._missing_before(following)
        step: Step = [TradesMissed(self._symbol, "forgotten", count)] if count > 0 else []
        step += self._take(following)
        return step + self.receive(waiting, room - len(step))

    def _missing_before(self, message: Fields) -> int:
        return int(message["seq"]) - len(message["trades"]) - self.seq

    def _begin_epoch(self, message: Fields) -> None:
        self._repeats = {_key(trade): trade["ts"] for trade in self._recent}
        # A reply reaches back to the trades before the first join.
        earlier = message["trades"] if message.get("recovered") is False else []
        known = max((count for count, trade in enumerate(earlier, 1) if self._is_repeat(trade)), default=0)
        self.epoch = message["epoch"]
        self.seq = max(0, message["seq"] - message["n"]) + known

    def _is_repeat(self, trade: Fields) -> bool:
        ts = self._repeats.get(_key(trade))
        return ts is not None and abs(trade["ts"] - ts) < SAME_TRADE_US

    def _take(self, message: Fields) -> Step:
        trades = message["trades"][max(0, -self._missing_before(message)) :]
        if self._repeats:
            trades = [trade for trade in trades if not self._is_repeat(trade)]
        self.seq = max(self.seq, message["seq"])
        self._recent.extend(trades)
        return list(trades)
