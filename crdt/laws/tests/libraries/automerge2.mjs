import * as A from "@automerge/automerge";
import { serve } from "./meshwork-laws.mjs";
const start = A.save(A.change(A.init("00"), { time: 0 }, (doc) => Object.assign(doc, { list: [], map: {}, text: new A.Text() })));
const value = (pick) => ({ text: () => pick.text(), number: () => 1, counter: () => new A.Counter(0), list: () => [] })[pick.of(["text", "number", "counter", "list"])]();
serve({
  open: (id, saved) => ({ doc: A.load(saved ?? start, `a${id}`) }),
  transact: (it, edit) => (it.doc === (it.doc = A.change(it.doc, edit)) ? null : [A.getLastLocalChange(it.doc)]),
  writes: {
    set: ({ map }, pick) => (map[pick.of("ab")] = value(pick)),
    unset: ({ map }, pick) => delete map[pick.of(Object.keys(map).sort())],
    edit({ map, list }, pick) { const it = pick.of([map.a, map.b, ...list].filter((it) => typeof it === "object")); it.increment?.(1); it.push?.(1); },
    insert: ({ list }, pick) => list.insertAt(pick.int(list.length + 1), value(pick)),
    remove: ({ list }, pick) => list.deleteAt(pick.int(list.length)),
    replace: ({ list }, pick) => (list[pick.int(list.length)] = value(pick)),
    type: ({ text }, pick) => text.insertAt(pick.int(text.length + 1), ...pick.text()),
    erase: ({ text }, pick) => text.deleteAt(pick.int(text.length)),
    abort: ({ list }, pick) => list.push(0) && pick.refuse(),
  },
  receive: (it, changes) => ([it.doc] = A.applyChanges(it.doc, changes)),
  sync: (it, from) => (it.doc = A.merge(it.doc, from.doc)),
  combine: (messages) => messages.flat(),
  save: (it) => A.save(it.doc),
  read: (it) => it.doc,
});
