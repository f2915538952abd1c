// Takes the place of the helper, and tests the same adapter with fast-check.
import assert from "node:assert/strict";
import fc from "fast-check";
import { Picker } from "./helper.mjs";

const step = fc.record({
  kind: fc.constantFrom("write", "write", "write", "receive", "sync", "restart"),
  replica: fc.nat(2),
  other: fc.nat(99),
  choices: fc.array(fc.nat(99), { minLength: 6, maxLength: 6 }),
  text: fc.fullUnicodeString({ maxLength: 3 }),
});

function run(adapter, steps) {
  const [replicas, messages, seen] = [[0, 1, 2].map((id) => adapter.open(id)), [], [[], [], []]];
  const receive = (id, at) => at in messages && seen[id].push(at) && adapter.receive(replicas[id], messages[at]);
  for (const [number, { kind, replica: id, other, ...inputs }] of steps.entries()) {
    const pick = new Picker({ ...inputs, tag: `<${number}>` });
    if (kind === "receive") receive(id, other % messages.length);
    if (kind === "sync") adapter.sync(replicas[id], replicas[(id + 1 + (other % 2)) % 3], pick);
    if (kind === "restart") replicas[id] = adapter.open(id, adapter.save(replicas[id], pick));
    if (kind !== "write") continue;
    try {
      const message = adapter.transact(replicas[id], (it) => pick.of(Object.values(adapter.writes))(it, pick));
      if (message) seen[id].push(messages.push(message) - 1);
    } catch (error) {
      if (!pick.hasRefused) throw error;
    }
  }
  seen.forEach((has, id) => messages.forEach((_, at) => has.includes(at) || receive(id, at)));
  const reads = replicas.map((it) => JSON.parse(JSON.stringify(adapter.read(it))));
  reads.forEach((it) => assert.deepEqual(it, reads[0]));
}

/** The argument is a seed, or a history to replay. */
export function serve(adapter, given = JSON.parse(process.argv[2])) {
  if (Array.isArray(given)) return run(adapter, given);
  const property = fc.property(fc.array(step, { maxLength: 30, size: "max" }), (it) => run(adapter, it));
  console.log(JSON.stringify(fc.check(property, { seed: given, numRuns: 1e9 }).counterexample[0]));
}
