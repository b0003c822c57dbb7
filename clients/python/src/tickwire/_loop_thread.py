"""An event loop on a background thread, and blocking calls into it."""

import asyncio
import concurrent.futures
import sys
import threading
import weakref
from collections.abc import Callable, Coroutine
from contextlib import AbstractAsyncContextManager, AsyncExitStack
from typing import Any

from ._errors import TickwireError


class LoopThread:
    """The thread does not refer to this object, and ends when it is closed or collected."""

    def __init__(self) -> None:
        self._loop = asyncio.new_event_loop()
        self._contexts = AsyncExitStack()
        # It keeps a call from reaching the loop after the request to stop, where nothing would answer it.
        self._lock = threading.Lock()

        self._stop = asyncio.Event()
        self._finalizer = weakref.finalize(self, self._loop.call_soon_threadsafe, self._stop.set)
        # The exit closes the socket anyway, and the program's own exit handlers may still need it.
        self._finalizer.atexit = False

        arguments = (self._loop, self._contexts, self._stop)
        self._thread = threading.Thread(target=_run, args=arguments, name="tickwire", daemon=True)
        self._thread.start()

    @property
    def is_open(self) -> bool:
        """Python freezes the thread when it exits, and a forked process lacks it."""
        return self._finalizer.alive and not sys.is_finalizing() and self._thread.is_alive()

    def wait[T](self, start: Callable[[], Coroutine[Any, Any, T]]) -> T:
        self._check_caller()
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

    def call[**P, T](self, function: Callable[P, T], *args: P.args, **kwargs: P.kwargs) -> T:
        async def run() -> T:
            return function(*args, **kwargs)

        return self.wait(run)

    def enter[T](self, context: AbstractAsyncContextManager[T]) -> T:
        """The context ends with the thread."""
        return self.wait(lambda: self._contexts.enter_async_context(context))

    def close(self) -> None:
        self._check_caller()
        with self._lock:
            if not self.is_open:
                return
            # Calling the finalizer would do nothing in an exit handler.
            self._finalizer.detach()
            self._loop.call_soon_threadsafe(self._stop.set)
        self._thread.join()

    def _check_caller(self) -> None:
        if threading.current_thread() is self._thread:
            raise RuntimeError("a token function or on_gap must not call the blocking client")


def _run(loop: asyncio.AbstractEventLoop, contexts: AsyncExitStack, stop: asyncio.Event) -> None:
    async def serve() -> None:
        async with contexts:
            await stop.wait()

    with asyncio.Runner(loop_factory=lambda: loop) as runner:
        runner.run(serve())


def _closed() -> TickwireError:
    return TickwireError("closed", "the client is closed; call `tickwire.connect_sync` for a new one")
