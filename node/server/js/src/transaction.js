// Collects the writes of a transaction, and computes their records.

import { textOf } from './data.js';
import { asFailure } from './errors.js';
import { PendingWrites } from './pending.js';
/** @import { Engine, QueuedWrite } from './engine.js' */
/** @import { Data } from './types.js' */

const FILE_IN_BASE64 = '/213ZmlsZQ';

/**
 * Calls a function with a stand-in for the engine, and then stores the writes to it as one.
 * @template T
 * @param {Engine} engine
 * @param {(collector: Engine) => T} write
 * @returns {Promise<Awaited<T>>}
 */
export async function runTransaction(engine, write) {
  engine.checkWritable();
  const writes = /** @type {QueuedWrite[]} */ ([]);
  const outside = {
    get: (/** @type {Data} */ key) => engine.pending.byKey.get(textOf(key))?.shown ?? engine.get(key),
    list: (/** @type {string} */ prefix) => engine.pending.list(prefix),
  };
  const own = new PendingWrites(/** @type {any} */ (outside));
  let isOpen = true;
  const close = () => {
    isOpen = false;
    for (const { change } of writes) change.isCollected = false;
  };
  const collector = {
    outer: engine,
    facts: engine.facts,
    changes: engine.changes,
    get isHidden() { return engine.isHidden; },
    // The lists of a scope follow no changes, and read their keys each time.
    lists: { has() {}, add() {}, delete() {} },
    get pending() { return collector; },
    get: (/** @type {Data} */ key) => (isOpen && own.byKey.get(textOf(key))?.shown) || outside.get(key),
    list: (/** @type {string} */ prefix) => (isOpen ? own : engine).list(prefix),
    step: async (/** @type {() => unknown} */ read) => engine.ended ? Promise.reject(engine.ended) : read(),
    /** @type {Engine['write']} */
    write(change, options = {}) {
      if (!isOpen) throw new TypeError('The transaction has ended: write through the replica itself.');
      engine.core.call('check', { key: change.key });
      // A copy of the value of a file would not keep its content.
      if (change.content.ops?.some(({ value }) => Object(value).base64?.startsWith(FILE_IN_BASE64))) throw new TypeError('A transaction cannot copy or move a file: use `file` and `putFile`.');
      own.add(change, options.plan);
      writes.push({ change, ...options });
      [change.transaction, change.isCollected] = [0, true];
      // The function may await its writes, which are stored only after its end.
      change.result.resolve({ key: change.key, id: change.id });
      return change;
    },
  };
  try {
    let answer;
    try {
      engine.isCollecting = true;
      answer = write(/** @type {any} */ (collector));
    } finally {
      engine.isCollecting = false;
    }
    if (answer instanceof Promise) await answer;
    close();
    await engine.writeTogether(writes);
    const first = writes[0]?.change;
    if (first && !first.number) throw first.error;
    return await answer;
  } catch (error) {
    close();
    for (const { change } of writes) if (!change.number) change.advance('refused', asFailure(error));
    throw error;
  }
}

/**
 * Returns the numbers and the records of a transaction, and leaves the core as it was.
 * @template {{ key: Data, ops?: any[] | undefined }} Request
 * @param {Engine} engine
 * @param {QueuedWrite[]} writes
 * @param {(write: QueuedWrite) => Request} request
 */
export function stageTransaction({ core }, writes, request) {
  const staged = { changes: /** @type {Request[]} */ ([]), answer: /** @type {any[]} */ ([]), bytes: new Uint8Array() };
  core.call('begin', { keys: writes.map(({ change }) => change.key) });
  try {
    // The elements that a retry inserts get new ids, which its later operations have to name.
    const [own, moved] = [core.call('replica').answer, new Map()];
    const follow = (/** @type {any} */ op) => /_(after|element)$/.test(op?.op) ? { ...op, after: moved.get(op.after) ?? op.after, element: moved.get(op.element) ?? op.element } : op;
    for (const write of writes) {
      write.fill?.();
      const change = request(write);
      staged.changes.push(change);
      const [{ answer }, before] = [core.call('stage', { change: { ...change, ops: change.ops?.map(follow) } }), write.replaces?.number];
      if (before) change.ops?.forEach((_, at) => moved.set(`${own}:${before + at}`, `${own}:${answer + at}`));
      staged.answer.push(answer);
    }
  } finally {
    staged.bytes = core.call('end').bytes;
  }
  return staged;
}
