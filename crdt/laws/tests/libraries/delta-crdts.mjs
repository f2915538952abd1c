import CRDT from "delta-crdts";
import { serve } from "./meshwork-laws.mjs";
const types = ["rga", "aworset", "rworset", "mvreg", "pncounter", "ormap"];
const each = (make) => Object.fromEntries(types.map((type) => [type, make(type)]));
const receive = (all, deltas) => (Object.entries(deltas).forEach(([type, it]) => all[type].apply(it)), all);
serve({
  delivery: "causal",
  open: (id, saved) => receive(each((type) => CRDT(type)(`r${id}`)), saved ?? {}),
  writes: {
    push: ({ rga }, pick) => ({ rga: rga.push(pick.tag()) }),
    insert: ({ rga }, pick) => ({ rga: rga.insertAt(pick.int(rga.value().length + 1), pick.tag()) }),
    remove: ({ rga }, pick) => ({ rga: rga.removeAt(pick.int(rga.value().length)) }),
    addWins: ({ aworset }, pick) => ({ aworset: aworset[pick.of(["add", "remove"])](pick.of("ab")) }),
    removeWins: ({ rworset }, pick) => ({ rworset: rworset[pick.of(["add", "remove"])](pick.of("ab")) }),
    write: ({ mvreg }, pick) => ({ mvreg: mvreg.write(pick.tag()) }),
    count: ({ pncounter }, pick) => ({ pncounter: pncounter[pick.of(["inc", "dec"])]() }),
    map: ({ ormap }, pick) => ({ ormap: ormap[pick.of(["applySub", "remove"])](pick.of("ab"), "mvreg", "write", pick.text()) }),
  },
  receive,
  save: (all) => each((type) => all[type].state()),
  read: (all) => each((type) => all[type].value()),
});
