// The core of a leaf, as WebAssembly. `node/wasm` has its source.

import { bytesOf, cutDepth, entryOf, fromJson, registerEntry, storedJson, textOf, toJson } from './data.js';
import { MeshworkError } from './errors.js';
/** @import { Entry } from './types.js' */

/** @type {Map<string, Promise<WebAssembly.Module>>} */
const compiledModules = new Map();
export const UTF8 = new TextDecoder('utf-8', { ignoreBOM: true });

/**
 * The WebAssembly is the text of a module, so that bundlers need no setup.
 * @param {string} name
 * @param {() => Promise<{ default: string }>} load
 */
function compileModule(name, load) {
  const compiled = compiledModules.get(name) ?? load().then(async ({ default: text }) => {
    const packed = new Response(/** @type {BodyInit} */ (bytesOf({ base64: text }))).body;
    return WebAssembly.compile(await new Response(packed?.pipeThrough(new DecompressionStream('gzip'))).arrayBuffer());
  }).catch(cause => {
    compiledModules.delete(name);
    const message = `A part of the replica did not load: ${cause}. A service worker must cache ${name}, and a content security policy must allow 'wasm-unsafe-eval'.`;
    throw new MeshworkError('no_wasm', message, { cause });
  });
  compiledModules.set(name, compiled);
  return compiled;
}

export const compileCore = () => compileModule('meshwork-wasm.js', () => import('./meshwork-wasm.js'));
export const compileEditor = () => compileModule('meshwork-text-wasm.js', () => import('./meshwork-text-wasm.js'));

/** @param {number} length */
export const randomBytes = length => crypto.getRandomValues(new Uint8Array(length));

export class Core {
  #exports;
  /** A clock that neither goes back nor stands still while the machine sleeps. */
  #clock = { now: 0, wall: Date.now(), awake: performance.now() };
  /** Whether the machine has slept or its clock was set forward. Only a node can tell these apart. */
  hasJumped = false;
  /** How far the clock of the device was ahead at the last contact. */
  aheadMs = 0;

  /** @param {any} exports */
  constructor(exports) {
    this.#exports = exports;
  }

  /** @param {Uint8Array[]} records */
  static async open(records) {
    const core = new Core((await WebAssembly.instantiate(await compileCore())).exports);
    core.call('open', { run: randomBytes(16) }, records);
    return core;
  }

  /**
   * @param {string} call
   * @param {object} [fields]
   * @param {Uint8Array[]} [payload]
   * @returns {{ answer: any, bytes: Uint8Array<ArrayBuffer> }}
   */
  call(call, fields, payload = []) {
    const { memory, meshwork_reserve: reserve, meshwork_call: run } = this.#exports;
    const [before, wall, awake] = [this.#clock, Date.now(), performance.now()];
    const slept = wall - before.wall - (awake - before.awake);
    this.hasJumped ||= slept > 1000;
    this.#clock = { now: before.now + awake - before.awake + (slept > 1000 ? slept : 0), wall, awake };
    const json = bytesOf(toJson({ call, now: Math.floor(this.#clock.now), wall: Math.max(wall - this.aheadMs, 0), ...fields }));
    let at = reserve(payload.reduce((sum, part) => sum + part.length, json.length)) >>> 0;
    for (const part of [json, ...payload]) {
      new Uint8Array(memory.buffer).set(part, at);
      at += part.length;
    }
    at = run(json.length) >>> 0;
    const [text = 0, rest = 0] = [0, 4].map(offset => new DataView(memory.buffer).getUint32(at + offset, true));
    const answer = text ? fromJson(UTF8.decode(new Uint8Array(memory.buffer, at + 8, text))) : undefined;
    if (answer?.code) throw new MeshworkError(answer.code, answer.message);
    return { answer, bytes: new Uint8Array(memory.buffer, at + 8 + text, rest).slice() };
  }
}

/**
 * A key of the core: the text of a register with one value, or else its entry.
 * @internal
 * @typedef {[name: string, found: string | Entry]} Listed
 */

/** @param {Uint8Array} listing */
export function listedIn(listing) {
  const [parts, all] = [UTF8.decode(listing).split('\0'), /** @type {Listed[]} */ ([])];
  for (let at = 1; at < parts.length; at += 2) {
    const [name, text = ''] = [parts[at - 1], parts[at]];
    const entry = name ? undefined : fromJson(text);
    all.push(name ? [name, text] : [textOf(entry.key), entry.values.length ? entryOf(entry) : { key: entry.key, deleted: true }]);
  }
  return all;
}

/** @param {Listed} listed */
export const entryOfListed = ([name, found]) => typeof found === 'string' ? registerEntry(name, found) : found;

/**
 * Returns the JSON object of a key, or `undefined` if it has another value or none.
 * @param {Listed} listed
 * @returns {Record<string, any> | undefined}
 */
export function recordOf([, found]) {
  const text = typeof found === 'string' ? found : found.values?.find(({ kind }) => kind === 'register')?.value;
  const record = typeof text === 'string' ? storedJson(text) : undefined;
  return isRecord(record) ? cutDepth(record) : undefined;
}

/** @param {unknown} value */
export const isRecord = value => typeof value === 'object' && value !== null && !Array.isArray(value);
