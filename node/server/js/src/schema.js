// Checks records against JSON Schema, as `crdt/schema` does. In doubt, the node decides.

import { isRecord } from './core.js';
import { toJson } from './data.js';
import { canonicalJson, isSameJson, ownField } from './paths.js';

/**
 * @internal
 * @typedef {{ field: string, rule: string, need: string }} Misfit
 */

/**
 * @internal
 * @typedef {{ user: string | null, admin: boolean, roles: string[] }} RecordWriter
 */

/** @type {(value: unknown) => string} */
const jsonTypeOf = value => value === null ? 'null' : Array.isArray(value) ? 'array' : typeof value === 'bigint' ? 'number' : typeof value;
/** @type {(value: unknown, names: string | string[]) => boolean} */
export const hasJsonType = (value, names) => [names].flat().some(name => name === jsonTypeOf(value) || (name === 'integer' && jsonTypeOf(value) === 'number' && Number(value) % 1 === 0));

/**
 * Returns the subschemas of `allOf` and `$ref`.
 * @type {(schema: any, root: any) => any[]}
 */
export function partsOfSchema(schema, root) {
  const { allOf = [], $ref } = schema;
  if (typeof $ref !== 'string') return allOf;
  if (!/^#(\/|$)/.test($ref)) return [...allOf, namedTargetsOf(root).get(schema) ?? true];

  let target = root;
  for (const step of $ref.split('/').slice(1)) {
    const name = step.replaceAll('~1', '/').replaceAll('~0', '~');
    target = Object.hasOwn(target ?? {}, name) ? target[name] : undefined;
  }
  return [...allOf, target ?? true];
}

/** @type {WeakMap<object, Map<object, object>>} */
const namedTargets = new WeakMap();

/**
 * Maps each subschema with a `$ref` to the subschema with that `$id` or `$anchor`. TypeBox gives
 * each recursive type its own `$defs`, so the nearest of equal names counts.
 * @type {(root: object) => Map<object, object>}
 */
function namedTargetsOf(root) {
  const targets = namedTargets.get(root) ?? new Map();
  if (namedTargets.has(root)) return targets;

  /** @type {(value: any) => any[]} Returns all objects in a value, after resolving among them. */
  const resolve = value => {
    if (typeof value !== 'object' || !value) return [];
    const all = [value, ...Object.values(value).flatMap(resolve)];
    const named = all.filter(it => it.$id || it.$anchor);
    for (const one of all.filter(it => typeof it.$ref === 'string' && !targets.has(it))) {
      const target = named.find(it => it.$id === one.$ref || `#${it.$anchor}` === one.$ref);
      if (target) targets.set(one, target);
    }
    return all;
  };

  resolve(root);
  namedTargets.set(root, targets);
  return targets;
}

/**
 * Returns the subschemas of an array. TypeBox, Valibot and Zod 3 write tuples as draft 7 does.
 * @type {(schema: any) => { first: unknown[], rest: unknown, restKeyword: string }}
 */
export const tupleOf = ({ prefixItems = [], items, additionalItems }) => Array.isArray(items)
  ? { first: items, rest: additionalItems, restKeyword: 'additionalItems' }
  : { first: prefixItems, rest: items, restKeyword: 'items' };

/**
 * Whether a subschema may allow a value of a type. A subschema that refers to itself may.
 * @type {(schema: any, root: any, type: string, outer?: unknown[]) => boolean}
 */
function allowsType(schema, root, type, outer = []) {
  if (!isRecord(schema) || outer.includes(schema)) return schema !== false;
  const allows = (/** @type {unknown} */ part) => allowsType(part, root, type, [...outer, schema]);

  const names = [schema.type ?? type].flat().map(name => name === 'integer' ? 'number' : name);
  const values = 'const' in schema ? [schema.const] : schema.enum;
  const isNever = schema.not === true || (isRecord(schema.not) && !sizeOf(schema.not));
  return names.includes(type) && !isNever
    && (!values || values.map(jsonTypeOf).includes(type))
    && [schema.anyOf, schema.oneOf].every(any => !any || any.some(allows))
    && partsOfSchema(schema, root).every(allows);
}

/** @type {Record<string, [type: string, holds: (value: any, limit: any) => boolean, need: string]>} */
const KEYWORDS = {
  type: ['', hasJsonType, 'have the type'],
  const: ['', (value, only) => canonicalJson(value) === canonicalJson(only), 'be'],
  enum: ['', (value, /** @type {unknown[]} */ all) => all.map(canonicalJson).includes(canonicalJson(value)), 'be one of'],
  minimum: ['number', (value, limit) => value >= limit, 'be at least'],
  maximum: ['number', (value, limit) => value <= limit, 'be at most'],
  exclusiveMinimum: ['number', (value, limit) => value > limit, 'be above'],
  exclusiveMaximum: ['number', (value, limit) => value < limit, 'be below'],
  multipleOf: ['number', (value, step) => isWhole(Number(value) / Number(step)), 'be a multiple of'],
  minLength: ['string', (value, limit) => [...value].length >= limit, 'have a length of at least'],
  maxLength: ['string', (value, limit) => [...value].length <= limit, 'have a length of at most'],
  minItems: ['array', (value, limit) => value.length >= limit, 'have a length of at least'],
  maxItems: ['array', (value, limit) => value.length <= limit, 'have a length of at most'],
  uniqueItems: ['array', (value, isUnique) => !isUnique || new Set(value.map(canonicalJson)).size === value.length, 'have no element twice'],
  minProperties: ['object', (value, limit) => sizeOf(value) >= limit, 'have fields, at least'],
  maxProperties: ['object', (value, limit) => sizeOf(value) <= limit, 'have fields, at most'],
  dependentRequired: ['object', hasDependentFields, 'have the dependent fields'],
};

/** @type {(times: number) => boolean} */
const isWhole = times => Math.abs(times - Math.round(times)) <= 2 * Number.EPSILON * Math.abs(times);

/** @type {(record: object) => number} */
const sizeOf = record => Object.keys(record).length;

/** @type {(record: object, needs: Record<string, string[]>) => boolean} */
function hasDependentFields(record, needs) {
  const has = (/** @type {string} */ name) => Object.hasOwn(record, name);
  return Object.entries(needs).every(([name, others]) => !has(name) || others.every(has));
}

/** Zod's pattern for addresses, which has only one way to match its groups. */
const ZOD_EMAIL = String.raw`^(?:[A-Za-z0-9_'+\-]+\.)*[A-Za-z0-9_'+\-]*[A-Za-z0-9_+-]@(?:[A-Za-z0-9][A-Za-z0-9\-]*\.)+[A-Za-z]{2,}$`;

/**
 * Returns `undefined` if the node has to decide. `RegExp` backtracks, so this holds for repeated
 * groups and long texts. The node does not check backreferences.
 * @type {(text: string, pattern: string) => boolean | undefined}
 */
function matches(text, pattern) {
  const repetitions = pattern.match(/[*+]|,\d*\}/g)?.length ?? 0;
  const isQuick = !/\)[*+{]|\\[1-9k]/.test(pattern) && text.length ** (repetitions + 1) < 1e8;
  try {
    return isQuick || pattern === ZOD_EMAIL ? new RegExp(pattern, 'u').test(text) : undefined;
  } catch {
    return undefined;
  }
}

/**
 * A value in a record, with the old value at its place.
 * @internal
 * @typedef {{ value: any, old?: any, path: string[] }} Subject
 */

/**
 * The answer to a condition. A value fits `perhaps` if it has passed a rule that is not checked.
 * @internal
 * @typedef {'no' | 'perhaps' | 'yes'} Fit
 */

/** The levels of objects and arrays that a recursive schema follows, as on the node. */
const LEVELS_MAX = 100;
/** A check that needs more visits of subschemas, or more nested ones, is left to the node. */
const VISITS_MAX = 1_000_000;
const NESTED_VISITS_MAX = 600;

/** @type {(path: string[], rule: string, need: string) => Misfit} */
const misfitAt = (path, rule, need) => ({ field: path.join('.'), rule, need });

/** @type {(outer: Subject, name: string | number) => Subject} */
const innerOf = ({ value, old, path }, name) =>
  ({ value: value[name], old: ownField(old, `${name}`), path: [...path, `${name}`] });

/** One check of a record. */
class RecordCheck {
  #root;
  #visits = 0;
  #nestedVisits = 0;
  /** Grows whenever a value passes a rule that is not checked. */
  #doubts = 0;
  /**
   * The answers by value and subschema. Without them, each level of a recursive union would
   * multiply the work.
   * @type {Map<object, Map<unknown, Fit>>}
   */
  #fits = new Map();

  /** @param {unknown} root */
  constructor(root) {
    this.#root = root;
  }

  /**
   * Yields the rules that the changed parts of a value break.
   * @param {any} schema
   * @param {Subject} subject
   * @param {string} [keyword] The keyword that has led to the schema.
   * @returns {Generator<Misfit>}
   */
  *misfits(schema, subject, keyword = '') {
    if (schema === undefined || schema === true) return;
    if (++this.#visits > VISITS_MAX || this.#nestedVisits > NESTED_VISITS_MAX) {
      this.#doubts += 1;
      return;
    }

    const { value, old, path } = subject;
    if (isSameJson(value, old)) return;
    if (!schema) return yield misfitAt(path, keyword, 'be absent');
    if (path.length > LEVELS_MAX) {
      return yield misfitAt(path, '$ref', 'have fewer levels of objects and arrays');
    }

    this.#nestedVisits += 1;
    try {
      for (const rule of Object.keys(schema)) yield* this.#keyword(schema, rule, subject);
      for (const part of partsOfSchema(schema, this.#root)) yield* this.misfits(part, subject);
      if (Array.isArray(value)) yield* this.#elements(schema, subject);
      if (isRecord(value)) yield* this.#fields(schema, subject);
    } finally {
      this.#nestedVisits -= 1;
    }
  }

  /** @type {(schema: unknown, subject: Subject) => Fit} */
  #fit(schema, { value, path }) {
    const known = this.#fits.get(value) ?? new Map();
    if (typeof value === 'object') this.#fits.set(value, known);

    const doubts = this.#doubts;
    if (!known.has(schema)) {
      const [misfit] = this.misfits(schema, { value, path });
      known.set(schema, misfit ? 'no' : this.#doubts > doubts ? 'perhaps' : 'yes');
    }

    this.#doubts = doubts + Number(known.get(schema) === 'perhaps');
    return known.get(schema);
  }

  /** @type {(schema: any, rule: string, subject: Subject) => Generator<Misfit>} */
  *#keyword(schema, rule, subject) {
    const { value, path } = subject;
    const limit = schema[rule];
    const type = jsonTypeOf(value);
    const misfit = (/** @type {string} */ need) => misfitAt(path, rule, `${need} ${toJson(limit)}`);

    const [applies, holds, need = ''] = ownField(KEYWORDS, rule) ?? [];
    if (holds && (applies || type) === type && !holds(value, limit)) {
      yield rule === 'uniqueItems' ? misfitAt(path, rule, need) : misfit(need);
    } else if (rule === 'format' && type === 'string') {
      this.#doubts += Number(!schema.pattern && !schema.allOf);
    } else if (rule === 'pattern' && type === 'string') {
      if (this.#matches(value, limit) === false) yield misfit('match');
    } else if (rule === 'anyOf' || rule === 'oneOf') {
      const candidates = this.#candidates(limit, value);
      if (candidates.length === 1) yield* this.misfits(candidates[0], subject, rule);
      else if (!this.#passesAlternatives(rule, candidates, subject)) yield misfit('fit one of');
    } else if (rule === 'not') {
      if (this.#fit(limit, subject) === 'yes') yield misfit('not fit');
    } else if (rule === 'if') {
      const fit = this.#fit(limit, subject);
      const branch = fit === 'yes' ? 'then' : 'else';
      if (fit !== 'perhaps') yield* this.misfits(schema[branch], subject, branch);
    } else if (rule === 'contains' && type === 'array') {
      if (!this.#contains(schema, subject)) yield misfit('contain the required number of');
    } else if (rule === 'dependentSchemas') {
      for (const part of dependentParts(schema, value)) yield* this.misfits(part, subject, rule);
    }
  }

  /** @type {(text: string, pattern: string) => boolean | undefined} */
  #matches(text, pattern) {
    const verdict = matches(text, pattern);
    this.#doubts += Number(verdict === undefined);
    return verdict;
  }

  /** @type {(alternatives: unknown[] | undefined, value: unknown) => unknown[]} */
  #candidates(alternatives = [], value) {
    return alternatives.filter(one => allowsType(one, this.#root, jsonTypeOf(value)));
  }

  /** @type {(rule: string, candidates: unknown[], subject: Subject) => boolean} */
  #passesAlternatives(rule, candidates, subject) {
    if (rule === 'anyOf') return candidates.some(one => this.#fit(one, subject) !== 'no');

    const fits = candidates.map(one => this.#fit(one, subject));
    return fits.some(fit => fit !== 'no') && fits.filter(fit => fit === 'yes').length <= 1;
  }

  /** @type {(schema: any, array: Subject) => boolean} */
  #contains({ contains, minContains = 1, maxContains = Infinity }, array) {
    const fits = [...array.value.keys()].map(at => this.#fit(contains, innerOf(array, at)));
    return fits.filter(fit => fit !== 'no').length >= minContains
      && fits.filter(fit => fit === 'yes').length <= maxContains;
  }

  /** @type {(schema: any, array: Subject) => Generator<Misfit>} */
  *#elements(schema, array) {
    const { first, rest, restKeyword } = tupleOf(schema);
    const applied = schema.unevaluatedItems === undefined ? [] : this.#applied(schema, array);

    // An insertion into a set does not write its other elements.
    const isSet = Array.isArray(array.old) && !first.length;
    const had = new Set(isSet ? array.old.map(canonicalJson) : []);

    for (const at of array.value.keys()) {
      const element = innerOf(array, at);
      if (had.size && had.has(canonicalJson(element.value))) continue;

      yield* this.misfits(first[at] ?? rest, element, at < first.length ? 'items' : restKeyword);
      const evaluates = (/** @type {any} */ part) =>
        (tupleOf(part).first[at] ?? tupleOf(part).rest) !== undefined
        || (part !== schema && part.unevaluatedItems !== undefined)
        || (part.contains !== undefined && this.#fit(part.contains, element) !== 'no');
      if (!applied.some(evaluates)) {
        yield* this.misfits(schema.unevaluatedItems, element, 'unevaluatedItems');
      }
    }
  }

  /** @type {(schema: any, record: Subject) => Generator<Misfit>} */
  *#fields(schema, record) {
    const { value, old, path } = record;
    const applied = schema.unevaluatedProperties === undefined ? [] : this.#applied(schema, record);

    for (const name of Object.keys(value)) {
      const field = innerOf(record, name);
      if (field.old === undefined) {
        const [misfit] = this.misfits(schema.propertyNames, { value: name, path: field.path });
        if (misfit) yield { ...misfit, rule: 'propertyNames' };
      }

      for (const [rule, inner] of this.#forField(schema, name)) {
        yield* this.misfits(inner, field, rule);
      }
      const evaluates = (/** @type {any} */ part) => this.#forField(part, name).length > 0
        || (part !== schema && part.unevaluatedProperties !== undefined);
      if (!applied.some(evaluates)) {
        yield* this.misfits(schema.unevaluatedProperties, field, 'unevaluatedProperties');
      }
    }

    for (const name of schema.required ?? []) {
      // The `id` of a record is the rest of its key, which collections do not store.
      if ((name === 'id' && !path.length) || Object.hasOwn(value, name)) continue;
      if (isRecord(old) && !Object.hasOwn(old, name)) continue;
      yield misfitAt([...path, name], 'required', 'be present');
    }
  }

  /**
   * Returns the subschemas for the field with a name, each after its keyword.
   * @type {(schema: any, name: string) => [string, unknown][]}
   */
  #forField({ properties, patternProperties = {}, additionalProperties }, name) {
    const found = /** @type {[string, unknown][]} */ ([]);
    const named = ownField(properties, name);
    if (named !== undefined) found.push(['properties', named]);

    for (const [pattern, inner] of Object.entries(patternProperties)) {
      // TypeBox writes a map with a pattern for any name, which may have line breaks.
      const isMap = /^\^(\.\*|\(\.\*\))\$$/.test(pattern) && !properties;
      const verdict = (isMap && sizeOf(patternProperties) === 1) || this.#matches(name, pattern);
      if (verdict !== false) found.push(['patternProperties', verdict ? inner : true]);
    }

    const isOther = !found.length && additionalProperties !== undefined;
    return isOther ? [['additionalProperties', additionalProperties]] : found;
  }

  /**
   * Returns a subschema with all of its parts that apply to a value.
   * @type {(schema: any, subject: Subject) => any[]}
   */
  #applied(schema, subject) {
    // The loop also visits the parts that it adds.
    const applied = new Set([schema]);
    for (const part of applied) {
      const inner = [...partsOfSchema(part, this.#root), ...dependentParts(part, subject.value)];
      for (const alternatives of [part.anyOf, part.oneOf]) {
        const all = this.#candidates(alternatives, subject.value);
        inner.push(...all.filter(one => all.length === 1 || this.#fit(one, subject) !== 'no'));
      }

      const fit = part.if === undefined ? undefined : this.#fit(part.if, subject);
      if (fit && fit !== 'no') inner.push(part.if, part.then);
      if (fit && fit !== 'yes') inner.push(part.else);
      for (const one of inner.filter(isRecord)) applied.add(one);
    }
    return [...applied];
  }
}

/** @type {(schema: any, value: unknown) => unknown[]} */
const dependentParts = (schema, value) => Object.entries(schema.dependentSchemas ?? {})
  .flatMap(([name, part]) => ownField(value, name) === undefined ? [] : [part]);

/**
 * Returns the protected fields. The node refuses guards in recursive types, so a subschema that is
 * being visited counts as one without guards.
 * @param {any} schema
 * @param {any} root
 * @param {string[]} path
 * @param {Set<object>} unguarded
 * @returns {[path: string[], schema: any][]}
 */
function guardedFields(schema, root, path = [], unguarded = new Set()) {
  if (!isRecord(schema) || unguarded.has(schema)) return [];
  unguarded.add(schema);

  const found = /** @type {[string[], any][]} */ ([]);
  if (schema['x-immutable'] || schema['x-creator'] || schema['x-role']) found.push([path, schema]);
  const alternatives = [...schema.anyOf ?? [], ...schema.oneOf ?? []];
  for (const part of [...partsOfSchema(schema, root), ...alternatives]) {
    found.push(...guardedFields(part, root, path, unguarded));
  }
  for (const [name, inner] of Object.entries(schema.properties ?? {})) {
    found.push(...guardedFields(inner, root, [...path, name], unguarded));
  }

  if (found.length) unguarded.delete(schema);
  return found;
}

/**
 * Yields the rules that a write breaks.
 * @type {(root: any, before: object | undefined, after: object | undefined, writer: RecordWriter) => Generator<Misfit>}
 */
export function* misfitsOfWrite(root, before, after, { user, admin, roles }) {
  if (!after) return yield { field: '', rule: 'type', need: 'be a JSON object' };
  yield* new RecordCheck(root).misfits(root, { value: after, old: before, path: [] });

  const oldMisfits = () => [...new RecordCheck(root).misfits(root, { value: before, path: [] })];
  for (const [path, schema] of guardedFields(root, root)) {
    const [field, had, has, names] = [path.join('.'), path.reduce(ownField, before), path.reduce(ownField, after), [schema['x-role'] ?? []].flat()];
    const isRepair = () => admin && oldMisfits().some(it => it.field === field);
    const orDefault = (value = schema.default) => value;
    if (schema['x-immutable'] && before && !isSameJson(had, has) && !isRepair()) yield { field, rule: 'x-immutable', need: 'keep the value from the creation of the record' };
    if (admin) continue;
    if (schema['x-creator'] && !isSameJson(before ? had : user, has)) yield { field, rule: 'x-creator', need: 'name the user that creates the record' };
    if (schema['x-role'] && !names.some(name => roles.includes(name)) && !isSameJson(orDefault(had), orDefault(has))) yield { field, rule: 'x-role', need: `be changed only by the role ${names.join(' or ')}` };
  }
}
