"""A camera whose photos appear in a folder on a laptop, also after days without a network.

On a member of the mesh:

    meshwork invite --leaf --append 'photos/{name}/' --quota 1GB
    meshwork folder sync ~/Photos photos/

On the device, with the wheel `meshwork_leaf`:

    python camera.py TICKET --name garden --every 600

The photos then arrive in ~/Photos/garden.
"""

import argparse
import itertools
import logging
import shlex
import subprocess
import tempfile
import time
from datetime import datetime, timezone
from pathlib import Path

import meshwork_leaf

log = logging.getLogger("camera")


def parse_options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("ticket")
    parser.add_argument("--name", required=True, help="the name of the camera, and of its folder")
    parser.add_argument("--data", default="camera-data", help="the folder in which photos wait")
    parser.add_argument("--every", type=float, default=60, help="the seconds between two photos")
    parser.add_argument("--count", type=int, help="stop after this number of photos")
    parser.add_argument("--capture", default="rpicam-still --nopreview --output", help="a command that writes a photo to its last argument")
    return parser.parse_args()


def take_photo(leaf: meshwork_leaf.Leaf, capture: str) -> None:
    name = f"{datetime.now(timezone.utc):%Y-%m-%d_%H-%M-%S_%f}.jpg"

    # The leaf has its own copy once `upload` returns, so the photo needs only a temporary file.
    with tempfile.TemporaryDirectory() as folder:
        path = Path(folder, name)
        subprocess.run([*shlex.split(capture), path], check=True)
        try:
            leaf.upload("photos/{name}/" + name, path)
        except meshwork_leaf.UploadsFullError:
            log.warning("%s is dropped, because too many photos wait", name)

    waiting = leaf.uploads()
    log.info("%d photos wait, with %d bytes", len(waiting), sum(it.bytes - it.sent_bytes for it in waiting))


def main() -> None:
    options = parse_options()
    logging.basicConfig(level=logging.INFO, format="%(asctime)s %(name)s: %(message)s")

    with meshwork_leaf.open(options.data, options.ticket, device=options.name) as leaf:
        for number in itertools.islice(itertools.count(), options.count):
            time.sleep(options.every if number else 0)
            take_photo(leaf, options.capture)

        try:
            leaf.sync(timeout=120)
        except meshwork_leaf.NotSyncedError as error:
            log.warning("the next start sends the remaining photos: %s", error)


if __name__ == "__main__":
    main()
