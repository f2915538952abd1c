// Records and live lists of a replica.

import { UTF8, entryOfListed, isRecord, recordOf } from './core.js';
import { bytesOf, dataOf, randomId, toJson } from './data.js';
import { MeshworkError } from './errors.js';
import { LocalChange } from './local-changes.js';
import { Store } from './store.js';
/** @import { Listed } from './core.js' */
/** @import { Engine } from './engine.js' */
/** @import { ChangeContent } from './local-changes.js' */
/** @import { Input } from './types.js' */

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
 * @typedef {{ name: string, item: T, rank: any }} ListRow
 */

/**
 * The filter and the order of a list.
 * @template T
 */
export class ListQuery {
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
    return (a < b || (!(a > b) && one.name < other.name)) === !this.options.descending ? -1 : 1;
  };

  /**
   * @param {Listed[]} keys
   * @param {(error: unknown) => void} failed Receives the exceptions of `where` and `orderBy`.
   */
  rows(keys, failed) {
    const [{ where, orderBy }, rows] = [this.options, /** @type {ListRow<T>[]} */ ([])];
    for (const listed of keys) {
      try {
        const item = this.itemOf(listed);
        if (!item || (where && !where(item))) continue;
        const rank = typeof orderBy === 'function' ? orderBy(item) : orderBy && item[orderBy];
        rows.push({ name: listed[0], item, rank: typeof rank === 'bigint' ? Number(rank) : rank ?? undefined });
      } catch (error) {
        failed(error);
      }
    }
    return rows.sort(this.compare);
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
    return engine.step(() => this.items(this.rows(engine.list(prefix), error => { throw error; })));
  }
}

/**
 * An array that follows a replica while it has subscribers. Unchanged items keep their identity.
 * Subscribers are also called when the state of a key changes.
 * @template T
 */
export class LiveList {
  #engine;
  #query;
  /** @type {ListRow<T>[]} */
  #rows = [];
  /** @type {Store<{ items: readonly T[], hasSynced?: boolean }>} */
  #store = new Store({ items: /** @type {readonly T[]} */ ([]) });
  #subscribers = 0;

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
    /** @internal */
    this.revision = -1;
  }

  /** The items, which are there from the start. */
  get current() {
    const engine = this.#engine;
    if (!this.#subscribers && this.revision !== engine.revision) {
      this.needsListing = true;
      if (engine.ended) this.end();
      else this.learn([], [], engine.facts.hasSynced);
    }
    return this.#store.current.items;
  }

  /**
   * Calls the listener now and after each change. Returns a function that ends the subscription.
   * @type {(listener: (items: readonly T[]) => void) => () => void}
   */
  subscribe = listener => {
    void this.current;
    this.#subscribers += 1;
    this.#engine.lists.add(this);
    /** @type {(() => void) | undefined} */
    let unsubscribe = this.#store.subscribe(({ items }) => listener(items));
    return () => {
      if (unsubscribe && (this.#subscribers -= 1) === 0) this.#engine.lists.delete(this);
      unsubscribe = void unsubscribe?.();
    };
  };

  /**
   * @internal
   * @param {Listed[]} changed
   * @param {string[]} touched
   * @param {boolean} hasSynced
   */
  learn(changed, touched, hasSynced) {
    const isOwn = (/** @type {string} */ name) => name.startsWith(this.prefix);
    // An exception for one record is reported, and leaves the others in the list.
    const rowsOf = (/** @type {Listed[]} */ keys) => this.#query.rows(keys, error => queueMicrotask(() => { throw error; }));
    const own = changed.filter(([name]) => isOwn(name));
    this.revision = this.#engine.revision;
    if (this.needsListing) {
      [this.#rows, this.needsListing] = [rowsOf(this.#engine.list(this.prefix)), false];
    } else if (own.length) {
      const names = new Set(own.map(([name]) => name));
      // The sort merges the two sorted parts.
      this.#rows = this.#rows.filter(({ name }) => !names.has(name)).concat(rowsOf(own)).sort(this.#query.compare);
    } else if (!touched.some(isOwn) && hasSynced === this.#store.current.hasSynced) {
      return;
    }
    this.#store.update({ items: this.#query.items(this.#rows), hasSynced });
  }

  /** @internal */
  end() {
    if (this.#engine.isHidden && this.#store.current.items.length) this.#store.update({ items: [] });
  }
}

/**
 * The records below a prefix: JSON objects that merge field by field. The `id` of a record is the
 * rest of its key, and is not stored among its fields.
 * @template {object} [T=Record<string, any>]
 */
export class Collection {
  #engine;

  /**
   * @internal
   * @param {Engine} engine
   * @param {string} prefix
   */
  constructor(engine, prefix) {
    this.#engine = engine;
    this.prefix = prefix;
  }

  /** @param {string} id */
  #key(id) {
    if (!['string', 'number'].includes(typeof id) || id === '') throw new TypeError('The id of a record is a string that is not empty.');
    return keptKey(this.#engine, this.prefix + id);
  }

  /** @type {(listed: Listed) => T & { id: string } | undefined} */
  #recordOf = listed => {
    const record = recordOf(listed);
    if (record) record.id = listed[0].slice(this.prefix.length);
    return /** @type {any} */ (record);
  };

  /**
   * @param {string} id
   * @returns {Promise<T & { id: string } | undefined>}
   */
  get(id) {
    return this.#engine.step(() => this.#recordOf(this.#engine.get(this.#key(id))));
  }

  /**
   * @param {ListOptions<T & { id: string }>} [options]
   * @returns {Promise<(T & { id: string })[]>}
   */
  list(options = {}) {
    return new ListQuery(this.#recordOf, options).run(this.#engine, this.prefix);
  }

  /**
   * @param {ListOptions<T & { id: string }>} [options]
   * @returns {LiveList<T & { id: string }>}
   */
  live(options = {}) {
    return new LiveList(this.#engine, this.prefix, new ListQuery(this.#recordOf, options));
  }

  /**
   * Creates a record with a new id, which is the `id` of the change. These ids sort by their time.
   * @param {T} record
   */
  add(record) {
    latestId = Math.max(latestId + 1, Date.now());
    const id = latestId.toString(36).padStart(9, '0') + randomId().slice(16);
    return this.#write(id, { ops: [{ op: 'put', value: toJson(Object.fromEntries(fieldsOf(record, id))) }] });
  }

  /**
   * Writes some fields, and creates the record if there is none. `undefined` removes a field.
   * @param {string} id
   * @param {{ [Name in keyof T]?: T[Name] | undefined }} fields
   */
  update(id, fields) {
    return this.#write(id, { edits: editsOf(fields, id) });
  }

  /**
   * Replaces a record, by an update of the fields that differ.
   * @param {string} id
   * @param {T} record
   */
  set(id, record) {
    return this.#write(id, { edits: editsOf(record, id), whole: true });
  }

  /**
   * Deletes a record. It stays whole if another replica updates it concurrently.
   * @param {string} id
   */
  delete(id) {
    return this.#write(id, { ops: [{ op: 'delete' }] });
  }

  /**
   * Returns the fields that have concurrent values, the shown value first. An update of a field ends its conflict.
   * @param {string} id
   * @returns {{ [Name in keyof T]?: (T[Name] | undefined)[] }}
   */
  conflicts(id) {
    if (this.#engine.isHidden) return {};
    const { value, siblings = [] } = entryOfListed(this.#engine.get(this.#key(id))).values?.find(({ kind }) => kind === 'register') ?? {};
    const versions = [value, ...siblings].flatMap(text => typeof text === 'string' && recordOf([id, text]) || []);
    const fields = [...new Set(versions.flatMap(Object.keys))].flatMap(name => {
      const values = versions.map(version => Object.hasOwn(version, name) ? version[name] : undefined);
      const distinct = [...new Map(values.map(one => [toJson(one), one])).values()];
      return distinct.length > 1 ? [[name, distinct]] : [];
    });
    return Object.fromEntries(fields);
  }

  /**
   * Returns `refused` or `stored` if a record has such a change, and otherwise `saved`.
   * @param {string} id
   */
  stateOf(id) {
    return this.#engine.changes.stateOf(this.prefix + id);
  }

  /**
   * @param {string} id
   * @param {ChangeContent} content
   * @returns {LocalChange}
   */
  #write(id, content) {
    return this.#engine.write(new LocalChange(this.#engine, this.#key(id), content, id));
  }
}

/** The time in the newest id of this page. */
let latestId = 0;

/**
 * @param {object} record
 * @param {string} id
 */
function fieldsOf(record, id) {
  if (!isRecord(record)) throw new TypeError('A record is an object.');
  if (String(/** @type {any} */ (record).id ?? id) !== String(id)) throw new TypeError('The field `id` is the rest of the key: use `set(id, record)`, or another name.');
  JSON.stringify(record, (name, value) => {
    const isLost = typeof value === 'number' ? !Number.isFinite(value) : isRecord(value) && !/ (Object|Uint8Array)]/.test({}.toString.call(value));
    if (isLost) throw new TypeError(`JSON cannot hold the value of "${name}": convert it first.`);
    return typeof value === 'bigint' || value instanceof Uint8Array ? 0 : value;
  });
  return Object.entries(record).filter(([name]) => name !== 'id');
}

/** @type {(record: object, id: string) => Record<string, string>} */
const editsOf = (record, id) => Object.fromEntries(fieldsOf(record, id).map(([name, value]) => [name, toJson(value) ?? '']));

/**
 * Returns a key if the replica keeps it.
 * @param {Engine} engine
 * @param {Input} key
 */
export function keptKey({ facts }, key) {
  const text = UTF8.decode(bytesOf(key));
  if (!facts.keep.some(prefix => text.startsWith(prefix))) {
    throw new MeshworkError('not_kept', `The replica does not keep ${text}: add its prefix to \`keep\`, or use \`remote\`.`);
  }
  return dataOf(key);
}
