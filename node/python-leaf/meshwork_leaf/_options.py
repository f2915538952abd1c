"""Opens a leaf with its options."""

from __future__ import annotations

import _thread
from collections.abc import Mapping, Sequence
from ctypes import c_char_p, c_void_p, sizeof, string_at
from functools import partial
from typing import Callable

from ._keys import TAGS
from ._leaf import Leaf
from ._library import (
    FAILED,
    Config,
    Join,
    MergeFunction,
    Path,
    c,
    check,
    integer,
    path_text,
    sized,
    text,
)
from ._process import LOGGER, Handle, current, release_leaf, submit
from .errors import InvalidError

Merge = Callable[[bytes, bytes], bytes]


def open(
    folder: Path,
    ticket: str | None = None,
    *,
    device: str | None = None,
    key: bytes | None = None,
    addresses: Sequence[str] = (),
    proxy: str | None = None,
    merges: Mapping[int, Merge] | None = None,
    queue_bytes: int | None = None,
    readings_bytes: int | None = None,
    drops_oldest: bool = False,
    uploads_bytes: int | None = None,
) -> Leaf:
    """Opens the leaf in a folder, or creates it. It works at once, and joins in the background.

    Args:
        folder: The folder for the data of this leaf alone.
        ticket: The output of `meshwork invite --leaf`. A folder with a leaf needs none.
        device: A lasting name, such as a serial number. Under another name, the store becomes a new leaf.
        key: 32 random bytes that encrypt the files of the leaf.
        addresses: Addresses such as "hub.example:7117", which replace those of the ticket and the members.
        proxy: A proxy such as "http://host:3128". By default, `HTTPS_PROXY` applies.
        merges: The merge functions of custom values, by tag. Each must be commutative, associative
            and idempotent. It runs on any thread, and must not use a leaf.
        queue_bytes: The memory for waiting and refused changes; 16 MiB by default.
        readings_bytes: The disk space for waiting readings; 512 MiB by default.
        drops_oldest: Drops the oldest readings at their limit, instead of raising `ReadingsFullError`.
        uploads_bytes: The disk space for waiting uploads; 1 GiB by default.
    """
    functions = [MergeFunction(integer("tag", tag, TAGS), Join(partial(_join, merge))) for tag, merge in (merges or {}).items()]
    config = Config(
        size=sizeof(Config),
        device=_optional_text(device),
        key=_encryption_key(key),
        addresses=_addresses(addresses),
        proxy=_optional_text(proxy),
        merges=(MergeFunction * len(functions))(*functions),
        merges_count=len(functions),
        drops_oldest=bool(drops_oldest),
        queue_bytes=_limit("queue_bytes", queue_bytes),
        readings_bytes=_limit("readings_bytes", readings_bytes),
        uploads_bytes=_limit("uploads_bytes", uploads_bytes),
    )

    process = current()
    process.start()

    pointer = c_void_p()
    try:
        check(c.meshwork_leaf_start(path_text(folder), _optional_text(ticket), config, pointer))
    except BaseException:
        # Ctrl-C may arrive just after a success, and the leaf would then keep its folder.
        c.meshwork_leaf_shutdown_within(pointer, 0)
        c.meshwork_leaf_close(pointer)
        raise

    handle = Handle(pointer, release_leaf, needs=functions)
    process.leaves.add(handle)
    return Leaf(handle)


def _optional_text(value: str | None) -> bytes | None:
    return None if value is None else text(value)


def _encryption_key(key: bytes | None) -> bytes | None:
    # The library reads 32 bytes, whatever the length is.
    if key is not None and (not isinstance(key, (bytes, bytearray)) or len(key) != 32):
        raise InvalidError("the key must be 32 random bytes, as from os.urandom(32)")
    return None if key is None else bytes(key)


def _addresses(addresses: Sequence[str]) -> object:
    if isinstance(addresses, str):
        raise TypeError("addresses must be a list of texts, not one text")
    return (c_char_p * (len(addresses) + 1))(*map(text, addresses), None) if addresses else None


def _limit(name: str, value: int | None) -> int:
    """Returns zero for the library's default."""
    return 0 if value is None else integer(name, value, range(1, 2**64))


def _join(merge: Merge, _context: int | None, mine: int, mine_size: int, theirs: int, theirs_size: int, joined: int) -> int:
    """Calls a merge function. No exception can pass through the library."""
    try:
        payload = merge(string_at(mine, mine_size), string_at(theirs, theirs_size))
        return int(c.meshwork_leaf_joined_set(joined, *sized(payload)))
    except KeyboardInterrupt:
        submit(_thread.interrupt_main)
    except BaseException as error:  # noqa: BLE001 - The log reports it.
        submit(partial(LOGGER.warning, "a merge function has refused its payloads", exc_info=error))
    return FAILED
