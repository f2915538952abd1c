"""The iterator over changed keys."""

from __future__ import annotations

import json
import threading
import time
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
    """

    def __init__(self, handle: Handle, timeout: float | None) -> None:
        """Use `Keys.watch`."""
        self._handle: Handle | None = handle
        self._timeout_s = milliseconds(timeout) / 1000
        self._reading = threading.Lock()

    def __next__(self) -> Change:
        if self._reading.locked():
            raise InvalidError("another thread reads this watch: give each thread a watch of its own")

        with self._reading:
            deadline = time.monotonic() + self._timeout_s
            while handle := self._handle:
                left_ms = max(0, round((deadline - time.monotonic()) * 1000))
                if change := self._wait(handle, min(left_ms, SLICE_MS)):
                    return change
                if left_ms <= SLICE_MS:
                    break
        raise StopIteration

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
