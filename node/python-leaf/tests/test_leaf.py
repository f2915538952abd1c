"""Tests the Python leaf against a real member. `node/c/tests/python_leaf.rs` runs this file.

MESHWORK names the program, and MESHWORK_LEAF_LIBRARY the C library.
"""

from __future__ import annotations

import asyncio
import gc
import logging
import os
import pickle
import queue
import re
import signal
import socket
import subprocess
import sys
import tempfile
import textwrap
import threading
import time
import unittest
import warnings
from collections.abc import Callable
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path
from typing import Any

import meshwork_leaf as ml
from member import PATIENCE_S, Member, until
from meshwork_leaf import _library

ROOT = Path(__file__).resolve().parents[3]
RIGHTS = ["--write", "fleet/{id}/", "--write", "shared/", "--read", "config/", "--append", "readings/{id}/"]

resources = ExitStack()
member: Member
ticket: str
# The address of a port that accepts connections, and never answers.
silent: str


def setUpModule() -> None:
    global member, ticket, silent
    folder = Path(resources.enter_context(tempfile.TemporaryDirectory()))
    member = resources.enter_context(Member(os.environ["MESHWORK"], folder / "member"))
    ticket = member.invite(*RIGHTS)

    server = resources.enter_context(socket.create_server(("127.0.0.1", 0)))
    silent = f"127.0.0.1:{server.getsockname()[1]}"


def tearDownModule() -> None:
    resources.close()


class Case(unittest.TestCase):
    def setUp(self) -> None:
        folder = tempfile.TemporaryDirectory()
        self.addCleanup(folder.cleanup)
        self.folder = Path(folder.name)
        warnings.simplefilter("ignore", ml.UnsentWarning)

    def open(self, name: str = "leaf", **options: Any) -> ml.Leaf:
        leaf = ml.open(self.folder / name, **{"ticket": ticket, **options})
        self.addCleanup(leaf.close, 0)
        return leaf

    def offline(self, name: str = "leaf", **options: Any) -> ml.Leaf:
        return self.open(name, addresses=[silent], **options)

    def unreachable(self, name: str = "leaf", **options: Any) -> ml.Leaf:
        """Opens a leaf whose attempts fail at once, so that its `close` does not wait."""
        return self.open(name, addresses=["127.0.0.1:0"], **options)

    def program(self, code: str) -> str:
        """Runs a program with `folder`, `ticket` and `silent`, which must end well and print no error."""
        head = "import os, sys, threading, time\nimport meshwork_leaf as ml\nfolder, ticket, silent = sys.argv[1:]\n"
        command = [sys.executable, "-W", "ignore::DeprecationWarning", "-c", head + textwrap.dedent(code)]
        ran = subprocess.run([*command, self.folder / "leaf", ticket, silent], capture_output=True, text=True, timeout=PATIENCE_S, check=False)
        self.assertEqual((ran.returncode, ran.stderr), (0, ""), ran.stderr)
        return ran.stdout


class Header(unittest.TestCase):
    text = "".join((ROOT / "node/c/include" / it).read_text("utf-8") for it in ("meshwork.h", "meshwork_leaf.h"))

    def test_each_function_is_bound_with_all_parameters(self) -> None:
        declared = dict(re.findall(r"(?m)^\w[\w *]*?meshwork_(\w+)\((.*)\);", self.text))
        for name, (_result, *parameters) in _library.SIGNATURES.items():
            listed = re.sub(r"\([^()]*\)", "", declared[name])
            self.assertEqual(len(parameters), 0 if listed == "void" else listed.count(",") + 1, name)

        # Other functions have these results, too.
        replaced = "open open_encrypted open_with shutdown label status sync download refused refused_logs transaction_of upload_progress watch_next"
        unbound = {it.removeprefix("leaf_") for it in declared if it.startswith("leaf_") and it not in _library.SIGNATURES}
        self.assertEqual(unbound, set(replaced.split(" ")))

    def test_each_kind_of_error_has_an_exported_exception(self) -> None:
        kinds = {int(it) for it in re.findall(r"#define MESHWORK_ERROR_\w+ (\d+)", self.text)}
        self.assertEqual(kinds, set(_library.ERRORS))
        self.assertLessEqual({it.__name__ for it in _library.ERRORS.values()}, set(ml.__all__))

    def test_the_options_have_the_order_of_the_header(self) -> None:
        fields = self.text.split("} meshwork_leaf_config;")[0].split("typedef struct {")[-1]
        self.assertEqual(re.findall(r"(?m)^ +[\w *]*?(\w+);", fields), [it[0] for it in _library.Config._fields_])


class Values(Case):
    def test_each_kind_of_value_reaches_another_leaf(self) -> None:
        writer = self.open("writer")
        writer.put("shared/kinds/bytes", b"\0\xff")
        writer.put("shared/kinds/empty", "")
        writer.put_json("shared/kinds/json", {"grüße": [1, None]})
        writer.update("shared/kinds/record", {"a": 1, "b": {"c": 2}})
        writer.merge("shared/kinds/record", {"a": None, "b": {"d": 3}})
        writer.counter_add("shared/kinds/counter", -(2**40))
        writer.flag_set("shared/kinds/flag", True)
        writer.map("shared/kinds/map").counter_add("visits")
        writer.apply("shared/kinds/max", [{"op": "max", "number": 7}])
        for element in ("a", b"\0b", "c"):
            writer.set_add("shared/kinds/set", element)
            writer.list_push("shared/kinds/list", element)
        writer.set_remove("shared/kinds/set", "c")
        writer.sync()

        reader = self.open("reader")
        reader.sync()
        self.assertEqual(reader.get("shared/kinds/bytes"), b"\0\xff")
        self.assertEqual(reader.get("shared/kinds/empty"), b"")
        self.assertIsNone(reader.get("shared/kinds/missing"))
        self.assertEqual(reader.get_json("shared/kinds/json"), {"grüße": [1, None]})
        self.assertEqual(reader.get_json("shared/kinds/record"), {"b": {"c": 2, "d": 3}})
        self.assertEqual(reader.counter_get("shared/kinds/counter"), -(2**40))
        self.assertIs(reader.flag_get("shared/kinds/flag"), True)
        self.assertEqual(reader.map("shared/kinds/map").counter_get("visits"), 1)
        self.assertEqual(reader.values("shared/kinds/max"), [{"kind": "max", "value": 7}])
        self.assertEqual(reader.set_get("shared/kinds/set"), {b"a", b"\0b"})
        self.assertEqual(reader.list_get("shared/kinds/list"), [b"a", b"\0b", b"c"])
        self.assertEqual(reader.list_length("shared/kinds/list"), 3)

        reader.delete("shared/kinds/max")
        self.assertEqual(reader.keys("shared/kinds/m"), ["shared/kinds/map"])

    def test_own_keys_and_readings_wait_for_the_next_start(self) -> None:
        with self.unreachable(device="door-17") as leaf:
            leaf.own().put("state", "open")
            for log in ("air", "old", "wrong"):
                leaf.append(f"readings/{{id}}/{log}", {"from": log})
            leaf.move_log("readings/{id}/old", "readings/{id}/new")
            leaf.discard("readings/{id}/wrong")

            self.assertEqual(leaf.log_waiting("readings/{id}/air"), 1)
            self.assertEqual((leaf.status().waiting, leaf.status().readings_dropped), (1, 1))
            self.assertFalse(leaf.is_connected())
            self.assertRaises(TimeoutError, leaf.sync, 0.01)

        leaf = self.open(ticket=None, device="door-17")
        leaf.sync()
        self.assertTrue(leaf.is_connected())
        self.assertEqual(member.run("get", f"fleet/{leaf.id}/state"), "open")
        self.assertEqual(member.readings(f"readings/{leaf.id}/new"), [{"from": "old"}])
        self.assertRegex(leaf.replica, "^[0-9a-f]{16}$")

    def test_concurrent_writes_have_siblings_or_use_the_merge_function(self) -> None:
        for name in ("a", "b"):
            with self.unreachable(name) as leaf:
                leaf.put("shared/concurrent", name)
                leaf.custom_merge("shared/custom", 7, name)

        for name in ("a", "b"):
            leaf = self.open(name, merges={7: lambda mine, theirs: bytes(sorted({*mine, *theirs}))})
            gc.collect()
            leaf.sync()
        self.assertEqual(sorted(leaf.siblings("shared/concurrent")), [b"a", b"b"])
        self.assertEqual(leaf.custom_get("shared/custom", 7), b"ab")

    def test_labels_and_refusals_come_from_the_member(self) -> None:
        own_ticket = member.invite("--write", "named/{name}/")
        with self.open(ticket=own_ticket, device="till-7") as leaf:
            leaf.sync()
            member.run("leaves", "set", "till-7", "group=south")
            until("the label arrives", lambda: leaf.labels().get("group") == "south")
        with self.unreachable(ticket=None, device="till-7") as leaf:
            number = leaf.counter_add("named/{name}/sales", 3)

        member.run("leaves", "limit", own_ticket, "--read", "named/{name}/")
        leaf = self.open(ticket=None, device="till-7")
        self.assertRaises(ml.RefusedError, leaf.sync)
        [refusal] = leaf.refused()
        self.assertEqual((refusal.number, refusal.key, refusal.code), (number, "named/till-7/sales", "not_allowed"))
        self.assertEqual(refusal.operations, [{"op": "add", "amount": 3}])

        leaf.dismiss(number)
        leaf.sync()
        member.run("leaves", "revoke", "till-7", "--yes")
        self.assertRaises(ml.DeniedError, until, "the leaf is denied", leaf.sync)


class Failures(Case):
    def test_wrong_calls_raise_their_exception_and_write_nothing(self) -> None:
        leaf = self.offline()
        leaf.put("shared/text", "no JSON")
        calls: list[tuple[type[Exception], Callable[[], object]]] = [
            (ml.InvalidKeyError, lambda: leaf.put("no-namespace", "")),
            (ml.NotAllowedError, lambda: leaf.put("config/a", "")),
            (ml.TooLargeError, lambda: leaf.put("shared/a", bytes(300_000))),
            (ml.ReadingTooLargeError, lambda: leaf.append("readings/{id}/a", "x" * 70_000)),
            (ml.ApplyError, lambda: leaf.counter_add("shared/text")),
            (ml.ApplyError, lambda: leaf.set_get("shared/text")),
            (ml.JsonError, lambda: leaf.get_json("shared/text")),
            (ml.InvalidError, lambda: leaf.put("shared/a\0b", "")),
            (ml.InvalidError, lambda: leaf.counter_add("shared/a", 2**63)),
            (ml.InvalidError, lambda: leaf.custom_merge("shared/a", 2**16, "")),
            (ml.InvalidError, lambda: leaf.sync(-1)),
            (ValueError, lambda: leaf.append("readings/{id}/a", float("nan"))),
            (TypeError, lambda: leaf.put("shared/a", 5)),  # type: ignore[arg-type]
            (TypeError, lambda: pickle.dumps(leaf)),
            (ml.InUseError, self.offline),
            (ml.TicketError, lambda: self.open("other", ticket=ticket[:20])),
            (ml.NotJoinedError, lambda: self.open("other", ticket=None)),
            (ml.ProxyError, lambda: self.open("other", proxy="ftp://")),
            (ml.InvalidError, lambda: self.open("other", key=b"short")),
        ]
        for number, (expected, call) in enumerate(calls):
            with self.subTest(number=number):
                self.assertRaises(expected, call)
        self.assertEqual(leaf.keys("shared/"), ["shared/text"])

    def test_an_encrypted_leaf_needs_its_key(self) -> None:
        # A zero in the key must not end it.
        with self.unreachable(key=bytes(31) + b"1") as leaf:
            leaf.put("shared/secret", "1")
        self.assertRaises(ml.WrongKeyError, self.offline, key=bytes(31) + b"2")
        self.assertEqual(self.offline(key=bytes(31) + b"1").get("shared/secret"), b"1")

    def test_each_limit_has_its_refusal(self) -> None:
        leaf = self.offline(queue_bytes=100_000, readings_bytes=200_000)
        with self.assertRaises(ml.QueueFullError):
            for number in range(20):
                leaf.put(f"shared/full/{number}", bytes(20_000))
        with self.assertRaises(ml.ReadingsFullError):
            for _ in range(20):
                leaf.append("readings/{id}/air", "x" * 20_000)

        leaf = self.offline("dropping", readings_bytes=200_000, drops_oldest=True)
        for _ in range(20):
            leaf.append("readings/{id}/air", "x" * 20_000)
        self.assertGreater(leaf.status().readings_dropped, 0)


class Transactions(Case):
    def test_a_block_writes_all_or_nothing(self) -> None:
        leaf = self.offline()
        with leaf.transaction() as scope:
            scope.put("shared/a", "1")
            with self.assertRaises(KeyError), scope.transaction() as inner:
                inner.put("shared/b", "1")
                scope.own().put("c", "1")
                raise KeyError
            self.assertRaises(ml.ReadAfterWriteError, scope.get, "shared/a")
            self.assertIsNone(leaf.get("shared/a"))
        self.assertRaises(ml.TransactionEndedError, scope.put, "shared/d", "1")

        with self.assertRaises(ml.NotAllowedError), leaf.transaction() as scope:
            scope.put("shared/e", "1")
            scope.put("config/e", "1")
        self.assertEqual((leaf.keys("shared/"), leaf.own().keys()), (["shared/a"], ["c"]))

    def test_the_blocks_of_threads_take_turns(self) -> None:
        leaf = self.offline()

        def increment(_: int) -> None:
            with leaf.transaction() as scope:
                scope.put_json("shared/n", (scope.get_json("shared/n") or 0) + 1)

        with ThreadPoolExecutor(4) as pool:
            list(pool.map(increment, range(20)))
        self.assertEqual(leaf.get_json("shared/n"), 20)


class Files(Case):
    def test_a_download_reports_its_progress(self) -> None:
        content = os.urandom(400_000)
        (self.folder / "source").write_bytes(content)
        member.run("files", "put", "config/firmware", self.folder / "source")

        leaf = self.open()
        reports: list[tuple[int, int]] = []
        first = leaf.download("config/firmware", self.folder / "next", progress=lambda *it: reports.append(it))
        self.assertEqual((self.folder / "next").read_bytes(), content)
        self.assertEqual((first.size, first.is_new, reports[-1]), (400_000, True, (400_000, 400_000)))

        self.assertEqual(leaf.download("config/firmware", self.folder / "next"), ml.Download(400_000, first.hash, False))
        self.assertRaises(ml.NoFileError, leaf.download, "config/missing", self.folder / "next")
        self.assertRaises(ml.NotDownloadedError, self.offline("offline").download, "config/firmware", self.folder / "a", patience=0)

    def test_uploads_wait_on_the_device_up_to_their_limit_and_then_arrive(self) -> None:
        (self.folder / "photo").write_bytes(bytes(300_000))
        with self.unreachable(uploads_bytes=500_000) as leaf:
            leaf.upload("shared/photos/a", self.folder / "photo")
            leaf.upload_bytes("shared/photos/b", b"\0b")
            self.assertRaises(ml.UploadsFullError, leaf.upload, "shared/photos/c", self.folder / "photo")
            self.assertRaises(OSError, leaf.upload, "shared/photos/c", self.folder / "missing")

        leaf = self.offline()
        self.assertEqual([(it.key, it.bytes, it.sent_bytes) for it in leaf.uploads()], [("shared/photos/a", 300_000, 0), ("shared/photos/b", 2, 0)])
        self.assertEqual([leaf.cancel_upload("shared/photos/a") for _ in range(2)], [True, False])
        self.assertEqual(leaf.status().uploads_waiting, 1)
        leaf.close(0)

        leaf = self.open()
        leaf.sync(PATIENCE_S)
        self.assertEqual(leaf.uploads(), [])
        self.open("reader").download("shared/photos/b", self.folder / "b")
        self.assertEqual((self.folder / "b").read_bytes(), b"\0b")


class Waits(Case):
    def test_a_watch_reports_present_keys_changes_and_deletions(self) -> None:
        leaf = self.open()
        leaf.counter_add("shared/watched/count", 2)
        with leaf.watch("shared/watched/", timeout=PATIENCE_S) as watch:
            self.assertEqual(next(watch), ml.Change("shared/watched/count", None, [{"kind": "counter", "value": 2}]))

            member.run("put", "shared/watched/interval", "60")
            self.assertEqual(next(it for it in watch if it.key.endswith("interval")).json(), 60)
            leaf.delete("shared/watched/interval")
            self.assertEqual(next(it for it in watch if not it.values).key, "shared/watched/interval")

        self.assertEqual(list(watch), [])
        self.assertEqual([it.key for it in leaf.watch("shared/watched/", timeout=0)], ["shared/watched/count"])

    def test_an_async_watch_loses_no_change_to_a_cancellation(self) -> None:
        leaf = self.offline()

        async def read() -> None:
            watch = leaf.watch("shared/", PATIENCE_S)
            for key in ("shared/a", "shared/b", "shared/c"):
                with self.assertRaises(asyncio.TimeoutError):
                    await asyncio.wait_for(watch.__anext__(), 0.01)
                leaf.put(key, "1")
                self.assertEqual((await watch.__anext__()).key, key)

            self.assertEqual(len([it async for it in leaf.watch("shared/", timeout=0)]), 3)
            asyncio.get_running_loop().call_later(0.01, leaf.close, 0)
            self.assertEqual([it async for it in watch], [])

        asyncio.run(read())

    def test_ctrl_c_ends_an_async_watch(self) -> None:
        printed = self.program("""
            import asyncio, signal
            signal.signal(signal.SIGINT, signal.default_int_handler)
            async def read(leaf):
                asyncio.get_running_loop().call_later(0.05, os.kill, os.getpid(), signal.SIGINT)
                async for change in leaf.watch("config/"):
                    print(change)
            try:
                asyncio.run(read(ml.open(folder, ticket, addresses=[silent])))
            except KeyboardInterrupt:
                print("interrupted")
        """)
        self.assertEqual(printed, "interrupted\n")

    def test_closing_ends_the_waits_of_other_threads(self) -> None:
        leaf = self.offline()
        with ThreadPoolExecutor(3) as pool:
            changes = pool.submit(list, leaf.watch("config/", timeout=PATIENCE_S * 2))
            calls: list[Future[Any]] = [pool.submit(leaf.sync, PATIENCE_S * 2), pool.submit(leaf.download, "config/a", self.folder / "a")]
            # This thread runs only because the waits have released the interpreter's lock.
            until("all threads wait", lambda: all(it.running() for it in [changes, *calls]))
            leaf.put("shared/a", "1")
            leaf.close(0)

            self.assertEqual(changes.result(PATIENCE_S), [])
            for call in calls:
                self.assertIsInstance(call.exception(PATIENCE_S), ml.ClosedError)
        self.assertRaises(ml.ClosedError, leaf.put, "shared/a", "2")

    def test_ctrl_c_ends_each_wait(self) -> None:
        self.addCleanup(signal.signal, signal.SIGINT, signal.signal(signal.SIGINT, signal.default_int_handler))
        leaf = self.offline()
        waits: dict[str, Callable[[], object]] = {
            "sync": lambda: leaf.sync(PATIENCE_S),
            "download": lambda: leaf.download("config/a", self.folder / "a"),
            "watch": lambda: list(leaf.watch("config/", PATIENCE_S)),
            "transaction": lambda: leaf.transaction().__enter__(),
        }

        with leaf.transaction():
            for name, wait in waits.items():
                began = time.monotonic()
                with self.subTest(name), self.assertRaises(KeyboardInterrupt):
                    threading.Timer(0.05, os.kill, [os.getpid(), signal.SIGINT]).start()
                    wait()
                self.assertLess(time.monotonic() - began, 20, name)

        with leaf.transaction() as scope:
            scope.put("shared/a", "1")
        self.assertEqual(leaf.get("shared/a"), b"1")


class Process(Case):
    def test_a_handler_of_the_log_may_use_the_leaf(self) -> None:
        leaves: queue.Queue[ml.Leaf] = queue.Queue()
        received: queue.Queue[tuple[str, str]] = queue.Queue()

        class Handler(logging.Handler):
            def emit(self, record: logging.LogRecord) -> None:
                logger.removeHandler(self)
                received.put((record.name, leaves.get(timeout=PATIENCE_S).id))

        logger = logging.getLogger("meshwork.leaf")
        logger.setLevel(logging.DEBUG)
        self.addCleanup(logger.setLevel, logging.NOTSET)
        logger.addHandler(Handler())

        leaf = self.open()
        leaves.put(leaf)
        name, seen_id = received.get(timeout=PATIENCE_S)
        self.assertTrue(name.startswith("meshwork.leaf"), name)
        self.assertEqual(seen_id, leaf.id)

    def test_an_outage_has_one_warning(self) -> None:
        printed = self.program("""
            import logging, logging.handlers, queue
            records = queue.Queue()
            logging.basicConfig(level=logging.DEBUG, handlers=[logging.handlers.QueueHandler(records)])
            leaf = ml.open(folder, ticket, addresses=["127.0.0.1:0"])
            attempts = 0
            while attempts < 3:
                record = records.get()
                attempts += "cannot connect" in record.getMessage()
                if record.levelno == logging.WARNING:
                    print(record.getMessage())
        """)
        self.assertRegex(printed, r"\A.*reaches no member.*127\.0\.0\.1:0.*\n\Z")

    def test_a_used_up_quota_has_one_warning(self) -> None:
        with self.assertLogs("meshwork.leaf", logging.WARNING) as logs:
            leaf = self.open(ticket=member.invite("--write", "shared/", "--quota", "200kB"))
            leaf.upload_bytes("shared/film", bytes(2_000_000))
            until("the leaf warns", lambda: any("--quota" in it for it in logs.output))
            self.assertRaises(ml.NotSyncedError, leaf.sync, 0.5)
        self.assertEqual(sum("--quota" in it for it in logs.output), 1)

    def test_each_end_of_a_leaf_delivers_or_warns(self) -> None:
        ends = {"block": "with leaf: pass", "close": "leaf.close()", "drop": "del leaf", "exit": ""}

        def run(name: str, *addresses: str) -> str:
            code = "import sys, meshwork_leaf as ml\nleaf = ml.open(sys.argv[1], sys.argv[2], addresses=sys.argv[3:])\n"
            code += f"leaf.append('shared/ends/{name}', 1)\n{ends[name]}"
            command = [sys.executable, "-c", code, str(self.folder / name), ticket, *addresses]
            return subprocess.run(command, capture_output=True, text=True, timeout=PATIENCE_S, check=True).stderr

        for name in ends:
            with self.subTest(name):
                self.assertRegex(run(name, "127.0.0.1:0"), r"UnsentWarning: .*\(1 reading\)")

                # A busy machine may need further runs.
                runs = next(count for count in range(2, 20) if not run(name))
                self.assertEqual(member.readings(f"shared/ends/{name}"), [1] * runs)

    def test_a_late_exit_handler_learns_why_the_leaf_is_closed(self) -> None:
        code = "import atexit, sys\natexit.register(lambda: leaf.put('shared/a', ''))\nimport meshwork_leaf as ml\n"
        code += "leaf = ml.open(sys.argv[1], sys.argv[2], addresses=sys.argv[3:])"
        command = [sys.executable, "-c", code, str(self.folder / "leaf"), ticket, silent]
        ran = subprocess.run(command, capture_output=True, text=True, timeout=PATIENCE_S, check=False)
        self.assertIn("ClosedError: the exit of the program has closed the leaf", ran.stderr)

    def test_a_dropped_leaf_stays_open_for_its_view_and_then_frees_its_folder(self) -> None:
        view = ml.open(self.folder / "leaf", ticket, addresses=["127.0.0.1:0"]).own()
        self.assertRaises(ml.InUseError, self.offline)
        view.put("a", "1")

        del view
        self.assertEqual(self.offline().own().get("a"), b"1")

    def test_the_exit_is_silent_while_threads_use_an_open_leaf(self) -> None:
        self.program("""
            import warnings
            warnings.simplefilter("ignore", ml.UnsentWarning)
            leaf = ml.open(folder, ticket, addresses=["127.0.0.1:0"])
            def count():
                with leaf.transaction() as scope:
                    scope.counter_add("shared/exit")
            def repeat(call):
                while True:
                    call()
            for call in (count, lambda: leaf.sync(None), lambda: list(leaf.watch("config/")), lambda: leaf.keys("shared/")):
                threading.Thread(target=repeat, args=[call], daemon=True).start()
            next(leaf.watch("shared/exit"))
        """)
        self.assertGreater(self.offline().counter_get("shared/exit"), 0)

    def test_a_forked_child_is_refused_and_opens_a_leaf_of_its_own(self) -> None:
        printed = self.program("""
            leaf = ml.open(folder, ticket)
            watch = leaf.watch("config/")
            leaf.counter_add("shared/forked", 1)
            if os.fork() == 0:
                for call in (lambda: leaf.put("shared/forked", ""), leaf.sync, watch.__next__, leaf.transaction().__enter__):
                    try:
                        call()
                    except ml.ForkedError as error:
                        print("folder of its own" in str(error))
                leaf.close()
                with ml.open(folder + "-child", ticket) as own:
                    own.counter_add("shared/forked", 10)
                    own.sync()
                sys.exit()
            assert os.wait()[1] == 0
            leaf.counter_add("shared/forked", 100)
            leaf.sync()
        """)
        self.assertEqual(printed.split(), ["True"] * 4)
        self.assertEqual(member.run("get", "shared/forked"), "111")


if __name__ == "__main__":
    unittest.main()
