"""Two nodes find each other at new addresses. Run this in a network namespace of its own."""

import sys

import meshwork

first, second = sys.argv[1:]

with (
    meshwork.open(first, "shop", listen="10.77.0.1:7001") as a,
    meshwork.join(second, a.invite(), listen="10.77.0.1:7002", nearby=True) as b,
):
    b.keep("shops/3/")
    b.put("shops/3/door", "open")
    b.synced()

with (
    meshwork.open(first, "shop", listen="10.77.0.1:7003", nearby=True) as a,
    meshwork.open(second, "shop", listen="10.77.0.1:7004", nearby=True) as b,
):
    b.put("shops/3/door", "closed")
    b.synced()
    assert a.get("shops/3/door") == b"closed"
print("well")
