// Counters, sets and lists of a replica, as stores with typed operations.

import { UTF8, entryOfListed } from './core.js';
import { bytesOf, checkFields, storedJson, textOf, toJson } from './data.js';
import { ListQuery, LiveList } from './live-list.js';
import { LocalChange } from './local-changes.js';
import { operationsOf } from './order.js';
/** @import { Engine } from './engine.js' */
/** @import { Data, Entry, Integer, Operation } from './types.js' */

/**
 * The value of one key. A change appears in it once it is stored.
 * @template T
 */
export class ValueHandle {
  #engine;
  #live;
  #empty;

  /**
   * @internal
   * @param {Engine} engine
   * @param {Data} key
   * @param {string} kind
   * @param {(value: any, entry?: Entry) => T} read Gets `undefined` if the key has no value of this kind.
   */
  constructor(engine, key, kind, read) {
    this.#engine = engine;
    this.key = key;
    this.#empty = read(undefined);
    this.#live = new LiveList(engine, UTF8.decode(bytesOf(key)), new ListQuery(listed => listed[0] === textOf(key)
      ? { value: read(entryOfListed(listed).values?.find(found => found.kind === kind)?.value, entryOfListed(listed)) } : undefined, {}));
  }

  /** @returns {T} */
  get current() {
    return this.#live.current[0]?.value ?? this.#empty;
  }

  /**
   * Calls the listener now and after each change. Returns a function that ends the subscription.
   * @type {(listener: (value: T) => void) => () => void}
   */
  subscribe = listener => this.#live.subscribe(() => listener(this.current));

  /**
   * @internal
   * @param {() => Operation} operation Is called when the earlier changes of the key are stored.
   */
  write(operation) {
    const change = new LocalChange(this.#engine, this.key, {});
    const fill = () => {
      // An operation that JSON cannot hold fails here, and not in the batch that it shares with others.
      change.content = { ops: operationsOf(toJson(operation())) };
      return { change };
    };
    return this.#engine.write(change, { fill });
  }
}

/**
 * A sum of concurrent additions.
 * @extends {ValueHandle<Integer>}
 */
export class CounterHandle extends ValueHandle {
  /**
   * @internal
   * @param {Engine} engine
   * @param {Data} key
   */
  constructor(engine, key) {
    super(engine, key, 'counter', (sum = 0) => sum);
  }

  /** @param {Integer} amount */
  add(amount) {
    return this.write(() => ({ op: 'add', amount }));
  }
}

/**
 * A set of texts. An insertion wins over a concurrent removal.
 * @template {Data} [T=string]
 * @extends {ValueHandle<readonly T[]>}
 */
export class SetHandle extends ValueHandle {
  /**
   * @internal
   * @param {Engine} engine
   * @param {Data} key
   */
  constructor(engine, key) {
    super(engine, key, 'set', (elements = []) => elements);
  }

  /** @param {T} element */
  insert(element) {
    return this.write(() => ({ op: 'insert', element }));
  }

  /** @param {T} element */
  remove(element) {
    return this.write(() => ({ op: 'remove', element }));
  }
}

/**
 * A list of JSON values. Each element has an id, which it keeps when it moves.
 * @template [T=any]
 * @extends {ValueHandle<readonly { id: string, value: T }[]>}
 */
export class SequenceHandle extends ValueHandle {
  /**
   * @internal
   * @param {Engine} engine
   * @param {Data} key
   */
  constructor(engine, key) {
    super(engine, key, 'sequence', (/** @type {any[]} */ elements = []) => elements.map(({ element, value }) => ({ id: element, value: storedJson(value) })));
  }

  /** @param {T} item */
  push(item) {
    const value = elementJson(item);
    return this.write(() => ({ op: 'insert_after', after: this.current.at(-1)?.id, value }));
  }

  /**
   * @param {string | null} after An id, or `null` for the beginning.
   * @param {T} item
   */
  insertAfter(after, item) {
    const value = elementJson(item);
    return this.write(() => ({ op: 'insert_after', after, value }));
  }

  /**
   * @param {string} id
   * @param {string | null} after An id, or `null` for the beginning.
   */
  moveAfter(id, after) {
    return this.write(() => ({ op: 'move_after', element: id, after }));
  }

  /**
   * @param {string} id
   * @param {T} item
   */
  set(id, item) {
    const value = elementJson(item);
    return this.write(() => ({ op: 'write_element', element: id, value }));
  }

  /** @param {string} id */
  remove(id) {
    return this.write(() => ({ op: 'remove_element', element: id }));
  }
}

/** @param {unknown} item */
function elementJson(item) {
  checkFields({ item });
  return toJson(item);
}
