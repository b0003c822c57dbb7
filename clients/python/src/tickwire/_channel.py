"""One topic on the socket. All its listeners share it, because a second join of a topic closes the first."""

from dataclasses import dataclass, field
from typing import Protocol

from ._errors import TickwireError
from ._values import Fields, Status


class Listener(Protocol):
    def receive(self, event: str, payload: Fields) -> None:
        """Takes a push, or the event `reply` of a join."""

    def interrupt(self, status: Status, error: TickwireError | None) -> None:
        """The topic is no longer joined."""

    def recheck(self) -> None:
        """The socket has become late or has caught up, or the event loop was blocked."""

    def withhold(self) -> None:
        """The user has changed. The reader must get no earlier value unless the topic is joined again."""


@dataclass(eq=False)
class Channel:
    topic: str
    # A reply without this key is from a room with the same name.
    reply_key: str
    params: Fields
    # The shortest time between two messages for each listener, in milliseconds.
    listeners: dict[Listener, int] = field(default_factory=dict)
    join_ref: str | None = None
    is_joined: bool = False
    # The code of a refusal that a further join would get too.
    refusal: str | None = None
    tries: int = 0

    @property
    def rate_ms(self) -> int:
        return min(self.listeners.values())

    def join_params(self) -> Fields:
        return {**self.params, "max_rate": f"{self.rate_ms}ms"} if self.rate_ms else self.params

    def deliver(self, event: str, payload: Fields) -> None:
        for listener in self.listeners:
            listener.receive(event, payload)

    def interrupt(self, status: Status, error: TickwireError | None = None) -> None:
        self.is_joined = False
        self.join_ref = None
        # A listener may leave in response.
        for listener in list(self.listeners):
            listener.interrupt(status, error)
