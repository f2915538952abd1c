// Takes the writes of one tab from their call to the log.

import { dataOf, textOf } from './data.js';
import { MeshworkError, asFailure } from './errors.js';
import { LocalChange } from './local-changes.js';
import { writesRegister } from './pending.js';
import { stageSingly, stageTransaction } from './transaction.js';
/** @import { Listed } from './core.js' */
/** @import { Engine } from './engine.js' */
/** @import { WritePlan } from './pending.js' */
/** @import { Data } from './types.js' */

/**
 * @internal
 * @typedef {object} QueuedWrite
 * @property {LocalChange} change
 * @property {WritePlan} [plan]
 * @property {LocalChange} [replaces] A refused change, which is dismissed in the same append.
 * @property {() => { change: LocalChange } | Promise<{ change: LocalChange } | undefined>} [fill] Gives the change its content when its
 * turn has come, and returns it, unless it has none. If it returns another change, that change is stored first, and `fill` is called again.
 * @property {number} [together] The number of writes in its transaction.
 * @property {() => void} [checkReads] Throws if its transaction has read outdated values.
 */

/** The single changes that share an append. */
const WRITES_AT_ONCE = 256;
/** The writes of one turn that each call the subscribers of lists. Further writes share one call. */
const WRITES_ANNOUNCED = 32;

export class WriteQueue {
  /** @type {QueuedWrite[]} */
  #writes = [];
  #writesInTurn = 0;

  /** @param {Engine} engine */
  constructor(engine) {
    this.engine = engine;
  }

  get length() { return this.#writes.length; }

  /** @param {QueuedWrite[]} writes */
  add(writes) {
    const shown = writes.map(({ change, plan }) => this.engine.pending.add(change, plan)).filter(listed => listed !== undefined);
    if (writes[0] && !writes[0].together && this.engine.pending.dropUnchanged(writes[0].change, this.engine)) return undefined;
    for (const write of writes) this.#writes.push(write);
    // An earlier step may store these changes together with its own.
    const stored = this.engine.step(async () => {
      while (writes[0]?.change.state === 'pending' && this.#writes.length) await this.#storeWrites();
    }).catch(error => writes.forEach(({ change }) => change.advance('refused', asFailure(error))));
    if (shown.length) this.#showWrites(shown);
    return stored;
  }

  /** @param {Listed[]} shown */
  #showWrites(shown) {
    this.engine.revision += 1;
    for (const list of this.engine.lists) list.learn(shown);
    this.#writesInTurn += 1;
    if (this.#writesInTurn === 1) queueMicrotask(() => {
      this.engine.announce();
      this.#writesInTurn = 0;
    });
    if (this.#writesInTurn <= WRITES_ANNOUNCED) this.engine.announce();
  }

  async #storeWrites() {
    const { engine } = this;
    const keys = new Set();
    const together = this.#writes[0]?.together;
    const count = together ?? this.#writes.findIndex((write, at) => write.together || at === WRITES_AT_ONCE || keys.add(textOf(write.change.key)).size === at);
    const taken = this.#writes.splice(0, count < 0 ? Infinity : count);
    const writes = /** @type {typeof taken} */ ([]);
    for (const write of taken) {
      const { change, fill } = write;
      const next = fill && !together ? await (async () => fill())().then(filled => filled ?? change.advance('saved'), error => change.advance('refused', asFailure(error))) : write;
      if (!next) continue;
      writes.push({ ...write, change: next.change });
      if (next.change !== change) this.#writes.unshift(write);
    }
    /** @type {any[]} */
    let answers = [];
    await engine.commit(() => {
      this.#checkStorage();
      const request = (/** @type {QueuedWrite} */ { change, replaces }) => ({ key: change.key, replaces: replaces?.number || undefined, ...engine.pending.request(change), origin: change.content.origin });
      const { changes, answer, bytes } = (together ? stageTransaction : stageSingly)(engine, writes, request);
      answers = answer;
      const { records, facts } = this.#dismissing(changes.flatMap(({ replaces }, at) => replaces && !answer[at].code ? replaces : []));
      if (together) facts.transaction = answer[0];
      if (together || writes.some(({ change }) => change.content.chunk)) facts.isFenced = true;
      if (engine.files) facts.files = engine.files.after(changes.filter((_, at) => !answer[at].code), together ? answer : undefined);

      /** @type {[LocalChange, MeshworkError][]} */
      const refused = writes.flatMap(({ change, replaces }, at) => answer[at].code && !replaces ? [[change, answer[at]]] : []);
      for (const [change] of refused) this.#noteOrigin(change);
      const kept = engine.refusals.after(refused,
        writes.flatMap(({ replaces }, at) => replaces && !answer[at].code ? replaces : []), facts.dismissed);
      if (!bytes.length) return kept && { records: [], facts: { ...engine.facts, ...kept } };
      return { records: [bytes, ...records], facts: { ...facts, ...kept, written: Math.max(...answer.filter(Number)) } };
    }).catch(error => {
      answers = writes.map(() => asFailure(error));
      engine.endIfFatal(error);
    });
    for (const [at, { change }] of writes.entries()) engine.pending.remove(change, { isRefused: Boolean(answers[at].code) });
    if (!engine.ended) engine.readNews(writes.flatMap(({ change }) => writesRegister(change.content) ? change.key : []));
    /** @type {Map<number, LocalChange>} */
    const stored = new Map();
    for (const [at, { change, replaces }] of writes.entries()) {
      const { code, message, answer } = answers[at];
      if (code) change.advance('refused', new MeshworkError(code, message, { answer }));
      else stored.set(answers[at], change);
      if (code && !replaces && !together) engine.changes.unstored.add(change);
      if (!code && replaces) engine.changes.unstored.delete(replaces);
      engine.changes.touched.add(textOf(change.key));
    }
    engine.publish(stored);
    engine.syncSoon();
  }

  /**
   * Keeps the state on which a refused write was made, so that its retry replaces no later value.
   * @param {LocalChange} change
   */
  #noteOrigin({ key, content }) {
    try {
      const { bytes } = this.engine.core.call('origin', { change: { key, ...content } });
      if (bytes.length) content.origin = dataOf(bytes);
    } catch (error) {
      // The core cannot read the operations, so it will refuse their retry, too.
      if (!(error instanceof MeshworkError)) throw error;
    }
  }

  /**
   * Keeps changes for the application that were refused before their turn.
   * @type {(changes: LocalChange[], error: MeshworkError) => void}
   */
  keepRefused(changes, error) {
    const { engine } = this;
    for (const change of changes) {
      engine.changes.unstored.add(change);
      engine.changes.touched.add(textOf(change.key));
    }

    // If the storage fails, the changes stay in this tab.
    engine.step(() => engine.commit(() => {
      const listed = changes.filter(change => engine.changes.unstored.has(change));
      const kept = engine.refusals.after(listed.map(change => [change, error]), []);
      return kept && { records: [], facts: { ...engine.facts, ...kept } };
    }).finally(() => engine.publish())).catch(() => {});
  }

  #checkStorage() {
    if (this.engine.log.isDurable || !this.engine.state.current.evicted) return;
    throw new MeshworkError('evicted', 'The browser has cleared the storage of this tab: wait until its changes are saved, and reload the page.');
  }

  /**
   * @param {Data} key
   * @param {() => Promise<Blob>} file
   * @param {LocalChange} [replaces]
   */
  putFile(key, file, replaces) {
    const [change, [, found]] = [new LocalChange(this.engine, key, { file }), this.engine.get(key)];
    const fill = async () => {
      try {
        this.#checkStorage();
        await (await this.engine.loadFiles()).store(change, found, replaces);
      } catch (error) {
        change.advance('refused', asFailure(error));
        if (!replaces) this.engine.changes.unstored.add(change);
      }
      return void this.engine.changes.touched.add(textOf(key));
    };
    // An empty change holds the place of the file among the writes of its key.
    this.engine.write(new LocalChange(this.engine, key, {}), { fill }).catch(error => change.advance('refused', error));
    return change;
  }

  /** @param {number[]} numbers */
  #dismissing(numbers) {
    const facts = { ...this.engine.facts, dismissed: [...this.engine.facts.dismissed ?? [], ...numbers].slice(-256) };
    return { records: numbers.map(number => this.engine.core.call('dismiss', { number }).bytes), facts };
  }

  /** @param {LocalChange} change */
  dismiss(change) {
    return this.engine.step(async () => {
      if (change.number) await this.engine.commit(() => this.#dismissing(this.engine.changes.refusedWith(change).map(({ number }) => number)));
      else await this.engine.commit(() => {
        const kept = this.engine.refusals.after([], [change]);
        return kept && { records: [], facts: { ...this.engine.facts, ...kept } };
      });
      const { upload } = change.content;
      if (upload) await this.engine.editFiles(queue => queue.filter(({ id }) => id !== upload), upload);
      this.engine.changes.unstored.delete(change);
      this.engine.changes.touched.add(textOf(change.key));
      this.engine.publish();
    });
  }
}
