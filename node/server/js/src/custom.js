// JSON values that a function of the application merges.

import { entryOfListed } from './core.js';
import { checkFields, fromJson, textOf, toJson } from './data.js';
import { ValueHandle } from './handles.js';
/** @import { Change } from './change.js' */
/** @import { Engine } from './engine.js' */
/** @import { ChangeOptions, Data, Entry, Operation, ReadOptions, Value } from './types.js' */

/**
 * A custom value on a node.
 * @template T
 * @typedef {object} CustomValue
 * @property {(value: T, options?: ChangeOptions) => Change} merge Merges a value with the stored payloads, and replaces them.
 * @property {(options?: ReadOptions) => Promise<T | undefined>} get Returns the merge of the stored payloads.
 */

/**
 * Returns the reads and writes of a key for a merge function.
 * @internal
 * @param {Data} key
 * @param {number} tag
 * @param {(a: any, b: any) => unknown} merge
 */
export function customKind(key, tag, merge) {
  /** @type {(value: unknown) => string} */
  const jsonOf = value => {
    // A missing `return` is refused like any other value that JSON cannot hold.
    checkFields({ merge: value === undefined ? NaN : value });
    return toJson(value);
  };
  /**
   * The function gets fresh values, which it may change. It checks a first payload against itself.
   * @type {(payload: string, joined?: string) => string}
   */
  const join = (payload, joined = payload) => jsonOf(merge(fromJson(joined), fromJson(payload)));
  /** @type {(entry?: { values?: Value[] }, payload?: string) => Operation & { payload: string | undefined }} */
  const over = (entry, payload) => {
    const replaces = [];
    for (const other of new Set(entry?.values?.find(found => found.kind === `custom:${tag}`)?.payloads)) {
      try {
        payload = join(other, payload);
        replaces.push(other);
      } catch (error) {
        console.warn(`Meshwork: a payload of ${textOf(key)} stays unmerged`, error);
      }
    }
    return { op: 'merge_over', tag, payload, replaces };
  };
  return {
    over,
    payloadOf: (/** @type {unknown} */ value) => join(jsonOf(value)),
    read: (/** @type {Entry | undefined} */ entry) => {
      const { payload } = over(entry);
      return payload && fromJson(payload);
    },
  };
}

/**
 * A custom value in a replica. `current` is the merge of its payloads.
 * @template T
 * @extends {ValueHandle<T | undefined>}
 */
export class CustomHandle extends ValueHandle {
  #engine;
  #kind;

  /**
   * @internal
   * @param {Engine} engine
   * @param {Data} key
   * @param {number} tag
   * @param {(a: T, b: T) => T} merge
   */
  constructor(engine, key, tag, merge) {
    const kind = customKind(key, tag, merge);
    super(engine, key, '', (_value, entry) => kind.read(entry));
    this.#engine = engine;
    this.#kind = kind;
  }

  /**
   * Merges a value with the payloads in this replica, and replaces them by the result.
   * @param {T} value
   */
  merge(value) {
    const payload = this.#kind.payloadOf(value);
    return this.write(() => this.#kind.over(entryOfListed(this.#engine.get(this.key)), payload));
  }
}
