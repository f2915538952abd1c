"""The state of the whole process: the log, the release of handles, `fork` and the exit.

A callback of the library may run while the library holds a lock. Handlers of `logging` and the
garbage collector may call the library, and would then wait for this lock forever. So callbacks and
finalizers only queue a task, and one background thread runs the tasks.
"""

from __future__ import annotations

import atexit
import contextlib
import logging
import os
import queue
import signal
import threading
import warnings
import weakref
from collections.abc import Iterator
from ctypes import c_void_p
from functools import partial
from typing import Callable, NoReturn, TypeVar

from ._library import CLOSED_BY_EXIT, OK, Log, c, fail, is_exiting, milliseconds
from .errors import ClosedError, UnsentWarning

Result = TypeVar("Result")

LOGGER = logging.getLogger("meshwork.leaf")
LEVELS = {1: logging.ERROR, 2: logging.WARNING, 3: logging.INFO, 4: logging.DEBUG}
# Further lines of the log are dropped, so that a stuck handler cannot fill the memory.
BACKLOG_MAX = 10_000
# The longest wait for a handler or a callback, when a leaf opens and when the process exits.
PATIENCE_S = 5
# The default time for which a closing leaf delivers its waiting data.
CLOSE_S = 5


class Handle:
    """A pointer of the library, which is freed after its last reference has gone.

    Each call holds a reference, so no thread can free a pointer that another thread still uses.
    """

    def __init__(self, pointer: c_void_p, free: Callable[[c_void_p], object], needs: object = None) -> None:
        """`needs` stays alive until the pointer is freed."""
        self._as_parameter_ = pointer

        def release(_needs: object) -> None:
            free(pointer)

        finalizer = weakref.finalize(self, _submit_release, partial(release, needs))
        finalizer.atexit = False

    def __reduce__(self) -> NoReturn:
        raise TypeError("a leaf cannot move to another process: open a leaf there, in a folder of its own")


class _Process:
    def __init__(self) -> None:
        # Only this kind of queue is safe in a finalizer.
        self.tasks: queue.SimpleQueue[Callable[[], object]] = queue.SimpleQueue()
        # A token for each queued release of a handle.
        self.releases: set[object] = set()
        self.starting = threading.RLock()
        self.worker: threading.Thread | None = None
        self.leaves: weakref.WeakSet[Handle] = weakref.WeakSet()
        # For each call with callbacks: the event of its end, and a function that hastens the end.
        self.calls: dict[threading.Event, Callable[[], object]] = {}

    def start(self) -> None:
        """Prepares the opening of a leaf."""
        with self.starting:
            if self.worker is None:
                with _blocked_signals():
                    self.worker = start_thread(self._work)

        # A leaf that the program has dropped must release its folder first.
        self.finish_tasks()

        # Each line needs the interpreter's lock, so the library sends details only on request.
        if not is_exiting.is_set():
            c.meshwork_set_log(4 if LOGGER.isEnabledFor(logging.DEBUG) else 3, _receive_log, None)

    def _work(self) -> None:
        while True:
            # A broken filter of `logging` must not stop the release of handles.
            with contextlib.suppress(Exception):
                self.tasks.get()()

    def finish_tasks(self) -> None:
        if self.worker not in (None, threading.current_thread()):
            done = threading.Event()

            # The release of a view may queue that of its leaf.
            def finish() -> None:
                if self.releases:
                    self.tasks.put(finish)
                else:
                    done.set()

            self.tasks.put(finish)
            # A task may close a dropped leaf.
            done.wait(CLOSE_S + PATIENCE_S)

    @contextlib.contextmanager
    def callbacks(self, abort: Callable[[], object] = lambda: None) -> Iterator[None]:
        """Makes the exit wait for a call whose callbacks run in the calling thread."""
        ended = threading.Event()
        self.calls[ended] = abort
        try:
            refuse_after_exit()
            yield
        finally:
            del self.calls[ended]
            ended.set()

    def exit(self) -> None:
        """Stops all callbacks.

        A finalizing interpreter kills each thread that enters it. Inside the library, this would
        abort the process.
        """
        is_exiting.set()
        unsent = [shut_down(leaf, CLOSE_S) for leaf in list(self.leaves)]

        calls = self.calls.copy()
        for abort in calls.values():
            abort()
        for ended in calls:
            ended.wait(PATIENCE_S)

        c.meshwork_set_log(0, Log(), None)
        self.finish_tasks()

        # A filter may turn a warning into an exception, which must not skip the steps above.
        for message in filter(None, unsent):
            warnings.warn(message, UnsentWarning, stacklevel=1)


def current() -> _Process:
    return _current


def shut_down(leaf: Handle | c_void_p, timeout: float) -> str | None:
    """Closes a leaf. Returns a message if the leaf has not delivered all its data."""
    if c.meshwork_leaf_shutdown_within(leaf, min(milliseconds(timeout), 2**32 - 1)) == OK:
        return None
    return str(c.meshwork_error().decode(errors="replace"))


def release_leaf(pointer: c_void_p) -> None:
    """Closes and frees a leaf that the program has dropped."""
    unsent = shut_down(pointer, CLOSE_S)
    c.meshwork_leaf_close(pointer)
    if unsent:
        warnings.warn(unsent, UnsentWarning, stacklevel=1)


def submit(task: Callable[[], object]) -> None:
    _current.tasks.put(task)


def _submit_release(release: Callable[[], object]) -> None:
    token = object()
    _current.releases.add(token)

    def run() -> None:
        _current.releases.discard(token)
        release()

    submit(run)


def start_thread(target: Callable[[], object]) -> threading.Thread | None:
    """Returns None if the process can start no thread, as during the exit of Python 3.12."""
    thread = threading.Thread(target=target, name="meshwork-leaf", daemon=True)
    try:
        thread.start()
    except RuntimeError:
        return None
    return thread


@contextlib.contextmanager
def _blocked_signals() -> Iterator[None]:
    """A thread that starts meanwhile inherits the mask, and leaves signals to the threads of the host."""
    if not hasattr(signal, "pthread_sigmask"):
        yield
        return

    faults = {signal.SIGABRT, signal.SIGBUS, signal.SIGFPE, signal.SIGILL, signal.SIGSEGV}
    before = signal.pthread_sigmask(signal.SIG_BLOCK, ())
    try:
        signal.pthread_sigmask(signal.SIG_BLOCK, signal.valid_signals() - faults)
        yield
    finally:
        signal.pthread_sigmask(signal.SIG_SETMASK, before)


def refuse_after_exit() -> None:
    if is_exiting.is_set():
        fail(ClosedError(CLOSED_BY_EXIT))


def run_with_callbacks(call: Callable[[], Result]) -> Result:
    """Runs a call outside the main thread, where ctypes would swallow a Ctrl-C during a callback."""
    results: list[Result] = []
    failures: list[BaseException] = []

    def run() -> None:
        try:
            with _current.callbacks():
                results.append(call())
        except BaseException as failure:  # noqa: BLE001 - The caller's thread raises it.
            failures.append(failure)

    refuse_after_exit()
    is_main = threading.current_thread() is threading.main_thread()
    if thread := is_main and start_thread(run):
        thread.join()
    else:
        run()

    if failures:
        raise failures.pop()
    return results[0]


def _log(level: int, target: bytes, message: bytes) -> None:
    name = target.decode().replace("::", ".").replace("meshwork_", "meshwork.", 1)
    logging.getLogger(name).log(LEVELS.get(level, logging.DEBUG), "%s", message.decode(errors="replace"))


def _queue_log(_context: int | None, level: int, target: bytes, message: bytes) -> None:
    if _current.tasks.qsize() < BACKLOG_MAX:
        submit(partial(_log, level, target, message))


def _forget_parent() -> None:
    """A forked child has neither the threads nor the leaves of its parent."""
    global _current
    _current = _Process()


_current = _Process()
_receive_log = Log(_queue_log)

# Without a handler, `logging` would print warnings to standard error.
logging.getLogger("meshwork").addHandler(logging.NullHandler())
atexit.register(lambda: _current.exit())
if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_forget_parent)
