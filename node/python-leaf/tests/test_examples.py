"""Runs the examples against a real member, from the sources or from an installed wheel.

MESHWORK names the program.
"""

from __future__ import annotations

import os
import shlex
import signal
import subprocess
import sys
import tempfile
import threading
import unittest
from contextlib import ExitStack
from pathlib import Path

from member import PATIENCE_S, Member, until

EXAMPLES = Path(__file__).resolve().parents[3] / "examples"
# Replaces the camera. It writes a photo of 1 MB to its last argument, and a copy to the folder `taken`.
CAPTURE = """
import os, pathlib, shutil, sys
pathlib.Path(sys.argv[1]).write_bytes(os.urandom(1_000_000))
shutil.copy(sys.argv[1], "taken")
"""


def photos(folder: Path) -> dict[str, bytes]:
    return {it.name: it.read_bytes() for it in folder.glob("*.jpg")}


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

    def test_the_photos_of_the_camera_arrive_in_a_synced_folder(self) -> None:
        for name in ("taken", "Photos"):
            (self.folder / name).mkdir()
        ticket = self.member.invite("--append", "photos/{name}/", "--quota", "1GB")
        self.member.run("folder", "sync", self.folder / "Photos", "photos/")

        options = ["--name", "garden", "--every", "0", "--count", "3", "--capture", shlex.join([sys.executable, "-c", CAPTURE])]
        command = [sys.executable, str(EXAMPLES / "camera.py"), ticket, *options]
        ran = subprocess.run(command, cwd=self.folder, capture_output=True, text=True, timeout=2 * PATIENCE_S, check=False)
        self.assertEqual(ran.returncode, 0, ran.stderr)
        self.assertNotIn("remaining photos", ran.stderr)

        taken = photos(self.folder / "taken")
        self.assertEqual(len(taken), 3)
        until("the folder has all photos", lambda: photos(self.folder / "Photos/garden") == taken)


if __name__ == "__main__":
    unittest.main()
