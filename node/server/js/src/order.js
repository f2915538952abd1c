// Batches, and the order of changes.

import { dataOf, fromJson, jsonOr, percentEncoded, toJson } from './data.js';
/** @import { ChangeRecord, ChangeRequest } from './change.js' */
/** @import { Data, Operation, Reason } from './types.js' */

/**
 * @internal
 * @typedef {{ key: Data, delete?: boolean, ops?: Operation | Operation[] }} BatchPart
 */

/**
 * Returns the parts of a request if it is a batch.
 * @param {ChangeRequest | undefined} request
 * @returns {BatchPart[] | undefined}
 */
export function partsOf(request) {
  const parts = request?.path.split('?')[0] === 'changes' && jsonOr(request.body, undefined)?.changes;
  return Array.isArray(parts) && parts.every(part => part?.key !== undefined) ? parts : undefined;
}

/** @param {{ error?: Reason } | null | undefined} answer */
export const isMade = answer => Boolean(answer && !answer.error);
/** @type {(operation: any) => boolean} */
const isRemoval = operation => operation?.then ? isRemoval(operation.then) : /^(delete|remove|take|withdraw|ban)/.test(operation?.op);

/**
 * Returns the places of the parts to send next. The node makes each part on its own, so removals
 * wait until the writes are made. The parts of one key stay together, and so in their order.
 * @param {BatchPart[]} parts
 * @param {any[]} answers
 */
export function nextParts(parts, answers) {
  const open = [...parts.entries()].filter(([at]) => !isMade(answers[at]));
  const [writing, removing] = [new Set(), new Set()];
  for (const [, part] of open) {
    (part.delete || [part.ops].flat().some(isRemoval) ? removing : writing).add(targetOf(part.key));
  }
  const stages = open.map(([, { key }]) => Number(removing.has(targetOf(key))) - Number(writing.has(targetOf(key))));
  const first = [-1, 0, 1].find(stage => stages.includes(stage));
  return open.filter((_, n) => stages[n] === first).map(([at]) => at);
}

/**
 * Returns the fields that reduce the record of a batch to the parts that are not made.
 * @param {ChangeRecord} record
 */
export function remainderOf({ request, progress, superseded }) {
  if (!request || !progress?.answers.length) return undefined;
  const [changes, open] = [/** @type {BatchPart[]} */ ([]), new Set()];
  for (const [at, part] of (partsOf(request) ?? []).entries()) {
    if (isMade(progress.answers[at])) {
      superseded ||= open.has(targetOf(part.key));
    } else {
      changes.push(part);
      open.add(targetOf(part.key));
    }
  }
  return { request: { ...request, body: toJson({ changes }) }, progress: undefined, superseded };
}

/**
 * Returns one spelling of a key. The node refuses a key that has none.
 * @param {Data} key
 */
export function targetOf(key) {
  try {
    return percentEncoded(dataOf(key));
  } catch {
    return '';
  }
}

/** @type {WeakMap<object, Map<string, string[]>>} */
const knownTargets = new WeakMap();

/**
 * Returns the keys (or else the route) of a change, each with the fields or elements that the change
 * sets. `*` is the whole value. Additions and merges set nothing, because they commute.
 * @param {ChangeRecord} record
 */
export function targetsOf(record) {
  const { key, ops, request } = record;
  const known = knownTargets.get(request ?? record);
  if (known) return known;
  /** @type {Map<string, string[]>} */
  const targets = new Map();
  /** @type {(name: string, fields?: string[]) => void} */
  const note = (name, fields = ['*']) => { targets.set(name, [...targets.get(name) ?? [], ...fields]); };
  const setBy = (/** @type {BatchPart['ops']} */ all) => [all].flat().flatMap(one =>
    ['add', 'merge'].includes(one?.op ?? '') ? [] : ['insert', 'remove'].includes(one?.op ?? '') ? toJson(one?.element) : '*');
  const [route = ''] = request?.path.split('?') ?? [];
  const json = () => jsonOr(request?.body, undefined) ?? {};
  const [, place] = route.match(/^(?:strong\/)?(?:keys|docs|files|undelete)\/(.+)/) ?? [];
  if (key) {
    note(targetOf(key), request?.method === 'PATCH' && !Array.isArray(json()) ? Object.keys(json()) : setBy(ops));
  } else if (place) {
    note(place.replaceAll('/', '%2F'));
  } else if (route === 'changes') {
    for (const part of partsOf(request) ?? []) note(targetOf(part.key), setBy(part.ops));
  } else if (route === 'strong/txn') {
    for (const step of [json().then ?? [], json().else ?? []].flat()) note(targetOf(step?.put ?? step?.delete ?? step?.get));
  } else if (request) {
    note(route, request.method === 'POST' ? [] : ['*']);
  }
  knownTargets.set(request ?? record, targets);
  return targets;
}

/** @type {(one: ChangeRecord, other: ChangeRecord) => boolean} */
export const sharesKey = (one, other) => [...targetsOf(one).keys()].some(key => targetsOf(other).has(key));

/**
 * Whether the result of two changes depends on their order.
 * @type {(one: ChangeRecord, other: ChangeRecord) => boolean}
 */
export const conflicts = (one, other) => [...targetsOf(one)].some(([key, fields]) => {
  const others = targetsOf(other).get(key);
  return others && (others.includes('*') || fields.some(field => field === '*' || others.includes(field)));
});

/**
 * Returns the operations in the body of a request.
 * @param {string} body
 * @returns {Operation[]}
 */
export const operationsOf = body => [fromJson(body)].flat().map(op => op.op === 'put' ? { ...op, value: dataOf(op.value) } : op);
