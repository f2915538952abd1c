"""Appends function names to a WebAssembly file, by which similar functions sort together.

gzip finds repetitions only within 32 KiB, so this order saves 6 %. The module has no imports.
"""

import io
import sys
from collections import defaultdict
from pathlib import Path

CODE_SECTION = 10


def number(source: io.BytesIO) -> int:
    byte = source.read(1)[0]
    return byte if byte < 128 else byte - 128 + 128 * number(source)


def leb(value: int) -> bytes:
    return bytes([value]) if value < 128 else bytes([value & 127 | 128]) + leb(value >> 7)


def sized(data: bytes) -> bytes:
    return leb(len(data)) + data


def bodies_of(wasm: bytes) -> list[bytes]:
    source = io.BytesIO(wasm[8:])
    while number(source) != CODE_SECTION:
        source.read(number(source))
    number(source)
    return [source.read(number(source)) for _ in range(number(source))]


def places_of(bodies: list[bytes]) -> list[int]:
    """Repeatedly takes the function that shares the most rare 5-grams with the latest ones."""
    grams = [{body[at : at + 5] for at in range(len(body))} for body in bodies]
    users = defaultdict(list)
    for index, own in enumerate(grams):
        for gram in own:
            users[gram].append(index)
    # Scores are integers, so that the order of a set cannot change the result.
    left, places, scores = list(range(len(bodies))), [0] * len(bodies), [0] * len(bodies)
    for place in range(len(bodies)):
        best = max(left, key=lambda it: scores[it] // (len(grams[it]) + 20))
        left.remove(best)
        places[best] = place
        scores[:] = [it * 4000 // (4000 + len(bodies[best])) for it in scores]
        for sharing in (users[gram] for gram in grams[best] if len(users[gram]) < 100):
            for other in sharing:
                scores[other] += 10**6 // len(sharing)
    return places


path = Path(sys.argv[1])
module = path.read_bytes()
names = [leb(at) + sized(b"f%05d" % it) for at, it in enumerate(places_of(bodies_of(module)))]
section = sized(b"name") + b"\1" + sized(leb(len(names)) + b"".join(names))
path.write_bytes(module + b"\0" + sized(section))
