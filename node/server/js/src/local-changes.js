// The changes of a replica, from this tab and from others.

import { BaseChange } from './change.js';
import { jsonOr, textOf } from './data.js';
import { MeshworkError } from './errors.js';
import { deferred } from './store.js';
/** @import { Engine } from './engine.js' */
/** @import { Data, Operation } from './types.js' */

/**
 * - `pending`: the change waits for the storage of this browser.
 * - `stored`: the change is durable here, and waits for the mesh.
 * - `saved`: a majority of the replicas in the mesh has the change.
 * - `refused`: the change was not made, or was rolled back.
 * @typedef {'pending' | 'stored' | 'saved' | 'refused'} LocalState
 */

/**
 * Operations, or the JSON of each field to write. An empty one removes its field, and `whole` all others.
 * @internal
 * @typedef {{ ops?: Operation[], edits?: Record<string, string>, whole?: boolean }} ChangeContent
 */

/**
 * A change of a replica. Awaiting it waits until it is durable in this browser, and needs no network.
 * @extends {BaseChange<{ key: Data, id: string }, LocalState>}
 */
export class LocalChange extends BaseChange {
  #engine;
  #saved = deferred();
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
    this.#engine = engine;
    this.key = key;
    /** The id of the record, if a collection of this tab has made the change, and otherwise the key. */
    this.id = id;
    /** Whether an earlier attempt of a refused change may have taken effect at another node. */
    this.uncertain = false;
    /** @internal */
    this.content = content;
    /** @internal */
    this.number = 0;
  }

  /**
   * Resolves once the mesh has the change. It fails after a refusal, or when the replica is closed.
   * @returns {Promise<void>}
   */
  get saved() { return this.#saved.promise; }
  /** The operations on the key. Those of a stored update are a `put` of the whole record. */
  get operations() { return this.content.ops ?? []; }

  /**
   * The fields that an update writes. A removed one is `undefined`.
   * @returns {Record<string, any> | undefined}
   */
  get fields() {
    const { edits } = this.content;
    return edits && Object.fromEntries(Object.entries(edits).map(([name, json]) => [name, jsonOr(json, undefined)]));
  }

  /**
   * Makes a refused change again, on the present value, and then dismisses it.
   * @returns {LocalChange}
   */
  retry() {
    if (this.state !== 'refused') throw new TypeError(`A change that is ${this.state} cannot be retried.`);
    if (this.#retry && (this.#retry.number || this.#retry.state !== 'refused')) return this.#retry;
    return this.#retry = this.#engine.write(new LocalChange(this.#engine, this.key, this.content, this.id), this);
  }

  /** Removes a refused change from the replica's `changes`, and from the storage. */
  async dismiss() {
    if (this.state === 'refused') await this.#engine.dismiss(this);
  }

  /**
   * @internal
   * @param {LocalState} state
   * @param {MeshworkError} [error]
   */
  advance(state, error) {
    if (error) for (const end of [this.result, this.#saved]) end.reject(error);
    else this.result.resolve({ key: this.key, id: this.id });
    if (state === 'saved') this.#saved.resolve(undefined);
    if (state !== this.state) this.update({ state, error });
  }
}

/** The changes that are stored or refused, as the events of the core report them. */
export class LocalChanges {
  /** @type {Map<number, LocalChange>} */
  byNumber = new Map();
  /** @type {Set<LocalChange>} The changes that were refused before they were stored. */
  unstored = new Set();
  /** @type {Map<string, Set<LocalChange>>} */
  #byKey = new Map();
  /** @type {Set<string>} The keys that may have another state than before. */
  touched = new Set();

  /** @param {Engine} engine */
  constructor(engine) {
    this.engine = engine;
  }

  /** @param {string} name */
  stateOf(name) {
    const states = [...this.#byKey.get(name) ?? []].map(({ state }) => state);
    return states.includes('refused') ? 'refused' : states.length ? 'stored' : 'saved';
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

  /** @param {LocalChange} change */
  #remove(change) {
    const name = textOf(change.key);
    this.byNumber.delete(change.number);
    if (this.#byKey.get(name)?.delete(change) && !this.#byKey.get(name)?.size) this.#byKey.delete(name);
    this.touched.add(name);
    if (change.state === 'refused') return;
    if (!this.engine.facts.dismissed?.includes(change.number)) return change.advance('saved');
    change.advance('refused', new MeshworkError('withdrawn', 'The change was refused, and another tab has handled it.'));
  }

  /** @param {any} event */
  hear({ all, saved, dismissed, number, key, content, error, uncertain = false }) {
    const known = this.byNumber.get(number ?? saved ?? dismissed);
    if (all) {
      const numbers = new Set(all.map((/** @type {any} */ event) => event.number));
      for (const change of this.byNumber.values()) if (!numbers.has(change.number)) this.#remove(change);
      for (const event of all) this.hear(event);
    } else if (number) {
      const change = Object.assign(known ?? this.add(new LocalChange(this.engine, key, content), number), { content, uncertain });
      change.advance(error ? 'refused' : 'stored', error && new MeshworkError(error.code, error.message));
      this.touched.add(textOf(key));
    } else if (known && (dismissed || known.state !== 'refused')) {
      this.#remove(known);
    }
  }
}
