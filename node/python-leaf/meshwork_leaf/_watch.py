"""The iterator over changed keys."""

from __future__ import annotations

import json
import threading
import time
from collections import deque
from collections.abc import Iterator
from ctypes import c_size_t, c_void_p

from ._library import SLICE_MS, c, check, milliseconds, take
from ._process import Handle
from ._reports import Change
from .errors import ClosedError, InvalidError


class Watch(Iterator[Change]):
    """Iterates over the present keys under a prefix, and then over each change.

    A slow reader skips to the latest value of each key. The iteration ends when the watch or its
    leaf is closed, or after the timeout without a change. After a timeout, it can begin again.

    `async for` waits without blocking the event loop, and a cancelled wait loses no change.
    """

    def __init__(self, handle: Handle, timeout: float | None) -> None:
        """Use `Keys.watch`."""
        self._handle: Handle | None = handle
        self._timeout_s = milliseconds(timeout) / 1000
        self._reading = threading.Lock()
        # The thread of a cancelled task ends its slice, and leaves its change for the next read.
        self._fetching = threading.Lock()
        self._fetched: deque[Change] = deque()

    def __next__(self) -> Change:
        with self._sole_reader():
            for timeout_ms in self._slices():
                self._fetch(timeout_ms)
                if self._fetched:
                    return self._fetched.popleft()
        raise StopIteration

    def __aiter__(self) -> Watch:
        return self

    async def __anext__(self) -> Change:
        # The import is slow on a small device, and most programs do not need it.
        import asyncio

        with self._sole_reader():
            for timeout_ms in self._slices():
                await asyncio.to_thread(self._fetch, timeout_ms)
                if self._fetched:
                    return self._fetched.popleft()
        raise StopAsyncIteration

    def _sole_reader(self) -> threading.Lock:
        if self._reading.locked():
            raise InvalidError("another thread or task reads this watch: give each a watch of its own")
        return self._reading

    def _slices(self) -> Iterator[int]:
        """Divides the timeout into short waits, between which Ctrl-C and cancellations take effect."""
        deadline = time.monotonic() + self._timeout_s
        while self._handle:
            left_ms = max(0, round((deadline - time.monotonic()) * 1000))
            yield min(left_ms, SLICE_MS)
            if left_ms <= SLICE_MS:
                return

    def _fetch(self, timeout_ms: int) -> None:
        with self._fetching:
            handle = self._handle
            if handle and not self._fetched and (change := self._wait(handle, timeout_ms)):
                self._fetched.append(change)

    def _wait(self, handle: Handle, timeout_ms: int) -> Change | None:
        key = c_void_p()
        value = c_void_p()
        size = c_size_t()
        values = c_void_p()

        try:
            if not check(c.meshwork_leaf_watch_change(handle, timeout_ms, key, value, size, values)):
                return None
        except ClosedError:
            self.close()
            return None
        return Change(take(key).decode(), take(value, size.value) if value else None, json.loads(take(values)))

    def close(self) -> None:
        """Ends the iteration, also in another thread."""
        self._handle = None

    def __enter__(self) -> Watch:  # noqa: PYI034 - `Self` needs Python 3.11.
        return self

    def __exit__(self, *reason: object) -> None:
        self.close()
