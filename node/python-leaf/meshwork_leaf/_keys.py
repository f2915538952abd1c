"""Reads and writes of keys, which a leaf, a view and a transaction share."""

from __future__ import annotations

import json
from collections.abc import Mapping, Sequence
from ctypes import c_int, c_int64, c_size_t, c_uint64, c_void_p, string_at
from typing import Any, Callable

from ._library import Data, Each, c, check, integer, json_text, sized, take, text
from ._process import Handle, run_with_callbacks
from ._reports import parse_value
from ._watch import Watch

AMOUNTS = range(-(2**63), 2**63)
TAGS = range(2**16)


class Keys:
    """The keys of a leaf, or a view of some of them.

    Each write of a key returns its number, by which `Leaf.refused` names it. In a transaction, the
    number is 0. A text is stored as UTF-8.
    """

    def __init__(self, handle: Handle) -> None:
        """Use `meshwork_leaf.open`, `Leaf.own` or `Keys.map`."""
        self._handle = handle

    def put(self, key: str, value: Data) -> int:
        """Stores a text or bytes."""
        return self._write(c.meshwork_leaf_put, key, *sized(value))

    def get(self, key: str) -> bytes | None:
        """Returns the latest value, or None."""
        return self._read_bytes(c.meshwork_leaf_get, key)

    def put_json(self, key: str, value: object) -> int:
        """Stores a value as JSON, as `put` does in Rust."""
        return self.put(key, json_text(value))

    def get_json(self, key: str) -> Any:
        """Returns the latest value, parsed as JSON, or None."""
        return parse_value(key, self.get(key))

    def siblings(self, key: str) -> list[bytes]:
        """Returns all values that were written concurrently."""
        return self._collect(c.meshwork_leaf_siblings, key)

    def update(self, key: str, fields: Mapping[str, object]) -> int:
        """Replaces some fields of a record. Concurrent updates of different fields merge."""
        return self._write(c.meshwork_leaf_update, key, json_text(dict(fields)))

    def merge(self, key: str, patch: Mapping[str, object]) -> int:
        """Like `update`, but inner dicts name inner fields, and None removes a field (RFC 7396)."""
        return self._write(c.meshwork_leaf_merge, key, json_text(dict(patch)))

    def delete(self, key: str) -> int:
        """Deletes a key of any kind."""
        return self._write(c.meshwork_leaf_delete, key)

    def counter_add(self, key: str, amount: int = 1) -> int:
        """Adds to a counter. Concurrent additions add up."""
        return self._write(c.meshwork_leaf_counter_add, key, integer("amount", amount, AMOUNTS))

    def counter_get(self, key: str) -> int:
        """Returns the sum, which is 0 for a missing counter."""
        total = c_int64()
        self._call(c.meshwork_leaf_counter_get, text(key), total)
        return total.value

    def set_add(self, key: str, element: Data) -> int:
        """Adds an element to a set. This wins over a concurrent removal."""
        return self._write(c.meshwork_leaf_set_add, key, *sized(element))

    def set_remove(self, key: str, element: Data) -> int:
        """Removes an element from a set."""
        return self._write(c.meshwork_leaf_set_remove, key, *sized(element))

    def set_get(self, key: str) -> set[bytes]:
        """Returns the elements of a set."""
        return set(self._collect(c.meshwork_leaf_set_each, key))

    def list_push(self, key: str, element: Data) -> int:
        """Appends an element to a list. Use `append` for long series."""
        return self._write(c.meshwork_leaf_list_push, key, *sized(element))

    def list_get(self, key: str) -> list[bytes]:
        """Returns the elements of a list."""
        return self._collect(c.meshwork_leaf_list_each, key)

    def list_length(self, key: str) -> int:
        """Returns the number of elements in a list, without copying them."""
        length = c_size_t()
        self._call(c.meshwork_leaf_list_length, text(key), length)
        return length.value

    def flag_set(self, key: str, is_on: bool) -> int:
        """Switches a flag. Turning it on wins over turning it off at the same time."""
        return self._write(c.meshwork_leaf_flag_set, key, bool(is_on))

    def flag_get(self, key: str) -> bool:
        """Returns the state of a flag, which is False for a missing flag."""
        is_on = c_int()
        self._call(c.meshwork_leaf_flag_get, text(key), is_on)
        return bool(is_on.value)

    def custom_merge(self, key: str, tag: int, payload: Data) -> int:
        """Merges a payload into a custom value. The option `merges` has the function for the tag."""
        return run_with_callbacks(lambda: self._write(c.meshwork_leaf_custom_merge, key, integer("tag", tag, TAGS), *sized(payload)))

    def custom_get(self, key: str, tag: int) -> bytes | None:
        """Returns the merged payload, or None without a payload or a merge function."""
        return run_with_callbacks(lambda: self._read_bytes(c.meshwork_leaf_custom_get, key, integer("tag", tag, TAGS)))

    def apply(self, key: str, operations: Sequence[Mapping[str, object]]) -> int:
        """Applies operations of the HTTP API, such as `[{"op": "max", "number": 7}]`: all or none."""
        return self._write(c.meshwork_leaf_apply, key, json_text([dict(it) for it in operations]))

    def values(self, key: str) -> list[dict[str, Any]]:
        """Reads a key of any kind, such as `[{"kind": "max", "value": 7}]`.

        The list has several values after concurrent writes of different kinds.
        """
        found: list[dict[str, Any]] = json.loads(self._read_text(c.meshwork_leaf_values, text(key)))
        return found

    def keys(self, prefix: str = "") -> list[str]:
        """Returns the keys with a prefix, in order."""
        return [it.decode() for it in self._collect(c.meshwork_leaf_keys, prefix)]

    def map(self, key: str) -> Keys:
        """Returns a view whose keys are the fields of a map. They merge one by one."""
        return Keys(self._derive(c.meshwork_leaf_map, c.meshwork_leaf_close, text(key)))

    def watch(self, prefix: str = "", timeout: float | None = None) -> Watch:
        """Reports the present keys with a prefix, and then each change, local or remote.

        The iteration ends after `timeout` seconds without a change. `async for` works, too.
        """
        return Watch(self._derive(c.meshwork_leaf_watch, c.meshwork_leaf_watch_end, text(prefix)), timeout)

    def append(self, log: str, reading: object) -> None:
        """Appends a reading, as JSON, to a log. It waits on the disk until the mesh has confirmed it."""
        self._call(c.meshwork_leaf_append, text(log), json_text(reading))

    def log_waiting(self, log: str) -> int:
        """Returns the number of readings in a log that no member has confirmed."""
        readings = c_uint64()
        self._call(c.meshwork_leaf_log_waiting, text(log), readings)
        return readings.value

    def move_log(self, log: str, to: str) -> None:
        """Sends the waiting readings of a log to another log, as after the device was renamed."""
        self._call(c.meshwork_leaf_move_log, text(log), text(to))

    def discard(self, log: str) -> None:
        """Drops the waiting readings of a log."""
        self._call(c.meshwork_leaf_discard, text(log))

    def _call(self, function: Callable[..., int], *arguments: object) -> bool:
        return check(function(self._handle, *arguments))

    def _write(self, function: Callable[..., int], key: str, *arguments: object) -> int:
        self._call(function, text(key), *arguments)
        return int(c.meshwork_leaf_change_number())

    def _read_text(self, function: Callable[..., int], *arguments: object) -> str:
        answer = c_void_p()
        self._call(function, *arguments, answer)
        return take(answer).decode()

    def _read_bytes(self, function: Callable[..., int], key: str, *arguments: object) -> bytes | None:
        value = c_void_p()
        size = c_size_t()
        is_found = self._call(function, text(key), *arguments, value, size)
        return take(value, size.value) if is_found else None

    def _collect(self, function: Callable[..., int], key: str) -> list[bytes]:
        found: list[bytes] = []
        each = Each(lambda _context, element, size: found.append(string_at(element, size)))
        run_with_callbacks(lambda: self._call(function, text(key), each, None))
        return found

    def _derive(self, function: Callable[..., int], free: Callable[..., object], *arguments: object) -> Handle:
        """Creates a view or a watch, which keeps its leaf open."""
        pointer = c_void_p()
        self._call(function, *arguments, pointer)
        return Handle(pointer, free, needs=self._handle)
