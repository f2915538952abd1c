"""Runs one mesh of programs for several platforms on loopback, and checks that it loses nothing.

usage: mixed-mesh.py COMMAND COMMAND COMMAND...

Each argument starts one program, such as "wine meshwork.exe". Its paths must be absolute.
"""

import json
import os
import shlex
import shutil
import socket
import subprocess
import sys
import tempfile
import time
import urllib.parse
import urllib.request
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

PATIENCE_S = 120
ANY_PORTS = ("--listen", "127.0.0.1:0", "--http", "127.0.0.1:0")
WRITES = 20
REFUSED_ON_WINDOWS = ["..\\x", "C:\\x", "CON", "a:b", "dot.", "nul/inner"]
HTTP = urllib.request.build_opener(urllib.request.ProxyHandler({}))


def until(what: str, holds: Callable[[], object]) -> None:
    deadline, problem = time.monotonic() + PATIENCE_S, None
    while time.monotonic() < deadline:
        try:
            if holds():
                return
        except (OSError, AssertionError) as error:
            problem = error
        time.sleep(0.5)
    raise AssertionError(f"not within {PATIENCE_S} s: {what} ({problem})")


class Node:
    def __init__(self, name: str, command: list[str]) -> None:
        self.name, self.command, self.folder = name, command, Path(f"{name} é")
        self.is_windows = command[-1].endswith(".exe")
        # Without binfmt_misc, a program under qemu cannot start itself as a keeper.
        self.runs_commands = not command[0].startswith("qemu")
        self.port = 0
        self.process: subprocess.Popen[bytes] | None = None

    def run(self, *arguments: str, code: int | None = 0) -> str:
        command = [*self.command, "--dir", self.name, *arguments]
        # Under Wine, the service would keep a pipe open.
        with tempfile.TemporaryFile() as printed, tempfile.TemporaryFile() as errors:
            ended = subprocess.run(command, stdout=printed, stderr=errors, timeout=600, input=b"")
            shown = errors if ended.returncode else printed
            shown.seek(0)
            text = shown.read().decode().strip()
        assert code in (None, ended.returncode), (ended, text)
        return text

    def spawn(self, *arguments: str) -> subprocess.Popen[bytes]:
        with open(f"{self.name}.log", "ab") as log:
            command = [*self.command, "--dir", self.name, *arguments]
            return subprocess.Popen(command, stdin=subprocess.PIPE, stdout=log, stderr=log)

    def shell(self, unix: str, windows: str) -> list[str]:
        return ["--", "cmd", "/c", windows] if self.is_windows else ["--", "sh", "-c", unix]

    def ask(self, method: str, path: str, body: bytes | None = None, once: str = "") -> bytes:
        address, token = (Path(self.name, f"door.{it}").read_text().strip() for it in ("addr", "token"))
        headers = {"Authorization": f"Bearer {token}"} | ({"Idempotency-Key": once} if once else {})
        request = urllib.request.Request(f"{address}/v1/{path}", body, headers, method=method)
        with HTTP.open(request, timeout=60) as answer:
            return answer.read()

    def start(self) -> None:
        # Wine closes the sockets of an ended process with a delay.
        with socket.socket(type=socket.SOCK_DGRAM) as probe:
            until("the port is free", lambda: probe.bind(("127.0.0.1", self.port)) is None)
        self.process = self.spawn("up", "--stop-at-eof")
        until(f"{self.name} starts", lambda: self.ask("GET", "status"))

    def stop(self) -> None:
        assert self.process
        self.process.communicate(timeout=PATIENCE_S)
        assert self.process.returncode == 0, f"{self.name} stops cleanly"

    def kill(self) -> None:
        if self.process:
            self.process.kill()
            self.process.wait()

    def replica(self) -> str:
        status = json.loads(self.ask("GET", "status"))
        return next(it["replica"] for it in status["status"]["members"] if it["id"] == status["id"])

    def add(self, key: str, once: str) -> None:
        body = b'[{"op":"add","amount":1}]'
        until(f"{self.name} writes", lambda: self.ask("POST", f"keys/{key}?level=quorum", body, once))

    def contents(self) -> list[bytes]:
        paths = (it for it in self.folder.rglob("*") if ".meshwork" not in it.parts)
        return sorted(it.read_bytes() for it in paths if it.is_file())


def all_count(nodes: list[Node], key: str, count: int) -> None:
    for node in nodes:
        until(f"{node.name} counts {count}", lambda: node.run("get", key, "--level", "all") == str(count))


def all_show(nodes: list[Node], contents: list[bytes]) -> None:
    for node in nodes:
        until(f"{node.name} has all files", lambda: node.contents() == sorted(contents))


def join(nodes: list[Node]) -> None:
    for number, node in enumerate(nodes):
        first = ["join", nodes[0].run("invite"), "--timeout", "60s"] if number else ["init", "--mesh", "mixed"]
        node.port = 27117 + number
        ports = ["--listen", f"127.0.0.1:{node.port}", "--http", f"127.0.0.1:{node.port + 100}"]
        node.run(*first, "--name", node.name, *ports, *(["--voter"] if number < 3 else []))
        node.start()
        assert "process" in node.run("up", code=1), "a second start names the running process"


def concurrent_writes_and_retries(nodes: list[Node]) -> None:
    with ThreadPoolExecutor(len(nodes)) as pool:
        list(pool.map(lambda it: [it.add("n/sum", f"{it.name}-{n}") for n in range(WRITES)], nodes))
    all_count(nodes, "n/sum", WRITES * len(nodes))
    for node in nodes:
        node.add("n/once", "the same request")
    all_count(nodes, "n/once", 1)


def locks_and_workers(nodes: list[Node]) -> None:
    until("the voters answer", lambda: nodes[0].run("namespace", "create", "jobs", "--strong") is not None)
    attempt = ["lock", "jobs/a", *nodes[0].shell("exit 0", "exit 0")]
    for node in nodes:
        # The command is another node, whose API shows whether a grandchild still runs.
        inner, command = Node(f"{node.name}-inner", node.command), []
        if node.runs_commands:
            node.run("lock", "jobs/a", *node.shell("exit 42", 'if exist "n0" exit 42'), code=42)
            inner.run("init", "--mesh", "inner", *ANY_PORTS)
            program = node.command[-1]
            up = f"--dir {inner.name} up"
            command = node.shell(f"'{program}' {up} & wait", program.replace("/", "\\") + " " + up)
        holder = node.spawn("lock", "jobs/a", "--ttl", "60s", *command)
        until("the lock is held", lambda: nodes[0].run("lock", "--no-wait", *attempt[1:], code=5))
        until("the command runs", lambda: not command or inner.ask("GET", "status"))
        holder.kill()
        nodes[0].run(*attempt)
        if command:
            inner.run("status", code=3)
            worker = node.spawn("queue", "work", node.name, *node.shell("echo $JOB >job", "echo %JOB% >job"))
            nodes[-1].run("queue", "push", node.name, "1")
            until("the job runs", lambda: Path("job").read_text().strip().isdigit())
            worker.kill()
            until("the job has ended", lambda: Path("job").unlink() is None)


def synced_folders(nodes: list[Node]) -> None:
    contents = []
    for node in nodes:
        (node.folder / "sub").mkdir(parents=True)
        contents.append(os.urandom(300_000))
        (node.folder / "sub" / node.name).write_bytes(contents[-1])
        node.run("folder", "sync", str(node.folder), "docs/")
    for name in REFUSED_ON_WINDOWS + ["case", "CASE"]:
        contents.append(name.encode())
        nodes[0].ask("PUT", f"files/docs/{urllib.parse.quote(name)}", contents[-1])
    all_show(nodes, contents)
    for number, node in enumerate(nodes):
        contents[number] = f"{node.name}, edited elsewhere".encode()
        (nodes[number - 1].folder / "sub" / node.name).write_bytes(contents[number])
    all_show(nodes, contents)
    until("a rename", lambda: (nodes[1].folder / "sub").rename(nodes[1].folder / "moved"))
    until("the old directory is gone", lambda: not any((it.folder / "sub").exists() for it in nodes))
    all_show(nodes, contents)
    for node in filter(lambda it: it.is_windows, nodes):
        node.run("files", "get", "docs/", "-o", f"{node.name}-out", code=None)
        copied = {it.name.lower() for it in Path(f"{node.name}-out").rglob("*") if it.is_file()}
        node.run("files", "put", "copies/", f"{node.folder}\\moved\\n*")
        assert copied == {"case", *(it.name for it in nodes)} and not Path("x").exists(), copied


def leaves(nodes: list[Node]) -> None:
    """Runs the example device twice on each platform for which it was built."""
    ticket = nodes[0].run("invite", "--leaf", "--uses", "9", "--write", "fleet/{id}/")
    for node in nodes:
        program = Path(node.command[-1])
        device = program.parent / "examples" / f"door_sensor{program.suffix}"
        if not device.exists():
            print(f"SKIPPED: {device} is not built")
            continue
        command = [*node.command[:-1], str(device), f"{node.name}-leaf", ticket]
        printed = [subprocess.check_output(command, input=b"\n\n", timeout=PATIENCE_S) for _ in range(2)]
        all_count(nodes[:1], f"fleet/{printed[0].split()[1].decode()}/door-openings", 4)


def kill_and_restart(nodes: list[Node]) -> None:
    contents = nodes[0].contents()
    for number, node in enumerate(nodes):
        other, replica = nodes[number - 1], node.replica()
        node.run("put", f"n/{node.name}", "kept", "--level", "local")
        node.kill()
        other.add("n/sum", f"without {node.name}")
        # An edit that keeps length and date conflicts with an edit on another machine.
        file = node.folder / "moved" / node.name
        before = file.stat()
        contents.remove(file.read_bytes())
        contents += [os.urandom(before.st_size), os.urandom(50)]
        file.write_bytes(contents[-2])
        os.utime(file, ns=(before.st_atime_ns, before.st_mtime_ns))
        (other.folder / "moved" / node.name).write_bytes(contents[-1])
        node.start()
        assert node.replica() == replica, f"{node.name} takes its own folder for a copy"
        until("the last write arrives", lambda: other.run("get", f"n/{node.name}") == "kept")
        all_show(nodes, contents)
    all_count(nodes, "n/sum", (WRITES + 1) * len(nodes))
    for node in nodes:
        node.stop()


def one_data_folder_on_each(nodes: list[Node]) -> None:
    guest, replicas = Node("guest", nodes[0].command), set()
    guest.run("init", "--mesh", "guest", "--voter", *ANY_PORTS)
    for number, node in enumerate(nodes + nodes[:1]):
        shutil.copytree(guest.name, f"guest{number}")
        guest = Node(f"guest{number}", node.command)
        guest.start()
        replicas.add(guest.replica())
        guest.run("incr", "n/visits")
        assert guest.run("get", "n/visits") == str(number + 1) == str(len(replicas))
        guest.ask("PUT", f"files/docs/{number}", bytes([number]) * 100_000)
        assert all(guest.ask("GET", f"files/docs/{it}") == bytes([it]) * 100_000 for it in range(number))
        guest.stop()


def service_on_windows(nodes: list[Node]) -> None:
    for node in [it for it in nodes if it.is_windows][:1]:
        node.run("service", "install")
        try:
            until("the service starts", lambda: node.ask("GET", "status"))
            pid = Path(node.name, "lock.pid")
            killed = pid.read_text().strip()
            subprocess.run([*node.command[:-1], "taskkill", "/f", "/pid", killed], check=True, capture_output=True)
            until("the node restarts", lambda: killed != pid.read_text().strip() and node.ask("GET", "status"))
        finally:
            node.run("service", "remove")
        assert not Path(node.name, "door.addr").exists(), "the node has stopped cleanly"


def one_trace_for_a_seed(nodes: list[Node]) -> None:
    def trace(node: Node) -> bytes:
        node.run("sim", "--seed", "7", "--nodes", "3", "--minutes", "1", "--trace", f"{node.name}.trace")
        return Path(f"{node.name}.trace").read_bytes()

    with ThreadPoolExecutor(2) as pool:
        traces = set(pool.map(trace, nodes))
    assert len(traces) == 1 and b"" not in traces, "the files *.trace differ"


def main() -> None:
    if len(sys.argv) < 4:
        sys.exit(__doc__)
    nodes = [Node(f"n{number}", shlex.split(it.replace("\\", "/"))) for number, it in enumerate(sys.argv[1:])]
    work = tempfile.mkdtemp()
    os.chdir(work)
    print(f"after a failure, the logs stay in {work}", flush=True)
    in_the_mesh = [join, concurrent_writes_and_retries, locks_and_workers, synced_folders, leaves, kill_and_restart]
    try:
        for step in in_the_mesh + [one_data_folder_on_each, service_on_windows, one_trace_for_a_seed]:
            begun = time.monotonic()
            step(nodes)
            print(f"ok  {step.__name__.replace('_', ' ')} ({time.monotonic() - begun:.0f} s)", flush=True)
    finally:
        for node in nodes:
            node.kill()
    os.chdir("..")
    shutil.rmtree(work, ignore_errors=True)


main()
