// The records of a replica.

import { UTF8, entryOfListed, isRecord, recordOf } from './core.js';
import { bytesOf, checkFields, dataOf, fromJson, randomId, toJson } from './data.js';
import { MeshworkError } from './errors.js';
import { ListQuery, LiveList } from './live-list.js';
import { LocalChange } from './local-changes.js';
import { ownField, pathsBetween, withPaths } from './paths.js';
import { Shape } from './shape.js';
/** @import { Listed } from './core.js' */
/** @import { Engine } from './engine.js' */
/** @import { ListOptions } from './live-list.js' */
/** @import { WritePlan } from './pending.js' */
/** @import { CollectionOptions, SomeFields } from './shape.js' */
/** @import { Input } from './types.js' */

/**
 * The records below a prefix: JSON objects that merge field by field. The `id` of a record is the
 * rest of its key, and is not stored among its fields.
 * @template {object} [T=Record<string, any>]
 * @template {object} [New=T] A record that may lack the fields with defaults.
 */
export class Collection {
  #engine;
  #sets;
  #shape;
  #newShape;

  /**
   * @internal
   * @param {Engine} engine
   * @param {string} prefix
   * @param {CollectionOptions} options
   */
  constructor(engine, prefix, { sets = [], ...options }) {
    if (!Array.isArray(sets) || sets.some(name => typeof name !== 'string')) throw new TypeError('`sets` lists names of fields, such as ["tags"].');
    this.#shape = Shape.of(options);
    if (this.#shape.schema) engine.outer.rules.declared.set(prefix, this.#shape.schema);
    // Each new shape computes defaults, such as a new UUID, again.
    this.#newShape = () => '~standard' in (options.schema ?? {}) ? Shape.of(options) : this.#shape;
    this.#sets = sets.map(path => this.#shape.storedPath(path));
    this.#engine = engine;
    this.prefix = prefix;
  }

  /** @param {string} id */
  #key(id) {
    if (!['string', 'number'].includes(typeof id) || id === '') throw new TypeError('The id of a record is a string that is not empty.');
    return keptKey(this.#engine, this.prefix + id);
  }

  /** @type {(listed: Listed) => Record<string, any> | undefined} */
  #shown(listed) {
    const record = recordOf(listed);
    return record && this.#shape.read(record);
  }

  /** @type {(record: any, id: string) => Record<string, any>} */
  #stored(record, id) {
    return this.#shape.stored(fromJson(recordJson(record, id)));
  }

  /** @type {(listed: Listed) => T & { id: string } | undefined} */
  #recordOf = listed => {
    const record = this.#shown(listed);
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
   * @param {New} record
   */
  add(record) {
    latestId = Math.max(latestId + 1, Date.now());
    const id = latestId.toString(36).padStart(9, '0') + randomId().slice(16);
    const value = toJson(this.#newShape().withDefaults(this.#stored(record, id)));
    return this.#write(id, () => ({ ops: [{ op: 'put', value }] }));
  }

  /**
   * Replaces some top-level fields. `undefined` removes a field. A missing record is created, or
   * with `create: false` the change is refused as `not_found`.
   * @param {string} id
   * @param {{ [Name in keyof T]?: T[Name] | undefined }} fields
   * @param {{ create?: boolean }} [options]
   */
  update(id, fields, { create = true, ...others } = {}) {
    refuseMerge(others);
    const [after, names] = [this.#stored(fields, id), Object.keys(fields).filter(name => name !== 'id')];
    const [json, places] = [toJson(after), names.map(name => ({ name, stored: this.#shape.storedName(name) }))];
    // Only a write of the whole field replaces the elements that its other versions have.
    const conflicts = this.#sets.length && !this.#engine.ended ? this.conflicts(id) : {};
    const rules = (/** @type {string} */ name) => ({ sets: Object.hasOwn(conflicts, name) ? [] : this.#sets, overwrite: true });
    return this.#write(id, (before, onLoss) => {
      const whole = this.#shape.withForeign(after, before, onLoss);
      const paths = places.flatMap(({ name, stored }) => pathsBetween(ownField(before, stored), Object.hasOwn(after, stored) ? whole[stored] : undefined, rules(name), [`.${stored}`]));
      return { paths, mustExist: !create, fields: json };
    });
  }

  /**
   * Writes the fields, at any depth, that differ from the present record, or from `base`: the
   * version that a form has loaded. A missing record is written whole.
   * @overload
   * @param {string} id
   * @param {SomeFields<T>} record
   * @param {{ base: SomeFields<T> }} options
   * @returns {LocalChange}
   */
  /**
   * @overload
   * @param {string} id
   * @param {New} record
   * @param {{ base?: T | undefined }} [options]
   * @returns {LocalChange}
   */
  /**
   * @param {string} id
   * @param {unknown} record
   * @param {{ base?: unknown }} [options]
   */
  set(id, record, { base, ...others } = {}) {
    refuseMerge(others);
    const [shape, saved, loaded] = [this.#shape, this.#stored(record, id), base === undefined ? undefined : this.#stored(base, id)];
    const isPartial = loaded && !Object.keys(loaded).length;
    const value = toJson(isPartial ? saved : this.#newShape().withDefaults(saved));
    return this.#write(id, (present, onLoss) => {
      const edited = (/** @type {object} */ version) => shape.withoutDefaults(shape.withDefaults(version), present);
      // The key hides a stored field `id` from the application, which thus has not removed it.
      const before = isPartial ? {} : loaded ? shape.withForeign(edited(loaded), present, () => {}) : { ...present, id: undefined };
      const after = isPartial ? limitedTo(saved, shape.withForeign(saved, present, onLoss)) : shape.withForeign(edited(saved), before, onLoss);
      const paths = pathsBetween(before, after, { sets: this.#sets, present: loaded && present });
      // An array may have changed since the form has loaded it.
      if (loaded && shape.schema) shape.withForeign(withPaths(present, paths), present, onLoss);
      return {
        // The paths from an empty base have the whole record, and merge with one that has not arrived yet.
        ...isPartial ? { fields: value } : { ops: [{ op: 'put', value }] },
        paths,
      };
    });
  }

  /**
   * Deletes a record. It stays whole if another replica updates it concurrently.
   * @param {string} id
   */
  delete(id) {
    return this.#write(id, () => ({ ops: [{ op: 'delete' }] }));
  }

  /**
   * Returns the fields that have concurrent values, the shown value first. An update of a field ends its conflict.
   * @param {string} id
   * @returns {{ [Name in keyof T]?: (T[Name] | undefined)[] }}
   */
  conflicts(id) {
    if (this.#engine.isHidden) return {};
    const { value, siblings = [] } = entryOfListed(this.#engine.get(this.#key(id))).values?.find(({ kind }) => kind === 'register') ?? {};
    const versions = [value, ...siblings].flatMap(text => typeof text === 'string' && this.#shown([id, text]) || []);
    const fields = [...new Set(versions.flatMap(Object.keys))].flatMap(name => {
      const values = versions.map(version => ownField(version, name));
      const distinct = [...new Map(values.map(one => [toJson(one), one])).values()];
      return distinct.length > 1 ? [[name, distinct]] : [];
    });
    return Object.fromEntries(fields);
  }

  /**
   * Returns `refused`, `pending` or `stored` if a record has such a change, and otherwise `saved`.
   * @param {string} id
   */
  stateOf(id) {
    return this.#engine.changes.stateOf(this.prefix + id);
  }

  /**
   * @param {string} id
   * @param {(before: Record<string, any>, onLoss: (...path: string[]) => void) => ReturnType<WritePlan>} contentAfter
   * @returns {LocalChange}
   */
  #write(id, contentAfter) {
    /** @type {WritePlan} */
    const plan = before => {
      const lossAt = /** @type {string[][]} */ ([]);
      return { ...contentAfter(before, (...path) => lossAt.push(path)), ...lossAt.length > 0 && { lossAt } };
    };
    return this.#engine.write(new LocalChange(this.#engine, this.#key(id), {}, id), { plan });
  }
}

/**
 * Returns the fields of `whole` that `part` has. Arrays stay whole.
 * @type {(part: any, whole: any) => any}
 */
const limitedTo = (part, whole) => isRecord(part) ? Object.fromEntries(Object.keys(part).map(name => [name, limitedTo(part[name], whole[name])])) : whole;

/**
 * Other databases have the option `merge`. Ignoring it would remove the fields that it should keep.
 * @param {{ merge?: unknown }} options
 */
function refuseMerge({ merge }) {
  if (merge) throw new TypeError('A collection has no option `merge`: to write only some nested fields, use `set(id, fields, { base: {} })`.');
}

/** The time in the newest id of this page. */
let latestId = 0;

/**
 * Returns the JSON of a record without its `id`.
 * @param {object} record
 * @param {string} id
 */
function recordJson(record, id) {
  if (!isRecord(record)) throw new TypeError('A record is an object.');
  if (String(/** @type {any} */ (record).id ?? id) !== String(id)) throw new TypeError('The field `id` is the rest of the key: pass the same value as the id of `set`, or rename the field.');
  checkFields(record);
  return toJson({ ...record, id: undefined });
}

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
