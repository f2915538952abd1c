// A replica of some prefixes in this browser.

import { Collection, keptKey } from './collection.js';
import { entryOfListed, recordOf } from './core.js';
import { CustomHandle } from './custom.js';
import { dataOf, jsonOr, senderOf, textOf, toJson } from './data.js';
import { Engine, browserApi } from './engine.js';
import { MeshworkError, closed } from './errors.js';
import { CounterHandle, SequenceHandle, SetHandle } from './handles.js';
import { ListQuery, LiveList } from './live-list.js';
import { LocalChange } from './local-changes.js';
import { operationsOf } from './order.js';
import { subjectOf } from './socket.js';
import { Store, deferred } from './store.js';
import { SharedText } from './text.js';
import { Transactions } from './transaction.js';
/** @import { Meshwork } from './client.js' */
/** @import { Listed } from './core.js' */
/** @import { ListOptions } from './live-list.js' */
/** @import { CollectionOfSchema, CollectionOptions } from './shape.js' */
/** @import { Projects } from './sharing.js' */
/** @import { Connection, Transport } from './transport.js' */
/** @import { Data, Entry, Input, Operation, TokenSource } from './types.js' */

/**
 * @typedef {object} ReplicaOptions
 * @property {string | URL | (string | URL)[]} [url] The addresses of nodes of one mesh. By default the origin of the page.
 * @property {string | TokenSource} token
 * @property {string[]} keep The prefixes to replicate, such as `users/ann/`. They add to those that the replica has.
 * @property {string} [user] Each user has a replica. By default the subject of a JWT, or else the token itself.
 * @property {string} [folder] In Node.js, keeps the replica in this folder instead of in memory.
 * @property {number} [fileCacheBytes] The budget for downloaded files: 256 MiB by default.
 * @property {boolean} [persist] With `false`, only `persist()` asks the browser for persistent storage.
 * @property {string} [name] Separates the replicas of several meshes in one origin.
 * @property {{ minMs: number, maxMs: number }} [backoff] The pauses between connections: 250 ms to 15 s by default.
 */

/**
 * @typedef {object} ReplicaState
 * @property {Connection | 'closed'} connection
 * @property {MeshworkError | undefined} [error] The reason why the replica is not online, or cannot catch up.
 * @property {boolean} caughtUp Whether the replica is online, and has all changes that its node has reported.
 * @property {boolean} upToDate Whether the replica has caught up, and no change waits for room.
 * @property {MeshworkError | undefined} [blocked] The reason why changes wait for room: `over_quota` or `disk_full`.
 * @property {boolean} hasSynced Whether the replica has ever had all keys. Before that, a missing key may exist.
 * @property {readonly LocalChange[]} changes The changes of all tabs that are stored or refused.
 * @property {{ prefix: Data, write: boolean }[]} grants The parts of `keep` that the token covers.
 * @property {Data[]} oversized The keys that are not up to date, because the replica lacks more than 1 MiB of them.
 * @property {'persistent' | 'evictable' | 'memory'} storage
 * @property {MeshworkError | undefined} [storageError] The reason why the latest write to the storage has failed.
 * @property {boolean} evicted Whether the browser has cleared the storage since this user last had it.
 */

/**
 * The calls within a transaction. Its records and registers show its own writes.
 * @typedef {Pick<Replica, 'collection' | 'counter' | 'set' | 'sequence' | 'custom' | 'get' | 'list' | 'put' | 'delete' | 'apply'>} TransactionScope
 */

/** The time that a start waits for a token, before it continues with the last user. */
const TOKEN_WAIT_MS = 2_000;
/** The same time as for a closing leaf. */
const CLOSE_WAIT_MS = 5_000;

/**
 * A durable replica of some prefixes, from `Meshwork.open`. No read or write waits for the network.
 * @extends {Store<ReplicaState>}
 */
export class Replica extends Store {
  #engine;
  #keys;
  #transactions;
  #lastUser;
  /** Whether an attempt to connect has failed. */
  #wasOffline = false;
  /** @type {Set<string>} */
  #warned = new Set();

  /**
   * @internal
   * @param {Meshwork} remote
   * @param {Transport} transport
   * @param {string[]} urls
   * @param {{ name: string, user: string, folder: string | undefined, fileCacheBytes: number | undefined }} place
   */
  constructor(remote, transport, urls, { name, user, ...place }) {
    super({ connection: 'connecting', caughtUp: false, upToDate: false, hasSynced: false, changes: [], grants: [], oversized: [], storage: 'evictable', evicted: false });
    /** A client of the present node, for queries, strong keys and other prefixes. */
    this.remote = remote;
    /** The option `user` that opens this replica. */
    this.user = user;
    this.#lastUser = name;
    this.#engine = new Engine(this, transport, urls, { name: `${name} ${user}`, ...place });
    this.#transactions = new Transactions(this.#engine);
    this.#keys = keyCallsOf(this.#engine);
    this.subscribe(({ connection }) => connection === 'closed' && remote.close());
    this.subscribe(state => this.#warn(state));
    this.subscribe(({ connection }) => { this.#wasOffline ||= connection === 'offline'; });
    transport.closing.signal.addEventListener('abort', () => this.#end());
  }

  /**
   * @internal
   * @param {Meshwork} remote
   * @param {Transport} transport
   * @param {string[]} urls
   * @param {ReplicaOptions} options
   */
  static async open(remote, transport, urls, { keep, name: mesh = '', user, folder, fileCacheBytes, persist = true }) {
    if (!Array.isArray(keep) || !keep.length || !keep.every(prefix => /^[\w.-]{1,64}\//.test(prefix))) {
      throw new TypeError('`keep` lists prefixes that begin with a namespace, such as ["notes/"].');
    }
    if (!((fileCacheBytes ?? 0) >= 0)) throw new TypeError('`fileCacheBytes` is a number of bytes.');
    const [name, memory] = [`meshwork-replica ${encodeURIComponent(mesh)}`, browserApi('localStorage')];
    const last = jsonOr(memory?.getItem(name), undefined);
    const replica = new Replica(remote, transport, urls, { name, folder, fileCacheBytes, user: user ?? await userOf(transport, last?.user) });
    const engine = replica.#engine;
    if (user === undefined && !replica.user.startsWith('token ')) engine.facts.subject = replica.user;
    if (folder !== undefined) await engine.useFolder(folder);
    await engine.step(() => engine.start(keep));
    const { store } = engine.facts;
    replica.update(folder !== undefined ? { storage: 'persistent' } : engine.log.isDurable ? { evicted: last?.user === replica.user && last.store !== store } : { storage: 'memory' });
    try {
      memory?.setItem(name, toJson({ user: replica.user, store }));
    } catch {
      // Without room for this user, the next start must not take the one before.
      memory?.removeItem(name);
    }
    replica.#askStorage(persist ? 'persist' : 'persisted');
    return replica;
  }

  /** Asks the browser never to evict the replica, and returns whether it agrees. Firefox asks its user. */
  persist() {
    return this.#askStorage('persist');
  }

  /** @param {'persist' | 'persisted'} question */
  async #askStorage(question) {
    const { log } = this.#engine;
    const isGranted = log.isDurable && await globalThis.navigator?.storage?.[question]?.().catch(() => false);
    if (isGranted && log.isDurable) this.update({ storage: 'persistent' });
    return this.current.storage === 'persistent';
  }

  /**
   * @template {object} [T=Record<string, any>]
   * @template {object} [const Schema=object]
   * @template {Record<string, string>} [const Renamed={}]
   * @template {object} [Defaults={}]
   * @param {string} prefix
   * @param {CollectionOptions & { schema?: Schema, renamed?: Renamed, defaults?: Defaults }} [options]
   * @returns {object extends Schema ? Collection<T> : CollectionOfSchema<Schema, Renamed, Defaults>}
   */
  collection(prefix, options) {
    return this.#keys.collection(prefix, options);
  }

  /**
   * @param {string} key
   * @returns {CounterHandle}
   */
  counter(key) {
    return this.#keys.counter(key);
  }

  /**
   * @template {Data} [T=string]
   * @param {string} key
   * @param {never} [mistaken]
   * @returns {SetHandle<T>}
   */
  set(key, mistaken) {
    return this.#keys.set(key, mistaken);
  }

  /**
   * @template [T=any]
   * @param {string} key
   * @returns {SequenceHandle<T>}
   */
  sequence(key) {
    return this.#keys.sequence(key);
  }

  /**
   * Opens a JSON value that a commutative, associative and idempotent function merges.
   * @template T
   * @param {string} key
   * @param {number} tag The number of the type, from 0 to 65535.
   * @param {(a: T, b: T) => T} merge
   * @returns {CustomHandle<T>}
   */
  custom(key, tag, merge) {
    return this.#keys.custom(key, tag, merge);
  }

  /**
   * Opens the text of a document. Further calls return the same object, until it is closed.
   * @param {Input} key
   * @returns {SharedText}
   */
  text(key) {
    const kept = keptKey(this.#engine, key);
    this.#engine.core.call('check', { key: kept });
    for (const open of this.#engine.lists) if (open instanceof SharedText && textOf(open.key) === textOf(kept)) return open;
    return new SharedText(this.#engine, kept);
  }

  /**
   * Opens the projects below the prefix of a grant `share`.
   * @template [T=Record<string, any>]
   * @param {string} root
   * @returns {Promise<Projects<T>>}
   */
  async projects(root) {
    const { openProjects } = await import('./sharing.js');
    const engine = this.#engine;
    // A replica may keep only some of the projects.
    if (!engine.facts.keep.some(kept => kept.startsWith(root))) keptKey(engine, root);
    const itemOf = (/** @type {Listed} */ listed) => {
      const record = listed[0].endsWith('/project') ? recordOf(listed) : undefined;
      return record && { ...record, id: listed[0].slice(root.length) };
    };
    return openProjects(this, root, engine, options => new LiveList(engine, root, new ListQuery(itemOf, options)));
  }

  /**
   * Reads a key of any kind, or returns `undefined` if it has no value.
   * @template [T=any]
   * @param {Input} key
   * @returns {Promise<Entry<T> | undefined>}
   */
  get(key) {
    return this.#keys.get(key);
  }

  /**
   * @param {string} prefix
   * @param {ListOptions<Entry>} [options]
   * @returns {Promise<Entry[]>}
   */
  list(prefix, options) {
    return this.#keys.list(prefix, options);
  }

  /**
   * @param {string} prefix
   * @param {ListOptions<Entry>} [options]
   * @returns {LiveList<Entry>}
   */
  live(prefix, options = {}) {
    return new LiveList(this.#engine, textOf(keptKey(this.#engine, prefix)), new ListQuery(presentEntry, options));
  }

  /**
   * Names each mistake in the setup once, because a replica without access looks like an empty one.
   * @param {ReplicaState} state
   */
  #warn({ error, blocked, caughtUp, grants, changes }) {
    const missing = caughtUp ? this.#engine.facts.keep.filter(kept => !grants.some(({ prefix }) => textOf(prefix).startsWith(kept))) : [];
    const problems = missing.map(kept => `the token has no grant for ${kept}, or its namespace is a strong one: create a token with --write ${kept}, or take the prefix of a user from signIn.prefix()`);
    if (error && ['token', 'origin', 'over_quota', 'too_many_keys'].includes(error.code)) problems.push(error.message);
    if (blocked) problems.push(blocked.message);
    const last = changes.at(-1);
    if (last?.error?.code === 'not_granted') problems.push(`a change in ${textOf(last.key).replace(/\/.*/s, '/')} was refused: ${last.error.message}`);
    for (const problem of problems.filter(text => !this.#warned.has(text))) {
      this.#warned.add(problem);
      console.warn(`Meshwork: ${problem}`);
    }
  }

  /**
   * Writes text or bytes to a register.
   * @param {Input} key
   * @param {Input} value
   */
  put(key, value) {
    return this.apply(key, { op: 'put', value });
  }

  /**
   * Stores a file, and uploads it when a node is reachable. If the mesh has a version by then that
   * this replica had not seen, the change is refused with `conflict`, and keeps its content.
   * @param {Input} key
   * @param {Blob} blob
   * @returns {LocalChange}
   */
  putFile(key, blob) {
    if (!(blob instanceof Blob)) throw new TypeError('`putFile` takes a Blob or a File.');
    return this.#engine.writes.putFile(keptKey(this.#engine, key), async () => blob);
  }

  /**
   * Reads a file, or returns `undefined` if there is none. A content that is not here needs a node.
   * @param {Input} key
   * @returns {Promise<File | undefined>}
   */
  async file(key) {
    return (await this.#engine.loadFiles()).read(keptKey(this.#engine, key));
  }

  /** @param {Input} key */
  delete(key) {
    return this.apply(key, { op: 'delete' });
  }

  /**
   * Changes a counter, set, list, map or other value by an operation, or by several as one change.
   * @param {Input} key
   * @param {Operation | Operation[]} operations
   * @returns {LocalChange}
   */
  apply(key, operations) {
    return this.#keys.apply(key, operations);
  }

  /**
   * Makes the writes to a scope as one: they are stored, and later accepted or refused, together.
   * Resolves with the result of the function once they are durable here. If it fails, nothing has changed.
   * Transactions run one after the other. The function runs again if another one has outdated its reads.
   * @template T
   * @param {(scope: TransactionScope) => T} write
   * @returns {Promise<Awaited<T>>}
   */
  transaction(write) {
    return this.#transactions.run(collector => write(keyCallsOf(collector)));
  }

  /**
   * Returns `refused`, `pending` or `stored` if a key has such a change, and otherwise `saved`.
   * @param {Input} key
   */
  stateOf(key) {
    return this.#engine.changes.stateOf(textOf(dataOf(key)));
  }

  /**
   * Waits until all earlier changes are saved, refused or blocked, and the replica has those of its node.
   * Fails with `too_many_keys` after these changes if the replica cannot catch up.
   * @param {{ signal?: AbortSignal }} [options]
   * @returns {Promise<void>}
   */
  async synced({ signal } = {}) {
    // The comparison that begins now may find fewer keys.
    const outdated = this.current.error;
    await this.#transactions.thenStep(async () => {
      await this.#engine.refresh();
      this.#engine.changes.retryBlocked();
    });
    const [earlier, { promise, resolve, reject }] = [this.current.changes, deferred()];
    const abort = () => reject(signal?.reason);
    signal?.throwIfAborted();
    signal?.addEventListener('abort', abort);
    const unsubscribe = this.subscribe(({ connection, error, caughtUp }) => {
      if (connection === 'closed') reject(error);
      if (earlier.some(change => change.state === 'stored' && !change.error)) return;
      if (caughtUp) resolve(undefined);
      else if (error?.code === 'too_many_keys' && error !== outdated) reject(error);
    });
    this.remote.reconnect();
    await promise.finally(() => {
      unsubscribe();
      signal?.removeEventListener('abort', abort);
    });
  }

  /** Connects anew with the present token, for example after the grants of its user have changed. */
  reconnect() {
    this.#engine.socket.end();
    this.remote.reconnect();
  }

  /**
   * Removes a prefix of `keep` from this browser, for all tabs. Its unsent changes are refused.
   * @param {string} prefix
   */
  forget(prefix) {
    return this.#engine.step(() => this.#engine.keep(before => before.filter(kept => !kept.startsWith(prefix))));
  }

  /**
   * Erases the replica, and closes it in all tabs. It fails with `unsent_changes` while there are
   * stored or refused changes, unless `discard` is set.
   * @param {{ discard?: boolean }} [options]
   */
  async signOut({ discard = false } = {}) {
    await this.#transactions.thenStep(() => this.#engine.erase({ discard }));
    browserApi('localStorage')?.removeItem(this.#lastUser);
  }

  /**
   * Stores the pending changes, and closes the replica in this tab. In a script, a connected replica
   * first delivers its changes for up to 5 s. Resolves with `false` if some remain for the next `open`.
   * @returns {Promise<boolean>}
   */
  async close() {
    // A page shows its unsent changes, and its next visit delivers them.
    const isScript = !globalThis.document && !this.#engine.ended;
    await this.#end(() => isScript && this.#isDelivering());

    if (!this.#engine.ended) {
      await this.#deliver();
      await this.#end();
    }

    const unsent = this.current.changes.filter(change => change.state === 'stored').length;
    if (unsent && isScript) {
      console.warn(`Meshwork: the replica closes with ${unsent} unsent changes. Open it again to deliver them.`);
    }
    return !unsent;
  }

  /** @param {() => boolean} staysOpen It is asked once the pending changes are stored. */
  #end(staysOpen = () => false) {
    return this.#transactions.thenStep(() => staysOpen() || this.#engine.end(closed())).catch(() => {});
  }

  /** Waits for a bounded time until no change is on its way. */
  async #deliver() {
    const { promise, resolve } = deferred();
    const timer = setTimeout(resolve, CLOSE_WAIT_MS);
    const unsubscribe = this.subscribe(() => this.#isDelivering() || resolve(undefined));

    await promise;
    clearTimeout(timer);
    unsubscribe();
  }

  #isDelivering() {
    const { connection, changes } = this.current;
    const canSend = connection === 'online' || connection === 'connecting' && !this.#wasOffline;
    return canSend && changes.some(change => change.state === 'stored' && !change.error);
  }
}

/**
 * Returns the calls that a replica shares with the scope of a transaction.
 * @param {Engine} engine
 * @returns {TransactionScope}
 */
function keyCallsOf(engine) {
  const kept = (/** @type {Input} */ key) => keptKey(engine, key);
  // A transaction shows unsent files itself, below its own writes.
  const shown = (/** @type {Listed} */ stored) => engine === engine.outer ? engine.withUnsent(stored) : stored;
  /** @type {Replica['apply']} */
  const apply = (key, operations) => engine.write(new LocalChange(engine, kept(key), { ops: operationsOf(toJson(operations)) }));
  return {
    collection: (/** @type {string} */ prefix, options = {}) => /** @type {any} */ (new Collection(engine, textOf(kept(prefix)), options)),
    counter: key => new CounterHandle(engine, kept(key)),
    set(key, mistaken) {
      // Without this check, a call that means `put` would write nothing.
      if (mistaken !== undefined) throw new TypeError('`set(key)` opens a set: write a value with `put(key, value)`.');
      return new SetHandle(engine, kept(key));
    },
    sequence: key => new SequenceHandle(engine, kept(key)),
    custom: (key, tag, merge) => new CustomHandle(engine, kept(key), tag, merge),
    get: key => engine.step(() => presentEntry(shown(engine.get(kept(key))))),
    list: async (prefix, options = {}) => new ListQuery(presentEntry, options).run(engine, textOf(kept(prefix))),
    put: (key, value) => apply(key, { op: 'put', value }),
    delete: key => apply(key, { op: 'delete' }),
    apply,
  };
}

/** @param {Listed} listed */
function presentEntry(listed) {
  const entry = entryOfListed(listed);
  return entry.deleted ? undefined : entry;
}

/**
 * Returns the user of the present token. Without a network there may be none, and the last user stays.
 * @param {Transport} transport
 * @param {string | undefined} last
 * @returns {Promise<string>}
 */
async function userOf(transport, last) {
  const late = deferred();
  const timer = last === undefined ? undefined : setTimeout(late.resolve, TOKEN_WAIT_MS);
  const token = await Promise.race([transport.currentToken(), late.promise]).catch(error => {
    if (!transport.renewsToken) throw error;
    if (last === undefined) throw new MeshworkError(error.code, `${error.message} To open a replica before the first sign-in, set \`user\`.`);
  }).finally(() => clearTimeout(timer));
  const user = token ? subjectOf(token) : last;
  if (user !== undefined) return user;
  if (transport.renewsToken) throw new TypeError('These tokens do not name their user: set the option `user`.');
  return `token ${senderOf(token) >>> 0}`;
}
