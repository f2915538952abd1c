"""Turns the callback of `meshwork_leaf_transaction` into the block of a `with` statement.

A thread makes the call, and waits inside the callback while the caller's thread runs the block.
"""

from __future__ import annotations

import threading
from collections.abc import Iterator
from contextlib import contextmanager
from ctypes import c_void_p
from typing import Callable, NoReturn

from ._library import FAILED, OK, Writes, c, check, fail
from ._process import PATIENCE_S, current, refuse_after_exit, start_thread
from .errors import ForkedError, LeafError, TransactionEndedError


class Transaction:
    def __init__(self) -> None:
        self._process = current()
        self._result = FAILED
        self._failure: BaseException | None = None
        self._begun = threading.Event()
        self._decided = threading.Event()

        # The library frees the scope when the callback returns, so the callback waits for its users.
        self._scope: c_void_p | None = None
        self._users = 0
        self._users_changed = threading.Condition()

    @contextmanager
    def block(self, call_parent: Callable[..., bool]) -> Iterator[None]:
        """`call_parent` calls a function with the leaf, or with the outer scope."""
        refuse_after_exit()
        thread = start_thread(lambda: self._run(call_parent))
        if not thread:
            _fail_without_thread()

        try:
            self._begun.wait()
            self._raise_failure()
            yield
            self._result = OK
        finally:
            self._decided.set()
            # After Ctrl-C, the thread may still wait for its turn. It then ends without a write.
            if self._begun.is_set():
                thread.join()

        self._check_process()
        self._raise_failure()

    def call(self, function: Callable[..., int], *arguments: object) -> bool:
        """Calls a function with the scope."""
        self._check_process()
        with self._users_changed:
            scope = self._scope
            if scope is None:
                fail(TransactionEndedError("the transaction has ended: write through the leaf itself"))
            self._users += 1

        try:
            return check(function(scope, *arguments))
        finally:
            with self._users_changed:
                self._users -= 1
                self._users_changed.notify()

    def _run(self, call_parent: Callable[..., bool]) -> None:
        try:
            with self._process.callbacks(abort=self._decided.set):
                call_parent(c.meshwork_leaf_transaction, Writes(self._hold), None)
        except BaseException as failure:  # noqa: BLE001 - The caller's thread raises it.
            self._failure = failure
        finally:
            self._begun.set()

    def _hold(self, scope: int, _context: int | None) -> int:
        self._scope = c_void_p(scope)
        self._begun.set()
        self._decided.wait()

        with self._users_changed:
            self._scope = None
            self._users_changed.wait_for(lambda: self._users == 0)
        return self._result

    def _check_process(self) -> None:
        if self._process is not current():
            raise ForkedError("this process was forked during the transaction: open a leaf in a folder of its own")

    def _raise_failure(self) -> None:
        if self._failure:
            raise self._failure


def _fail_without_thread() -> NoReturn:
    # Python 3.12 refuses threads as soon as the main thread has ended, which is before `atexit`.
    if threading.current_thread().daemon:
        threading.main_thread().join(PATIENCE_S)
        if not threading.main_thread().is_alive():
            raise SystemExit
    raise LeafError("a transaction needs a thread, which the process cannot start now")
