import sys

import meshwork_leaf

with meshwork_leaf.open("data", ticket=sys.argv[1]) as leaf:  # works without a network
    leaf.counter_add("fleet/{id}/door-openings")  # on the disk when it returns
    leaf.append("readings/{id}/door", {"open": True})
    leaf.sync()  # optional: the leaf also syncs in the background
    for change in leaf.watch("config/"):  # the present keys, then each change
        print(change.key, change.value, flush=True)
