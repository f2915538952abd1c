"""The plain data that a leaf returns."""

from __future__ import annotations

import json
from dataclasses import dataclass, fields
from typing import Any, TypeVar

from .errors import JsonError

Report = TypeVar("Report", "Refusal", "Status", "Upload")


@dataclass(frozen=True)
class Change:
    """The present state of a key that a watch reports."""

    key: str
    value: bytes | None
    """As from `Keys.get`. It is None after a deletion, and for a value of another kind."""
    values: list[dict[str, Any]]
    """As from `Keys.values`. It is empty after a deletion."""

    def json(self) -> Any:
        """Returns the value as `Keys.get_json` does."""
        return parse_value(self.key, self.value)


@dataclass(frozen=True)
class Download:
    """A file that has arrived, and was verified."""

    size: int
    hash: bytes
    """The BLAKE3 hash of the file."""
    is_new: bool
    """False if the path had this content already."""


@dataclass(frozen=True)
class Refusal:
    """A change that a member has refused, and that the leaf has rolled back."""

    number: int
    """The result of the write, and the argument of `Leaf.dismiss`."""
    key: str
    reason: str
    code: str
    """The reason for programs, such as "not_allowed"."""
    is_uncertain: bool
    """True if an earlier attempt may have taken effect."""
    transaction: int | None
    """A number that the changes of one transaction share. Make these again only together."""
    operations: list[dict[str, Any]]
    """As for `Keys.apply`."""
    violation: dict[str, Any] | None
    """The `field`, `rule` and `message` if the change breaks a schema."""


@dataclass(frozen=True)
class Status:
    """The state of the sync."""

    member: str | None
    """The address of the connected member."""
    is_current: bool
    """True if the leaf has all changes that its member has reported."""
    problem: str | None
    """The reason why the leaf cannot write to its disk, or is not connected."""
    waiting: int
    """The number of changes that no member has confirmed."""
    held: int
    """The number of changes that a member has, but no majority of the replicas."""
    refused: int
    blocked: str | None
    """The quota for which changes wait."""
    oversized: list[str]
    """The keys that are not up to date, because the leaf lacks more than 1 MiB of them."""
    readings_waiting: int
    readings_held: int
    readings_dropped: int
    refused_logs: list[str]
    uploads_waiting: int
    near_limits: list[str]
    """The limits that the leaf is near, such as "queue" or "disk"."""
    damaged: str | None
    """The path of a copy of the store, if the store was found damaged."""
    cloned_from: str | None
    """The previous id, if a member has found that the store is a clone."""


@dataclass(frozen=True)
class Upload:
    """A file that waits on the device."""

    key: str
    bytes: int
    sent_bytes: int
    """The part that a member has. After a start, it is 0 until a member has answered."""
    is_held: bool
    """True if a member has the whole file, and has yet to pass it on."""
    refusal: str | None
    """The reason why the mesh does not accept the file. The leaf keeps trying."""
    refusal_code: str | None
    """The same reason for programs."""


def from_fields(kind: type[Report], found: dict[str, Any]) -> Report:
    """Ignores the fields that a later release of the library adds."""
    return kind(**{it.name: found[it.name] for it in fields(kind)})


def parse_value(key: str, value: bytes | None) -> Any:
    try:
        return None if value is None else json.loads(value)
    except ValueError as error:
        raise JsonError(f"the value of {key} is not JSON ({error}): read it as bytes") from None
