// The changes of a replica, from this tab and from others.

import { BaseChange } from './change.js';
import { Core, UTF8, compileEditor, isRecord } from './core.js';
import { jsonOr, textOf, toJson } from './data.js';
import { MeshworkError } from './errors.js';
import { Outcome } from './outcome.js';
import { isSameJson, ownField, withPaths } from './paths.js';
/** @import { Engine } from './engine.js' */
/** @import { PathWrite } from './paths.js' */
/** @import { Data, Operation } from './types.js' */

/**
 * - `pending`: the change waits for the storage of this browser.
 * - `stored`: the change is durable here, and waits for the mesh. With an `error`, it waits for room.
 * - `saved`: a majority of the replicas in the mesh has the change.
 * - `refused`: the change was not made, or was rolled back.
 * @typedef {'pending' | 'stored' | 'saved' | 'refused'} LocalState
 */

/**
 * @internal
 * @typedef {object} ChangeContent
 * @property {Operation[] | undefined} [ops] Beside `paths`, a `put` of the whole record.
 * @property {PathWrite[]} [paths]
 * @property {boolean} [mustExist]
 * @property {string[][] | undefined} [lossAt] The paths of the arrays in which the write would lose fields of another version.
 * @property {() => Promise<Blob>} [file]
 * @property {string} [upload] The id of a stored change in the queue of files.
 * @property {Data} [chunk] A commit of a text, until it is stored.
 * @property {Data[]} [chunks] A stored commit of a text, or the whole history of a deleted text.
 * @property {string} [fields] The JSON of the fields of an update that is not stored, and so has no `ops`.
 * @property {Data} [origin] The state on which a write was made, if it was refused before the core had it.
 */

/**
 * A change of a replica. Awaiting it waits until it is durable in this browser, and needs no network.
 * A later write of its key may absorb an unsent change, which then shares the state of that write.
 * @extends {BaseChange<{ key: Data, id: string }, LocalState>}
 */
export class LocalChange extends BaseChange {
  #engine;
  #outcome = new Outcome();
  /** @type {LocalChange | undefined} */
  #retry;

  /**
   * @internal
   * @param {Engine} engine
   * @param {Data} key
   * @param {ChangeContent} content
   * @param {string} [id]
   */
  constructor(engine, key, content, id = textOf(key)) {
    super();
    this.#engine = engine.outer;
    this.key = key;
    /** The id of the record, if a collection of this tab has made the change, and otherwise the key. */
    this.id = id;
    /** @internal */
    this.content = content;
    /** @internal */
    this.number = 0;
    /** @type {number | undefined} A number that the stored changes of one transaction share. */
    this.transaction = undefined;
    /** @internal */
    this.isCollected = false;
    Object.defineProperties(this, {
      current: { get: () => this.#outcome.root.current },
      subscribe: { value: this.#outcome.subscribe.bind(this.#outcome) },
    });
  }

  /**
   * Resolves once the mesh has the change. It fails after a refusal, when the replica is closed, and
   * while the change waits for room.
   * @returns {Promise<void>}
   */
  get saved() {
    if (this.isCollected) throw new TypeError('A transaction is sent after its function has ended: wait for `saved` outside it.');
    return this.#outcome.root.saved.promise;
  }

  /** Whether an earlier attempt of a refused change may have taken effect at another node. */
  get uncertain() { return this.#outcome.root.uncertain; }
  /** The operations on the key. Those of a stored update are a `put` of the whole record. */
  get operations() { return this.content.ops ?? []; }

  /**
   * The top-level fields that a write of a record changes, with their whole values. A removed one is `undefined`.
   * @returns {Record<string, any> | undefined}
   */
  get fields() {
    const { ops, paths, fields } = this.content;
    const isWhole = !paths && ops?.length === 1 && ops[0]?.op === 'put';
    const record = (paths || isWhole) && jsonOr(fields ?? ops?.at(-1)?.value, undefined);
    if (!paths) return isRecord(record) ? record : undefined;
    return Object.fromEntries(paths.map(([, step = '']) => [step.slice(1), ownField(record, step.slice(1))]));
  }

  /** Returns the content of a `putFile` that is unsent or refused, and `undefined` for other kinds of changes. */
  async file() {
    return this.content.file?.();
  }

  /**
   * Returns the text of the key with all its refused edits, and `undefined` for other kinds of changes.
   * @returns {Promise<string | undefined>}
   */
  async text() {
    if (!this.content.chunks && !this.content.chunk) return undefined;
    const [{ core, changes }, { key }] = [this.#engine, this];
    const refused = [...new Set([...changes.ofCore(textOf(key)), ...changes.unstored, this])].filter(other => other.state === 'refused' && textOf(other.key) === textOf(key));
    const [chunks, present] = [refused.flatMap(({ content }) => content.chunks ?? content.chunk ?? []), core.call('chunks', { key }).bytes];
    const editor = new Core((await WebAssembly.instantiate(await compileEditor())).exports);
    if (this.#engine.isHidden) throw this.#engine.ended;
    return UTF8.decode(editor.call('recover', { chunks }, [present]).bytes);
  }

  /**
   * Makes a refused change again, and then dismisses it. A value that has arrived since then stays,
   * and conflicts with it. A transaction is made again as a whole. A change that waits for room is
   * only sent again at once.
   * @param {{ without?: readonly string[] }} [options] The names in `fields` to leave out, so that the other edits are saved.
   * @returns {LocalChange}
   */
  retry({ without = [] } = {}) {
    if (this.#outcome.root.isBlocked && !without.length) {
      this.#engine.changes.retryBlocked();
      return this;
    }
    if (this.state !== 'refused') throw new TypeError(`A change that is ${this.state} cannot be retried.`);
    const { absorber = this } = this.#outcome.root;
    if (absorber !== this) return absorber.retry({ without });
    if (!Array.isArray(without) || without.some(name => this.transaction !== undefined || !Object.hasOwn(this.fields ?? {}, name))) {
      throw new TypeError('`without` lists names from the `fields` of a change outside a transaction.');
    }
    if (this.#retry && (this.#retry.number || this.#retry.content.upload || this.#retry.state !== 'refused')) return this.#retry;
    if (this.content.file) return this.#retry = this.#engine.writes.putFile(this.key, this.content.file, this);
    if (this.transaction === undefined) return this.#engine.write(this.#again(without), { replaces: this });
    if (!this.number) throw new TypeError('This transaction was not stored: call `transaction` again.');
    const writes = this.#engine.changes.refusedWith(this).map(replaces => ({ change: Object.assign(replaces.#again(), { transaction: 0 }), replaces }));
    this.#engine.writeTogether(writes);
    return /** @type {LocalChange} */ (this.#retry);
  }

  /** @param {readonly string[]} without */
  #again(without = []) {
    this.#engine.checkWritable();
    const { ops, paths } = this.content;
    // An update that has created its record stays an update, so that it merges with other creations.
    const hasCreated = this.number && paths && isSameJson(withPaths({}, paths), jsonOr(ops?.at(-1)?.value, undefined));
    const content = hasCreated ? { ...this.content, ops: undefined, fields: String(ops?.at(-1)?.value) } : this.content;
    return this.#retry = new LocalChange(this.#engine, this.key, without.length ? withoutFields(content, without) : content, this.id);
  }

  /**
   * Removes a refused change from the replica's `changes`, and from the storage, with the others of
   * its transaction. It also withdraws a file that waits for room.
   */
  async dismiss() {
    const { absorber = this, isBlocked } = this.#outcome.root;
    const isBlockedFile = isBlocked && Boolean(absorber.content.file);
    if (this.state === 'refused' || isBlockedFile) await this.#engine.writes.dismiss(absorber);
  }

  /**
   * @internal
   * @param {LocalState} state
   * @param {MeshworkError} [error]
   * @param {boolean} [uncertain]
   */
  advance(state, error, uncertain = this.uncertain) {
    if (error) this.result.reject(error);
    else this.result.resolve({ key: this.key, id: this.id });
    Object.assign(this.#outcome.root, { uncertain }).advance(state, error);
  }

  /**
   * @internal
   * @param {MeshworkError | undefined} error
   */
  block(error) {
    this.#outcome.root.block(error);
  }

  /**
   * @internal
   * @param {LocalChange[]} folded Stored changes, the oldest first.
   */
  absorb(folded) {
    this.advance('stored');
    const { root } = (folded[0] ?? this).#outcome;
    for (const change of [...folded, this].slice(1)) root.adopt(change.#outcome.root);
    root.absorber = this;
  }
}

/** @type {(content: ChangeContent, names: readonly string[]) => ChangeContent} */
function withoutFields({ paths, ops, lossAt, ...rest }, names) {
  const removals = names.map(name => /** @type {PathWrite} */ (['', `.${name}`]));
  return {
    ...rest,
    ...paths && { paths: paths.filter(([, step = '']) => !names.includes(step.slice(1))) },
    ops: ops && [{ op: 'put', value: toJson(withPaths(jsonOr(ops.at(-1)?.value, {}), removals)) }],
    lossAt: lossAt?.filter(([name = '']) => !names.includes(name)),
  };
}

/** The changes that are stored or refused, as the events of the core report them. */
export class LocalChanges {
  /** @type {Map<number, LocalChange>} */
  byNumber = new Map();
  /** @type {Set<LocalChange>} The changes that were refused before they were stored. */
  unstored = new Set();
  /** @type {Map<string, LocalChange>} The changes in the queue of files, by their ids. */
  files = new Map();
  /** @type {Map<string, Set<LocalChange>>} */
  #byKey = new Map();
  /** @type {Set<string>} The keys that may have another state than before. */
  touched = new Set();
  /** The last change of the core that is known to wait for room. */
  blockedUpto = 0;

  /** @param {Engine} engine */
  constructor(engine) {
    this.engine = engine;
  }

  /** @param {[number, { code: string, message: string }][]} blocked Changes that wait for room. */
  hearBlocked(blocked) {
    for (const [number, { code, message }] of blocked) {
      const change = this.byNumber.get(this.blockedUpto = number);
      change?.block(new MeshworkError(code, `The change waits, because ${message}.`));
      if (change) this.touched.add(textOf(change.key));
    }
  }

  /** Sends the changes that wait for room again. They have no error until the node has answered. */
  retryBlocked() {
    for (const change of [...this.byNumber.values(), ...this.files.values()]) change.block(undefined);
    this.blockedUpto = 0;
    this.engine.core.call('retry');
    this.engine.files?.retryBlocked();
    this.engine.syncSoon();
  }

  /** @param {string} name */
  ofCore(name) {
    return [...this.#byKey.get(name) ?? []];
  }

  /** @param {string} name */
  stateOf(name) {
    const states = this.ofCore(name).concat([...this.files.values()].filter(({ key }) => textOf(key) === name)).map(({ state }) => state);
    return states.includes('refused') ? 'refused' : this.engine.pending.byKey.has(name) ? 'pending' : states.length ? 'stored' : 'saved';
  }

  /**
   * @param {LocalChange} change
   * @param {number} number
   */
  add(change, number) {
    const name = textOf(change.key);
    this.byNumber.set(change.number = number, change);
    this.#byKey.set(name, (this.#byKey.get(name) ?? new Set()).add(change));
    return change;
  }

  /**
   * Returns a refused change with the others of its transaction, in their order.
   * @param {LocalChange} change
   */
  refusedWith(change) {
    const all = change.transaction ? [...this.byNumber.values()].filter(other => other.transaction === change.transaction) : [];
    return all.includes(change) ? all.sort((a, b) => a.number - b.number) : [change];
  }

  /** @param {LocalChange} change */
  #unlist(change) {
    const name = textOf(change.key);
    this.byNumber.delete(change.number);
    if (this.#byKey.get(name)?.delete(change) && !this.#byKey.get(name)?.size) this.#byKey.delete(name);
    this.touched.add(name);
  }

  /** @param {LocalChange} change */
  #remove(change) {
    this.#unlist(change);
    if (change.state === 'refused') return;
    if (!this.engine.facts.dismissed?.includes(change.number)) return change.advance('saved');
    change.advance('refused', new MeshworkError('withdrawn', 'The change was refused, and another tab has handled it.'));
  }

  /**
   * Takes over the changes of a snapshot, which does not say whether a missing change was saved or
   * folded. Such a change follows the next put or update of its key, and so is never saved early.
   * @param {any[]} all
   */
  #hearAll(all) {
    const events = new Map(all.map(event => [event.number, { ...event, folded: [] }]));
    /** @type {Map<string, number[]>} The `folded` of the next write of each key. */
    const next = new Map();
    for (const number of [...new Set([...events.keys(), ...this.byNumber.keys()])].sort((a, b) => b - a)) {
      const [event, known] = [events.get(number), this.byNumber.get(number)];
      const { key, content } = event ?? known;
      if (content.ops.at(-1)?.op !== 'put' || known?.state === 'refused' || this.engine.facts.dismissed?.includes(number)) continue;
      if (!event) next.get(textOf(key))?.push(number);
      else if (!known || !event.error) next.set(textOf(key), event.folded);
    }
    for (const event of events.values()) this.hear(event);
    for (const change of this.byNumber.values()) if (!events.has(change.number)) this.#remove(change);
  }

  /** @param {any} event */
  hear({ all, saved, dismissed, number, key, content, folded = [], error, uncertain = false, transaction }) {
    const known = this.byNumber.get(number ?? saved ?? dismissed);
    if (all) {
      this.#hearAll(all);
    } else if (number) {
      const change = Object.assign(known ?? this.add(new LocalChange(this.engine, key, content), number), { content, transaction: transaction ?? undefined });
      const absorbed = [...folded].sort((a, b) => a - b).flatMap(earlier => this.byNumber.get(earlier) ?? []);
      for (const earlier of absorbed) this.#unlist(earlier);
      if (absorbed.length) change.absorb(absorbed);
      const misfit = error?.code === 'schema' && this.engine.rules.reasonFor(key, content);
      change.advance(error ? 'refused' : 'stored', misfit || (error && new MeshworkError(error.code, error.message)), uncertain);
      this.touched.add(textOf(key));
    } else if (known && (dismissed || known.state !== 'refused')) {
      this.#remove(known);
    }
  }
}
