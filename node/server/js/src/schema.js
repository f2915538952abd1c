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
/** @type {(schema: any, root: any) => any[]} */
const partsOfSchema = (schema, root) => [...schema.allOf ?? [], ...schema.$ref ? [schema.$ref.split('/').slice(1).reduce(ownField, root) ?? true] : []];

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
  pattern: ['string', mayMatch, 'match'],
};

/** @type {(times: number) => boolean} */
const isWhole = times => Math.abs(times - Math.round(times)) <= 2 * Number.EPSILON * Math.abs(times);

/** Zod's pattern for addresses, which has only one way to match its groups. */
const ZOD_EMAIL = String.raw`^(?:[A-Za-z0-9_'+\-]+\.)*[A-Za-z0-9_'+\-]*[A-Za-z0-9_+-]@(?:[A-Za-z0-9][A-Za-z0-9\-]*\.)+[A-Za-z]{2,}$`;

/**
 * `RegExp` backtracks, so repeated groups and long texts are left to the node.
 * @type {(text: string, pattern: string) => boolean}
 */
function mayMatch(text, pattern) {
  const repetitions = pattern.match(/[*+]|,\d*\}/g)?.length ?? 0;
  const isQuick = pattern === ZOD_EMAIL || (!/\)[*+{]/.test(pattern) && text.length ** (repetitions + 1) < 1e8);
  try {
    return !isQuick || new RegExp(pattern, 'u').test(text);
  } catch {
    return true;
  }
}

/**
 * Yields the rules that the changed parts of a value break.
 * @type {(schema: any, value: any, old: any, place: { root: any, path: string[], rule: string }) => Generator<Misfit>}
 */
function* misfitsIn(schema, value, old, place) {
  const [{ root, path }, type] = [place, jsonTypeOf(value)];
  /** @type {(rule: string, need: string, ...names: string[]) => Misfit} */
  const misfit = (rule, need, ...names) => ({ field: [...path, ...names].join('.'), rule, need });
  if (schema === undefined || schema === true || isSameJson(value, old)) return;
  if (!schema) return yield misfit(place.rule, 'be absent');
  for (const [rule, limit] of Object.entries(schema)) {
    const [applies, holds, need = ''] = KEYWORDS[rule] ?? [];
    if (holds && (applies || type) === type && !holds(value, limit)) yield misfit(rule, rule === 'uniqueItems' ? need : `${need} ${toJson(limit)}`);
    if (rule !== 'anyOf' && rule !== 'oneOf') continue;
    const all = /** @type {unknown[]} */ (limit).map(one => [...misfitsIn(one, value, old, place)]);
    const [only, other] = all.filter(found => !found.some(it => it.rule === 'type' && it.field === path.join('.')));
    if (all.every(found => found.length)) yield* only && !other ? only : [misfit(rule, `fit one of ${toJson(limit)}`)];
  }
  for (const part of partsOfSchema(schema, root)) yield* misfitsIn(part, value, old, place);
  const below = (/** @type {string} */ name, /** @type {string} */ rule) => ({ root, path: [...path, name], rule });
  if (type === 'array') {
    const had = new Set(Array.isArray(old) && !schema.prefixItems ? old.map(canonicalJson) : []);
    for (const [at, element] of value.entries()) {
      if (!had.has(canonicalJson(element))) yield* misfitsIn(schema.prefixItems?.[at] ?? schema.items, element, undefined, below(at, 'items'));
    }
  }
  if (type !== 'object') return;
  const others = Object.values(schema.patternProperties ?? {})[0] ?? schema.additionalProperties;
  for (const [name, inner] of Object.entries(value)) {
    const had = ownField(old, name);
    if (had === undefined) for (const { need } of misfitsIn(schema.propertyNames, name, had, place)) yield misfit('propertyNames', need, name);
    yield* misfitsIn(ownField(schema.properties, name) ?? others, inner, had, below(name, 'additionalProperties'));
  }
  for (const name of schema.required ?? []) {
    if (name === 'id' && !path.length) continue;
    if (!Object.hasOwn(value, name) && (!isRecord(old) || Object.hasOwn(old, name))) yield misfit('required', 'be present', name);
  }
}

/** @type {(schema: any, root: any, path?: string[]) => Generator<[path: string[], schema: any]>} */
function* namedFields(schema, root, path = []) {
  yield [path, schema];
  for (const part of [...partsOfSchema(schema, root), ...schema.anyOf ?? [], ...schema.oneOf ?? []]) yield* namedFields(part, root, path);
  for (const [name, inner] of Object.entries(schema.properties ?? {})) yield* namedFields(inner, root, [...path, name]);
}

/**
 * Yields the rules that a write breaks.
 * @type {(root: any, before: object | undefined, after: object | undefined, writer: RecordWriter) => Generator<Misfit>}
 */
export function* misfitsOfWrite(root, before, after, { user, admin, roles }) {
  if (!after) return yield { field: '', rule: 'type', need: 'be a JSON object' };
  const place = { root, path: [], rule: '' };
  yield* misfitsIn(root, after, before, place);
  for (const [path, schema] of namedFields(root, root)) {
    const [field, had, has, names] = [path.join('.'), path.reduce(ownField, before), path.reduce(ownField, after), [schema['x-role'] ?? []].flat()];
    const isRepair = () => admin && [...misfitsIn(root, before, undefined, place)].some(it => it.field === field);
    const orDefault = (value = schema.default) => value;
    if (schema['x-immutable'] && before && !isSameJson(had, has) && !isRepair()) yield { field, rule: 'x-immutable', need: 'keep the value from the creation of the record' };
    if (admin) continue;
    if (schema['x-creator'] && !isSameJson(before ? had : user, has)) yield { field, rule: 'x-creator', need: 'name the user that creates the record' };
    if (schema['x-role'] && !names.some(name => roles.includes(name)) && !isSameJson(orDefault(had), orDefault(has))) yield { field, rule: 'x-role', need: `be changed only by the role ${names.join(' or ')}` };
  }
}
