"""A real member on loopback, for the tests of the leaf, its packages and its benchmark."""

from __future__ import annotations

import json
import re
import subprocess
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

PATIENCE_S = 120


def until(claim: str, holds: Callable[[], object]) -> None:
    deadline = time.monotonic() + PATIENCE_S
    while not holds():
        if time.monotonic() > deadline:
            raise AssertionError(f"not within {PATIENCE_S} s: {claim}")
        time.sleep(0.05)


class Member:
    """Founds a mesh in a new folder, and runs its only member inside a `with` statement."""

    def __init__(self, program: str | Path, folder: Path) -> None:
        self.command = [str(program), "--dir", str(folder)]
        self.log = folder.with_suffix(".log")
        self.run("init", "--mesh", "test", "--server", "--listen", "127.0.0.1:0", "--http", "127.0.0.1:0")

        # The member must not search the network of this machine.
        settings = folder / "settings.toml"
        others = re.sub(r"(?m)^(nearby|port_mapping) =.*$", "", settings.read_text("utf-8"))
        settings.write_text(f"nearby = false\nport_mapping = false\n{others}", "utf-8")

    def __enter__(self) -> Member:  # noqa: PYI034 - `Self` needs Python 3.11.
        # The member also stops if this process is killed.
        with self.log.open("ab") as log:
            self.process = subprocess.Popen([*self.command, "up", "--stop-at-eof"], stdin=subprocess.PIPE, stdout=log, stderr=log)
        until("the member starts", self._is_up)
        return self

    def __exit__(self, *reason: object) -> None:
        self.process.kill()
        self.process.communicate()

    def _is_up(self) -> bool:
        assert self.process.poll() is None, self.log.read_text("utf-8")
        return subprocess.run([*self.command, "status"], capture_output=True, check=False).returncode == 0

    def run(self, *arguments: str | Path) -> str:
        ran = subprocess.run([*self.command, *arguments], capture_output=True, encoding="utf-8", timeout=PATIENCE_S, check=False)
        assert ran.returncode == 0, ran
        return ran.stdout.strip()

    def invite(self, *rights: str) -> str:
        return self.run("invite", "--leaf", "--uses", "1000", *rights)

    def readings(self, log: str) -> list[Any]:
        lines = map(json.loads, self.run("log", "read", log, "--json").splitlines())
        return [it["value"] for it in lines if "value" in it]
