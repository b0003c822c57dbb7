"""The errors of the package."""

from dataclasses import dataclass
from typing import Any


class TickwireError(Exception):
    """`code` is the server's code, or one of those in the README."""

    def __init__(self, code: str, message: str, http_status: int | None = None) -> None:
        super().__init__(f"{code}: {message}")
        self.code = code
        self.http_status = http_status

    def __reduce__(self) -> tuple[Any, ...]:
        """By default, pickle and copy would call the constructor with `args`, which holds only the finished text."""
        return _restore, (type(self), self.args), vars(self)

    def __eq__(self, other: object) -> bool:
        """An error is part of quotes and rows, which must equal their copies."""
        if not isinstance(other, TickwireError):
            return NotImplemented
        return (type(self), self.args, vars(self)) == (type(other), other.args, vars(other))

    def __hash__(self) -> int:
        return hash(str(self))

    @property
    def is_refusal(self) -> bool:
        """Whether the same request will fail again."""
        return self.http_status is not None and self.http_status < 500 and self.http_status not in (408, 429)


def _restore(kind: type[TickwireError], args: tuple[Any, ...]) -> TickwireError:
    return kind.__new__(kind, *args)


class TradesMissed(TickwireError):
    """Trades are lost at this place of a stream. `code` is `new_epoch` or `forgotten`. The stream can be read further."""

    def __init__(self, symbol: str, code: str, count: int | None = None) -> None:
        lost = "a node has failed, and trades may be lost" if count is None else f"the server no longer has {count} missed trades"
        super().__init__(code, f"{symbol}: {lost}. Set on_gap to continue after a gap.")
        self.symbol = symbol
        self.count = count


@dataclass(frozen=True, slots=True)
class Rejection:
    """A record that the server has not taken."""

    record: dict[str, Any]
    code: str
    message: str


class PublishError(TickwireError):
    """Some records are not confirmed. The server has refused those in `rejected`, and may have those in `unknown`."""

    def __init__(self, code: str, message: str, rejected: list[Rejection], unknown: list[dict[str, Any]]) -> None:
        super().__init__(code, f"{message} ({len(rejected)} records are rejected, and {len(unknown)} have no known outcome)")
        self.rejected = rejected
        self.unknown = unknown


class Rejected(PublishError):
    """The server has refused records."""


class OutcomeUnknown(PublishError):
    """It is not known whether the server has some records."""
