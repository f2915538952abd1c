"""A node of a peer-to-peer data mesh inside your program.

    import meshwork

    with meshwork.open("data", "greenhouse") as node:
        node.counter_add("sensors/door-openings")
        node.put("sensors/door", "open")

Reads and writes work without a network. Written values are sent to the other nodes as soon as they
are reachable, and merged there. Keys have the form "namespace/name". Every call blocks until it is
done, while other threads run.

A node runs in the process that opened it. In a forked process (`multiprocessing` on Linux up to
Python 3.13, gunicorn with `--preload`, Celery), calls raise MeshworkError, and `stop` does not
affect the node. Open a node in each worker, in a folder of its own.

The module prints nothing. It sends its log to the loggers below `meshwork`, such as
`meshwork.node.driver`. For debug records, set the level of `meshwork` before you open the node.
"""

from os import PathLike
from typing import Any, Callable, Iterator, Optional, Union

class MeshworkError(RuntimeError):
    """The call was not carried out, or not as requested.

    The message contains the reason, and a possible solution. An invalid call raises ValueError.
    """

def open(folder: str, mesh: str, listen: Optional[str] = None, *, key: Optional[bytes] = None, nearby: bool = False) -> Node:
    """Starts the node in a folder. If there is none yet, creates one, which founds a mesh with this name.

    `listen` is the address and port for other nodes, such as "127.0.0.1:0". By default, it is that
    in the folder's settings. With `key`, 32 random bytes, the folder is encrypted. With `nearby`,
    the node finds members on the local network by multicast, until it stops.
    """

def join(folder: str, ticket: str, name: Optional[str] = None, listen: Optional[str] = None, *, key: Optional[bytes] = None, nearby: bool = False) -> Node:
    """Joins a mesh with a ticket from another node, and starts the new node. Later, `open` starts it.

    `name` is a name for people; by default that of the machine.
    """

class Node:
    """A running node. In a `with` statement, it stops at the end."""

    def invite(self, valid: float = 3600.0) -> str:
        """Creates a ticket that admits one node, and is valid for this number of seconds."""
    def put(self, key: str, value: Union[str, bytes]) -> None: ...
    def update(self, key: str, fields: dict[str, Any]) -> None:
        """Replaces some fields of a record, which is a JSON object. Concurrent updates of different fields merge."""
    def merge(self, key: str, patch: dict[str, Any]) -> None:
        """Like `update`, but inner dicts name inner fields, and None removes a field (RFC 7396)."""
    def get(self, key: str) -> Optional[bytes]: ...
    def delete(self, key: str) -> None:
        """Deletes a key of any type."""
    def put_file(self, key: str, path: Union[str, PathLike[str]]) -> None:
        """Writes a file of any size, with the content and the time of one on the disk."""
    def get_file(self, key: str, path: Union[str, PathLike[str]]) -> bool:
        """Copies a file to the disk. Other nodes send missing content. Returns False if there is no such file."""
    def delete_file(self, key: str) -> bool:
        """Deletes a file. Returns False if there is none."""
    def counter_add(self, key: str, amount: int = 1) -> None:
        """Adds to a counter. Concurrent additions on several nodes add up."""
    def counter_get(self, key: str) -> int: ...
    def set_add(self, key: str, element: Union[str, bytes]) -> None: ...
    def set_remove(self, key: str, element: Union[str, bytes]) -> None: ...
    def set_get(self, key: str) -> set[bytes]: ...
    def list_push(self, key: str, element: Union[str, bytes]) -> None:
        """Appends an element to a list."""
    def list_take(self, key: str) -> Optional[bytes]:
        """Removes and returns the first element.

        Two nodes may take the same element, and so may one node after a failure of its disk.
        """
    def list_get(self, key: str) -> list[bytes]: ...
    def custom(self, key: str, tag: int, merge: Callable[[Any, Any], Any]) -> CustomValue:
        """Opens a JSON value that `merge(a, b)` joins. The tag, from 0 to 65535, names its type.

        The function must be commutative, associative and idempotent. It may change its arguments.
        """
    def keys(self, prefix: str) -> list[str]:
        """Returns the whole keys with a prefix, such as "sensors/", in order.

        Keys that are only on unreachable nodes are left out."""
    def keep(self, prefix: str) -> None:
        """Mirrors the keys with a prefix, such as "shops/3/", on this node, also after a restart.

        The keys arrive in the background. Nodes that mirror the same keys sync them without their replicas.
        """
    def synced(self, timeout: float = 30.0) -> None:
        """Waits until every write on this node has reached a quorum of its replicas.

        Raises MeshworkError after `timeout` seconds; the writes are still delivered later."""
    def create_view(
        self,
        namespace: str,
        columns: dict[str, str] = ...,
        indexes: list[list[str]] = ...,
        search: list[str] = ...,
    ) -> None:
        """Mirrors a namespace on this node as an SQL table, with the same name.

        `columns` names fields of the values, such as {"due": "$.due"}, and `search` the columns with a
        full-text index.
        """
    def query(self, namespace: str, sql: str, *parameters: Union[str, int, float, None], typed: bool = False) -> list[dict[str, Any]]:
        """Returns the rows of a `SELECT`. Each question mark in it stands for a parameter.

        With `typed`, booleans, lists and objects in fields are returned as such."""
    def log_append(self, stream: str, value: Any) -> str:
        """Appends a value that `json` can write to a stream, such as "orders/7". Returns the id of the entry."""
    def log_read(self, stream: str, cursor: str = "start") -> dict[str, Any]:
        """Returns up to 200 `entries` of a stream, and the `cursor` behind them.

        Each entry has `id`, `at_ms`, `value`, and `late` if it belongs before one that an earlier call
        has returned. `more` says that further entries follow. `late_unknown` is the reason why late
        entries may be left out, and `missing` and `stale` report unreachable replicas.
        """
    def watch(self, prefix: str, timeout: Optional[float] = None) -> Watch:
        """Reports changes of the keys with a prefix, such as "sensors/", on any node."""
    def stop(self) -> None:
        """Delivers the waiting writes for up to 5 s, and stops the node. The log reports the rest."""
    def __enter__(self) -> Node: ...
    def __exit__(self, *why: object) -> None: ...

class CustomValue:
    """A JSON value with a merge function of the application.

    A stored payload that is not JSON, or for which the function raises, stays beside the result and
    causes a RuntimeWarning.
    """

    def merge(self, value: Any) -> None:
        """Merges a value with the stored payloads, and replaces them by the result."""
    def get(self) -> Any:
        """Returns the merge of the stored payloads, or None if there is none."""

class Watch(Iterator[Optional[str]]):
    """Iterates over the keys that change, until the node stops or no key has changed for `timeout` seconds.

    A key of None means that changes were missed: read the keys again.
    """

    def __next__(self) -> Optional[str]: ...
