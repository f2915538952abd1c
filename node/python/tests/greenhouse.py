"""Two nodes in one program: what one writes the other reads, and it is there after a restart."""

import os
import signal
import sys
import tempfile
import threading
import time
import warnings
from pathlib import Path

import meshwork

first, second = sys.argv[1:]
LOOPBACK = "127.0.0.1:0"

with meshwork.open(first, "greenhouse", listen=LOOPBACK) as a:
    with meshwork.join(second, a.invite(), name="second", listen=LOOPBACK) as b:
        watch = b.watch("sensors/", timeout=20)
        a.put("sensors/door", "open")
        assert next(watch) == "sensors/door"
        assert b.get("sensors/door") == b"open"
        assert list(b.watch("sensors/", timeout=0.01)) == []

        a.counter_add("stats/openings", 2)
        b.counter_add("stats/openings")
        # A write is acknowledged by one replica, and reaches the other one a little later.
        deadline = time.monotonic() + 20
        while any(node.counter_get("stats/openings") != 3 for node in (a, b)):
            assert time.monotonic() < deadline, "both have counted"
            time.sleep(0.01)
        a.set_add("tags/x", "red")
        a.set_add("tags/x", b"\xff")
        a.set_remove("tags/x", "red")
        assert a.set_get("tags/x") == {b"\xff"}
        a.list_push("tags/jobs", b"\xff")
        a.list_push("tags/jobs", "reap")
        a.synced()
        assert b.list_get("tags/jobs") == [b"\xff", b"reap"]
        assert (b.keys("tags/"), b.keys("tags/x")) == (["tags/jobs", "tags/x"], ["tags/x"])
        assert [a.list_take("tags/jobs") for _ in range(3)] == [b"\xff", b"reap", None]

        a.put("notes/a", '{"owner": "ann", "due": 99999999999999999999}')
        a.put("notes/b", '{"owner": "ben", "due": 2}')
        a.create_view("notes", columns={"due": "$.due"}, indexes=[["owner"]])
        rows = a.query("notes", "SELECT name, value FROM notes WHERE owner = ?", "ann")
        assert rows == [{"name": "a", "value": {"owner": "ann", "due": 99999999999999999999}}]
        assert a.query("notes", "SELECT count(*) AS n FROM notes WHERE due = ?", 2) == [{"n": 1}]

        a.update("beds/1", {"crop": "kale", "soil": {"ph": 6}})
        a.merge("beds/1", {"crop": None, "soil": {"wet": True}})
        assert a.get("beds/1") == b'{"soil":{"ph":6,"wet":true}}'

        first_id = a.log_append("orders/7", {"paid": 99999999999999999999})
        page = a.log_read("orders/7")
        assert [(it["id"], it["value"]) for it in page["entries"]] == [(first_id, {"paid": 99999999999999999999})]
        a.log_append("orders/7", "sent")
        assert [it["value"] for it in a.log_read("orders/7", page["cursor"])["entries"]] == ["sent"]

        with tempfile.TemporaryDirectory() as folder:
            photo, copy = Path(folder, "door.jpg"), Path(folder, "copy.jpg")
            photo.write_bytes(bytes(range(256)) * 1000)
            photos = b.watch("photos/", timeout=20)
            a.put_file("photos/2026/door.jpg", photo)
            assert next(photos) == "photos/2026/door.jpg"
            assert b.get_file("photos/2026/door.jpg", str(copy))
            assert copy.read_bytes() == photo.read_bytes()
            assert b.delete_file("photos/2026/door.jpg")
            assert not b.get_file("photos/2026/door.jpg", copy)

        assert a.get("sensors/window") is None
        try:
            a.put("door", "open")
            raise AssertionError("a key has a namespace")
        except ValueError as error:
            assert "namespace" in str(error)
        a.delete("sensors/door")
    assert list(watch) in ([], ["sensors/door"]), "it ends with its node"
    try:
        b.get("sensors/door")
        raise AssertionError("it has stopped")
    except meshwork.MeshworkError as error:
        assert "stopped" in str(error)

with meshwork.open(first, "greenhouse", listen=LOOPBACK) as a:
    assert a.counter_get("stats/openings") == 3
    assert a.get("sensors/door") is None
    watch = a.watch("sensors/", timeout=20)
    ends, goes_on = os.pipe()
    child = os.fork()
    if child == 0:
        for call in (lambda: a.get("sensors/door"), lambda: next(watch), lambda: a.watch("x/")):
            try:
                call()
                sys.exit("the node runs in another process")
            except meshwork.MeshworkError as error:
                assert "forked" in str(error), error
        a.stop()
        os.close(goes_on)
        os.read(ends, 1)
        # A normal exit drops the handle of the node.
        sys.exit(0)
    a.put("sensors/door", "shut")

# The child process is still running.
with meshwork.open(first, "greenhouse", listen=LOOPBACK) as a:
    assert a.get("sensors/door") == b"shut"
    os.close(goes_on)
    assert os.waitpid(child, 0)[1] == 0
    a.put("sensors/door", "open")
    # The other replica is away. The thread that presses Ctrl-C needs the GIL.
    signal.signal(signal.SIGINT, signal.default_int_handler)
    for timeout, expected in [(-1, ValueError), (0.01, meshwork.MeshworkError), (1e19, KeyboardInterrupt)]:
        try:
            if expected is KeyboardInterrupt:
                threading.Timer(0.3, signal.raise_signal, [signal.SIGINT]).start()
            a.synced(timeout)
            sys.exit("a write without a quorum counts as delivered")
        except expected:
            pass

with tempfile.TemporaryDirectory() as folder:
    with meshwork.open(folder, "greenhouse", listen=LOOPBACK, key=bytes(32)) as a:
        a.put("sensors/door", "open")
    try:
        meshwork.open(folder, "greenhouse", listen=LOOPBACK)
        sys.exit("an encrypted folder has opened without its key")
    except meshwork.MeshworkError as error:
        assert "encrypted" in str(error), error
    with meshwork.open(folder, "greenhouse", listen=LOOPBACK, key=bytes(32)) as a:
        assert a.get("sensors/door") == b"open"


def unite(mine: dict[str, int], theirs: dict[str, int]) -> dict[str, int]:
    mine.update(theirs.items())
    theirs.clear()
    return mine


with tempfile.TemporaryDirectory() as folder, meshwork.open(folder, "greenhouse", listen=LOOPBACK) as a:
    beds, highest = a.custom("plan/beds", 1, unite), a.custom("plan/beds", 1, max)
    highest.merge(7)
    with warnings.catch_warnings(record=True) as warned:
        beds.merge({"kale": 1})
        beds.merge({"leek": 2**70})
        assert (beds.get(), highest.get()) == ({"kale": 1, "leek": 2**70}, 7)
    assert "plan/beds stays unmerged" in str(warned[0].message)
    try:
        a.custom("plan/beds", 1, dict.update).merge({})
        sys.exit("a merge without a result has erased the value")
    except ValueError:
        pass
print("well")
