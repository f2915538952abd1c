// The difference between two records, as the paths that the core writes.

import { isRecord } from './core.js';
import { fromJson, toJson } from './data.js';

/**
 * A write at one place of a record. A step is `.` and a field name, or `#` and the JSON of a set
 * element. An empty `json` removes the value; `{` and `[` create an object or a set if there is none.
 * @internal
 * @typedef {[json: string, ...steps: string[]]} PathWrite
 */

/** A new object or set with more leaves is written whole. */
const NEW_LEAVES_MAX = 200;
/** An object is written whole if its paths are longer, so that the change stays within its limit. */
const PATH_CHARACTERS_MAX = 100_000;

/**
 * Reads a field without the prototype, which has names such as `constructor` and `__proto__`.
 * @type {(record: any, name: string) => any}
 */
export const ownField = (record, name) => isRecord(record) && Object.hasOwn(record, name) ? record[name] : undefined;

/** @type {(value: any) => unknown} */
const withSortedFields = value => Array.isArray(value) ? value.map(withSortedFields)
  : isRecord(value) ? Object.fromEntries(Object.keys(value).sort().map(name => [name, withSortedFields(value[name])])) : value;

/** @type {(value: unknown) => string} */
export const canonicalJson = value => toJson(withSortedFields(value));

/** @type {(one: unknown, other: unknown) => boolean} */
export const isSameJson = (one, other) =>
  one === other || (typeof one === 'object' && typeof other === 'object' && canonicalJson(one) === canonicalJson(other));

/** @type {(set: unknown) => Map<string, unknown>} */
const elementsOf = set => new Map(Array.isArray(set) ? set.map(element => [canonicalJson(element), element]) : []);

/**
 * Returns the writes that turn one JSON value into another.
 * @param {any} before
 * @param {any} after
 * @param {object} rules
 * @param {readonly string[]} rules.sets
 * @param {boolean} [rules.overwrite] Also writes equal values, and descends only to sets.
 * @param {object} [rules.present] The record, if it may have edits that `before` lacks.
 * @param {string[]} steps The place of both values in their record.
 * @returns {PathWrite[]}
 */
export function pathsBetween(before, after, rules, steps = []) {
  const [{ sets, overwrite, present }, place] = [rules, steps.join('').slice(1)];
  const isSet = Array.isArray(after) && sets.includes(place);
  const names = isRecord(after) ? Object.keys({ ...isRecord(before) && before, ...after }) : [];
  // A step cannot name a field with half of a surrogate pair.
  const hasSteps = !steps.length || !names.some(name => /\p{Surrogate}/u.test(name));
  const descends = isRecord(after) && hasSteps && (!overwrite || sets.some(set => set.startsWith(`${place}.`)));
  if (!isSet && !descends) return !overwrite && isSameJson(before, after) ? [] : [[toJson(after) ?? '', ...steps]];

  const inner = isSet ? elementsBetween(before, after, steps)
    : names.flatMap(name => pathsBetween(ownField(before, name), ownField(after, name), rules, [...steps, `.${name}`]));
  const isNew = isSet ? !Array.isArray(before) : !isRecord(before);
  const isGone = () => !isRecord(steps.reduce((value, step) => ownField(value, step.slice(1)), present));
  // An edit inside an object that another user has removed brings the whole object back.
  if (present && !isSet && !isNew && inner.length && isGone()) return pathsBetween(undefined, after, rules, steps);
  const isLong = () => !isSet && steps.length > 0 && inner.join().length > PATH_CHARACTERS_MAX;
  if (!present && inner.length > NEW_LEAVES_MAX && (isNew || isLong())) return [[toJson(isSet ? [...elementsOf(after).values()] : after), ...steps]];
  return !inner.length && (isNew || overwrite) ? [[isSet ? '[' : '{', ...steps]] : inner;
}

/** @type {(before: unknown, after: unknown, steps: string[]) => PathWrite[]} */
function elementsBetween(before, after, steps) {
  const [had, has] = [elementsOf(before), elementsOf(after)];
  return [...had, ...has].filter(([name]) => had.has(name) !== has.has(name))
    .map(([name, element]) => [has.has(name) ? toJson(element) : '', ...steps, `#${toJson(element)}`]);
}

/**
 * Returns a record after some writes, as the core will store it.
 * @param {Record<string, any>} record
 * @param {PathWrite[]} paths
 */
export function withPaths(record, paths) {
  const root = new Draft(record, '{');
  for (const [json, ...steps] of paths) root.write(json, steps);
  return root.finish();
}

/** An object or a set with its members in a map, so that a write does not cost their number. */
class Draft {
  /**
   * @param {any} value
   * @param {'{' | '['} kind
   */
  constructor(value, kind) {
    this.kind = kind;
    /** @type {Map<string, unknown>} */
    this.members = kind === '[' ? elementsOf(value) : new Map(isRecord(value) ? Object.entries(value) : []);
  }

  /**
   * @param {string} json
   * @param {string[]} steps
   */
  write(json, [step = '', ...rest]) {
    const name = this.kind === '[' ? canonicalJson(fromJson(step.slice(1))) : step.slice(1);
    if (rest[0]) this.#open(name, rest[0].startsWith('#') ? '[' : '{').write(json, rest);
    else if (json === '{' || json === '[') this.#open(name, json);
    else if (json) this.members.set(name, fromJson(json));
    else this.members.delete(name);
  }

  /** @type {(name: string, kind: '{' | '[') => Draft} */
  #open(name, kind) {
    const member = this.members.get(name);
    const draft = member instanceof Draft ? member.kind === kind ? member : new Draft(undefined, kind) : new Draft(member, kind);
    this.members.set(name, draft);
    return draft;
  }

  /** @returns {object} */
  finish() {
    if (this.kind === '[') return [...this.members.values()];
    return Object.fromEntries([...this.members].map(([name, member]) => [name, member instanceof Draft ? member.finish() : member]));
  }
}
