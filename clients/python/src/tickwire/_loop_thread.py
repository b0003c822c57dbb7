"""An event loop on a background thread, and blocking calls into it."""

import asyncio
import concurrent.futures
import sys
import threading
from collections.abc import Callable, Coroutine
from typing import Any, ParamSpec, TypeVar

from ._errors import TickwireError

P = ParamSpec("P")
T = TypeVar("T")


class LoopThread:
    def __init__(self) -> None:
        self._loop = asyncio.new_event_loop()
        self._stop = asyncio.Event()
        # It keeps a call from reaching the loop after the request to stop, where nothing would answer it.
        self._lock = threading.Lock()
        self._is_closed = False
        self._thread = threading.Thread(target=self._run, name="tickwire", daemon=True)
        self._thread.start()

    @property
    def is_open(self) -> bool:
        """Python freezes the thread when it exits, and a forked process lacks it."""
        return not self._is_closed and not sys.is_finalizing() and self._thread.is_alive()

    def wait(self, start: Callable[[], Coroutine[Any, Any, T]]) -> T:
        if threading.current_thread() is self._thread:
            raise RuntimeError("a token function or on_gap must not call the blocking client")
        with self._lock:
            if not self.is_open:
                raise _closed()
            future = asyncio.run_coroutine_threadsafe(start(), self._loop)
        try:
            return future.result()
        except concurrent.futures.CancelledError:
            raise _closed() from None
        finally:
            # After Ctrl-C, the abandoned call must not consume the next value.
            future.cancel()

    def call(self, function: Callable[P, T], *args: P.args, **kwargs: P.kwargs) -> T:
        async def run() -> T:
            return function(*args, **kwargs)

        return self.wait(run)

    def close(self) -> None:
        with self._lock:
            if not self.is_open:
                return
            self._is_closed = True
            self._loop.call_soon_threadsafe(self._stop.set)
        self._thread.join()

    def _run(self) -> None:
        with asyncio.Runner(loop_factory=lambda: self._loop) as runner:
            runner.run(self._stop.wait())


def _closed() -> TickwireError:
    return TickwireError("closed", "the client is closed; use it inside `with tickwire.connect_sync(...)`")
