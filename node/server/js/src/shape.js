// The fields of a record as one version of an application knows them.

import { isRecord } from './core.js';
import { fromJson, toJson } from './data.js';
import { canonicalJson, isSameJson, ownField } from './paths.js';
import { hasJsonType } from './schema.js';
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
  #fields = new Map();
  /** @type {Map<string, string>} */
  #storedNames = new Map();
  /** @type {Map<string, string>} */
  #shownNames = new Map();
  /** @type {string | undefined} The JSON of the default. That of an object is spread over its fields. */
  #fallback;
  /** Whether other fields belong to other versions of the application. */
  #isClosed = false;
  /** @type {Shape | undefined} The entries of a map. */
  #others;
  /** @type {Shape | undefined} The elements of an array. */
  #items;
  /** @type {string[]} */
  #required = [];
  /** @type {object | undefined} The JSON Schema of the whole record. */
  schema;

  /** @param {CollectionOptions & { schema?: any }} options */
  static of({ schema, renamed = {}, defaults = {} }) {
    const root = new Shape();
    if (![schema ?? {}, renamed, defaults].every(isRecord)) throw new TypeError('`schema`, `renamed` and `defaults` are objects.');
    const json = schema?.['~standard']?.jsonSchema?.input({ target: 'draft-2020-12' }) ?? schema;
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
      parent.#field(stored);
      parent.#storedNames.set(name, stored);
      parent.#shownNames.set(stored, name);
    }
    root.#setDefault(root.stored(fromJson(toJson(defaults))));
    root.#fields.delete('id');
    return root;
  }

  /** @param {string} stored */
  #field(stored) {
    const field = this.#fields.get(stored) ?? new Shape();
    this.#fields.set(stored, field);
    return field;
  }

  /** @type {(schema: any, root: any, outer: unknown[]) => void} */
  #learn(schema, root, outer) {
    if (!isRecord(schema) || outer.includes(schema)) return;
    const within = [...outer, schema];
    for (const one of [schema.$ref?.split('/').slice(1).reduce(ownField, root), schema.anyOf, schema.oneOf, schema.allOf].flat()) this.#learn(one, root, within);
    for (const [name, inner] of Object.entries(schema.properties ?? {})) this.#field(name).#learn(inner, root, within);
    const others = Object.values(schema.patternProperties ?? {})[0] ?? schema.additionalProperties ?? {};
    if (Object.keys(others).length) (this.#others ??= new Shape()).#learn(others, root, within);
    if (isRecord(schema.items)) (this.#items ??= new Shape()).#learn(schema.items, root, within);
    this.#isClosed ||= Boolean(schema.properties);
    this.#required.push(...schema.required ?? []);
    if (schema.default !== undefined && (!schema.type || hasJsonType(schema.default, schema.type))) this.#setDefault(schema.default);
  }

  /** @param {any} value */
  #setDefault(value) {
    // An entry that a user has removed from a map must not return.
    const hasFields = isRecord(value) && !this.#others;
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
    if (!(this.#fields.size || this.#others) || !isRecord(value)) return value;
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

  /** @type {(stored: any) => any} */
  withDefaults(stored) {
    const value = stored === undefined && this.#fallback ? fromJson(this.#fallback) : stored;
    if (Array.isArray(value)) return value.map(item => (this.#items ?? ANY_SHAPE).withDefaults(item));
    if (!(this.#fields.size || this.#others) || !isRecord(value)) return value;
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
   * Adds the fields that this version does not know, so that a save without them does not remove them.
   * @type {(after: any, before: any) => any}
   */
  withForeign(after, before) {
    if (this.#items && Array.isArray(after) && Array.isArray(before)) return this.#items.#elementsWithForeign(after, before);
    if (!isRecord(after) || !isRecord(before)) return after;
    const foreign = Object.entries(before).filter(([name]) => this.#isForeign(name) && !Object.hasOwn(after, name));
    return { ...this.#map(after, (name, inner, field) => [name, field.withForeign(inner, ownField(before, name))]), ...Object.fromEntries(foreign) };
  }

  /**
   * Pairs each element with an equal old one, or else by its `id`. A guess could give it the fields of another.
   * @type {(after: any[], before: any[]) => any[]}
   */
  #elementsWithForeign(after, before) {
    const [unpaired, pairs] = [new Set(before.keys()), /** @type {Map<number, number>} */ (new Map())];
    const pairBy = (/** @type {(element: any) => unknown} */ traitOf) => {
      const places = new Map();
      for (const at of unpaired) {
        const trait = traitOf(before[at]);
        if (trait !== undefined && !places.get(trait)?.push(at)) places.set(trait, [at]);
      }
      for (const [at, element] of after.entries()) {
        const old = pairs.has(at) ? undefined : places.get(traitOf(element))?.shift();
        if (unpaired.delete(old)) pairs.set(at, old);
      }
    };
    pairBy(element => canonicalJson(this.#known(this.withDefaults(element))));
    pairBy(element => ownField(element, 'id'));
    const hasForeign = (/** @type {unknown} */ element) => !isSameJson(this.#known(element), element);
    if (pairs.size < after.length && !after.some(hasForeign) && [...unpaired].some(at => hasForeign(before[at]))) {
      console.warn('Meshwork: a save replaces an element that has fields of another version. If it is an edit, copy all fields of the element, or give it an `id`.');
    }
    return after.map((element, at) => {
      const old = before[pairs.get(at) ?? -1];
      const whole = this.withForeign(element, old);
      // An element that has only gained its defaults is no edit.
      return old !== undefined && isSameJson(whole, this.withDefaults(old)) ? old : whole;
    });
  }
}

const ANY_SHAPE = new Shape();
