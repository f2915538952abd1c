// The fields of a record as one version of an application knows them.

import { isRecord } from './core.js';
import { fromJson, toJson } from './data.js';
import { canonicalJson, isSameJson, ownField } from './paths.js';
import { hasJsonType, partsOfSchema, tupleOf } from './schema.js';
/** @import { Collection } from './collection.js' */

/**
 * @typedef {object} CollectionOptions
 * @property {readonly string[]} [sets] The arrays that merge by element, such as `tags` or `roof.tags`.
 * @property {object} [schema] The stored fields that this version knows, with their types and defaults: JSON Schema, TypeBox or Zod.
 * @property {Record<string, string>} [renamed] The stored name of each renamed field, such as `{ name: "title", "address.zip": "code" }`.
 * @property {object} [defaults] The values of missing fields, by their new names.
 */

/**
 * @template S, Renamed, Defaults
 * @typedef {WithNewNames<Omit<TypeOfSchema<S>, 'id'>, Renamed> extends infer T extends object ? Collection<
 *   T & { [K in keyof T & keyof Defaults]: Exclude<T[K], undefined> },
 *   WithOptional<T, keyof Defaults | NewName<DefaultedIn<S>, Renamed>>> : never} CollectionOfSchema
 */

/**
 * The type of the values that a schema allows.
 * @template S
 * @typedef {S extends { '~standard': { types?: { output: infer T } | undefined } } ? T : S extends { static: infer T } ? T
 *   : S extends { const: infer T } ? T : S extends { enum: readonly (infer T)[] } ? T
 *   : S extends { anyOf: readonly (infer One)[] } ? TypeOfSchema<One>
 *   : S extends { type: infer Names } ? TypeNamed<Names extends readonly (infer Name)[] ? Name : Names, S> : any} TypeOfSchema
 */

/**
 * @template Name, S
 * @typedef {Name extends 'string' ? string : Name extends 'number' | 'integer' ? number : Name extends 'boolean' ? boolean : Name extends 'null' ? null
 *   : Name extends 'array' ? (S extends { items: infer Item } ? TypeOfSchema<Item> : any)[]
 *   : S extends { properties: infer P } ? WithOptional<{ -readonly [K in keyof P]: TypeOfSchema<P[K]> }, Exclude<keyof P, DefaultedIn<S> | (S extends { required: readonly (infer K)[] } ? string extends K ? never : K : never)>>
 *   : S extends { additionalProperties: infer Item } ? Record<string, TypeOfSchema<Item>> : any} TypeNamed
 */

/**
 * The top-level fields of a schema that have a default.
 * @template S
 * @typedef {S extends { '~standard': { types?: { input: infer T } | undefined } } ? { [K in keyof T]-?: {} extends Pick<T, K> ? K : never }[keyof T]
 *   : S extends { properties: infer P } ? { [K in keyof P]: P[K] extends { default: unknown } ? K : never }[keyof P] : never} DefaultedIn
 */

/**
 * @template T, Names
 * @typedef {{ [K in keyof T as Exclude<K, Names>]: T[K] } & { [K in keyof T as Extract<K, Names>]?: T[K] }} WithOptional
 */

/**
 * @template K, Renamed
 * @typedef {K extends unknown ? keyof { [N in keyof Renamed as N extends `${string}.${string}` ? never : Renamed[N] extends K ? N : never]: 1 } extends infer Name extends PropertyKey ? [Name] extends [never] ? K : Name : never : never} NewName
 */

/**
 * @template T, Renamed
 * @typedef {[keyof Renamed] extends [never] ? T : { [K in keyof T as NewName<K, Renamed> & PropertyKey]:
 *   WithNewNames<T[K], { [N in keyof Renamed as N extends `${NewName<K, Renamed> & string}.${infer Rest}` ? Rest : never]: Renamed[N] }> }} WithNewNames
 */

/**
 * Some fields of a record, at any depth.
 * @template T
 * @typedef {T extends readonly unknown[] ? T : { [K in keyof T]?: SomeFields<T[K]> }} SomeFields
 */

/** The rules for one place of a record. The stored names never change, so all versions edit the same fields. */
export class Shape {
  /** @type {Map<string, Shape>} The inner fields, by their stored names. */
  #learnedFields = new Map();
  /** @type {[properties: object, root: object, above: unknown[]][]} */
  #fieldSchemas = [];
  /** @type {Map<string, string>} */
  #storedNames = new Map();
  /** @type {Map<string, string>} */
  #shownNames = new Map();
  /** @type {string | undefined} The JSON of the default. That of an object is spread over its fields. */
  #fallback;
  /** Whether other fields belong to other versions of the application. */
  #isClosed = false;
  /** Whether the application has a `Date` in place of the stored text. */
  #isDate = false;
  /** @type {Shape | undefined} The entries of a map. */
  #others;
  /** @type {Shape | undefined} */
  #learnedItems;
  /** @type {[schema: object, root: object][]} */
  #itemSchemas = [];
  /** @type {Shape[]} The first elements of a tuple. */
  #firstItems = [];
  /** @type {string[]} */
  #required = [];
  /** @type {{ hasZodDates?: boolean } | undefined} The JSON Schema of the whole record. */
  schema;

  /** @param {CollectionOptions & { schema?: any }} options */
  static of({ schema, renamed = {}, defaults = {} }) {
    const root = new Shape();
    if (![schema ?? {}, renamed, defaults].every(isRecord)) throw new TypeError('`schema`, `renamed` and `defaults` are objects.');
    const json = jsonSchemaOf(schema);
    if (json?.['~standard'] && !json.$schema && !json.properties) throw new TypeError('Convert `schema` to JSON Schema first.');
    if (Object.values(defaults).some(value => typeof value === 'function')) throw new TypeError('`defaults` takes JSON values: compute other fields after the read.');
    root.schema = json;
    root.#learn(json, json, []);
    // An object gets its new name before the paths that use it.
    for (const path of Object.keys(renamed).sort()) {
      const [names, stored] = [path.split('.'), renamed[path]];
      const [name = '', parent] = [names.pop(), names.reduce((shape, one) => shape.#field(shape.storedName(one)), root)];
      if (typeof stored !== 'string' || stored.includes('.') || parent.#shownNames.has(stored) || (parent === root && [name, stored].includes('id'))) {
        throw new TypeError(`\`renamed\` needs the stored name of "${path}" within its object. It must have no other new name, and neither may be "id".`);
      }
      const isChained = name !== stored && Object.hasOwn(renamed, [...names, stored].join('.'));
      if (!parent.#fields.has(stored) && (isChained || (parent.#isClosed && !parent.#others))) {
        throw new TypeError(`The collection has no stored field "${stored}": write \`renamed\` as { newestName: "storedName" }, and use the stored names in \`schema\`.`);
      }
      parent.#field(stored);
      parent.#storedNames.set(name, stored);
      parent.#shownNames.set(stored, name);
    }
    root.#setDefault(root.stored(fromJson(toJson(defaults))));
    root.#fields.delete('id');
    return root;
  }

  /** The elements of an array. Their schema is read on demand, because it can be recursive. */
  get #items() {
    for (const [schema, root] of this.#itemSchemas.splice(0)) (this.#learnedItems ??= new Shape()).#learn(schema, root, []);
    return this.#learnedItems;
  }

  /** The inner fields. Their schemas are read on demand, because they can be recursive. */
  get #fields() {
    for (const [properties, root, above] of this.#fieldSchemas.splice(0)) {
      for (const [name, inner] of Object.entries(properties)) {
        this.#field(name).#learn(inner, root, [], above);
      }
    }
    return this.#learnedFields;
  }

  /** @param {string} stored */
  #field(stored) {
    const field = this.#fields.get(stored) ?? new Shape();
    this.#fields.set(stored, field);
    return field;
  }

  /**
   * `outer` has the schemas that this call is within, and `above` those of the enclosing objects.
   * @type {(schema: any, root: any, outer: unknown[], above?: unknown[]) => void}
   */
  #learn(schema, root, outer, above = []) {
    if (!isRecord(schema) || outer.includes(schema)) return;
    const within = [...outer, schema];
    const parts = [partsOfSchema(schema, root), schema.anyOf, schema.oneOf].flat();
    for (const part of parts) this.#learn(part, root, within, above);

    const { properties, patternProperties = {}, additionalProperties = {} } = schema;
    if (properties) this.#fieldSchemas.push([properties, root, [...above, ...within]]);
    const others = Object.values(patternProperties)[0] ?? additionalProperties;
    if (Object.keys(others).length) {
      (this.#others ??= new Shape()).#learn(others, root, within, above);
    }

    if (isRecord(schema.items)) this.#itemSchemas.push([schema.items, root]);
    for (const [at, item] of tupleOf(schema).first.entries()) {
      (this.#firstItems[at] ??= new Shape()).#learn(item, root, within, above);
    }

    this.#isClosed ||= Boolean(properties);
    this.#isDate ||= Boolean(schema.zodDate);
    this.#required.push(...schema.required ?? []);

    // An object that is the default of its own field would never end.
    const isEndless = isRecord(schema.default) && above.includes(schema);
    if (schema.default === undefined || isEndless) return;
    if (schema.type && !hasJsonType(schema.default, schema.type)) return;
    this.#setDefault(root.zodDefaults?.[schema.zodDefault]?.defaultValue ?? schema.default);
  }

  /** @param {any} value */
  #setDefault(value) {
    // An entry that a user has removed from a map must not return.
    const hasFields = isRecord(value) && !(value instanceof Date) && !this.#others;
    this.#fallback = toJson(hasFields ? {} : value);
    if (hasFields) for (const name of Object.keys(value)) this.#field(name).#setDefault(value[name]);
  }

  /** @param {string} name */
  storedName(name) {
    const [stored, shown] = [this.#storedNames.get(name), this.#shownNames.get(name)];
    if (stored === undefined && shown !== undefined) throw new TypeError(`The collection has renamed the field "${name}": write "${shown}".`);
    return stored ?? name;
  }

  /** @type {(path: string) => string} */
  storedPath(path) {
    const [name = '', ...rest] = path.split('.');
    const stored = this.storedName(name);
    return rest.length ? `${stored}.${this.#fields.get(stored)?.storedPath(rest.join('.')) ?? rest.join('.')}` : stored;
  }

  /** @param {string} stored */
  #isShadowed(stored) {
    return this.#storedNames.has(stored) && !this.#shownNames.has(stored);
  }

  /** @type {(value: any, change: (name: string, inner: any, field: Shape) => [string, unknown] | false) => any} */
  #map(value, change) {
    if (!isRecord(value) || value instanceof Date) return value;
    if (!this.#fields.size && !this.#others) return value;
    return Object.fromEntries(Object.entries(value).map(([name, inner]) => change(name, inner, this.#fields.get(name) ?? this.#others ?? ANY_SHAPE)).filter(entry => entry !== false));
  }

  /** @type {(shown: any) => any} */
  stored(shown) {
    return this.#map(shown, (name, inner) => [this.storedName(name), (this.#fields.get(this.storedName(name)) ?? ANY_SHAPE).stored(inner)]);
  }

  /** @type {(stored: any) => any} */
  shown(stored) {
    return this.#map(stored, (name, inner, field) => !this.#isShadowed(name) && [this.#shownNames.get(name) ?? name, field.shown(inner)]);
  }

  /**
   * Turns the texts of dates into the `Date` that the type of a Zod schema promises.
   * @type {(stored: any) => any}
   */
  #withDates(stored) {
    if (this.#isDate && typeof stored === 'string' && /^([+-]\d\d)?\d{4}-/.test(stored)) {
      return Number.isNaN(Date.parse(stored)) ? stored : new Date(stored);
    }

    if (!Array.isArray(stored)) {
      return this.#map(stored, (name, inner, field) => [name, field.#withDates(inner)]);
    }
    const shapeAt = (/** @type {number} */ at) => this.#firstItems[at] ?? this.#items ?? ANY_SHAPE;
    return stored.map((item, at) => shapeAt(at).#withDates(item));
  }

  /**
   * Returns a stored record as the application reads it.
   * @type {(stored: object) => Record<string, any>}
   */
  read(stored) {
    const record = this.withDefaults(stored);
    return this.shown(this.schema?.hasZodDates ? this.#withDates(record) : record);
  }

  /** @type {(stored: any) => any} */
  withDefaults(stored) {
    const value = stored === undefined && this.#fallback ? fromJson(this.#fallback) : stored;
    if (Array.isArray(value)) return value.map(item => (this.#items ?? ANY_SHAPE).withDefaults(item));
    if (!isRecord(value) || !(this.#fields.size || this.#others)) return value;
    const missing = [...this.#fields].filter(([name, field]) => field.#fallback && !Object.hasOwn(value, name));
    const all = { ...value, ...Object.fromEntries(missing.map(([name]) => [name, undefined])) };
    return this.#map(all, (name, inner, field) => [name, field.withDefaults(inner)]);
  }

  /**
   * Omits the defaults that a read has filled in. As writes, they would hide the values of other devices.
   * @type {(stored: any, present: unknown) => any}
   */
  withoutDefaults(stored, present) {
    // No read has filled in the defaults of a new object.
    if (!isRecord(present) && (this.#fallback !== '{}' || this.#required.length)) return stored;
    return this.#map(stored, (name, inner, field) => {
      const had = ownField(present, name);
      return !(had === undefined && isSameJson(inner, field.withDefaults(undefined))) && [name, field.withoutDefaults(inner, had)];
    });
  }

  /** @param {string} stored */
  #isForeign(stored) {
    return this.#isShadowed(stored) || (this.#isClosed && !this.#others && !this.#fields.has(stored));
  }

  /** @type {(stored: any) => any} */
  #known(stored) {
    if (Array.isArray(stored)) return stored.map(item => (this.#items ?? ANY_SHAPE).#known(item));
    return this.#map(stored, (name, inner, field) => !this.#isForeign(name) && [name, field.#known(inner)]);
  }

  /**
   * Lists the fields that this version does not know, at any depth, with their values.
   * @type {(stored: any) => string[]}
   */
  #foreign(stored) {
    if (Array.isArray(stored)) return stored.flatMap(item => (this.#items ?? ANY_SHAPE).#foreign(item));
    return Object.entries(isRecord(stored) ? stored : {}).flatMap(([name, inner]) =>
      (this.#isForeign(name) ? [canonicalJson(inner)] : (this.#fields.get(name) ?? this.#others ?? ANY_SHAPE).#foreign(inner)).map(rest => `${name}.${rest}`));
  }

  /**
   * Adds the fields that this version does not know, so that a save without them does not remove them.
   * `onLoss` gets the path of each array in which such fields cannot be attributed to an element.
   * @type {(after: any, before: any, onLoss: (...path: string[]) => void) => any}
   */
  withForeign(after, before, onLoss) {
    if (Array.isArray(after) && Array.isArray(before) && this.#items) return this.#items.#elementsWithForeign(after, before, onLoss);
    if (!isRecord(after) || !isRecord(before)) return after;
    const foreign = Object.entries(before).filter(([name]) => this.#isForeign(name) && !Object.hasOwn(after, name));
    const known = this.#map(after, (name, inner, field) => [name, field.withForeign(inner, ownField(before, name), (...path) => onLoss(name, ...path))]);
    return { ...known, ...Object.fromEntries(foreign) };
  }

  /**
   * Pairs each element with its old version. A guess by position could give it the fields of another.
   * @type {(after: any[], before: any[], onLoss: (...path: string[]) => void) => any[]}
   */
  #elementsWithForeign(after, before, onLoss) {
    const [unpaired, pairs] = [new Set(before.keys()), /** @type {Map<number, number>} */ (new Map())];
    const idOf = (/** @type {unknown} */ element) => canonicalJson(ownField(element, 'id') ?? undefined);
    const foreignOf = (/** @type {unknown} */ element) => this.#foreign(element).sort().join() || undefined;
    const knownOf = (/** @type {unknown} */ element) => canonicalJson(this.#known(this.withDefaults(element)));
    const pairBy = (/** @type {(element: any) => unknown} */ traitOf) => {
      const [places, choices] = [new Map(), new Map()];
      for (const at of unpaired) {
        const trait = traitOf(before[at]);
        if (trait !== undefined && !places.get(trait)?.push(at)) places.set(trait, [at]);
      }
      for (const [at, element] of after.entries()) {
        const alike = pairs.has(at) ? undefined : places.get(traitOf(element));
        if (!alike?.length || (idOf(element) && idOf(element) !== (idOf(before[alike[0]]) ?? idOf(element)))) continue;
        if (!choices.has(alike)) choices.set(alike, new Set(alike.map((/** @type {number} */ old) => foreignOf(before[old]))));
        unpaired.delete(alike[0]);
        pairs.set(at, alike.shift());
      }
      // Some of several elements that look alike are gone, and the save does not show which.
      for (const [left, variants] of choices) if (left.length && variants.size > 1) onLoss();
    };
    // If the save has no unknown field, a validator may have made different elements equal.
    if (after.some(foreignOf)) pairBy(element => canonicalJson(this.withDefaults(element)));
    pairBy(element => idOf(element) && idOf(element) + knownOf(element));
    pairBy(idOf);
    // An edited copy still has the unknown fields, and the output of a validator has the known ones.
    for (const traitOf of [foreignOf, knownOf]) pairBy(traitOf);
    for (const traitOf of [foreignOf, knownOf]) pairBy(element => traitOf(withEmptyArrays(element)));
    const added = after.filter((element, at) => !pairs.has(at) && element && typeof element === 'object');
    const removed = [...unpaired].map(at => before[at]).filter(foreignOf);
    // Only ids distinguish a replacement from an edit that has dropped fields.
    if (added.length && removed.length && ![...added, ...removed].every(idOf)) onLoss();
    return after.map((element, at) => {
      const old = before[pairs.get(at) ?? -1];
      const whole = this.withForeign(element, old, onLoss);
      // An element that has only gained its defaults is no edit.
      return old !== undefined && isSameJson(whole, this.withDefaults(old)) ? old : whole;
    });
  }
}

/** @type {(value: any) => unknown} */
const withEmptyArrays = value => Array.isArray(value) ? []
  : isRecord(value) ? Object.fromEntries(Object.entries(value).map(([name, inner]) => [name, withEmptyArrays(inner)])) : value;

/** @type {WeakMap<object, object>} */
const zodConversions = new WeakMap();

/**
 * Returns the JSON Schema of a schema. Zod's computed defaults, such as a new UUID, stay available in
 * `zodDefaults`. Other libraries compute their defaults only during a conversion.
 * @type {(schema: any) => any}
 */
function jsonSchemaOf(schema) {
  const [{ vendor, jsonSchema: converter } = /** @type {any} */ ({}), target] = [schema?.['~standard'], 'draft-2020-12'];
  if (vendor !== 'zod' || !converter) return converter?.input({ target }) ?? schema;
  if (!zodConversions.has(schema)) {
    const zodDefaults = /** @type {object[]} */ ([]);
    let hasZodDates = false;
    const override = (/** @type {any} */ { zodSchema: { def }, jsonSchema }) => {
      if ('defaultValue' in def) jsonSchema.zodDefault = zodDefaults.push(def) - 1;
      if (def.type !== 'date') return;
      Object.assign(jsonSchema, { type: 'string', zodDate: true });
      hasZodDates = true;
    };

    // By default, Zod throws for each type that JSON Schema lacks.
    const json = converter.input({ target, libraryOptions: { override, unrepresentable: 'any' } });
    zodConversions.set(schema, { ...json, zodDefaults, hasZodDates });
  }
  return zodConversions.get(schema);
}

const ANY_SHAPE = new Shape();
