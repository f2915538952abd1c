// The state that a change shares with the changes that were folded into it.

import { deferred, notify } from './store.js';
/** @import { MeshworkError } from './errors.js' */
/** @import { LocalChange, LocalState } from './local-changes.js' */
/** @import { Deferred } from './store.js' */

/**
 * Outcomes form a union-find forest. A root refers only to the newest change and to observers, so
 * a key that is overwritten without end needs constant memory.
 */
export class Outcome {
  /** @type {{ state: LocalState, error?: MeshworkError | undefined }} */
  current = { state: 'pending' };
  uncertain = false;
  /** @type {LocalChange | undefined} The change that has absorbed all others. */
  absorber;
  /** @type {Outcome | undefined} */
  #parent;
  /** @type {Deferred<any> | undefined} */
  #saved;
  /** @type {Set<() => void>} */
  #listeners = new Set();

  /** @returns {Outcome} */
  get root() { return this.#parent ? this.#parent = this.#parent.root : this; }
  /** Created on demand, because each promise that waits for the root takes memory there. */
  get saved() { return this.#saved ??= deferred(); }

  /** @param {(current: Outcome['current']) => void} listener */
  subscribe(listener) {
    const own = () => notify(listener, this.root.current);
    this.root.#listeners.add(own);
    own();
    return () => { this.root.#listeners.delete(own); };
  }

  /**
   * Takes over the observers of another root that has the same state.
   * @param {Outcome} other
   */
  adopt(other) {
    [other.#parent, other.absorber] = [this, undefined];
    other.#saved?.resolve(this.saved.promise);
    for (const listener of other.#listeners) this.#listeners.add(listener);
    other.#listeners.clear();
  }

  /** Whether the change is stored, and the mesh has no room for it. */
  get isBlocked() { return this.current.state === 'stored' && Boolean(this.current.error); }

  /**
   * Reports that the mesh has no room for a stored change, or with `undefined` that it is tried again.
   * @param {MeshworkError | undefined} error
   */
  block(error) {
    if (this.current.state !== 'stored' || this.current.error?.message === error?.message) return;

    // An application that only awaits `saved` has to learn of the obstacle, too.
    if (this.isBlocked) this.#saved = undefined;
    if (error) this.saved.reject(error);
    this.#show({ state: 'stored', error });
  }

  /**
   * @param {LocalState} state
   * @param {MeshworkError} [error]
   */
  advance(state, error) {
    if (this.isBlocked && state !== 'stored') this.#saved = undefined;
    if (error) this.saved.reject(error);
    if (state === 'saved') this.saved.resolve(undefined);
    if (state !== this.current.state) this.#show({ state, error });
  }

  /** @param {Outcome['current']} current */
  #show(current) {
    this.current = current;
    for (const listener of new Set(this.#listeners)) if (this.#listeners.has(listener)) listener();
  }
}
