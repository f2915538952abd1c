// The lists of a replica.

import { precedes } from './data.js';
import { isSameJson } from './paths.js';
import { Store, notify } from './store.js';
/** @import { Listed } from './core.js' */
/** @import { Engine } from './engine.js' */

/** The changed keys that a list moves one by one. For more keys, a sort is faster. */
const ROWS_MOVED_MAX = 32;

/**
 * @template T
 * @typedef {object} ListOptions
 * @property {(item: T) => unknown} [where]
 * @property {(keyof T & string) | ((item: T) => unknown)} [orderBy] By default the key. Items without a value come last.
 * @property {boolean} [descending]
 * @property {number} [limit]
 */

/**
 * @internal
 * @template T
 * @typedef {{ name: string, found: Listed[1], item: T, rank: any }} ListRow
 */

/**
 * Returns the primitive by which a value sorts, so that comparisons are consistent and never throw.
 * @param {any} value
 */
function rankOf(value) {
  if (value === null || value === undefined || Object.getPrototypeOf(value) === Object.prototype) return undefined;
  const rank = typeof value === 'bigint' ? Number(value) : value.valueOf();
  return typeof rank === 'object' ? String(rank) : Number.isNaN(rank) ? undefined : rank;
}

/**
 * The filter and the order of a list.
 * @template T
 */
export class ListQuery {
  #hasReported = false;

  /**
   * @param {(listed: Listed) => T | undefined} itemOf
   * @param {ListOptions<T>} options
   */
  constructor(itemOf, options) {
    this.itemOf = itemOf;
    this.options = options;
  }

  /** @type {(one: ListRow<T>, other: ListRow<T>) => number} */
  compare = (one, other) => {
    const [a, b] = [one.rank, other.rank];
    if (typeof a !== typeof b) return typeof a < typeof b ? -1 : 1;
    return (a < b || (!(a > b) && precedes(one.name, other.name))) === !this.options.descending ? -1 : 1;
  };

  /**
   * Returns the sorted rows. An item for which `where` throws is left out, and one for which
   * `orderBy` throws comes last, because any writer can store a field of another type.
   * @param {Listed[]} keys
   */
  rows(keys) {
    const [{ where, orderBy }, rows] = [this.options, /** @type {ListRow<T>[]} */ ([])];
    for (const listed of keys) {
      try {
        const item = this.itemOf(listed);
        if (!item || (where && !where(item))) continue;
        /** @type {ListRow<T>} */
        const row = { name: listed[0], found: listed[1], item, rank: undefined };
        rows.push(row);
        row.rank = rankOf(typeof orderBy === 'function' ? orderBy(item) : orderBy && item[orderBy]);
      } catch (error) {
        if (!this.#hasReported) console.error('`where` or `orderBy` failed for %s:', JSON.stringify(listed[0]), error);
        this.#hasReported = true;
      }
    }
    return rows.sort(this.compare);
  }

  /**
   * Inserts a row into sorted rows, and returns its position.
   * @param {ListRow<T>[]} rows
   * @param {ListRow<T>} row
   */
  insert(rows, row) {
    let [low, high] = [0, rows.length];
    while (low < high) {
      const middle = (low + high) >>> 1;
      if (this.compare(/** @type {ListRow<T>} */ (rows[middle]), row) < 0) low = middle + 1;
      else high = middle;
    }
    rows.splice(low, 0, row);
    return low;
  }

  /** @param {ListRow<T>[]} rows */
  items(rows) {
    return rows.slice(0, this.options.limit).map(({ item }) => item);
  }

  /**
   * @param {Engine} engine
   * @param {string} prefix
   */
  run(engine, prefix) {
    return engine.step(() => this.items(this.rows(engine.list(prefix))));
  }
}

/**
 * An array that follows a replica, and shows the writes of this tab at once. Unchanged items keep
 * their identity. Subscribers are also called when the state of a key changes.
 * @template T
 */
export class LiveList {
  #engine;
  #query;
  /** @type {ListRow<T>[]} */
  #rows = [];
  /** @type {T[]} The item of each row. Copying them is much faster than reading all rows. */
  #rowItems = [];
  /** @type {Map<string, ListRow<T>>} */
  #byName = new Map();
  /** @type {Map<string, Listed[1]>} The changed keys that the rows lack. */
  #changed = new Map();
  /** @type {readonly T[]} */
  #items = [];
  /** The items that the subscribers have. */
  #store = new Store({ items: this.#items });
  #subscribers = 0;
  /** The listeners that are running. Their own writes are announced after they have returned. */
  #running = 0;
  /** The revision at which the list has stopped following the engine. */
  #revision = -1;
  #hasSynced = false;

  /**
   * @internal
   * @param {Engine} engine
   * @param {string} prefix
   * @param {ListQuery<T>} query
   */
  constructor(engine, prefix, query) {
    this.#engine = engine;
    this.#query = query;
    this.prefix = prefix;
    /** @internal */
    this.needsListing = true;
  }

  /** The items, which are there from the start. */
  get current() {
    const engine = this.#engine;
    if (!engine.lists.has(this)) {
      this.needsListing ||= this.#revision !== engine.revision;
      this.#hasSynced = engine.facts.hasSynced;
      // A list without subscribers follows for one turn, so that a loop of writes and reads lists the keys once.
      engine.lists.add(this);
      setTimeout(() => this.#release());
    }
    // The code `client` means that the core has failed.
    if ((this.needsListing || this.#changed.size) && engine.ended?.code !== 'client') this.#refresh();
    return this.#items;
  }

  #release() {
    if (!this.#subscribers && this.#engine.lists.delete(this)) this.#revision = this.#engine.revision;
  }

  /**
   * Calls the listener now and after each change. Returns a function that ends the subscription.
   * @type {(listener: (items: readonly T[]) => void) => () => void}
   */
  subscribe = listener => {
    void this.current;
    this.#subscribers += 1;
    this.announce();
    /** @type {(() => void) | undefined} */
    let unsubscribe = this.#store.subscribe(({ items }) => {
      this.#running += 1;
      notify(listener, items);
      this.#running -= 1;
    });
    return () => {
      if (unsubscribe && (this.#subscribers -= 1) === 0) this.#release();
      unsubscribe = void unsubscribe?.();
    };
  };

  /**
   * @internal
   * @param {Listed[]} changed
   */
  learn(changed) {
    for (const [name, found] of changed) if (name.startsWith(this.prefix)) this.#changed.set(name, found);
  }

  /**
   * @internal
   * @param {string[]} touched The keys that may have another state.
   * @param {boolean} hasSynced
   */
  learnStates(touched, hasSynced) {
    if (hasSynced !== this.#hasSynced || touched.some(name => name.startsWith(this.prefix))) this.#items = this.#items.slice();
    this.#hasSynced = hasSynced;
  }

  /** @internal */
  announce() {
    if (this.#subscribers && !this.#running && this.current !== this.#store.current.items) this.#store.update({ items: this.#items });
  }

  #refresh() {
    const [engine, query, isWhole] = [this.#engine, this.#query, this.needsListing];
    const keys = engine.isHidden ? [] : isWhole ? engine.pending.list(this.prefix)
      : [...this.#changed].filter(([name, found]) => found !== this.#byName.get(name)?.found);
    this.needsListing = false;
    this.#changed.clear();
    if (!isWhole && !keys.length) return;

    const added = query.rows(keys);
    for (const row of added) {
      const before = this.#byName.get(row.name);
      if (before && isSameJson(before.found, row.found)) row.item = before.item;
    }
    const removed = new Set(isWhole ? this.#rows : keys.flatMap(([name]) => this.#byName.get(name) ?? []));
    for (const { name } of removed) this.#byName.delete(name);
    for (const row of added) this.#byName.set(row.name, row);
    if (isWhole) {
      this.#rows = added;
    } else if (keys.length > ROWS_MOVED_MAX) {
      // The sort merges the two sorted parts.
      this.#rows = this.#rows.filter(row => !removed.has(row)).concat(added).sort(query.compare);
    } else {
      for (const row of removed) {
        const at = this.#rows.indexOf(row);
        this.#rows.splice(at, 1);
        this.#rowItems.splice(at, 1);
      }
      for (const row of added) this.#rowItems.splice(query.insert(this.#rows, row), 0, row.item);
    }
    if (isWhole || keys.length > ROWS_MOVED_MAX) this.#rowItems = this.#rows.map(({ item }) => item);
    this.#items = this.#rowItems.slice(0, query.options.limit);
  }
}
