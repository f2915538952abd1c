"""Connects a merge function or a CRDT to `meshwork laws`. See docs/merge-adapters.md of Meshwork."""

from __future__ import annotations

import base64
import contextlib
import copy
import dataclasses
import enum
import inspect
import io
import json
import math
import os
import pickle
import subprocess
import sys
import tempfile
import time
import traceback
from collections.abc import Iterable, Iterator, Mapping, Sequence, ValuesView
from collections.abc import Set as AbstractSet
from typing import IO, Any, Callable, NoReturn, TypeVar

T = TypeVar("T")
Line = dict[str, Any]


class Refused(Exception):
    """Ends a write, which must leave its replica unchanged."""


class Picker:
    """The source of all random values and times in an adapter. The kit shrinks and replays them."""

    def __init__(self, request: Line) -> None:
        self.request = request
        self.replica: _Int = request["replica"]
        """The number of the replica, from 0."""
        self.clock: _Int = request["clock"]
        """Milliseconds since 1970, which `time.time()` follows. They can stall and go back."""
        self.bounds: list[_Int] = []
        self.shown: list[str] = []
        self.operation = ""

    def int(self, bound: _Int) -> _Int:
        """Returns a number below `bound`. Refuses the write if there is none."""
        return self._show(self._index(bound))

    def of(self, values: Iterable[T]) -> T:
        """Returns one of these values. Refuses the write if there is none."""
        listed = sorted(values, key=repr) if isinstance(values, (set, frozenset)) else list(values)
        return self._show(listed[self._index(len(listed))])

    def tag(self) -> str:
        """Returns a unique value, which must stay until a write that saw it removes it."""
        return self._show(str(self.request["tag"]))

    def text(self) -> str:
        """Returns the text of this write, which is sometimes empty, long or not ASCII."""
        return self._show(str(self.request["text"]))

    def name(self, name: str) -> None:
        """Names the step, in place of the values that were picked so far."""
        self.operation, self.shown = name, []

    def refuse(self) -> NoReturn:
        """Ends the write by an exception. It must leave the replica unchanged."""
        raise Refused

    def _index(self, bound: _Int) -> _Int:
        if bound <= 0:
            self.refuse()
        unused: list[_Int] = self.request["choices"][len(self.bounds) :]
        self.bounds.append(min(bound, 2**32 - 1))
        return unused[0] % bound if unused else 0

    def _show(self, value: T) -> T:
        try:
            self.shown.append(json.dumps(value, ensure_ascii=False, sort_keys=True))
        except (TypeError, ValueError):
            self.shown.append(getattr(value, "__name__", type(value).__name__))
        return value


_Int = int


@dataclasses.dataclass
class Adapter:
    """A plain function has `initial` and `merge`. Live objects have `open`, `receive` and `read`."""

    writes: Mapping[str, Callable[[Any, Picker], Any]]
    initial: Any = None
    merge: Callable[..., Any] | None = None
    delivery: str = "any"
    without: Sequence[str] = ()
    open: Callable[[int, Any], Any] | None = None
    transact: Callable[..., Any] | None = None
    receive: Callable[..., Any] | None = None
    read: Callable[[Any], Any] = lambda state: state
    check: Callable[..., Any] | None = None
    save: Callable[..., Any] | None = None
    sync: Callable[..., Any] | None = None
    combine: Callable[..., Any] | None = None
    refuses: Callable[[BaseException], bool] = lambda _: False


class Transaction:
    """The changes of one write on Meshwork's records. Reads show the values from before it."""

    def __init__(self, values: Line) -> None:
        self.get = values.get
        self.values = values
        self.changes: list[Any] = []

    def keys(self, prefix: str = "") -> list[str]:
        return [key for key in self.values if key.startswith(prefix)]

    def put(self, key: str, value: Any) -> None:
        self.changes.append(["put", key, _plain(value)])

    def update(self, key: str, patch: Line) -> None:
        self.changes.append(["update", key, _plain(patch)])

    def add(self, key: str, amount: int) -> None:
        self.changes.append(["add", key, amount])

    def delete(self, key: str) -> None:
        self.changes.append(["delete", key, None])


def serve(adapter: Adapter) -> None:
    """Answers `meshwork laws check -- python3 FILE`."""
    if sys.stdin.isatty():
        sys.exit(f"run this file with: meshwork laws check -- python3 {sys.argv[0]}")
    _Replicas(adapter).answer_lines(sys.stdin.buffer, sys.stdout)


def check(adapter: Adapter, replay: str | os.PathLike[str] | None = None, **limits: Any) -> str:
    """Checks an adapter inside a test, and returns the report. Limits: `seed`, `histories`, `time`."""
    __tracebackhide__ = True
    replicas, program = _Replicas(adapter), os.environ.get("MESHWORK_PROGRAM", "meshwork")
    if "time" not in limits:
        limits.setdefault("histories", 2000)
    flags = [f"--{name}={value}" for name, value in limits.items()]
    command = [program, "laws", *(["replay", str(replay)] if replay else ["check", *flags]), "--stdio"]
    with tempfile.TemporaryFile() as output:
        try:
            kit = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=output, encoding="utf-8")
        except OSError as error:
            raise OSError(f"cannot start {program}: install it, or set MESHWORK_PROGRAM") from error
        # The report explains why the kit has stopped reading.
        with contextlib.suppress(BrokenPipeError), kit:
            assert kit.stdin and kit.stdout
            replicas.answer_lines(kit.stdout, kit.stdin)
        output.seek(0)
        report = output.read().decode()
    if kit.returncode != 0:
        raise AssertionError(f"\n{report}")
    return report


def _with_states(adapter: Adapter, merge: Callable[..., Any]) -> Adapter:
    """A replica and a message are lists with one state."""
    is_three_way = adapter.delivery == "three-way" or (adapter.delivery != "state" and _arity(merge, 2) == 3)
    initial = _lenient(adapter.initial if callable(adapter.initial) else lambda: copy.deepcopy(adapter.initial), 0)
    invariant = _lenient(adapter.check, 1)

    def combine(states: list[list[Any]]) -> list[Any]:
        merged = merge(*(it[0] for it in states))
        return [merged] if any(_is_state(merged, it[0]) for it in states) else states[-2]

    def receive(replica: list[Any], other: list[Any]) -> None:
        replica[:] = other if is_three_way else combine([replica, other])

    def transact(replica: list[Any], edit: Callable[[Any], Any]) -> list[Any]:
        before, result = _plain(replica), edit(replica[0])
        # An edit in place often returns a part of the state, also if it changes nothing.
        is_part = isinstance(replica[0], dict) and any(it is result for it in replica[0].values())
        if result is not None and _is_state(result, replica[0]) and not is_part and _plain(replica) == before:
            replica[0] = result
        return replica

    return dataclasses.replace(
        adapter,
        delivery="three-way" if is_three_way else "state",
        open=lambda number, saved: saved or [initial(number)],
        read=lambda replica: adapter.read(replica[0]),
        check=lambda value, replica: invariant(value, replica[0]),
        save=lambda replica: replica,
        transact=transact,
        receive=receive,
        combine=combine,
    )


def _is_state(result: Any, state: Any) -> bool:
    """Tells a new state from the result of a change in place."""
    scalars = (str, int, float, type(None))
    return isinstance(state, scalars) or not isinstance(result, scalars)


def _change_records(values: Line, edit: Callable[[Transaction], Any]) -> list[Any]:
    transaction = Transaction(values)
    edit(transaction)
    return transaction.changes


def _arity(function: Callable[..., Any], least: int) -> int:
    try:
        parameters = inspect.signature(function).parameters.values()
    except ValueError:
        return least
    return max(least, sum(it.default is it.empty and it.kind <= it.POSITIONAL_OR_KEYWORD for it in parameters))


def _lenient(function: Callable[..., Any] | None, least: int) -> Callable[..., Any]:
    """Lets a function omit its last parameter."""
    count = _arity(function, least) if function else 0
    return lambda *given: function(*given[:count]) if function else None


class _Replicas:
    def __init__(self, adapter: Adapter) -> None:
        if adapter.merge:
            adapter = _with_states(adapter, adapter.merge)
        elif adapter.delivery == "records":
            adapter = dataclasses.replace(adapter, open=lambda _, values: values, transact=_change_records)
        elif not adapter.open:
            raise TypeError("the adapter needs `merge` or `open`")
        self.adapter = adapter
        self.replicas: dict[int, Any] = {}
        least = {"open": 2, "transact": 2, "receive": 2, "check": 1, "save": 1, "sync": 2, "combine": 1}
        self.calls = {name: _lenient(getattr(adapter, name), count) for name, count in least.items()}

    def answer_lines(self, lines: IO[Any], output: IO[str]) -> None:
        real = time.time, time.time_ns
        pick = Picker({"replica": 0, "clock": 0})
        time.time, time.time_ns = lambda: pick.clock / 1000, lambda: pick.clock * 1_000_000
        try:
            for line in lines:
                pick = Picker(json.loads(line))
                answer = self.attempt(pick.request["do"], pick)
                if pick.request["do"] in ("open", "write", "receive", "sync") and "error" not in answer:
                    # The read saves a round trip. If it fails, the kit asks for it and reports the error.
                    answer.update(self.attempt("read", pick), error=None)
                name = pick.operation + (f"({', '.join(pick.shown)})" if pick.shown else "")
                output.write(json.dumps({**answer, "name": name, "bounds": pick.bounds}) + "\n")
                output.flush()
        finally:
            time.time, time.time_ns = real

    def attempt(self, verb: str, pick: Picker) -> Line:
        try:
            return self.call(verb, pick)
        except (KeyboardInterrupt, SystemExit):
            raise
        except BaseException as error:  # noqa: BLE001 - A panic of a Rust extension is no `Exception`.
            if verb == "write" and (isinstance(error, Refused) or self.adapter.refuses(error)):
                return {}
            frames = [it for it in traceback.extract_tb(error.__traceback__) if it.filename != __file__]
            places = "".join(f"\n    at {it.name} ({it.filename}:{it.lineno})" for it in frames[:-4:-1])
            return {"error": f"{type(error).__name__}: {error}{places}"}

    def call(self, verb: str, pick: Picker) -> Line:
        adapter, request, replica = self.adapter, pick.request, self.replicas.get(pick.replica)
        if verb == "hello":
            can = [it for it in ("receive", "save", "sync", "combine") if getattr(adapter, it)]
            return {"can": can, "delivery": adapter.delivery, "without": adapter.without}
        if verb == "write":
            return {"message": self.write(replica, pick)}
        if verb == "read":
            return self.read(replica)
        if verb == "save":
            return {"saved": _encode(self.calls[verb](replica, pick))}
        if verb == "combine":
            return {"message": _encode(self.calls[verb](_decode(request["messages"]), pick))}
        if verb == "open":
            self.replicas[pick.replica] = self.calls[verb](pick.replica, _decode(request.get("saved")))
        elif verb == "receive":
            self.calls[verb](replica, _decode(request["message"]), pick)
        else:
            self.calls[verb](replica, self.replicas[request["from"]], pick)
        return {}

    def write(self, replica: Any, pick: Picker) -> Any:
        name = pick.of(self.adapter.writes)
        pick.name(name)

        def edit(target: Any) -> Any:
            return self.adapter.writes[name](target, pick)

        message = self.calls["transact"](replica, edit, pick) if self.adapter.transact else edit(replica)
        return _encode(message) if self.adapter.receive or self.adapter.delivery == "records" else True

    def read(self, replica: Any) -> Line:
        read = self.adapter.read(replica)
        value = _plain(read)
        try:
            result = self.calls["check"](read, replica)
        except AssertionError as error:
            result = str(error) or traceback.extract_tb(error.__traceback__)[-1].line or False
        problem = "`check` returns False" if result is False else result if isinstance(result, str) else None
        return {"value": value, "problem": problem or None}


def _plain(value: Any) -> Any:
    """Returns a read as JSON, in which sets have no order."""
    if value is None or isinstance(value, (str, int)) or (isinstance(value, float) and math.isfinite(value)):
        return value
    if isinstance(value, Mapping):
        return {key if isinstance(key, str) else json.dumps(_plain(key)): _plain(it) for key, it in value.items()}
    if isinstance(value, AbstractSet):
        return sorted(map(_plain, value), key=lambda it: json.dumps(it, sort_keys=True))
    if isinstance(value, (Sequence, Iterator, ValuesView)):
        return [_plain(it) for it in value]
    if dataclasses.is_dataclass(value):
        return {it.name: _plain(getattr(value, it.name)) for it in dataclasses.fields(value)}
    if hasattr(value, "__slots__") and repr(value) == object.__repr__(value):
        return {name: _plain(getattr(value, name, None)) for name in value.__slots__}
    return _plain(vars(value)) if hasattr(value, "__dict__") and not isinstance(value, enum.Enum) else repr(value)


_LOCALS: dict[str, Any] = {}


class _Pickler(pickle.Pickler):
    """Names lambdas and local classes, which have no path to import them by."""

    def persistent_id(self, value: Any) -> str | None:
        if not (inspect.isclass(value) or inspect.isfunction(value)) or "<" not in value.__qualname__:
            return None
        name = f"{value.__qualname__}:{hash(getattr(value, '__code__', 0))}"
        _LOCALS[name] = value
        return name


class _Unpickler(pickle.Unpickler):
    def persistent_load(self, name: str) -> Any:
        return _LOCALS[name]


def _encode(value: Any) -> Any:
    """Returns a message as JSON. Other types become `{"$": type, "value": …}`."""
    if value is None or type(value) in (str, int, bool) or (type(value) is float and math.isfinite(value)):
        return value
    if type(value) is list:
        return [_encode(it) for it in value]
    if type(value) is dict and all(type(key) is str and key != "$" for key in value):
        return {key: _encode(it) for key, it in value.items()}
    if type(value) is bytes:
        return {"$": "bytes", "value": base64.b64encode(value).decode()}
    # Only adapters read these pickles. Replay files contain no messages.
    pickled = io.BytesIO()
    _Pickler(pickled).dump(value)
    return {"$": "pickle", "value": base64.b64encode(pickled.getvalue()).decode()}


def _decode(value: Any) -> Any:
    if isinstance(value, list):
        return [_decode(it) for it in value]
    if not isinstance(value, dict):
        return value
    if "$" not in value:
        return {key: _decode(it) for key, it in value.items()}
    data = base64.b64decode(value["value"])
    return _Unpickler(io.BytesIO(data)).load() if value["$"] == "pickle" else data
