"""The C library: the declarations of `meshwork_leaf.h`, and the conversion of arguments and results.

ctypes releases the interpreter's lock during each call.
"""

from __future__ import annotations

import ctypes
import json
import operator
import os
import threading
from ctypes import (
    CFUNCTYPE,
    POINTER,
    Structure,
    c_char_p,
    c_int,
    c_int64,
    c_size_t,
    c_ubyte,
    c_uint,
    c_uint16,
    c_uint64,
    c_void_p,
)
from typing import Any, NoReturn, Union

from . import errors

Data = Union[str, bytes, bytearray, memoryview]
Path = Union[str, "os.PathLike[str]"]

OK, NOTHING, FAILED = 0, 1, 3
SONAME = "libmeshwork_leaf.so.0"
# Python runs signal handlers only between calls of C, so a long wait consists of such slices.
SLICE_MS = 100

Each = CFUNCTYPE(None, c_void_p, c_void_p, c_size_t)
Join = CFUNCTYPE(c_int, c_void_p, c_void_p, c_size_t, c_void_p, c_size_t, c_void_p)
Log = CFUNCTYPE(None, c_void_p, c_int, c_char_p, c_char_p)
Writes = CFUNCTYPE(c_int, c_void_p, c_void_p)


class MergeFunction(Structure):
    _fields_ = (("tag", c_uint16), ("join", Join), ("context", c_void_p))


class Config(Structure):
    _fields_ = (
        ("size", c_size_t),
        ("device", c_char_p),
        ("key", c_char_p),
        ("addresses", POINTER(c_char_p)),
        ("proxy", c_char_p),
        ("merges", POINTER(MergeFunction)),
        ("merges_count", c_size_t),
        ("drops_oldest", c_int),
        ("queue_bytes", c_uint64),
        ("readings_bytes", c_uint64),
        ("uploads_bytes", c_uint64),
    )


class Progress(Structure):
    _fields_ = (
        ("bytes", c_uint64),
        ("file_bytes", c_uint64),
        ("hash", c_ubyte * 32),
        ("is_new", c_int),
    )


_OUT = POINTER(c_void_p)
_KEY = (c_void_p, c_char_p)
_BYTES = (c_char_p, c_size_t)
_VISIT = (Each, c_void_p)

# The result and the parameters of each function, without the prefix `meshwork_`.
SIGNATURES: dict[str, tuple[Any, ...]] = {
    "error": (c_char_p,),
    "error_kind": (c_int,),
    "free": (None, c_void_p),
    "set_log": (c_int, c_int, Log, c_void_p),
    "leaf_start": (c_int, c_char_p, c_char_p, POINTER(Config), _OUT),
    "leaf_shutdown_within": (c_int, c_void_p, c_uint),
    "leaf_close": (c_int, c_void_p),
    "leaf_id": (c_int, c_void_p, _OUT),
    "leaf_labels": (c_int, c_void_p, _OUT),
    "leaf_replica": (c_int, c_void_p, _OUT),
    "leaf_own": (c_int, c_void_p, _OUT),
    "leaf_map": (c_int, *_KEY, _OUT),
    "leaf_change_number": (c_uint64,),
    "leaf_put": (c_int, *_KEY, *_BYTES),
    "leaf_update": (c_int, *_KEY, c_char_p),
    "leaf_merge": (c_int, *_KEY, c_char_p),
    "leaf_get": (c_int, *_KEY, _OUT, POINTER(c_size_t)),
    "leaf_siblings": (c_int, *_KEY, *_VISIT),
    "leaf_delete": (c_int, *_KEY),
    "leaf_counter_add": (c_int, *_KEY, c_int64),
    "leaf_counter_get": (c_int, *_KEY, POINTER(c_int64)),
    "leaf_set_add": (c_int, *_KEY, *_BYTES),
    "leaf_set_remove": (c_int, *_KEY, *_BYTES),
    "leaf_set_each": (c_int, *_KEY, *_VISIT),
    "leaf_list_push": (c_int, *_KEY, *_BYTES),
    "leaf_list_each": (c_int, *_KEY, *_VISIT),
    "leaf_list_length": (c_int, *_KEY, POINTER(c_size_t)),
    "leaf_flag_set": (c_int, *_KEY, c_int),
    "leaf_flag_get": (c_int, *_KEY, POINTER(c_int)),
    "leaf_keys": (c_int, *_KEY, *_VISIT),
    "leaf_custom_merge": (c_int, *_KEY, c_uint16, *_BYTES),
    "leaf_custom_get": (c_int, *_KEY, c_uint16, _OUT, POINTER(c_size_t)),
    "leaf_joined_set": (c_int, c_void_p, *_BYTES),
    "leaf_apply": (c_int, *_KEY, c_char_p),
    "leaf_values": (c_int, *_KEY, _OUT),
    "leaf_transaction": (c_int, c_void_p, Writes, c_void_p),
    "leaf_append": (c_int, *_KEY, c_char_p),
    "leaf_log_waiting": (c_int, *_KEY, POINTER(c_uint64)),
    "leaf_move_log": (c_int, *_KEY, c_char_p),
    "leaf_discard": (c_int, *_KEY),
    "leaf_upload": (c_int, *_KEY, c_char_p),
    "leaf_upload_bytes": (c_int, *_KEY, *_BYTES),
    "leaf_uploads": (c_int, c_void_p, _OUT),
    "leaf_cancel_upload": (c_int, *_KEY),
    "leaf_status_json": (c_int, c_void_p, _OUT),
    "leaf_is_connected": (c_int, c_void_p, POINTER(c_int)),
    "leaf_refusals": (c_int, c_void_p, _OUT),
    "leaf_dismiss": (c_int, c_void_p, c_uint64),
    "leaf_sync_begin": (c_int, c_void_p, c_uint64, _OUT),
    "leaf_download_begin": (c_int, *_KEY, c_char_p, c_uint64, _OUT),
    "leaf_job_wait": (c_int, c_void_p, c_uint),
    "leaf_job_progress": (c_int, c_void_p, POINTER(Progress)),
    "leaf_job_end": (None, c_void_p),
    "leaf_watch": (c_int, *_KEY, _OUT),
    "leaf_watch_change": (c_int, c_void_p, c_uint, _OUT, _OUT, POINTER(c_size_t), _OUT),
    "leaf_watch_end": (None, c_void_p),
}

ERRORS = {it.kind: it for it in vars(errors).values() if isinstance(it, type) and "kind" in vars(it) and issubclass(it, errors.LeafError)}


def _load() -> ctypes.CDLL:
    """Loads the library that the environment names, or that of the wheel, or that of the system."""
    bundled = os.path.join(os.path.dirname(__file__), SONAME)
    path = os.environ.get("MESHWORK_LEAF_LIBRARY") or (bundled if os.path.exists(bundled) else SONAME)

    try:
        library = ctypes.CDLL(path)
        for name, (result, *parameters) in SIGNATURES.items():
            function = getattr(library, f"meshwork_{name}")
            function.restype = result
            function.argtypes = parameters
    except (OSError, AttributeError) as error:
        remedy = "install the wheel for this platform, or set MESHWORK_LEAF_LIBRARY to a library of this release"
        raise ImportError(f"the C library of the leaf cannot be loaded ({error}): {remedy}") from None
    return library


c = _load()
is_exiting = threading.Event()
CLOSED_BY_EXIT = "the exit of the program has closed the leaf: use it before the exit, or call `atexit.register` after importing meshwork_leaf"


def check(result: int) -> bool:
    """Raises the failure of the last call in this thread. Returns False for `MESHWORK_NOTHING`."""
    if result in (OK, NOTHING):
        return result == OK

    kind = ERRORS.get(c.meshwork_error_kind(), errors.LeafError)
    if kind is errors.ClosedError and is_exiting.is_set():
        fail(kind(CLOSED_BY_EXIT))
    fail(kind(c.meshwork_error().decode(errors="replace")))


def fail(error: errors.LeafError) -> NoReturn:
    # The exit closes leaves that daemon threads still use. SystemExit ends these without a traceback.
    if is_exiting.is_set() and threading.current_thread().daemon:
        raise SystemExit
    raise error


def take(pointer: c_void_p, size: int = -1) -> bytes:
    """Copies and frees an answer. Without a size, the answer ends at its first zero."""
    try:
        return ctypes.string_at(pointer, size)
    finally:
        c.meshwork_free(pointer)


def text(value: str) -> bytes:
    if not isinstance(value, str):
        raise TypeError(f"expected str, not {type(value).__name__}")
    # C would silently use the part before the zero.
    if "\0" in value:
        raise errors.InvalidError(f"{value!r} contains a zero character")
    return value.encode()


def path_text(path: Path) -> bytes:
    return text(os.fsdecode(path))


def json_text(value: object) -> bytes:
    return _ENCODER.encode(value).encode()


def sized(value: Data) -> tuple[bytes, int]:
    if isinstance(value, str):
        value = value.encode()
    elif isinstance(value, (bytearray, memoryview)):
        value = bytes(value)
    elif not isinstance(value, bytes):
        raise TypeError(f"expected str or bytes, not {type(value).__name__}: convert the value, or use put_json")
    return value, len(value)


def integer(name: str, value: int, allowed: range) -> int:
    """Checks a number, because ctypes would silently drop its upper bits."""
    value = operator.index(value)
    if value not in allowed:
        raise errors.InvalidError(f"{name} must be between {allowed.start} and {allowed.stop - 1}, not {value}")
    return value


def milliseconds(seconds: float | None) -> int:
    """Converts a timeout. None and infinity become a century."""
    century = 100 * 365 * 86400
    if seconds is None:
        return century * 1000
    if not seconds >= 0:
        raise errors.InvalidError(f"a timeout must be None or at least 0 seconds, not {seconds}")
    return round(min(seconds, century) * 1000)


# `json.dumps` with options would build an encoder for each reading.
_ENCODER = json.JSONEncoder(ensure_ascii=False, allow_nan=False, separators=(",", ":"))
