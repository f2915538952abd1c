"""The calls that concern a whole leaf: syncs, files, transactions and the status."""

from __future__ import annotations

import json
import warnings
from collections.abc import Iterator
from contextlib import contextmanager
from ctypes import c_int, c_void_p
from typing import Callable

from ._keys import Keys
from ._library import (
    SLICE_MS,
    Data,
    Path,
    Progress,
    c,
    check,
    integer,
    milliseconds,
    path_text,
    sized,
    text,
)
from ._process import CLOSE_S, Handle, shut_down
from ._reports import Download, Refusal, Status, Upload, from_fields
from ._transaction import Transaction
from .errors import UnsentWarning


class Scope(Keys):
    """All keys of a leaf, inside or outside a transaction."""

    def own(self) -> Keys:
        """Returns a view of the first writable prefix with "{id}", or else with "{name}"."""
        return Keys(self._derive(c.meshwork_leaf_own, c.meshwork_leaf_close))

    @contextmanager
    def transaction(self) -> Iterator[Scope]:
        """Makes the writes of a block as one: they are stored, and later accepted or refused, together.

            with leaf.transaction() as scope:
                scope.put("shop/paid/7", "12.50")
                scope.delete("shop/open/7")

        If the block raises, nothing has changed. The block reads a key only before it writes it.
        Readings are no part of a transaction. Transactions run one after the other, so begin an
        inner one only on the scope of the outer one.
        """
        transaction = Transaction()
        with transaction.block(self._call):
            yield _TransactionScope(self._handle, transaction)


class _TransactionScope(Scope):
    def __init__(self, leaf: Handle, transaction: Transaction) -> None:
        super().__init__(leaf)
        self._transaction = transaction

    def _call(self, function: Callable[..., int], *arguments: object) -> bool:
        return self._transaction.call(function, *arguments)


class Leaf(Scope):
    """An open leaf, from `meshwork_leaf.open`. It syncs in the background until it is closed."""

    @property
    def id(self) -> str:
        """The id of the leaf, for which "{id}" stands."""
        return self._read_text(c.meshwork_leaf_id)

    @property
    def replica(self) -> str:
        """The replica id of the leaf's writes, which receives rights in bounded counters."""
        return self._read_text(c.meshwork_leaf_replica)

    def labels(self) -> dict[str, str]:
        """Returns the name and the labels that the mesh has given to the leaf."""
        labels: dict[str, str] = json.loads(self._read_text(c.meshwork_leaf_labels))
        return labels

    def is_connected(self) -> bool:
        """Returns whether a member serves the leaf now."""
        is_connected = c_int()
        self._call(c.meshwork_leaf_is_connected, is_connected)
        return bool(is_connected.value)

    def status(self) -> Status:
        """Returns the state of the sync."""
        return from_fields(Status, json.loads(self._read_text(c.meshwork_leaf_status_json)))

    def sync(self, timeout: float | None = 30) -> None:
        """Waits until the leaf and a member have each other's changes, and the member has all uploads.

        Raises `NotSyncedError` after `timeout` seconds, `DeniedError` if the members do not serve
        the leaf, and a `PartialSyncError` if some data was left out.
        """
        with self._job(c.meshwork_leaf_sync_begin, milliseconds(timeout)) as job:
            while not check(c.meshwork_leaf_job_wait(job, SLICE_MS)):
                pass

    def refused(self) -> list[Refusal]:
        """Returns the refused changes, the oldest first. They stay until they are dismissed."""
        return [from_fields(Refusal, it) for it in json.loads(self._read_text(c.meshwork_leaf_refusals))]

    def dismiss(self, number: int) -> None:
        """Forgets a refused change."""
        self._call(c.meshwork_leaf_dismiss, integer("number", number, range(2**64)))

    def download(
        self,
        key: str,
        path: Path,
        *,
        patience: float | None = 90,
        progress: Callable[[int, int], object] | None = None,
    ) -> Download:
        """Downloads and verifies a file. The path has either its old content or the whole new one.

        `progress` receives the arrived bytes and the size of the file. Raises `NoFileError`, or
        `NotDownloadedError` after `patience` seconds without progress. The next call continues.
        """
        # The library would replace zero by its default.
        patience_ms = max(1, milliseconds(patience))
        state = Progress()
        reported = None

        with self._job(c.meshwork_leaf_download_begin, text(key), path_text(path), patience_ms) as job:
            while True:
                is_done = check(c.meshwork_leaf_job_wait(job, SLICE_MS))
                check(c.meshwork_leaf_job_progress(job, state))

                if progress and state.file_bytes and state.bytes != reported:
                    reported = state.bytes
                    progress(state.bytes, state.file_bytes)
                if is_done:
                    return Download(state.file_bytes, bytes(state.hash), bool(state.is_new))

    def upload(self, key: str, path: Path) -> None:
        """Uploads a file as a file of the mesh. The upload resumes after cuts and restarts.

        The call works offline, and returns once the leaf has a copy on its disk. The program may
        then delete the file. Raises `UploadsFullError` at the limit `uploads_bytes`. With only the
        right to append, the key must be new, and must not contain "/@".
        """
        self._call(c.meshwork_leaf_upload, text(key), path_text(path))

    def upload_bytes(self, key: str, content: Data) -> None:
        """Like `upload`, for a content in memory."""
        self._call(c.meshwork_leaf_upload_bytes, text(key), *sized(content))

    def uploads(self) -> list[Upload]:
        """Returns the waiting uploads, with their progress."""
        return [from_fields(Upload, it) for it in json.loads(self._read_text(c.meshwork_leaf_uploads))]

    def cancel_upload(self, key: str) -> bool:
        """Drops a waiting upload. Returns False if there is none."""
        return self._call(c.meshwork_leaf_cancel_upload, text(key))

    def close(self, timeout: float = CLOSE_S) -> bool:
        """Delivers the waiting data for up to `timeout` seconds, and then closes the leaf.

        The call does not wait if nothing is left to deliver, or once an attempt has reached no
        member. It releases the folder, and ends the waits of all threads. A second call does nothing.

        Returns False, with an `UnsentWarning`, if data stays on the device until the next start, or
        if changes were refused.
        """
        return self._close(timeout)

    def __enter__(self) -> Leaf:  # noqa: PYI034 - `Self` needs Python 3.11.
        return self

    def __exit__(self, *reason: object) -> None:
        self._close(CLOSE_S)

    def _close(self, timeout: float) -> bool:
        unsent = shut_down(self._handle, timeout)
        if unsent:
            warnings.warn(unsent, UnsentWarning, stacklevel=3)
        return not unsent

    @contextmanager
    def _job(self, begin: Callable[..., int], *arguments: object) -> Iterator[c_void_p]:
        """Begins a sync or a download, and cancels it on an exception such as Ctrl-C."""
        job = c_void_p()
        try:
            self._call(begin, *arguments, job)
            yield job
        finally:
            c.meshwork_leaf_job_end(job)
