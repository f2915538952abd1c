// Changes and their states.

import { Store, deferred } from './store.js';
/** @import { MeshworkError } from './errors.js' */
/** @import { Outbox } from './outbox.js' */
/** @import { Deferred } from './store.js' */
/** @import { Data, Entry, Operation, Written } from './types.js' */

/**
 * - `pending`: the change waits in the outbox, or for its answer.
 * - `saved`: the change is durable at the requested consistency level.
 * - `refused`: the change, or a part of a batch, was not made.
 * - `unknown`: the change may have been made. Read the key to find out.
 * - `withdrawn`: the change has left the outbox unsent, because it was undone or another tab has handled it.
 * @typedef {'pending' | 'saved' | 'refused' | 'unknown' | 'withdrawn'} ChangeState
 */

/**
 * A change in the form in which a storage keeps it.
 * @internal
 * @typedef {object} ChangeRecord
 * @property {string} id The idempotency key.
 * @property {number} order
 * @property {ChangeRequest | undefined} [request] An undo has none until its turn has come.
 * @property {Data | undefined} [key]
 * @property {Operation[] | undefined} [ops] The effect on the key, for live keys and for an undo.
 * @property {string | undefined} [seen] The parameter that names the values which the change replaces.
 * @property {string | undefined} [merged] The body to send instead, with the result of `mergeWith`.
 * @property {string | undefined} [author] The signed-in user that has made the change, in a storage without a `user`.
 * @property {boolean} [undoable]
 * @property {Entry | undefined} [before] The key as it was before the change.
 * @property {{ id: string, ops: Operation[], before: Entry | undefined }} [undoes]
 * @property {number | undefined} [patienceMs]
 * @property {number | undefined} [deadline]
 * @property {{ at: number, by: number } | undefined} [sent] The first attempt that may have arrived.
 * @property {boolean | undefined} [superseded] Whether a newer change of the same data may have been made.
 * @property {{ round: number, answers: any[] } | undefined} [progress] The answered requests and parts of a batch.
 * @property {{ state: ChangeState, code: string, message: string, status: number } | undefined} [failure]
 */

/**
 * @internal
 * @typedef {{ method: string, path: string, body?: Data | undefined, type?: string, timeoutMs?: number | undefined }} ChangeRequest
 */

/**
 * A change that an application can await, or observe as a store.
 * @template T, State
 * @extends {Store<{ state: State | 'pending', answer?: T | undefined, error?: MeshworkError | undefined }>}
 */
export class BaseChange extends Store {
  /** @internal */
  constructor() {
    super({ state: 'pending' });
    /** @internal */
    this.result = /** @type {Deferred<T>} */ (deferred());
  }

  get state() { return this.current.state; }
  get answer() { return this.current.answer; }
  /** The reason why the change is not saved. A pending change has that of its latest attempt. */
  get error() { return this.current.error; }

  /**
   * @template [A=T]
   * @template [B=never]
   * @param {((answer: T) => A | PromiseLike<A>) | null} [saved]
   * @param {((error: any) => B | PromiseLike<B>) | null} [failed]
   * @returns {Promise<A | B>}
   */
  then(saved, failed) {
    return this.result.promise.then(saved, failed);
  }

  /**
   * @template B
   * @param {(error: MeshworkError) => B | PromiseLike<B>} failed
   * @returns {Promise<T | B>}
   */
  catch(failed) {
    return this.result.promise.catch(failed);
  }
}

/**
 * A change on its way to the node. Awaiting it returns the node's answer, or throws a
 * `MeshworkError` unless the change is saved or is a batch with an answer for each part.
 * @template [T=Written]
 * @extends {BaseChange<T, ChangeState>}
 */
export class Change extends BaseChange {
  #outbox;
  /** @type {Change | undefined} */
  #undo;
  /** @type {Change<T> | undefined} */
  #retry;
  /**
   * Returns an operation to send instead, which replaces the payloads of a custom value.
   * @internal
   * @type {((entry: Entry | undefined) => Operation) | undefined}
   */
  mergeWith;

  /**
   * @internal
   * @param {Outbox} outbox
   * @param {ChangeRecord} record
   */
  constructor(outbox, record) {
    super();
    this.#outbox = outbox;
    /** @internal */
    this.record = record;
    /** @internal */
    this.control = new AbortController();
    /** @internal */
    this.attempts = { failed: 0, failedAlone: 0, lastAt: 0 };
    /** Whether the storage has the change, so that it survives a reload. A full storage has not. */
    this.stored = false;
    this.control.signal.addEventListener('abort', () =>
      this.state === 'saved' || this.answer ? this.result.resolve(/** @type {T} */ (this.answer)) : this.result.reject(this.error));
  }

  /** The idempotency key. */
  get id() { return this.record.id; }
  /** The changed key, if the change has exactly one. */
  get key() { return this.record.key; }
  /** The operations on the key. A `put` and a `delete` are one operation each. */
  get operations() { return this.record.ops; }
  /**
   * The request, with the content of the change. That of a failed batch has the parts that are left.
   * @returns {{ method: string, path: string, body?: Data | undefined } | undefined}
   */
  get request() { return this.record.request; }
  /** Whether a newer change of the same data has overtaken this one. */
  get superseded() { return Boolean(this.record.superseded); }

  /** Whether `undo()` can withdraw or revert this change. */
  get canUndo() {
    return this.#outbox.isUnsent(this) || (['pending', 'saved'].includes(this.state) && this.record.before !== undefined);
  }

  /**
   * Withdraws the change if it was not sent yet, and otherwise reverts it by a new change. The node
   * refuses to revert a `put` or a `delete` if the key was written again in the meantime.
   * @returns {Change}
   */
  undo() {
    if (!this.#undo || this.#undo.state === 'refused') this.#undo = this.#outbox.undo(this);
    return this.#undo;
  }

  /**
   * Sends a refused or unknown change again, as a new change. An unknown one may then be made twice.
   * The change keeps its place before newer ones. It is refused as `superseded` if a newer change of
   * the same data was sent, unless `overwrite` makes it the newest.
   * @param {{ overwrite?: boolean }} [options]
   * @returns {Change<T>}
   */
  retry({ overwrite = false } = {}) {
    if (!['refused', 'unknown'].includes(this.state)) throw new TypeError(`A change that is ${this.state} cannot be retried.`);
    if (this.error?.code === 'unreadable') return this;
    if (overwrite && this.#retry?.error?.code === 'superseded') return this.#retry.retry({ overwrite });
    return this.#retry ??= this.#outbox.retry(this, { overwrite });
  }

  /** Removes a refused or unknown change from the client's `changes`, and from the storage. */
  dismiss() {
    if (this.state !== 'pending') this.#outbox.remove(this);
  }
}
