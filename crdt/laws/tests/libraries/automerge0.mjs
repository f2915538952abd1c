import A from "automerge";
import { serve } from "./meshwork-laws.mjs";
const start = A.save(A.change(A.init("00"), (doc) => Object.assign(doc, { list: [], map: {}, text: new A.Text() })));
serve({
  open: (id, saved) => ({ doc: A.load(saved ?? start, `a${id}`) }),
  transact: (it, edit) => A.getChanges(it.doc, (it.doc = A.change(it.doc, edit))),
  writes: {
    set: ({ map }, pick) => (map[pick.of("ab")] = pick.of([1, pick.text(), null, {}])),
    unset: ({ map }, pick) => delete map[pick.of(Object.keys(map).sort())],
    insert: ({ list }, pick) => list.insertAt(pick.int(list.length + 1), pick.text()),
    remove: ({ list }, pick) => list.deleteAt(pick.int(list.length)),
    replace: ({ list }, pick) => (list[pick.int(list.length)] = pick.text()),
    type: ({ text }, pick) => text.insertAt(pick.int(text.length + 1), ...pick.text().slice(0, 9)),
    erase: ({ text }, pick) => text.deleteAt(pick.int(text.length)),
    abort: ({ list }, pick) => list.push(0) && pick.refuse(),
  },
  receive: (it, changes) => (it.doc = A.applyChanges(it.doc, changes)),
  sync: (it, from) => (it.doc = A.merge(it.doc, from.doc)),
  combine: (messages) => messages.flat(),
  save: (it) => A.save(it.doc),
  read: ({ doc }) => [doc.list, doc.map, doc.text.join("")],
});
