"""Connects a merge function or a CRDT to `meshwork-laws`. See docs/merge-adapters.md of Meshwork."""

from __future__ import annotations

import base64
import contextlib
import copy
import ctypes
import dataclasses
import datetime
import enum
import gc
import hashlib
import inspect
import io
import json
import math
import os
import pickle
import random
import sys
import threading
import time
import traceback
import types
import uuid
from collections.abc import Iterable, Iterator, Mapping, Sequence, ValuesView
from collections.abc import Set as AbstractSet
from typing import IO, Any, Callable, NoReturn, TypeVar

T = TypeVar("T")
Line = dict[str, Any]


class Refused(Exception):
    """Ends a write, which must leave its replica unchanged."""


class Picker:
    """The source of all random values and times in an adapter. The kit shrinks and replays them."""

    def __init__(self, request: Line, send: Callable[[Line], None] = lambda _: None) -> None:
        self.request, self.send = request, send
        self.replica: _Int = request["replica"]
        """The number of the replica, from 0."""
        self.clock: _Int = request["clock"]
        """Milliseconds since 1970, which `time.time()` follows. They can stall and go back."""
        self.bounds: list[_Int] = []
        self.shown: list[str] = []
        self.operation = ""
        self.inputs: list[tuple[str, _Int | None]] = []
        """The tags and texts that were taken, with their places in `shown`."""
        self.expected: Line = {}
        self.conditions: list[Callable[[Any], Any]] = []
        self.draws = 0

    def int(self, bound: _Int) -> _Int:
        """Returns a number below `bound`. Refuses the write if there is none."""
        return self._show(self._index(bound))

    def between(self, least: _Int, most: _Int) -> _Int:
        """Returns a number from `least` to `most`, with both."""
        return self._show(least + self._index(most - least + 1))

    def of(self, values: Iterable[T]) -> T:
        """Returns one of these values. Refuses the write if there is none."""
        listed = sorted(values, key=repr) if isinstance(values, (set, frozenset)) else list(values)
        chosen, kept = listed[self._index(len(listed))], []
        # In `of([pick.tag(), pick.text()])`, only the chosen value is an argument of the operation.
        offered = [] if isinstance(values, str) else listed
        while self.inputs and self.inputs[-1][1] == len(self.shown) - 1 and any(self.shown[-1] in _shown(it) for it in offered):
            kind, _ = self.inputs.pop()
            if self.shown.pop() in _shown(chosen):
                kept.append((kind, None))
        self.inputs += kept
        return self._show(chosen)

    def tag(self) -> str:
        """Returns a unique value, which must stay until a write that saw it removes it."""
        self.inputs.append(("tag", len(self.shown)))
        return self._show(str(self.request["tag"]))

    def text(self) -> str:
        """Returns the text of this write, which is sometimes empty, long or not ASCII."""
        self.inputs.append(("text", len(self.shown)))
        return self._show(str(self.request["text"]))

    def name(self, name: str) -> None:
        """Names the step, in place of the values that were picked so far."""
        self.operation, self.shown = name, []
        self._announce()

    def expect(self, value: Any, at: str = "") -> None:
        """States the writer's read after this write, or its part at a JSON Pointer. A function tests the read like `check`."""
        if "seed" not in self.request:
            raise RuntimeError("`expect` needs a newer program: install meshwork-laws")
        if callable(value):
            self.conditions.append(value)
        else:
            self.expected[at] = _plain(value)

    def description(self) -> Line:
        """Returns the fields of an answer that describe the step."""
        return {"name": self.operation + (f"({', '.join(self.shown)})" if self.shown else ""), "bounds": self.bounds}

    def _announce(self) -> None:
        if self.request.get("announce"):
            self.send({"partial": True, **self.description()})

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
        self.shown.append(_shown(value))
        self._announce()
        return value


def _shown(value: Any) -> str:
    try:
        return json.dumps(value, ensure_ascii=False, sort_keys=True)
    except (TypeError, ValueError):
        return getattr(value, "__name__", type(value).__name__)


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
    """Answers `meshwork-laws check -- python3 FILE`."""
    if sys.stdin.isatty():
        sys.exit(f"run this file with: meshwork-laws check -- python3 {sys.argv[0]}")
    _Replicas(adapter).answer_lines(sys.stdin.buffer, sys.stdout)


def _find_program() -> str:
    """Returns the program of the wheel, or else a program on the PATH."""
    import shutil
    from importlib import metadata

    with contextlib.suppress(metadata.PackageNotFoundError):
        for file in metadata.files("meshwork-laws") or ():
            if file.stem == "meshwork-laws" and os.path.exists(str(file.locate())):
                return str(file.locate())
    beside = os.path.join(os.path.dirname(__file__), "bin")  # `pip install --target` uses this folder.
    return shutil.which("meshwork-laws", path=beside) or shutil.which("meshwork-laws") or "meshwork"


def check(adapter: Adapter | str | os.PathLike[str], replay: str | os.PathLike[str] | None = None, **limits: Any) -> str:
    """Checks an adapter inside a test, and returns the report. Limits: `seed`, `histories`, `time`, `timeout`.

    A file that calls `serve` gets its own process, so it may crash or hang.
    """
    # At the top, these imports would slow down the restart after each crash.
    import subprocess
    import tempfile

    __tracebackhide__ = True
    program = os.environ.get("MESHWORK_PROGRAM") or _find_program()
    replicas = _Replicas(adapter) if isinstance(adapter, Adapter) else None
    if "time" not in limits:
        limits.setdefault("histories", 2000)
    flags = [f"--{name}={value}" for name, value in limits.items()]
    command = [program, "laws", *(["replay", str(replay)] if replay else ["check", *flags])]
    command += ["--stdio"] if replicas else ["--", sys.executable, str(adapter)]
    with tempfile.TemporaryFile() as output:
        try:
            kit = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE if replicas else output, stderr=output, encoding="utf-8")
        except OSError as error:
            raise OSError(f"cannot start {program}: install meshwork-laws, or set MESHWORK_PROGRAM") from error
        # The report explains why the kit has stopped reading.
        with contextlib.suppress(BrokenPipeError), kit:
            if replicas and kit.stdin and kit.stdout:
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


@contextlib.contextmanager
def _controlled(running: Callable[[], Picker]) -> Iterator[None]:
    """Lets times, random bytes and UUIDs in this thread follow the kit, under whichever name they were imported."""

    def seconds() -> float:
        return running().clock / 1000

    def urandom(size: int) -> bytes:
        pick = running()
        pick.draws += 1
        return hashlib.shake_256(f"{_seed(pick)}/{pick.draws}".encode()).digest(size)

    def fake(real: Any, instead: Callable[..., Any]) -> Any:
        # Like a built-in function, a bound method takes no `self` when it is the attribute of a class.
        return types.MethodType(lambda it, *given, **named: (instead if threading.get_ident() == thread else it)(*given, **named), real)

    thread, moment = threading.get_ident(), datetime.datetime
    reals = types.SimpleNamespace(**vars(time))
    sources: dict[Any, Callable[..., Any]] = {
        time.time: seconds,
        time.time_ns: lambda: running().clock * 1_000_000,
        time.gmtime: lambda at=None: reals.gmtime(seconds() if at is None else at),
        time.localtime: lambda at=None: reals.localtime(seconds() if at is None else at),
        time.strftime: lambda form, at=None: reals.strftime(form, at or time.localtime()),
        moment.now: lambda tz=None: moment.fromtimestamp(seconds(), tz),
        moment.utcnow: lambda: moment.fromtimestamp(seconds(), datetime.timezone.utc).replace(tzinfo=None),
        os.urandom: urandom,
        uuid.uuid1: lambda *_, **__: uuid.UUID(bytes=urandom(16), version=1),
    }
    fakes = {real: fake(real, instead) for real, instead in sources.items()}

    def is_source(value: Any) -> bool:
        return type(value) in (types.BuiltinFunctionType, types.FunctionType) and value in fakes

    with contextlib.ExitStack() as undo:

        def replace(owner: Any, name: str, value: Any) -> None:
            undo.callback(setattr, owner, name, getattr(owner, name))
            setattr(owner, name, value)

        undo.callback(random.setstate, random.getstate())
        kinds = (types.CellType, types.ModuleType, type)
        for it in [it for it in gc.get_objects() if type(it) in kinds or (type(it) is types.FunctionType and it.__defaults__)]:
            # An empty cell has no content.
            with contextlib.suppress(ValueError):
                if type(it) in (types.ModuleType, type):
                    for name in [name for name, value in vars(it).items() if is_source(value)]:
                        replace(it, name, fakes[getattr(it, name)])
                elif type(it) is types.CellType and is_source(it.cell_contents):
                    replace(it, "cell_contents", fakes[it.cell_contents])
                elif type(it) is types.FunctionType and any(map(is_source, it.__defaults__ or ())):
                    replace(it, "__defaults__", tuple(fakes[one] if is_source(one) else one for one in it.__defaults__ or ()))
        if sys.implementation.name == "cpython" and "now" in vars(moment):
            # The class is immutable, and a subclass in its place would break `pickle` and `isinstance`.
            (methods,), names = gc.get_referents(vars(moment)), ("now", "utcnow")
            undo.callback(ctypes.pythonapi.PyType_Modified, ctypes.py_object(moment))
            undo.callback(methods.update, {it: methods[it] for it in names})
            methods.update({it: fakes[getattr(moment, it)] for it in names})
            ctypes.pythonapi.PyType_Modified(ctypes.py_object(moment))
        try:
            yield
        finally:
            # A module that was imported meanwhile keeps its replacements.
            thread = 0


def _seed(pick: Picker) -> Any:
    return pick.request.get("seed", f"{pick.replica}/{pick.clock}/{pick.request.get('tag')}")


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
        self.conditions: list[Callable[[Any], Any]] = []
        least = {"open": 2, "transact": 2, "receive": 2, "check": 1, "save": 1, "sync": 2, "combine": 1}
        self.calls = {name: _lenient(getattr(adapter, name), count) for name, count in least.items()}

    def answer_lines(self, lines: IO[Any], output: IO[str]) -> None:
        def send(line: Line) -> None:
            output.write(json.dumps(line) + "\n")
            output.flush()

        pick = Picker({"replica": 0, "clock": 0})
        with _controlled(lambda: pick):
            for line in lines:
                pick = Picker(json.loads(line), send)
                random.seed(_seed(pick))
                # The kit applies a write on records, and then opens the replica with the result.
                if self.adapter.delivery != "records":
                    self.conditions = pick.conditions
                answer = self.attempt(pick.request["do"], pick)
                if pick.request["do"] in ("open", "write", "receive", "sync") and "error" not in answer:
                    # The read saves a round trip. If it fails, the kit asks for it and reports the error.
                    answer.update(self.attempt("read", pick), error=None)
                self.conditions = pick.conditions
                # Release 0.2.0 sends no seed, and refuses these fields.
                if "seed" in pick.request and "tag" in pick.request:
                    answer.update(used=[it[0] for it in pick.inputs], expected=pick.expected)
                send({**answer, **pick.description()})

    def attempt(self, verb: str, pick: Picker) -> Line:
        try:
            return self.call(verb, pick)
        except (KeyboardInterrupt, SystemExit):
            raise
        except BaseException as error:  # noqa: BLE001 - A panic of a Rust extension is no `Exception`.
            if verb == "write" and (isinstance(error, Refused) or self.adapter.refuses(error)):
                return {}
            return {"error": _describe(error)}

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
        answer = {"value": _plain(read), "problem": _problem("`check`", AssertionError, self.calls["check"], read, replica)}
        for condition in self.conditions:
            if unmet := _problem("the function of `expect`", Exception, condition, read):
                return {**answer, "unmet": unmet}
        return answer


def _describe(error: BaseException, causes: int = 4) -> str:
    frames = [it for it in traceback.extract_tb(error.__traceback__) if it.filename != __file__]
    places = "".join(f"\n    at {it.name} ({it.filename}:{it.lineno})" for it in frames[:-4:-1])
    text = f"{type(error).__name__}: {error}{places}"

    cause = error.__cause__ if error.__suppress_context__ else error.__context__
    if type(error).__name__.endswith("ExceptionGroup"):
        # The number of its exceptions depends on the history, so the first one stands for all.
        cause = next(iter(getattr(error, "exceptions", ())), cause)

    if cause is not None and causes > 0:
        text += f"\nCaused by: {_describe(cause, causes - 1)}"
    return text


def _problem(name: str, failure: type[Exception], test: Callable[..., Any], *given: Any) -> str | None:
    try:
        result = test(*given)
    except failure as error:
        result = (str if isinstance(error, AssertionError) else repr)(error) or traceback.extract_tb(error.__traceback__)[-1].line or False
    return f"{name} returns False" if result is False else result if isinstance(result, str) and result else None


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
