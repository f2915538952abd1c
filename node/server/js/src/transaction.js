// Collects the writes of a transaction, and computes their records.
//
// The transactions of a tab take turns. Tabs hold no lock, which a frozen one would keep: a
// transaction checks its reads when it is appended to the log, and runs again if they are outdated.

import { entryOfListed, randomBytes, recordOf } from './core.js';
import { textOf } from './data.js';
import { MeshworkError, asFailure } from './errors.js';
import { isSameJson } from './paths.js';
import { PendingWrites } from './pending.js';
import { deferred } from './store.js';
/** @import { Listed } from './core.js' */
/** @import { Engine } from './engine.js' */
/** @import { Data } from './types.js' */
/** @import { QueuedWrite } from './writes.js' */

const FILE_IN_BASE64 = '/213ZmlsZQ';
/** The time after which a function loses its turn, because it may be waiting for a later transaction. */
const TURN_MS = 2_000;
const TRANSACTION_ATTEMPTS_MAX = 50;

/** The transactions of one tab. */
export class Transactions {
  /** @type {Promise<unknown> | undefined} The end of the last turn, unless all have ended. */
  #last;
  #begun = 0;

  /** @param {Engine} engine */
  constructor(engine) {
    this.engine = engine;
  }

  /**
   * Runs a step of the engine after the transactions that were called so far.
   * @param {() => unknown} work
   */
  async thenStep(work) {
    if (this.#last) await this.#last;
    await this.engine.step(work);
  }

  /**
   * Runs a transaction after the earlier ones, or at once if there are none.
   * @template T
   * @param {(collector: Engine) => T} write
   * @returns {Promise<Awaited<T>>}
   */
  async run(write) {
    this.engine.checkWritable();
    const [earlier, turn] = [this.#last, deferred()];
    const pass = () => {
      if (this.#last === turn.promise) this.#last = undefined;
      turn.resolve(undefined);
    };
    this.#last = turn.promise;
    if (earlier) await earlier;
    const number = this.#begun += 1;
    try {
      for (let attempt = 1; ; attempt += 1) {
        const reads = new TransactionReads(this.engine);
        try {
          return await attemptTransaction(this.engine, write, reads, pass);
        } catch (error) {
          // A function that was overtaken may have begun the other transaction, and would repeat it.
          if (!reads.isOutdated || number !== this.#begun || attempt === TRANSACTION_ATTEMPTS_MAX) throw error;
        }
        await new Promise(resolve => setTimeout(resolve, 10 * attempt * Math.random()));
        await this.engine.step(() => this.engine.readLog());
      }
    } finally {
      pass();
    }
  }
}

/** The keys as one attempt of a transaction has first seen them, without its own writes. */
class TransactionReads {
  /** @type {Map<string, Listed>} */
  #keys = new Map();
  /** @type {Map<string, Listed[]>} */
  #lists = new Map();
  /** @type {Set<Data>} The keys that the function has read. Its writes also look at their keys. */
  asked = new Set();
  isOutdated = false;

  /** @param {Engine} engine */
  constructor(engine) {
    this.engine = engine;
    // A pending write may still be refused, so the reads after one are always compared.
    this.after = engine.pending.byKey.size ? NaN : engine.facts.transaction;
  }

  get isEmpty() {
    return !this.asked.size && !this.#lists.size;
  }

  /** @param {Data} key */
  get(key) {
    const listed = this.engine.pending.byKey.get(textOf(key))?.shown ?? this.engine.withUnsent(this.engine.get(key));
    if (!this.#keys.has(textOf(key))) this.#keys.set(textOf(key), listed);
    return listed;
  }

  /** @param {string} prefix */
  list(prefix) {
    const all = this.engine.pending.list(prefix);
    if (!this.#lists.has(prefix)) this.#lists.set(prefix, all);
    return all;
  }

  /** Throws if another transaction has ended meanwhile, and a read would now have another result. */
  check = () => {
    const { engine } = this;
    if (engine.facts.transaction === this.after) return;
    this.isOutdated = [...this.asked].some(key => !hasSameValues([this.#keys.get(textOf(key)) ?? this.get(key)], [engine.withUnsent(engine.get(key))]))
      || [...this.#lists].some(([prefix, all]) => !hasSameValues(all, engine.list(prefix)));
    if (this.isOutdated) throw new MeshworkError('conflict', 'Another transaction has changed the keys that this one has read: run it again, and await neither the network nor another transaction in its function.');
  };
}

/** @type {(one: Listed[], other: Listed[]) => boolean} */
function hasSameValues(one, other) {
  const present = (/** @type {Listed[]} */ all) => all.filter(([, found]) => typeof found === 'string' || !found.deleted);
  // A pending write and the core may format the same value differently.
  const valueOf = (/** @type {Listed} */ listed) => recordOf(listed) ?? entryOfListed(listed).value ?? listed[1];
  const [before, after] = [new Map(present(one)), present(other)];
  return before.size === after.length && after.every(([name, found]) => {
    const seen = before.get(name);
    return seen === found || (seen !== undefined && isSameJson(valueOf([name, seen]), valueOf([name, found])));
  });
}

/**
 * Calls a function with a stand-in for the engine, and then stores the writes to it as one.
 * @template T
 * @param {Engine} engine
 * @param {(collector: Engine) => T} write
 * @param {TransactionReads} reads
 * @param {() => void} pass Lets the next transaction begin.
 * @returns {Promise<Awaited<T>>}
 */
async function attemptTransaction(engine, write, reads, pass) {
  engine.checkWritable();
  const writes = /** @type {QueuedWrite[]} */ ([]);
  const own = new PendingWrites(/** @type {any} */ (reads));
  let isOpen = true;
  const late = setTimeout(pass, TURN_MS);
  const close = () => {
    clearTimeout(late);
    isOpen = false;
    for (const { change } of writes) change.isCollected = false;
  };
  const checkReads = () => engine.step(() => engine.readLog().then(reads.check));
  const collector = {
    outer: engine,
    facts: engine.facts,
    changes: engine.changes,
    get isHidden() { return engine.isHidden; },
    // The lists of a scope follow no changes, and read their keys each time.
    lists: { has() {}, add() {}, delete() {} },
    get pending() { return collector; },
    get(/** @type {Data} */ key) {
      if (isOpen) reads.asked.add(key);
      return (isOpen && own.byKey.get(textOf(key))?.shown) || reads.get(key);
    },
    list: (/** @type {string} */ prefix) => (isOpen ? own : engine).list(prefix),
    step: async (/** @type {() => unknown} */ read) => engine.ended ? Promise.reject(engine.ended) : read(),
    /** @type {Engine['write']} */
    write(change, options = {}) {
      if (!isOpen) throw new TypeError('The transaction has ended: write through the replica itself.');
      engine.core.call('check', { key: change.key });
      // A copy of the value of a file would not keep its content.
      if (change.content.ops?.some(({ value }) => Object(value).base64?.startsWith(FILE_IN_BASE64))) throw new TypeError('A transaction cannot copy or move a file: use `file` and `putFile`.');
      own.add(change, options.plan);
      if (!engine.pending.byKey.has(textOf(change.key)) && own.dropUnchanged(change, engine)) return change;
      writes.push({ change, ...options, checkReads: reads.check });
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
    const stored = engine.writeTogether(writes);
    // Without reads, this attempt is the last, and has its place in the order.
    if (reads.isEmpty) pass();
    else if (!writes.length) await checkReads();
    await stored;
    const first = writes[0]?.change;
    if (first && !first.number) throw first.error;
    return await answer;
  } catch (error) {
    const hasThrown = isOpen;
    close();
    // The function may have failed only because its reads were outdated.
    if (hasThrown && !reads.isEmpty) await checkReads().catch(() => {});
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
export function stageTransaction({ core, rules }, writes, request) {
  const staged = { changes: /** @type {Request[]} */ ([]), answer: /** @type {any[]} */ ([]), bytes: new Uint8Array() };
  writes[0]?.checkReads?.();
  core.call('begin', { keys: writes.map(({ change }) => change.key) });
  try {
    // The elements that a retry inserts get new ids, which its later operations have to name.
    const [own, moved] = [core.call('replica').answer, new Map()];
    const follow = (/** @type {any} */ op) => /_(after|element)$/.test(op?.op) ? { ...op, after: moved.get(op.after) ?? op.after, element: moved.get(op.element) ?? op.element } : op;
    for (const write of writes) {
      write.fill?.();
      const change = request(write);
      const misfit = rules.refusal(change.key, write.change.content);
      if (misfit) throw misfit;
      staged.changes.push(change);
      const [{ answer }, before] = [core.call('stage', { change: { ...change, ops: change.ops?.map(follow) } }), write.replaces?.number];
      if (before) change.ops?.forEach((_, at) => moved.set(`${own}:${before + at}`, `${own}:${answer + at}`));
      staged.answer.push(answer);
    }
  } finally {
    staged.bytes = core.call('end', { tag: randomBytes(4) }).bytes;
  }
  return staged;
}

/**
 * Returns the number or the error of each write, and their records, for writes outside a transaction.
 * @type {typeof stageTransaction}
 */
export function stageSingly({ core, rules, refusals, facts }, writes, request) {
  const changes = writes.map(request);
  const misfits = writes.map(({ change, replaces }) => refusals.withdrawal(replaces) ?? rules.refusal(change.key, change.content));
  const { answer, bytes } = core.call('prepare', { changes: changes.filter((_, at) => !misfits[at]), sent: facts.sent, tag: randomBytes(4) });
  return { changes, answer: misfits.map(misfit => misfit ?? answer.shift()), bytes };
}
