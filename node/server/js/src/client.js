// The client of the HTTP API.

import { AutomergeLink } from './automerge.js';
import { Collection } from './collection.js';
import { customKind } from './custom.js';
import { bytesOf, checkFields, dataOf, entryOf, fromJson, keyPath, textOf, toJson, withQuery } from './data.js';
import { MeshworkError, asFailure, isOffline } from './errors.js';
import { ValueHandle } from './handles.js';
import { LiveKeys } from './live-keys.js';
import { LiveList } from './live-list.js';
import { LockStream } from './lock.js';
import { operationsOf, targetOf, targetsOf } from './order.js';
import { Outbox } from './outbox.js';
import { Replica } from './replica.js';
import { Store, exemptFromProxies, notify } from './store.js';
import { Stream, Watch } from './streams.js';
import { SharedText } from './text.js';
import { SILENCE_MS, Transport, nodeAddress } from './transport.js';
import { isReversible } from './undo.js';
/** @import { Change, ChangeRequest } from './change.js' */
/** @import { CustomValue } from './custom.js' */
/** @import { HeldLock, LockOptions } from './lock.js' */
/** @import { ReplicaOptions } from './replica.js' */
/** @import { Rows, WatchEvent, WatchOptions } from './streams.js' */
/** @import { ClientState } from './transport.js' */
/** @import { ChangeOptions, ClientOptions, Data, Entry, Input, Member, Operation, QueryOptions, ReadOptions, Reason, RequestOptions, Version } from './types.js' */

// Each instance of these classes comes from a client, so no bundle has one without this line.
exemptFromProxies(Store, Collection, LiveList, SharedText, ValueHandle);

/**
 * A client of one node. `current` has the state of the connection, and the changes that are
 * pending, refused or unknown.
 * @extends {Store<ClientState>}
 */
export class Meshwork extends Store {
  #transport;
  #outbox;
  #defaults;

  /** @param {ClientOptions} options */
  constructor(options) {
    super({ connection: 'connecting', changes: [], storageFull: false });
    this.#transport = new Transport(options, this);
    this.#outbox = new Outbox(this.#transport, options);
    this.#defaults = { undo: options.undo ?? true, patienceMs: options.patienceMs };
  }

  /**
   * Opens a replica of some prefixes, which reads and writes them without a network.
   * @param {ReplicaOptions} options
   * @returns {Promise<Replica>}
   */
  static async open(options) {
    const urls = [options.url ?? globalThis.location?.origin].flat().map(nodeAddress);
    const { token, backoff } = options;
    const remote = new Meshwork({ url: urls[0] ?? '', token, once: urls.length > 1 ? 'mesh' : 'node', ...backoff && { backoff } });
    return Replica.open(remote, remote.#transport, urls, options).catch(error => {
      remote.close();
      throw error;
    });
  }

  /** Removes the last data from the storage, as when a user signs out. Unsaved changes stay. */
  forgetData() {
    this.#outbox.seen?.clear();
  }

  /** The session, which a client of another node can continue. Set it to `new` to begin another. */
  get session() { return this.#transport.session; }
  set session(session) { this.#transport.session = session; }

  /** Retries pending changes and interrupted streams now, for example after a user has signed in. */
  reconnect() {
    this.#transport.reconnect();
  }

  /** Ends all requests and streams. The storage keeps pending changes for the next client. */
  close() {
    this.#outbox.close();
    this.#transport.close();
  }

  /**
   * Reads a key, or returns `undefined` if it has no value. Without its node, a client with a storage
   * returns its pending or last value, as `stale`. Otherwise pending changes are not part of the answer.
   * @template [T=any]
   * @param {Input} key
   * @param {ReadOptions} [options]
   * @returns {Promise<Entry<T> | undefined>}
   */
  async get(key, options) {
    try {
      const found = await this.#read(`keys/${keyPath(key)}`, options).catch(unlessMissing);
      this.#outbox.seen?.learn(found ?? { key: dataOf(key), deleted: true });
      return found && entryOf(found);
    } catch (error) {
      const entry = await this.#lastOf(dataOf(key), error, options);
      return entry.deleted ? undefined : entry;
    }
  }

  /**
   * Returns the last data after a read has failed, or throws its error. A consistency level needs the node.
   * @param {unknown} error
   * @param {ReadOptions} [options]
   */
  async #lastSeen(error, { level = 'any' } = {}) {
    const { seen } = this.#outbox;
    if (level === 'any' && isOffline(asFailure(error)) && seen && await seen.mayShow()) return seen;
    throw error;
  }

  /**
   * @param {Data} key
   * @param {unknown} error
   * @param {ReadOptions} [options]
   */
  async #lastOf(key, error, options) {
    const known = (await this.#lastSeen(error, options)).get(key)?.entry;
    const [entry] = this.#outbox.withPending(known ? [known] : [], name => name === textOf(key));
    if (!entry) throw error;
    return entry;
  }

  /**
   * Reads a register that contains JSON, or returns `undefined` if the key has no value.
   * @template [T=any]
   * @param {Input} key
   * @param {ReadOptions} [options]
   * @returns {Promise<T | undefined>}
   */
  async getJson(key, options) {
    const entry = await this.get(key, options);
    return typeof entry?.value === 'string' ? fromJson(entry.value.replace(/^\ufeff/, '')) : entry?.value;
  }

  /**
   * Reads any number of keys, and returns their entries in the same order.
   * @param {Input[]} keys
   * @param {{ signal?: AbortSignal }} [options]
   * @returns {Promise<Entry[]>}
   */
  async getMany(keys, options) {
    const entries = [];
    try {
      for (let at = 0; at < keys.length; at += 200) {
        entries.push(...(await this.call('POST', 'keys', { keys: keys.slice(at, at + 200) }, options)).found.map(entryOf));
      }
    } catch (error) {
      return Promise.all(keys.map(key => this.#lastOf(dataOf(key), error)));
    }
    for (const entry of entries) this.#outbox.seen?.learn(entry);
    return entries;
  }

  /**
   * Lists the keys below a prefix in the order of their names, and fetches pages as needed. An
   * entry is `stale` if its page may lack keys.
   * @param {string} prefix
   * @param {ReadOptions & { values?: boolean, after?: Input }} [options]
   * @returns {AsyncGenerator<Entry, void>}
   */
  async *list(prefix, { values = true, after, ...options } = {}) {
    let names = this.#outbox.seen && values && after === undefined ? new Set() : undefined;
    do {
      const page = await this.#read(withQuery('names', { prefix, values, after }), options).catch(async error => {
        const seen = await this.#lastSeen(error, options);
        if (after !== undefined || !seen.covers(prefix)) throw error;
        return { isLast: true, stale: true, found: this.#outbox.withPending(seen.below(prefix), name => name.startsWith(prefix)) };
      });
      if (page.stale || page.missing) names = undefined;
      for (const entry of page.found ?? page.names.map((/** @type {Data} */ key) => ({ key }))) {
        if (!page.isLast) this.#outbox.seen?.learn(entry);
        names?.add(textOf(entry.key));
        if (!entry.deleted) yield entryOf(page.stale || page.missing ? { ...entry, stale: true } : entry);
      }
      after = page.next;
    } while (after !== undefined);
    if (names) this.#outbox.seen?.learnAll(prefix, names);
  }

  /**
   * Writes text or bytes to a register.
   * @param {Input} key
   * @param {Input} value
   * @param {ChangeOptions} [options]
   * @returns {Change}
   */
  put(key, value, options) {
    const body = dataOf(value);
    return this.#change({ method: 'PUT', path: `keys/${keyPath(key)}`, body }, options, key, [{ op: 'put', value: body }]);
  }

  /**
   * Writes a value to a register as JSON, so that queries can read its fields.
   * @param {Input} key
   * @param {unknown} value
   * @param {ChangeOptions} [options]
   */
  putJson(key, value, options) {
    return this.put(key, toJson(value), options);
  }

  /**
   * Replaces some top-level fields of a record. With `merge`, the fields are a JSON Merge Patch:
   * inner objects merge, and `null` removes a field. A missing record is created, or with
   * `create: false` the change is refused as `not_found`.
   * @param {Input} key
   * @param {object} fields
   * @param {ChangeOptions & { merge?: boolean, create?: boolean }} [options]
   * @returns {Change}
   */
  updateJson(key, fields, { merge, create = true, ...options } = {}) {
    const path = withQuery(`keys/${keyPath(key)}`, { merge, create: create ? undefined : 0 });
    return this.#change(jsonRequest('PATCH', path, fields), options, key);
  }

  /**
   * @param {Input} key
   * @param {Omit<ChangeOptions, 'expiresMs'>} [options]
   * @returns {Change}
   */
  delete(key, options) {
    return this.#change({ method: 'DELETE', path: `keys/${keyPath(key)}` }, options, key, [{ op: 'delete' }]);
  }

  /**
   * Changes a counter, set, list, map or other value by an operation, or by several as one change.
   * @param {Input} key
   * @param {Operation | Operation[]} operations
   * @param {ChangeOptions} [options]
   * @returns {Change}
   */
  apply(key, operations, options) {
    const ops = operationsOf(toJson(operations));
    return this.#change(jsonRequest('POST', `keys/${keyPath(key)}`, operations), options, key, ops);
  }

  /**
   * Opens a JSON value that a commutative, associative and idempotent function merges.
   * @template T
   * @param {string} key
   * @param {number} tag The number of the type, from 0 to 65535.
   * @param {(a: T, b: T) => T} merge
   * @returns {CustomValue<T>}
   */
  custom(key, tag, merge) {
    const kind = customKind(key, tag, merge);
    return {
      get: options => this.get(key, options).then(kind.read),
      merge: (value, options) => {
        const payload = kind.payloadOf(value);
        const change = this.apply(key, { op: 'merge', tag, payload }, options);
        change.mergeWith = entry => kind.over(entry, payload);
        return change;
      },
    };
  }

  /**
   * Changes up to 1,000 keys. The node may refuse some and make the others, so each of the `answers`
   * can have an `error`. Deletions and removals are sent only after the writes are made. A batch with
   * a refused part stays in `changes`, and `retry()` sends the parts that are left.
   * @param {({ key: Input } & ({ put: Input } | { delete: true } | { ops: Operation[] }))[]} changes
   * @param {ChangeOptions} [options]
   * @returns {Change<{ answers?: { key: Data, acknowledged?: number, error?: Reason }[] }>}
   */
  batch(changes, options) {
    return this.change('POST', 'changes', { changes }, options);
  }

  /**
   * Lists the earlier values of a key, the latest first. `before_ms` continues the list.
   * @param {Input} key
   * @param {Omit<ReadOptions, 'level'> & { beforeMs?: number, version?: string }} [options]
   * @returns {Promise<{ versions: Version[], before_ms?: number, silent: Member[] }>}
   */
  async history(key, { beforeMs, version, ...options } = {}) {
    return this.#read(withQuery(`versions/${keyPath(key)}`, { before_ms: beforeMs, version }), options);
  }

  /**
   * Lists a page of the deleted keys that can be restored. `next` is the `after` of the next page.
   * @param {string} prefix
   * @param {Omit<ReadOptions, 'level'> & { after?: Input }} [options]
   * @returns {Promise<{ deleted: { key: Data, at_ms: number }[], next?: Data, silent: Member[] }>}
   */
  deleted(prefix, { after, ...options } = {}) {
    return this.#read(withQuery('deleted', { prefix, after }), options);
  }

  /**
   * Restores an earlier value: by default the latest, and only if the key has no value.
   * @param {Input} key
   * @param {Omit<ChangeOptions, 'expiresMs'> & { version?: string, atMs?: number, replace?: boolean }} [options]
   * @returns {Change<{ acknowledged?: number, version?: string, until_ms?: number }>}
   */
  restore(key, { version, atMs, replace, ...options } = {}) {
    const path = withQuery(`undelete/${keyPath(key)}`, { version, at_ms: atMs, replace });
    return this.#change({ method: 'POST', path }, options, key);
  }

  /**
   * Waits until the writes of this client and its node below a prefix are durable on a majority of their replicas.
   * `synced` is `false` if the time has run out.
   * @param {string} prefix
   * @param {Omit<ReadOptions, 'level'>} [options]
   * @returns {Promise<{ synced: boolean, keys: number, waits_for: Member[] }>}
   */
  async synced(prefix, options) {
    const isBelow = (/** @type {string} */ target) => target.startsWith(targetOf(prefix));
    const earlier = this.#outbox.changes.filter(({ record }) => [...targetsOf(record).keys()].some(isBelow));
    const pending = () => earlier.filter(({ state }) => state === 'pending').length;
    const end = Date.now() + (options?.timeoutMs ?? 5000);
    while (pending() && Date.now() < end && !options?.signal?.aborted) await new Promise(wake => setTimeout(wake, 20));
    const unsent = pending();
    const left = options?.timeoutMs && { timeoutMs: Math.max(end - Date.now(), 1) };
    const status = await this.#read(withQuery('sync', { prefix }), { ...options, ...left });
    return unsent ? { ...status, synced: false, keys: status.keys + unsent } : status;
  }

  /**
   * Reads a document, or returns `undefined` if there is none.
   * @param {Input} key
   * @param {ReadOptions} [options]
   * @returns {Promise<{ text: string, heads: string[], contents?: Record<string, any>, stale?: boolean } | undefined>}
   */
  async getDocument(key, options) {
    return this.#read(`docs/${keyPath(key)}`, options).catch(unlessMissing);
  }

  /**
   * Reads the part of a document at a JSON Pointer, such as `/items/0/title`.
   * @template [T=any]
   * @param {Input} key
   * @param {string} pointer
   * @param {ReadOptions} [options]
   * @returns {Promise<T>}
   */
  async getField(key, pointer, options) {
    return (await this.#read(withQuery(`docs/${keyPath(key)}`, { path: pointer }), options)).value;
  }

  /**
   * Edits the text or the fields of a document. Positions count code points in the version `heads`.
   * @param {Input} key
   * @param {{ splices?: { at: number, delete?: number, insert?: string }[], heads?: string[] | undefined,
   *   fields?: { path: (string | number)[], value: unknown }[], marks?: object[] }} edit
   * @param {ChangeOptions} [options]
   * @returns {Change<{ acknowledged?: number, heads?: string[] }>}
   */
  editDocument(key, edit, options) {
    return this.#change(jsonRequest('POST', `docs/${keyPath(key)}`, edit), options, key);
  }

  /**
   * Changes a document by a JSON Merge Patch (an object) or a JSON Patch (an array).
   * @param {Input} key
   * @param {object} patch
   * @param {ChangeOptions} [options]
   * @returns {Change<{ acknowledged?: number, heads?: string[] }>}
   */
  patchDocument(key, patch, options) {
    const type = `application/${Array.isArray(patch) ? 'json' : 'merge'}-patch+json`;
    return this.#change({ ...jsonRequest('PATCH', `docs/${keyPath(key)}`, patch), type }, options, key);
  }

  /**
   * Appends a value to a log, which is named like a key.
   * @param {Input} log
   * @param {unknown} value
   * @param {ChangeOptions} [options]
   * @returns {Change<{ id?: string, acknowledged?: number }>}
   */
  append(log, value, options) {
    return this.change('POST', `logs/${keyPath(log)}`, value, options);
  }

  /**
   * Reads a page of a log. `cursor` is the `from` of the next read, and `more` says that a page waits.
   * @template [T=any]
   * @param {Input} log
   * @param {ReadOptions & { from?: string, limit?: number }} [options]
   * @returns {Promise<{ entries: { id: string, at_ms: number, value: T, late?: boolean, estimated?: boolean, expires_at_ms?: number }[], cursor: string, more?: boolean, late_unknown?: string, missing?: number, stale?: boolean }>}
   */
  async readLog(log, { from, limit, ...options } = {}) {
    return this.#read(withQuery(`logs/${keyPath(log)}`, { from, limit }), options);
  }

  /**
   * Runs a `SELECT` on the view of a namespace.
   * @template [Row=Record<string, any>]
   * @param {string} namespace
   * @param {string} sql
   * @param {unknown[]} [parameters] The values for the question marks.
   * @param {QueryOptions} [options]
   * @returns {Promise<Rows<Row>>}
   */
  query(namespace, sql, parameters = [], { timeoutMs, typed, ...options } = {}) {
    // The node may wait this long for the view, and then again for the query.
    const silenceMs = SILENCE_MS + 2 * (timeoutMs ?? 10_000);
    const waiting = { ...options, silenceMs, probes: !timeoutMs };
    return this.call('POST', 'query', { namespace, sql, parameters, timeout_ms: timeoutMs, ...typed && { typed: true } }, waiting);
  }

  /**
   * Keeps the rows of a `SELECT` up to date. Unchanged rows keep their identity while the stream is
   * open. `ready` is `true` from the first answer on, and `error` tells why the rows are outdated.
   * @template [Row=Record<string, any>]
   * @param {string} namespace
   * @param {string} sql
   * @param {unknown[]} [parameters]
   * @param {QueryOptions} [options]
   * @returns {Stream<Rows<Row> & { ready: boolean }>}
   */
  liveQuery(namespace, sql, parameters = [], { timeoutMs, typed, signal } = {}) {
    /** @type {Stream<Rows<Row> & { ready: boolean }>} */
    const stream = new Stream(/** @type {Rows<Row> & { ready: boolean }} */ ({ columns: [], rows: [], ready: false }));
    const query = { sql, parameters: toJson(parameters), timeout_ms: timeoutMs, ...typed && { typed: 'true' } };
    const path = withQuery(`query/${encodeURIComponent(namespace)}`, query);
    stream.run(this.#transport, signal, {
      path: () => path,
      hear(name, data) {
        if (name === 'paused') stream.update({ error: new MeshworkError(data.error.code, data.error.message) });
        if (name !== 'rows' && name !== 'changed') return;
        const { columns = stream.current.columns, splices = [], more = false, stale = false, missing = 0 } = data;
        const rows = data.rows ?? [...stream.current.rows];
        for (const { at, removed, rows: fresh } of splices) rows.splice(at, removed, ...fresh);
        stream.update({ columns, rows, more, stale, missing, ready: true, error: undefined });
      },
    });
    return stream;
  }

  /**
   * Keeps the keys below a prefix up to date, each with the state of its latest change. With `json`,
   * values that are JSON are parsed.
   * @template [T=any]
   * @param {string} prefix
   * @param {{ json?: boolean, signal?: AbortSignal }} [options]
   * @returns {LiveKeys<T>}
   */
  liveKeys(prefix, options = {}) {
    return new LiveKeys(this.#outbox, prefix, options);
  }

  /**
   * Reports the changes below a prefix. After an interruption it continues from its cursor.
   * @param {string} prefix
   * @param {(event: WatchEvent) => void} listener
   * @param {WatchOptions} [options]
   */
  watch(prefix, listener, options = {}) {
    return new Watch(this.#transport, prefix, event => {
      if (event.type === 'changed') this.#outbox.seen?.learn(event);
      listener(event);
    }, options);
  }

  /**
   * Runs a function under a lock, and releases the lock afterwards. The lock outlasts an orderly
   * restart of the node. If it is lost, the function's `signal` aborts, and the call fails with
   * `lock_lost`.
   * @template T
   * @param {Input} key
   * @param {(lock: HeldLock) => T | Promise<T>} work
   * @param {LockOptions} [options]
   * @returns {Promise<T>}
   */
  async withLock(key, work, options = {}) {
    return new LockStream(this.#transport, key, options).run(work);
  }

  /**
   * Claims a key, whose first value wins for good. A claim needs a connection, and is never queued.
   * After an error, repeat it with the same value.
   * @param {Input} key
   * @param {Input} value
   * @param {Omit<ReadOptions, 'level'>} [options]
   * @returns {Promise<{ won: boolean, value: Data }>}
   */
  async claim(key, value, { timeoutMs, ...options } = {}) {
    const path = withQuery(`claims/${keyPath(key)}`, { timeout_ms: timeoutMs });
    const body = /** @type {Uint8Array<ArrayBuffer>} */ (bytesOf(dataOf(value)));
    return this.#transport.json('PUT', path, { ...options, body, silenceMs: SILENCE_MS + 2 * (timeoutMs ?? 5000), probes: !timeoutMs });
  }

  /**
   * Sends a message to the clients that listen now. The message is neither stored nor repeated.
   * @param {Input} topic
   * @param {Input} message
   */
  async publish(topic, message) {
    await this.#transport.json('POST', `topics/${keyPath(topic)}`, { body: /** @type {Uint8Array<ArrayBuffer>} */ (bytesOf(message)) });
  }

  /**
   * Reports the messages on the topics below a prefix.
   * @param {string} prefix
   * @param {(message: { topic: Data, message: Data, from: string }) => void} listener
   * @param {{ signal?: AbortSignal }} [options]
   * @returns {Stream}
   */
  listen(prefix, listener, { signal } = {}) {
    const stream = new Stream({});
    stream.run(this.#transport, signal, {
      path: () => withQuery('topics', { prefix }),
      hear(name, data) {
        if (name === 'message') notify(listener, data);
      },
    });
    return stream;
  }

  /**
   * Connects automerge-repo to the node. The application passes the library in, because the client
   * has no dependencies.
   * @template Adapter
   * @param {{ WebSocketClientAdapter: new (url: string) => Adapter, cbor: { decode(bytes: Uint8Array): any } }} library
   * @param {{ namespace?: string, prefix?: string }} [options] The documents are below `prefix`, such as `users/ann/notes/`, or else in `namespace`.
   * @returns {AutomergeLink<Adapter>}
   */
  automerge(library, { namespace, prefix = namespace } = {}) {
    return new AutomergeLink(this.#transport, library, prefix);
  }

  /**
   * Sends a change to any route below `/v1/` through the outbox.
   * @template [T=any]
   * @param {string} method
   * @param {string} path
   * @param {unknown} [body] A value that is sent as JSON.
   * @param {ChangeOptions} [options]
   * @returns {Change<T>}
   */
  change(method, path, body, options) {
    return this.#change(jsonRequest(method, path, body), options);
  }

  /**
   * Sends one request to any route below `/v1/`, and returns the answer. It bypasses the outbox.
   * @template [T=any]
   * @param {string} method
   * @param {string} path
   * @param {unknown} [body] A value that is sent as JSON.
   * @param {Omit<RequestOptions, 'body'>} [options]
   * @returns {Promise<T>}
   */
  async call(method, path, body, options = {}) {
    const json = { body: toJson(body), headers: { 'Content-Type': 'application/json', ...options.headers } };
    return this.#transport.json(method, path, { ...options, ...body !== undefined && json });
  }

  /**
   * Sends one request with any body, such as a file, and returns the successful response unread.
   * @param {string} method
   * @param {string} path
   * @param {RequestOptions} [options] There is no time limit by default.
   * @returns {Promise<Response>}
   */
  request(method, path, options) {
    return this.#transport.send(method, path, { silenceMs: Infinity, ...options, leftUnread: true }, response => response);
  }

  /**
   * @param {string} path
   * @param {ReadOptions} [options]
   */
  #read(path, { level, timeoutMs, ...options } = {}) {
    const silenceMs = SILENCE_MS + (timeoutMs ?? 5000);
    return this.#transport.json('GET', withQuery(path, { level, timeout_ms: timeoutMs }), { ...options, silenceMs, probes: !timeoutMs });
  }

  /**
   * @param {ChangeRequest} request
   * @param {ChangeOptions} [options]
   * @param {Input} [key]
   * @param {Operation[]} [ops]
   */
  #change(request, options = {}, key, ops) {
    const { level, timeoutMs, expiresMs, undo = this.#defaults.undo, patienceMs = this.#defaults.patienceMs } = options;
    const path = withQuery(request.path, { level, timeout_ms: timeoutMs, expires_ms: expiresMs });
    const undoable = undo && ops !== undefined && isReversible(ops);
    const earlier = () => this.#outbox.changes.flatMap(({ record, state }) => state !== 'refused' && targetsOf(record).has(target) ? record : []);
    const target = key && ops && request.method !== 'POST' ? targetOf(dataOf(key)) : '';
    const seen = key && target ? this.#outbox.seen?.parameter(dataOf(key), earlier()) : undefined;
    return this.#outbox.add({ request: { ...request, path, timeoutMs }, key: key && dataOf(key), ops, seen, undoable, patienceMs });
  }
}

/**
 * @param {string} method
 * @param {string} path
 * @param {unknown} body
 * @returns {ChangeRequest}
 */
function jsonRequest(method, path, body) {
  if (method === 'PATCH') checkFields(body);
  return { method, path, ...body !== undefined && { body: toJson(body), type: 'application/json' } };
}

/** @param {MeshworkError} error */
function unlessMissing(error) {
  if (error.code !== 'not_found') throw error;
}
