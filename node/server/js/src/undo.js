// The requests that revert changes.

import { dataOf, entryOf, keyPath, toJson, withQuery } from './data.js';
import { MeshworkError, PASSING } from './errors.js';
/** @import { ChangeRecord, ChangeRequest } from './change.js' */
/** @import { Transport } from './transport.js' */
/** @import { Data, Entry, Integer, Operation, Value, Version } from './types.js' */

/**
 * Returns the last operation if it replaces the whole value, and the others are only conditions.
 * @param {Operation[]} ops
 */
export function replacement(ops) {
  const [only, ...more] = ops.filter(({ op }) => op !== 'expect');
  return only && !more.length && ['put', 'delete'].includes(only.op) ? only : undefined;
}

/** @param {Operation[]} ops */
export const isReversible = ops =>
  Boolean(replacement(ops)) || ops.every(({ op }) => ['add', 'insert', 'remove', 'enable', 'disable'].includes(op));

/**
 * Returns the operations that take a key back to its earlier value.
 * @param {Operation[]} ops
 * @param {Entry} before
 * @returns {Operation[]}
 */
export function inverse(ops, before) {
  if (replacement(ops)) {
    if (before.deleted) return [{ op: 'delete' }];
    return before.values?.[0]?.kind === 'register' ? [{ op: 'put', value: before.value }] : [];
  }
  const same = (/** @type {any} */ one, /** @type {any} */ other) => toJson(dataOf(one)) === toJson(dataOf(other));
  return ops.flatMap(/** @returns {Operation[]} */ ({ op, amount, element }) => {
    if (op === 'add') return [{ op, amount: -(/** @type {Integer} */ (amount)) }];
    if (op === 'enable' || op === 'disable') {
      return (op === 'enable') === (before.value === true) ? [] : [{ op: op === 'enable' ? 'disable' : 'enable' }];
    }
    const had = Array.isArray(before.value) && before.value.some(other => same(other, element));
    return (op === 'insert') === had ? [] : [{ op: had ? 'insert' : 'remove', element }];
  });
}

/**
 * Reads a key before its change. If the node cannot read it soon, the change goes on without an undo.
 * @param {Transport} transport
 * @param {Data} key
 * @param {AbortSignal} signal
 * @returns {Promise<Entry | undefined>}
 */
export async function readBefore(transport, key, signal) {
  try {
    return entryOf(await transport.json('GET', `keys/${keyPath(key)}?timeout_ms=1000`, { signal }));
  } catch (error) {
    if (!(error instanceof MeshworkError) || PASSING.has(error.code) || error.status === 401) throw error;
    return error.code === 'not_found' ? { key, deleted: true } : undefined;
  }
}

/**
 * Returns the request that reverts a change, or `undefined` if the change had no effect.
 *
 * The history of a key omits values that were replaced in quick succession, so its latest version
 * may be the wrong one. A version is restored only if it equals the value before the change.
 * @param {Transport} transport
 * @param {ChangeRecord} undo
 * @param {NonNullable<ChangeRecord['undoes']>} undone
 * @param {AbortSignal} signal
 * @returns {Promise<ChangeRequest | undefined>}
 */
export async function reverting(transport, { key = '', ops = [] }, { ops: made, before }, signal) {
  const place = keyPath(key);
  const read = (/** @type {string} */ path) => transport.json('GET', path, { signal });
  const lifetime = before?.expires_at_ms && Math.max(1000, before.expires_at_ms - Date.now());
  const applying = (/** @type {Operation[]} */ all) =>
    ({ method: 'POST', path: withQuery(`keys/${place}`, { expires_ms: lifetime }), body: toJson(all), type: 'application/json' });
  const replaced = replacement(made);
  if (!replaced || !before) return ops.length ? applying(ops) : undefined;
  const isPut = replaced.op === 'put';
  const guarded = applying([{ op: 'expect', value: replaced.value ?? null }, ...ops]);
  if (before.deleted) return isPut ? guarded : undefined;
  // A single text is written back in one step with its condition. Other values need the history.
  const isText = before.values?.length === 1 && before.values[0]?.siblings?.length === 1 && typeof before.value === 'string';
  if (isPut && isText) return guarded;

  const content = (/** @type {Value[] | undefined} */ values) =>
    toJson(values?.map(({ kind, value, siblings, payloads }) => [kind, value, siblings, payloads]));
  /** @type {{ versions: Version[] }} */
  const { versions } = await read(`versions/${place}`);
  for (const [at, { version, values }] of versions.entries()) {
    // The list omits long values. Only the latest is worth fetching.
    const whole = values ?? (at === 0 ? (await read(`versions/${place}?version=${version}`)).versions[0].values : []);
    if (content(whole) !== content(before.values)) continue;
    if (isPut && toJson((await readBefore(transport, key, signal))?.value) !== toJson(replaced.value)) {
      throw new MeshworkError('not_as_expected', 'The key was written again after this change.');
    }
    return { method: 'POST', path: withQuery(`undelete/${place}`, { version, replace: isPut }) };
  }
  if (isText) return guarded;
  throw new MeshworkError('no_version', 'The history does not have the value that the key had before this change.');
}
