"""Runs the examples against a real member, from the sources or from an installed wheel.

MESHWORK names the program.
"""

from __future__ import annotations

import os
import signal
import subprocess
import sys
import tempfile
import threading
import unittest
from contextlib import ExitStack
from pathlib import Path

from member import PATIENCE_S, Member

EXAMPLES = Path(__file__).resolve().parents[3] / "examples"


class Examples(unittest.TestCase):
    def setUp(self) -> None:
        resources = ExitStack()
        self.addCleanup(resources.close)
        self.folder = Path(resources.enter_context(tempfile.TemporaryDirectory()))
        self.member = resources.enter_context(Member(os.environ["MESHWORK"], self.folder / "member"))

    def test_the_first_program_has_ten_lines_and_ends_by_ctrl_c(self) -> None:
        program = EXAMPLES / "door_sensor.py"
        self.assertEqual(len(program.read_text("utf-8").splitlines()), 10)

        self.member.run("put", "config/volume", "3")
        ticket = self.member.invite("--write", "fleet/{id}/", "--append", "readings/{id}/", "--read", "config/")
        # A child inherits an ignored signal, as in a background job of a shell.
        signal.signal(signal.SIGINT, signal.default_int_handler)

        with subprocess.Popen([sys.executable, program, ticket], cwd=self.folder, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True) as sensor:
            deadline = threading.Timer(PATIENCE_S, sensor.kill)
            deadline.start()
            assert sensor.stdout
            first = sensor.stdout.readline()
            sensor.send_signal(signal.SIGINT)
            rest = sensor.stdout.read()
            deadline.cancel()

        self.assertEqual(first, "config/volume b'3'\n", rest)
        self.assertTrue(rest.endswith("KeyboardInterrupt\n"), rest)
        [key] = [it for it in self.member.run("ls", "fleet/").split() if it.endswith("/door-openings")]
        self.assertEqual(self.member.readings(f"readings/{key.split('/')[1]}/door"), [{"open": True}])


if __name__ == "__main__":
    unittest.main()
