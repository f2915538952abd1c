// The values that a client with a storage has read. It shows them offline, and its writes replace only them.

import { entryOf, fromJson, hashOf, registerEntry, senderOf, textOf, toJson } from './data.js';
import { partsOf } from './order.js';
import { replacement } from './undo.js';
/** @import { ChangeRecord } from './change.js' */
/** @import { Transport } from './transport.js' */
/** @import { Data, Entry, Operation, TextStorage } from './types.js' */

/** The characters that the values may take in a storage. They give way to changes. */
const SEEN_CHARACTERS = 1 << 20;
/** The keys that are remembered in memory. */
const SEEN_KEYS = 20_000;

/**
 * A key as it was read, or only the hashes of its values if these are long. `own` is the last saved write.
 * @internal
 * @typedef {{ entry?: Entry | undefined, hashes?: number[] | undefined, own?: number | undefined }} Seen
 */

export class LastSeen {
  /** @type {Map<string, Seen>} The most recent comes last. */
  #keys = new Map();
  /** @type {Set<string>} The prefixes of which all keys are known. */
  #prefixes = new Set();
  /** @type {Set<string>} The keys that the storage has yet to receive. */
  #dirty = new Set();
  /** @type {number | undefined} The user or token that has read the keys. */
  #reader;
  /** @type {Set<number>} After a second reader, late answers could belong to the first. */
  #readers = new Set();
  #wasStored = false;
  /** @type {ReturnType<typeof setTimeout> | undefined} */
  #timer;

  /**
   * @param {Transport} transport
   * @param {TextStorage} storage
   * @param {string} user
   */
  constructor(transport, storage, user) {
    this.transport = transport;
    this.storage = storage;
    this.user = user;
    this.name = `meshwork-seen ${transport.url} ${encodeURIComponent(user)}`;
    ({ keys: this.#keys, prefixes: this.#prefixes, reader: this.#reader } = this.#stored());
    this.#wasStored = this.#keys.size > 0;
    transport.onToken = token => {
      const reader = user ? 0 : senderOf(token);
      if (reader !== this.#reader) this.clear();
      this.#readers.add(this.#reader = reader);
    };
    const save = () => this.#timer && this.#save();
    globalThis.addEventListener?.('pagehide', save, { signal: transport.closing.signal });
    transport.closing.signal.addEventListener('abort', save);
  }

  /** @returns {{ keys: Map<string, Seen>, prefixes: Set<string>, reader?: number | undefined }} */
  #stored() {
    try {
      const { keys, prefixes, reader } = fromJson(this.storage.getItem(this.name) ?? '{}');
      return { keys: new Map(keys), prefixes: new Set(prefixes), reader };
    } catch {
      return { keys: new Map(), prefixes: new Set() };
    }
  }

  /** Whether the keys belong to the present user. */
  async mayShow() {
    return Boolean(this.user || await this.transport.currentToken().catch(() => {}));
  }

  /** @param {string} name */
  covers(name) {
    return [...this.#prefixes].some(prefix => name.startsWith(prefix));
  }

  /**
   * @param {Data} key
   * @returns {Seen | undefined}
   */
  get(key) {
    return this.#keys.get(textOf(key)) ?? (this.covers(textOf(key)) ? { entry: { key, deleted: true }, hashes: [] } : undefined);
  }

  /** @param {string} prefix */
  below(prefix) {
    return [...this.#keys].flatMap(([name, { entry }]) => name.startsWith(prefix) && entry && !entry.deleted ? entryOf({ ...entry, stale: true }) : []);
  }

  /**
   * @param {Entry} found
   * @param {number | undefined} [own]
   */
  learn({ key, values, deleted = false, error, bytes }, own = this.get(key)?.own) {
    if (this.#readers.size > 1 || error || !(values || deleted || bytes)) return;
    const [name, entry] = [textOf(key), { key, ...values ? { values } : { deleted } }];
    const hashes = deleted ? [] : values?.length === 1 ? values[0]?.siblings?.map(hashOf) : undefined;
    this.#keys.delete(name);
    this.#keys.set(name, { entry: bytes || toJson(entry).length > SEEN_CHARACTERS / 16 ? undefined : entry, hashes, own });
    if (this.#keys.size > SEEN_KEYS) evictSeen(this.#keys, this.#prefixes, this.#keys.keys().next().value ?? '');
    this.#dirty.add(name);
    this.#saveSoon();
  }

  /**
   * Notes that a prefix has no keys but these.
   * @param {string} prefix
   * @param {Set<string>} names
   */
  learnAll(prefix, names) {
    for (const { key } of this.below(prefix)) if (!names.has(textOf(key))) this.learn({ key, deleted: true });
    if (this.#readers.size < 2 && [...names].every(name => this.#keys.has(name))) this.#prefixes.add(prefix);
    this.#saveSoon();
  }

  /**
   * Notes a saved change. Keys with an unknown result count as never read.
   * @param {ChangeRecord} record
   */
  learnOwn({ key, ops, request }) {
    const written = key !== undefined && this.get(key) && effectOf(key, ops);
    if (written) return this.learn(written, written.deleted ? undefined : hashOf(written.value));
    for (const changed of key === undefined ? partsOf(request)?.map(part => part.key) ?? [] : [key]) {
      const seen = this.get(changed);
      if (!seen) continue;
      this.#keys.set(textOf(changed), { entry: seen.entry });
      this.#dirty.add(textOf(changed));
      this.#saveSoon();
    }
  }

  /**
   * Returns the parameter `seen` for a write, unless the client has never read its key.
   * @param {Data} key
   * @param {ChangeRecord[]} earlier The unsaved changes of the key.
   */
  parameter(key, earlier) {
    const { hashes, own = [] } = this.get(key) ?? {};
    // Only the first and the last ones can be in the node when this write arrives.
    const effects = earlier.filter((_, at) => at === 0 || at >= earlier.length - 4).map(({ ops }) => effectOf(key, ops));
    if (!hashes || effects.includes(undefined)) return undefined;
    const written = effects.flatMap(effect => effect?.deleted ? [] : hashOf(effect?.value));
    return [Date.now(), ...new Set([hashes.slice(0, 100), own, written].flat().map(hash => hash >>> 0))].join('.');
  }

  clear() {
    for (const all of [this.#keys, this.#prefixes, this.#dirty]) all.clear();
    this.giveWay();
  }

  /** Frees the room in the storage, and returns whether there was any. */
  giveWay() {
    const hadRoom = Boolean(this.storage.getItem(this.name));
    this.#wasStored = false;
    if (hadRoom) this.storage.removeItem(this.name);
    return hadRoom;
  }

  #saveSoon() {
    this.#timer ??= setTimeout(() => this.#save(), 200);
  }

  /** Adds the changed keys to those of other tabs. */
  #save() {
    this.#timer = void clearTimeout(this.#timer);
    const stored = this.#stored();
    if (this.#wasStored && !stored.keys.size) {
      // Another tab has removed the values, so they must not return.
      for (const [name, seen] of this.#keys) if (!this.#dirty.has(name)) seen.entry = undefined;
      this.#prefixes.clear();
    }
    this.#wasStored = this.#keys.size > 0;
    const { keys, prefixes } = stored.reader === this.#reader ? stored : { keys: new Map(), prefixes: new Set() };
    for (const [name, seen] of this.#keys) if (this.#dirty.has(name) && keys.delete(name) || !keys.has(name)) keys.set(name, seen);
    for (const prefix of this.#prefixes) prefixes.add(prefix);
    this.#dirty.clear();
    let room = SEEN_CHARACTERS;
    for (const item of [...keys].reverse()) if (room < 0 || (room -= toJson(item).length) < 0) evictSeen(keys, prefixes, item[0]);
    try {
      if (keys.size || prefixes.size) this.storage.setItem(this.name, toJson({ reader: this.#reader, keys: [...keys], prefixes: [...prefixes] }));
    } catch {
      this.giveWay();
    }
  }
}

/**
 * @param {Map<string, Seen>} keys
 * @param {Set<string>} prefixes
 * @param {string} name
 */
function evictSeen(keys, prefixes, name) {
  keys.delete(name);
  for (const prefix of prefixes) if (name.startsWith(prefix)) prefixes.delete(prefix);
}

/**
 * Returns a key as it is after a `put` or a `delete`.
 * @param {Data} key
 * @param {Operation[]} [ops]
 * @returns {Entry | undefined}
 */
export function effectOf(key, ops = []) {
  const effect = replacement(ops);
  return effect && (effect.op === 'put' ? registerEntry(key, /** @type {Data} */ (effect.value)) : { key, deleted: true });
}
