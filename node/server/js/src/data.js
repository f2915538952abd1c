// JSON, bytes, keys and tokens.

import { MeshworkError } from './errors.js';
/** @import { Data, Entry, Input } from './types.js' */

/** Returns 128 random bits. `crypto.randomUUID` is missing on pages without HTTPS. */
export const randomId = () => Array.from(crypto.getRandomValues(new Uint8Array(16)), hex).join('');
/** @param {number} byte */
const hex = byte => byte.toString(16).padStart(2, '0');

/**
 * Parses JSON. Integers beyond 2^53 become `bigint`s, which `JSON.parse` would round.
 * @param {string} text
 * @returns {any}
 */
export function fromJson(text) {
  const rounded = JSON.parse(text);
  if (!/\d{16}/.test(text)) return rounded;
  // Older browsers do not show a reviver the source of a number, so long integers become marked strings.
  const mark = randomId();
  let isQuoted = false;
  const marked = text.replace(/\\.|"|-?\d[\d.eE+-]*/g, token => {
    if (token === '"') isQuoted = !isQuoted;
    const isLong = !isQuoted && /^-?\d+$/.test(token) && !Number.isSafeInteger(Number(token));
    return isLong ? `"${mark}${token}"` : token;
  });
  // A reviver would overflow the stack for a deep value.
  const root = [JSON.parse(marked)];
  for (const open = /** @type {any[]} */ ([root]); open.length;) {
    const parent = open.pop();
    for (const [name, value] of Object.entries(parent)) {
      if (typeof value === 'string' && value.startsWith(mark)) parent[name] = BigInt(value.slice(mark.length));
      else if (value && typeof value === 'object') open.push(value);
    }
  }
  return root[0];
}

/**
 * Writes JSON, with a `bigint` as an integer and a `Uint8Array` as `{"base64": …}`.
 * @param {unknown} value
 * @returns {string}
 */
export function toJson(value) {
  let mark = '';
  const text = JSON.stringify(value, /** @this {any} */ function (name, inner) {
    // A `Buffer` has passed its `toJSON` by now, so the original is read from its parent.
    if (this[name] instanceof Uint8Array) return { base64: base64(this[name]) };
    return typeof inner === 'bigint' ? `${mark ||= randomId()}${inner}` : inner;
  });
  return mark ? text.replace(new RegExp(`"${mark}(-?\\d+)"`, 'g'), '$1') : text;
}

/** Protects the stack. The limit of the core for updates is lower. */
const NESTING_MAX = 500;

/**
 * Replaces the levels of a value that recursive code could not follow by `null`.
 * @param {any} value
 */
export function cutDepth(value, depth = 1) {
  for (const name of Array.isArray(value) ? value.keys() : Object.keys(value)) {
    if (typeof value[name] !== 'object' || !value[name]) continue;
    if (depth < NESTING_MAX) cutDepth(value[name], depth + 1);
    else value[name] = null;
  }
  return value;
}

/**
 * Refuses values that JSON would turn into `null` or `{}`, and that would erase a stored field.
 * @param {unknown} fields
 */
export function checkFields(fields) {
  const depths = new Map();
  JSON.stringify(fields, /** @this {any} */ function (name, value) {
    const depth = depths.get(this) ?? 0;
    if (depth > NESTING_MAX) throw new MeshworkError('too_large', 'The record is nested too deeply: keep it within 100 levels.');
    if (typeof value === 'object') depths.set(value, depth + 1);
    // An invalid `Date` is `null` by now.
    const isLost = typeof value === 'number' ? !Number.isFinite(value) : value === null ? this[name] instanceof Date
      : typeof value === 'object' && !/ (Object|Array|Uint8Array)]/.test({}.toString.call(value));
    if (isLost) throw new TypeError(`JSON cannot hold the value of "${name}": convert it first.`);
    return typeof value === 'bigint' || value instanceof Uint8Array ? 0 : value;
  });
}

/**
 * @param {any} text
 * @param {unknown} otherwise
 */
export function jsonOr(text, otherwise) {
  try {
    return typeof text === 'string' ? fromJson(text) : otherwise;
  } catch {
    return otherwise;
  }
}

/**
 * Reads a stored value as JSON, after any byte order mark. Other values stay as they are.
 * @param {any} value
 */
export const storedJson = value => jsonOr(typeof value === 'string' ? value.replace(/^\ufeff/, '') : value, value);

/**
 * Compares keys as nodes do, by their UTF-8. `<` compares UTF-16, in which emoji precede U+E000 to U+FFFF.
 * @param {string} one
 * @param {string} other
 */
export function precedes(one, other) {
  let at = 0;
  while (at < one.length && one.charCodeAt(at) === other.charCodeAt(at)) at += 1;
  return (one.codePointAt(at) ?? -1) < (other.codePointAt(at) ?? -1);
}

/** @param {Uint8Array} bytes */
export function base64(bytes) {
  let binary = '';
  for (let at = 0; at < bytes.length; at += 8192) binary += String.fromCharCode(...bytes.subarray(at, at + 8192));
  return btoa(binary);
}

/**
 * Returns the bytes of a name or value.
 * @param {Input} data
 * @returns {Uint8Array}
 */
export function bytesOf(data) {
  if (typeof data === 'string') return new TextEncoder().encode(data);
  if (data instanceof Uint8Array) return data;
  if (typeof data?.base64 !== 'string') throw new TypeError('Expected a string or bytes. `putJson` writes other values, as does `collection` in a replica.');
  const binary = atob(data.base64);
  const bytes = new Uint8Array(binary.length);
  for (let at = 0; at < bytes.length; at += 1) bytes[at] = binary.charCodeAt(at);
  return bytes;
}

/**
 * Returns a name or value in the form in which the node returns it.
 * @param {Input} input
 * @returns {Data}
 */
export function dataOf(input) {
  if (typeof input === 'string') return input;
  const bytes = bytesOf(input);
  try {
    return new TextDecoder('utf-8', { fatal: true, ignoreBOM: true }).decode(bytes);
  } catch {
    return { base64: base64(bytes) };
  }
}

/**
 * Returns a name or value in percent-encoding.
 * @param {Input} data
 */
export function percentEncoded(data) {
  return typeof data === 'string' ? encodeURIComponent(data) : Array.from(bytesOf(data), byte => `%${hex(byte)}`).join('');
}

/** The paths that a normalizing proxy changes, and one that has a route only behind such a proxy. */
export const NORMALIZED = /^[^?]*(\/|%2f)(%2f|(\.|%2e){1,2}(%2f|\?|$))|^docs[^?]*%2f(chunks|missing)(\?|$)/i;
export const PROBE = 'probe%2F..%2Ftoken';

/**
 * Returns a key in the form that the path of a route ends with.
 * @param {Input} key
 */
export function keyPath(key) {
  const [, space, name] = percentEncoded(dataOf(key)).match(/^(.+?)%2f(.+)$/i) ?? [];
  const namespace = space?.replace(/%(..)/g, (_all, digits) => String.fromCharCode(parseInt(digits, 16)));
  if (!namespace || !name || !/^[\w.-]{1,64}$/.test(namespace)) {
    const message = 'A key has a namespace of letters, digits and - _ . and then a name, such as notes/today.';
    throw new MeshworkError('bad_key', message);
  }
  if ([namespace, name].some(part => /^\.\.?$/.test(part))) {
    throw new MeshworkError('bad_key', 'Browsers read this name as a folder: use the command line for this key.');
  }
  return `${namespace}/${name}`;
}

/**
 * Adds the parameters that have a value to a path.
 * @param {string} path
 * @param {Record<string, Input | number | boolean | undefined>} parameters
 */
export function withQuery(path, parameters) {
  const pairs = Object.entries(parameters).flatMap(([name, value]) => value === undefined || value === false ? []
    : `${name}=${percentEncoded(typeof value === 'object' ? value : String(value === true ? 1 : value))}`);
  return pairs.length ? `${path}${path.includes('?') ? '&' : '?'}${pairs.join('&')}` : path;
}

/**
 * @param {Entry} found
 * @returns {Entry}
 */
export const entryOf = found => found.values ? { ...found, value: found.values[0]?.value } : found;

/** @type {(key: Data, value: Data) => Entry} */
export const registerEntry = (key, value) => ({ key, value, values: [{ kind: 'register', value, siblings: [value] }] });

/**
 * Returns a key as text. A key that is not UTF-8 becomes its percent-encoding, which has no slash
 * and therefore equals no other key.
 * @param {Data} key
 */
export const textOf = key => typeof key === 'string' ? key : percentEncoded(key);

/**
 * Returns the claims of a JSON Web Token without checking its signature, or `undefined` for another token.
 * @param {string} token
 * @returns {Record<string, any> | undefined}
 */
export function claimsOf(token) {
  try {
    return fromJson(new TextDecoder().decode(bytesOf({ base64: (token.split('.')[1] ?? '').replaceAll('-', '+').replaceAll('_', '/') })));
  } catch {
    return undefined;
  }
}

/**
 * Returns a short hash of the user or token, within which a node compares idempotency keys.
 * @param {string} token
 */
export function senderOf(token) {
  return hashOf(String(claimsOf(token)?.sub ?? token));
}

/**
 * Returns the hash FNV-1a of a value.
 * @param {Input} data
 */
export const hashOf = data => bytesOf(data).reduce((hash, byte) => Math.imul(hash ^ byte, 16777619), 0x811c9dc5);
