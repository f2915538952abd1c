// Holds a lock while a function runs, also through restarts of the node.

import { fromJson, keyPath, withQuery } from './data.js';
import { MeshworkError, asFailure, isPassing } from './errors.js';
import { deferred } from './store.js';
import { serverEvents } from './streams.js';
/** @import { Transport } from './transport.js' */
/** @import { Input, Integer } from './types.js' */

/**
 * @typedef {object} LockOptions
 * @property {number} [ttlMs] How long the lock stays taken after its node has failed; 15,000 by default.
 * @property {number} [waitMs] How long to wait for the lock; without a limit by default.
 * @property {boolean} [shared] Shares the lock with other clients that also set this.
 * @property {string} [note] A text that other clients can read while the lock is held.
 * @property {AbortSignal} [signal] Cancels the wait for the lock.
 */

/**
 * @typedef {object} HeldLock
 * @property {Integer} token The fencing token, which is greater than that of every earlier holder.
 * @property {AbortSignal} signal Aborts when the lock is lost, or may be.
 */

/** The pause between two attempts to reach a restarting node. */
const RESUME_PAUSE_MS = 100;
/** The time that the function gets between its signal and the end of an interrupted lock. */
const LOCK_GRACE_MS = 2_000;

/** @param {unknown} [cause] */
const lockLost = cause => new MeshworkError('lock_lost', 'The lock is lost, and another client may hold it.', { cause });

/** @internal */
export class LockStream {
  #transport;
  #path;
  #options;
  #ttlMs;
  #released = new AbortController();
  #lost = new AbortController();
  #granted = deferred();
  #isHeld = false;
  #hasEnded = false;
  /** @type {ReturnType<typeof setTimeout> | undefined} Gives an interrupted lock up. */
  #timer;

  /**
   * @param {Transport} transport
   * @param {Input} key
   * @param {LockOptions} options
   */
  constructor(transport, key, options) {
    this.#transport = transport;
    this.#path = `strong/locks/${keyPath(key)}`;
    this.#options = options;
    this.#ttlMs = options.ttlMs ?? 15_000;
  }

  /**
   * @template T
   * @param {(lock: HeldLock) => T | Promise<T>} work
   * @returns {Promise<T>}
   */
  async run(work) {
    const { signal } = this.#options;
    signal?.throwIfAborted();
    signal?.addEventListener('abort', () => this.#granted.reject(signal.reason), { signal: this.#released.signal });
    this.#follow().catch(error => this.#isHeld ? this.#lose(error) : this.#granted.reject(error));

    try {
      const token = await this.#granted.promise;
      const result = await work({ token, signal: this.#lost.signal });
      this.#lost.signal.throwIfAborted();
      return result;
    } finally {
      this.#hasEnded = true;
      // Only a resumed lock is released before its TTL ends, so the stream still waits for its node.
      if (!this.#timer || this.#lost.signal.aborted) this.#release();
    }
  }

  #release() {
    clearTimeout(this.#timer);
    this.#released.abort();
  }

  /** @param {unknown} [cause] */
  #lose(cause) {
    if (this.#hasEnded) this.#release();
    else this.#lost.abort(lockLost(cause));
  }

  async #follow() {
    let interruption = await this.#acquire();
    while (interruption) interruption = await this.#resume(interruption);
    this.#lose();
  }

  /** Waits for the lock. If the node stops meanwhile, it has the TTL to return. */
  async #acquire() {
    const { waitMs, shared, note } = this.#options;
    const began = Date.now();
    for (let retriesUntil = 0; ; await this.#pause()) {
      const left = waitMs && Math.max(1, began + waitMs - Date.now());
      const query = { ttl_ms: this.#ttlMs, wait_ms: left?.toString(), shared: shared && '1', note, resumable: '1' };
      try {
        const interruption = await this.#listen(query);
        if (this.#isHeld) return interruption;
        retriesUntil = Date.now() + this.#ttlMs;
      } catch (error) {
        if (this.#isHeld || !mayPass(error) || Date.now() >= retriesUntil) throw error;
      }
    }
  }

  /** @param {{ resume: string, left_ms: number }} interruption */
  async #resume({ resume, left_ms: leftMs }) {
    this.#timer = setTimeout(() => this.#lose(), leftMs - Math.min(LOCK_GRACE_MS, leftMs / 3));
    for (;;) {
      await this.#pause();
      this.#lost.signal.throwIfAborted();
      try {
        return await this.#listen({ resume });
      } catch (error) {
        // The node releases a lock whose stream breaks after the grant.
        if (!this.#timer || !mayPass(error)) throw error;
      }
    }
  }

  async #pause() {
    await new Promise(resolve => setTimeout(resolve, RESUME_PAUSE_MS));
    this.#released.signal.throwIfAborted();
  }

  /**
   * Reads one stream to its end, and returns its event `interrupted`, if it has one.
   * @param {Record<string, any>} query
   */
  #listen(query) {
    // The node renews the lock after each third of the TTL.
    const options = { signal: this.#released.signal, silenceMs: this.#ttlMs * 2 / 3 };
    return this.#transport.send('POST', withQuery(this.#path, query), options, async (_response, texts) => {
      for await (const events of serverEvents(texts)) {
        for (const { event, data } of events) {
          const fields = data && fromJson(data);
          if (event === 'failed') throw new MeshworkError(fields.error.code, fields.error.message);
          if (event === 'interrupted') return fields;
          if (event === 'lost') return undefined;
          if (event !== 'granted') continue;

          this.#timer = void clearTimeout(this.#timer);
          this.#isHeld = true;
          this.#granted.resolve(fields.token);
          if (this.#hasEnded) this.#release();
        }
      }
      return undefined;
    });
  }
}

/**
 * Whether a failure is usual for a node that stops or starts.
 * @param {unknown} thrown
 */
function mayPass(thrown) {
  const error = asFailure(thrown);
  return isPassing(error) || error.status >= 500 || error.code === 'no_strong_group';
}
