"""Takes the place of the helper, and tests the same adapter with Hypothesis."""

import contextlib
import json
import random
import sys

from helper import Adapter, Picker, Refused
from hypothesis import find, settings
from hypothesis import strategies as st

KINDS = st.sampled_from(["write", "write", "write", "receive", "sync", "restart"])
NUMBERS = st.integers(0, 99)
STEP = st.tuples(KINDS, st.integers(0, 2), NUMBERS, st.tuples(*[NUMBERS] * 4), st.text("abc", min_size=1, max_size=3))


def diverges(adapter: Adapter, steps):
    replicas, messages, seen = [adapter.open(it, None) for it in range(3)], [], [set(), set(), set()]
    for number, (kind, at, other, choices, text) in enumerate(steps):
        pick = Picker({"replica": at, "clock": 0, "choices": choices, "text": text, "tag": f"<{number}>"})
        if kind == "receive" and messages:
            seen[at].add(other % len(messages))
            adapter.receive(replicas[at], messages[other % len(messages)])
        elif kind == "sync":
            adapter.sync(replicas[at], replicas[(at + 1 + other % 2) % 3])
        elif kind == "restart":
            replicas[at] = adapter.open(at, adapter.save(replicas[at]))
        elif kind == "write":
            with contextlib.suppress(Refused):
                if message := adapter.transact(replicas[at], lambda it, pick=pick: pick.of(adapter.writes.values())(it, pick)):
                    seen[at].add(len(messages))
                    messages.append(message)
    for replica, has in zip(replicas, seen):
        for missing in sorted(set(range(len(messages))) - has):
            adapter.receive(replica, messages[missing])
    return any(adapter.read(it) != adapter.read(replicas[0]) for it in replicas)


def serve(adapter):
    """The argument is a seed, or a history to replay."""
    given, endless = json.loads(sys.argv[1]), settings(max_examples=10**9, database=None)
    if isinstance(given, list):
        sys.exit(diverges(adapter, given))
    print(json.dumps(find(st.lists(STEP, max_size=30), lambda it: diverges(adapter, it), settings=endless, random=random.Random(given))))
