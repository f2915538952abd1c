import { createMergeableStore } from "tinybase";
import { serve } from "./meshwork-laws.mjs";
serve({
  open: (id, saved) => (saved ? createMergeableStore(`s${id}`).setMergeableContent(saved) : createMergeableStore(`s${id}`)),
  transact(store, edit) {
    let changes;
    const listener = store.addDidFinishTransactionListener(() => (changes = store.getTransactionMergeableChanges()));
    try { edit(store); return changes; } finally { store.delListener(listener); }
  },
  writes: {
    setCell: (store, pick) => store.setCell("t", pick.of("12"), pick.of(["a", pick.text()]), pick.of([0, null, pick.text()])),
    delCell: (store, pick) => store.delCell("t", pick.of("12"), "a"),
    setRow: (store, pick) => store.setRow("t", pick.of("12"), { [pick.of("ab")]: pick.text() }),
    delRow: (store, pick) => store.delRow("t", pick.of("12")),
    delTable: (store) => store.delTable("t"),
    setValue: (store, pick) => store.setValue(pick.of("ab"), pick.text()),
    delValue: (store, pick) => store.delValue(pick.of("ab")),
    rollBack: (store, pick) => store.transaction(() => store.setCell("t", "1", "a", pick.text()), () => true) && pick.refuse(),
  },
  receive: (store, changes) => store.applyMergeableChanges(changes),
  sync: (store, from) => store.applyMergeableChanges(from.getMergeableContent()),
  save: (store) => store.getMergeableContent(),
  read: (store) => store.getContent(),
});
