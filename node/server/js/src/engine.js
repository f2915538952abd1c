// Drives the core of one tab: its log, its socket and its live lists. One step runs at a time.
//
// A local change is stored before the core applies it. The records of the sync are applied first,
// and then stored; if they are lost, the tab only repeats a part of its sync.

import { Core, compileCore, listedIn, randomBytes } from './core.js';
import { bytesOf, fromJson, hashOf, keyPath, randomId, textOf, toJson, withQuery } from './data.js';
import { MeshworkError, asFailure, isPassing } from './errors.js';
import { lacksOwnChanges, mayRestoreLog, restoredFacts } from './eviction.js';
import { LocalChange, LocalChanges } from './local-changes.js';
import { Log, commitRequests, erased, storageFailure } from './log.js';
import { KeptRefusals } from './refusals.js';
import { CachedRules } from './rules.js';
import { PendingWrites } from './pending.js';
import { ReplicaSocket, importUnbundled, isHeartbeat, subjectOf } from './socket.js';
import { nextTask, onceInNextTask } from './store.js';
import { WriteQueue } from './writes.js';
/** @import { Listed } from './core.js' */
/** @import { QueuedFile, ReplicaFiles } from './files.js' */
/** @import { LiveList } from './live-list.js' */
/** @import { LogEntry, LogFacts } from './log.js' */
/** @import { ReplicaState } from './replica.js' */
/** @import { Store } from './store.js' */
/** @import { SharedText } from './text.js' */
/** @import { Transport } from './transport.js' */
/** @import { Data } from './types.js' */
/** @import { QueuedWrite } from './writes.js' */

/** The time for which a step takes messages. Listing, sorting and storing their keys takes twice as long again. */
const STEP_MS = 15;
const LONG_MESSAGE_BYTES = 16 << 10;
/** A smaller difference between two clocks may be the delay of a message. */
const CLOCK_TOLERANCE_MS = 5_000;
const NO_FACTS = { store: '', keep: [], hasSynced: false, written: 0 };
/** The parts of the client that are passed to the modules that load on demand. */
export const MODULE_TOOLS = { Core, LocalChange, Log, MeshworkError, bytesOf, commitRequests, fromJson, hashOf, importUnbundled, isPassing, keyPath, randomId, storageFailure, textOf, toJson, withQuery };

export class Engine {
  core = /** @type {Core} */ (/** @type {unknown} */ (undefined));
  changes = new LocalChanges(this);
  pending = new PendingWrites(this);
  writes = new WriteQueue(this);
  refusals = new KeptRefusals(this);
  rules = new CachedRules(this);
  /** @type {Set<LiveList<any> | SharedText>} */
  lists = new Set();
  /** @type {LogFacts} */
  facts = { ...NO_FACTS };
  /** Grows whenever a list without subscribers may be outdated. */
  revision = 0;
  /** @type {MeshworkError | undefined} */
  ended;
  /** @type {MeshworkError | undefined} The limit that keeps the replica from catching up. Uploads go on. */
  #limit;
  /** @type {Promise<unknown>} */
  #steps = Promise.resolve();
  /** Whether the function of a transaction is running. */
  isCollecting = false;
  /** The engine itself. Only its stand-in within a transaction is another object. */
  outer = this;
  /** @type {any[]} The events of the core that are not published yet. */
  #events = [];
  /** @type {Uint8Array[]} */
  #inbox = [];
  #unsaved = { records: /** @type {Uint8Array[]} */ ([]), commutes: true, needsSnapshot: false };
  #due = { sync: false, read: false, clock: true };
  /** @type {number | undefined} How far the clock of the device is ahead, while the replica is up to date. */
  #aheadMs;
  /** Lets the page run first. Without a storage to wait for, steps would follow each other in one task. */
  #syncLater = onceInNextTask(() => this.syncSoon());
  /** When the next attempts to store the records of the sync, and a snapshot, are due after a failure. */
  #retryAt = { records: 0, snapshot: 0 };
  /** @type {ReturnType<typeof setTimeout> | undefined} */
  #timer;
  /** @type {ReturnType<typeof setTimeout> | undefined} */
  #compaction;
  /** @type {ReturnType<typeof setTimeout> | undefined} */
  #expiry;
  /** @type {BroadcastChannel | undefined} */
  tabs;
  /** @type {ReplicaFiles | undefined} */
  files;

  /**
   * @param {Store<ReplicaState>} state
   * @param {Transport} transport
   * @param {string[]} urls
   * @param {{ name: string, folder: string | undefined, fileCacheBytes: number | undefined }} place
   */
  constructor(state, transport, urls, { name, folder, fileCacheBytes }) {
    this.state = state;
    this.loadFiles = async () => {
      try {
        const { ReplicaFiles } = await import('./files.js');
        return this.files ??= new ReplicaFiles(this, transport, MODULE_TOOLS, fileCacheBytes);
      } catch (cause) {
        throw new MeshworkError('no_module', `A part of the replica did not load: ${cause}. A service worker must cache files.js.`, { cause });
      }
    };
    const onLost = (/** @type {MeshworkError | undefined} */ error) => error ? this.end(error) : this.#catchUpSoon();
    /** @type {Log} */
    this.log = new Log(folder === undefined ? browserApi('indexedDB') : undefined, name, onLost);
    this.socket = new ReplicaSocket(transport, urls, {
      hello: token => this.step(() => this.#hello(token)),
      learnMisfit: misfit => this.rules.noteReason(misfit),
      learnLimit: error => {
        this.#limit = error;
        if (!this.ended) state.update({ error });
      },
      // With a full storage, the rules apply until the next reload.
      learnRules: rules => this.step(() => this.commit(() => rules === this.rules.text ? undefined : { records: [], facts: { ...this.facts, rules } })).catch(() => this.rules.adopt(rules)),
      receive: message => {
        this.#inbox.push(message);
        // A killed tab may not have announced its last write.
        this.#due.read ||= isHeartbeat(message);
        if (message.length < LONG_MESSAGE_BYTES) this.syncSoon();
        else this.#syncLater();
      },
      show: (connection, error) => {
        if (this.ended) return;
        if (connection !== 'online') {
          this.#inbox = [];
          this.#due.clock = true;
          this.core.call('disconnected');
        }
        // Beyond the limit, the core ends its connection to compare again, and blames the node.
        const reason = !error || error.code === 'unavailable' ? this.#limit ?? error : error;
        state.update({ connection, error: reason, upToDate: false, caughtUp: false });
      },
    });
    if (this.log.factory) this.#followTabs(transport);
  }

  /** @param {Transport} transport */
  #followTabs(transport) {
    // A tab that leaves cannot announce its last write.
    const onmessage = (/** @type {MessageEvent} */ { data }) => data === 'leaving' ? setTimeout(() => this.#catchUpSoon(), 500) : this.#catchUpSoon();
    const listen = () => {
      this.tabs ??= globalThis.BroadcastChannel && Object.assign(new BroadcastChannel(this.log.name), { onmessage });
    };
    // A frozen tab may have missed messages of the others.
    const wake = () => {
      listen();
      this.#catchUpSoon();
      transport.wake();
    };
    const listeners = {
      resume: wake,
      pageshow: wake,
      // A page that becomes hidden may have time for only one transaction, which is left to the application.
      visibilitychange: () => document.hidden || wake(),
      // A message would take the page out of the back/forward cache.
      pagehide: () => {
        this.tabs?.postMessage('leaving');
        this.tabs = void this.tabs?.close();
      },
    };
    listen();
    for (const [name, listener] of Object.entries(listeners)) globalThis.addEventListener?.(name, listener, { capture: true, signal: transport.closing.signal });
  }

  /**
   * Runs a function after all earlier steps.
   * @template T
   * @param {() => T | Promise<T>} work
   * @returns {Promise<T>}
   */
  step(work) {
    const result = this.#steps.then(() => {
      if (this.ended) throw this.ended;
      return work();
    });
    this.#steps = result.catch(error => this.endIfFatal(error));
    return result;
  }

  /** @param {any} error */
  endIfFatal(error) {
    if (error instanceof WebAssembly.RuntimeError) this.end(new MeshworkError('client', `The replica has failed (${error}): reload the page.`));
    if (['outdated', 'signed_out', 'other_user'].includes(error?.code)) this.end(error);
  }

  /** @param {string} folder */
  async useFolder(folder) {
    const { folderLogClass } = await import('./folder-log.js');
    this.log = new (folderLogClass(MODULE_TOOLS))(folder, this.log.name, this.log.onLost);
  }

  /** @param {string[]} keep */
  async start(keep) {
    const [entries] = await Promise.all([this.log.read({ all: true }).catch(error => {
      // Some browsers forbid IndexedDB in private windows and in frames. Any other failure may hide stored changes.
      if (!this.log.factory || (!['SecurityError', 'InvalidStateError'].includes(error.cause?.name) && !/denied/.test(error.message))) throw error;
      this.log.isDurable = false;
    }), compileCore()]);
    if (entries?.length && entries[0]?.start !== 'erased') {
      await this.#load(entries);
    } else {
      this.core = await Core.open([]);
      this.core.call('create', {}, [randomBytes(32)]);
      this.core.call('unsaved');
      const facts = { ...this.facts, store: randomId(), afterSignOut: Boolean(entries?.length) };
      if (!await this.#append([this.core.call('snapshot').bytes], { facts, start: 'rewritten' })) return void await this.start(keep);
    }
    if (this.facts.files) await this.loadFiles();
    await this.keep(before => [...before, ...keep]);
    this.socket.run();
  }

  /** @param {(before: string[]) => string[]} change */
  async keep(change) {
    await this.commit(() => {
      const all = [...new Set(change(this.facts.keep))].sort();
      const keep = all.filter(inner => !all.some(outer => outer !== inner && inner.startsWith(outer)));
      if (keep.length > 64) throw new MeshworkError('too_large', 'A replica keeps at most 64 prefixes: use shorter ones, or `forget` some.');
      if (toJson(keep) === toJson(this.facts.keep)) return undefined;
      const added = keep.filter(prefix => !this.facts.keep.includes(prefix));
      const facts = { ...this.facts, keep, hasSynced: this.facts.hasSynced && !added.length };
      return { records: [this.core.call('keep', { keep, added }).bytes], facts };
    });
    this.publish();
    this.syncSoon();
  }

  /** @param {string} token */
  async #hello(token) {
    const subject = subjectOf(token);
    if (subject && !this.facts.subject) await this.commit(() => ({ records: [], facts: { ...this.facts, subject: this.facts.subject ?? subject } }));
    if (subject && subject !== this.facts.subject) throw new MeshworkError('other_user', 'Another user has signed in: open the replica again.');
    return { secret: [...this.core.call('secret').bytes], keep: this.facts.keep, waits: true };
  }

  // ---- The log ----

  /** @param {LogFacts} facts */
  #adoptRare({ rules, refusals = this.refusals.stored, ...others }) {
    // These facts are too long to repeat in each entry.
    this.rules.adopt(rules);
    this.refusals.stored = refusals;
    return others;
  }

  /** @param {LogFacts} all */
  #adopt(all) {
    const facts = this.#adoptRare(all);
    if (this.facts.store && facts.store !== this.facts.store) throw erased();
    if (toJson(facts.keep) !== toJson(this.facts.keep)) this.socket.end();
    this.facts = facts;
    if (this.core) this.core.aheadMs = facts.aheadMs ?? 0;
  }

  /** @param {LogEntry[]} entries */
  async #load(entries) {
    for (const { facts } of entries) this.#adoptRare(facts);
    this.#adopt(entries.at(-1)?.facts ?? this.facts);
    this.core = await Core.open(entries.flatMap(({ records }) => records));
    this.core.aheadMs = this.facts.aheadMs ?? 0;
    this.#unsaved = { records: [], commutes: true, needsSnapshot: false };
    this.socket.end();
    for (const list of this.lists) list.needsListing = true;
  }

  #catchUpSoon() {
    this.#due.read = true;
    this.syncSoon();
  }

  /** Applies the entries of other tabs. */
  async #catchUp() {
    this.#due.read = false;
    const entries = await this.log.read();
    await this.#apply(entries).catch(error => {
      // The log counts the entries as read, so this core must not append to it.
      this.end(asFailure(error));
      throw error;
    });
    this.#showKeys();
    if (this.facts.files && !this.files) await this.loadFiles();
  }

  /** Shows the entries of other tabs. */
  async readLog() {
    await this.#catchUp();
    this.publish();
  }

  /** @param {LogEntry[] | undefined} entries */
  async #apply(entries) {
    if (entries?.length && !entries[0]?.start && (!this.#unsaved.commutes || this.#unsaved.needsSnapshot)) entries = await this.log.read({ all: true });
    const facts = entries?.at(-1)?.facts;
    const lacksOwn = facts && lacksOwnChanges(facts, this.facts);
    if (!entries || lacksOwn) this.state.update({ evicted: true });
    if (!entries || (lacksOwn && this.changes.byNumber.size)) {
      // This tab has the only copy of its unsent changes.
      this.facts = restoredFacts(this.facts);
      this.#unsaved.needsSnapshot = true;
      if (mayRestoreLog(facts, this.facts)) return;
      this.log.isDurable = false;
      this.state.update({ storage: 'memory' });
    } else if (entries[0]?.start) {
      if (lacksOwn) this.facts = facts;
      await this.#load(entries);
    } else {
      for (const { facts, records } of entries) {
        this.#adopt(facts);
        this.core.call('stored', {}, records);
      }
    }
  }

  /**
   * @param {Uint8Array[]} records
   * @param {{ facts?: LogFacts | undefined, start?: LogEntry['start'], durability?: IDBTransactionDurability }} options
   */
  async #append(records, { facts = this.facts, start, durability = 'strict' }) {
    if (start && start !== 'erased') facts = { rules: this.rules.text, refusals: this.refusals.stored, ...facts };
    if (!await this.log.append({ records, facts, start }, durability)) return false;
    if (!this.ended) this.tabs?.postMessage('appended');
    if (start !== 'erased') this.#adopt(facts);
    return true;
  }

  /**
   * Stores and then applies the records of `prepare`, behind those of the sync. If another tab has
   * come first, `prepare` runs again.
   * @param {() => { records: Uint8Array[], facts?: LogFacts } | undefined} prepare
   */
  async commit(prepare) {
    for (let failures = 0; ; await this.#catchUp()) {
      if (this.ended) throw this.ended;
      const own = prepare();
      const { records, needsSnapshot } = this.#collect();
      if (!own && !records.length && !needsSnapshot) return;
      const all = [...needsSnapshot ? [this.core.call('snapshot').bytes] : records, ...own?.records ?? []];
      try {
        const durability = own?.records.length || own?.facts?.files || own?.facts?.refusals || needsSnapshot ? 'strict' : 'relaxed';
        if (!await this.#append(all, { facts: own?.facts, start: needsSnapshot ? 'rewritten' : undefined, durability })) continue;
      } catch (error) {
        if (asFailure(error).code === 'storage' && (failures += 1) < 3) continue;
        if (asFailure(error).code === 'storage_full' && await this.files?.dropCache()) continue;
        this.state.update({ storageError: asFailure(error) });
        throw error;
      }
      this.#unsaved = { records: [], commutes: true, needsSnapshot: false };
      if (own) this.core.call('stored', {}, own.records);
      if (this.state.current.storageError) this.state.update({ storageError: undefined });
      return;
    }
  }

  #collect() {
    const { answer, bytes } = this.core.call('unsaved');
    if (bytes.length) this.#unsaved.records.push(bytes);
    this.#unsaved.commutes &&= answer.commutes;
    this.#unsaved.needsSnapshot ||= answer.needsSnapshot;
    return this.#unsaved;
  }

  // ---- Local changes ----

  /**
   * @param {LocalChange} change
   * @param {Omit<QueuedWrite, 'change'>} [options]
   */
  write(change, options) {
    this.checkWritable();
    this.core.call('check', { key: change.key });
    this.writes.add([{ change, ...options }]);
    return change;
  }

  /** @param {QueuedWrite[]} writes */
  writeTogether(writes) {
    this.checkWritable();
    return this.writes.add(writes.map(write => ({ ...write, together: writes.length })));
  }

  checkWritable() {
    if (this.ended) throw this.ended;
    if (this.isCollecting) throw new TypeError('Within a transaction, write through its scope. Texts and files cannot be part of one.');
  }

  /**
   * @param {(queue: QueuedFile[]) => QueuedFile[]} edit
   * @param {string} [refused] An upload that leaves the queue without being saved.
   */
  async editFiles(edit, refused) {
    await this.commit(() => {
      const { files = [], dismissed = [] } = this.facts;
      return { records: [], facts: { ...this.facts, files: edit(files), dismissed: dismissed.concat(refused ?? []).slice(-256) } };
    });
    this.publish();
  }

  /** @param {Data} key */
  get(key) {
    return /** @type {Listed} */ (listedIn(this.core.call('get', { key }).bytes)[0]);
  }

  /** @param {string} prefix */
  list(prefix) {
    const stored = listedIn(this.core.call('list', { prefix }).bytes);
    return this.files?.overlayAll(prefix, stored) ?? stored;
  }

  withUnsent = (/** @type {Listed} */ stored) => this.files?.overlay(stored) ?? stored;

  // ---- Sync ----

  syncSoon() {
    if (this.#due.sync) return;
    this.#due.sync = true;
    this.step(() => this.#sync()).catch(error => {
      if (this.ended) return;
      this.state.update({ storageError: asFailure(error) });
      clearTimeout(this.#timer);
      this.#timer = setTimeout(() => this.#catchUpSoon(), 2_000);
    });
  }

  /** Makes the replica compare itself with its node again. */
  async refresh() {
    await this.#catchUp();
    this.core.call('refresh');
    this.publish();
    this.syncSoon();
  }

  /** @param {() => void} work */
  #onLink(work) {
    try {
      work();
    } catch (error) {
      if (!(error instanceof MeshworkError)) throw error;
      this.socket.end(error);
    }
  }

  async #sync() {
    this.#due.sync = false;
    if (this.#due.read) await this.#catchUp();
    // A new connection brings the time of the node.
    if (this.core.hasJumped) this.socket.end();
    this.core.hasJumped = false;
    this.#onLink(() => {
      for (const end = performance.now() + STEP_MS; this.#inbox.length && performance.now() < end;) this.core.call('receive', {}, this.#inbox.splice(0, 1));
    });
    this.#showKeys();
    // With a full storage the sync goes on in memory, so that the waiting changes reach the mesh.
    this.#collect();
    // Once for each connection, because tabs with different nodes would overwrite each other without end.
    const aheadMs = this.#due.clock ? this.#aheadMs : undefined;
    this.#due.clock &&= aheadMs === undefined;
    await this.#tryStoring('records', 2_000, () => this.commit(() => {
      const { facts, core } = this;
      const [hasSynced, sent] = [facts.hasSynced || core.call('is_current').answer, Math.max(facts.sent ?? 0, core.call('foreign').answer ?? 0)];
      const clock = aheadMs !== undefined && Math.abs(aheadMs - core.aheadMs) > CLOCK_TOLERANCE_MS && { aheadMs };
      return clock || hasSynced !== facts.hasSynced || sent > (facts.sent ?? 0) ? { records: [], facts: { ...facts, ...clock, hasSynced, sent } } : undefined;
    }));
    if (this.ended) return;
    clearTimeout(this.#timer);
    let waitMs = this.state.current.storageError ? 2_000 : Infinity;
    this.#onLink(() => {
      const { answer, bytes } = this.core.call('poll');
      if (bytes.length) this.socket.send?.(bytes);
      waitMs = Math.min(waitMs, answer ?? Infinity);
    });
    if (waitMs < Infinity) this.#timer = setTimeout(() => this.syncSoon(), waitMs);
    this.publish();
    if (this.#inbox.length) return this.#syncLater();
    const { connection, caughtUp } = this.state.current;
    if (this.log.isLong && (caughtUp || connection !== 'online')) this.#compactSoon();
  }

  /** Replaces the log by a snapshot, after the page has shown the latest data. */
  #compactSoon() {
    this.#compaction ??= setTimeout(() => this.step(() => {
      this.#compaction = undefined;
      const isDue = this.log.isLong && !this.#unsaved.records.length && !this.#unsaved.needsSnapshot;
      if (isDue) return this.#tryStoring('snapshot', 60_000, async () => {
        const { bytes } = this.core.call('snapshot');
        // IndexedDB pauses the page, too, while it copies the bytes.
        await nextTask().then(() => !this.ended && this.#append([bytes], { start: 'compacted' }));
      });
    }).catch(() => {}), 1000 * (1 + Math.random()));
  }

  /**
   * @param {'records' | 'snapshot'} kind
   * @param {number} pauseMs
   * @param {() => Promise<unknown>} store
   */
  async #tryStoring(kind, pauseMs, store) {
    if (performance.now() < this.#retryAt[kind]) return;
    await store().catch(error => {
      if (!['storage', 'storage_full'].includes(error.code)) throw error;
      this.#retryAt[kind] = performance.now() + pauseMs;
    });
  }

  /**
   * Passes the changed keys to the lists, and returns the state of the sync. It calls no listener.
   * @param {Data[]} written Keys that have lost a pending write, even if they are the same in the core.
   */
  readNews(written = []) {
    const watched = [...this.lists].flatMap(list => list.needsListing ? [] : list.prefix);
    const { answer: { events, hasChanged, dayMs, waitMs, ...sync }, bytes } = this.core.call('news', { watched, blocked: this.changes.blockedUpto });
    // A slow clock stays uncorrected, because the correction would hide keys early once that clock is set.
    this.#aheadMs = sync.caughtUp ? Math.max(0, Date.now() - dayMs) : undefined;
    clearTimeout(this.#expiry);
    if (typeof waitMs === 'number') this.#expiry = setTimeout(() => this.syncSoon(), waitMs);
    if (hasChanged || events.length || written.length) this.revision += 1;
    this.#events = this.#events.concat(events);
    const changed = new Map(listedIn(bytes));
    for (const key of written) if (!changed.has(textOf(key))) changed.set(...this.get(key));
    const shown = [...changed].map(stored => this.pending.replay(this.withUnsent(stored)));
    for (const list of this.lists) list.learn(shown);
    return sync;
  }

  /** Shows changed keys before the next wait, so that `set` never compares with a record that lists lack. */
  #showKeys() {
    this.readNews();
    this.announce();
  }

  announce() {
    for (const list of [...this.lists]) list.announce();
  }

  /**
   * Shows the news of the core to the application.
   * @param {Map<number, LocalChange>} [own] The changes that this tab has just stored.
   */
  publish(own) {
    const { changes, state } = this;
    const { blocked, obstacle, ...sync } = this.readNews();
    const events = this.#events.splice(0);
    for (const event of events) {
      const change = own?.get(event.number);
      if (change && !change.number) changes.add(change, event.number);
      // The log has the content of a change in its operations and in its delta.
      if (event.saved) this.log.outdate(4 * (toJson(changes.byNumber.get(event.saved)?.content)?.length ?? 0));
      changes.hear(event);
    }
    changes.hearBlocked(blocked);
    this.refusals.publish();
    this.files?.publish(keys => this.readNews(keys));

    const reason = obstacle ?? this.files?.obstacle;
    const fields = Object.entries({ ...sync, hasSynced: this.facts.hasSynced || sync.caughtUp, upToDate: sync.caughtUp && !reason })
      .filter(([name, value]) => toJson(value) !== toJson(/** @type {any} */ (state.current)[name]));
    const message = reason && `Changes wait, because ${reason.message.replace(/\.$/, '')}.`;
    if (message !== state.current.blocked?.message) fields.push(['blocked', reason && new MeshworkError(reason.code, message)]);

    // Keys that the user may no longer read leave the disk, too.
    const prefixes = sync.grants.map((/** @type {any} */ { prefix }) => textOf(prefix));
    if (state.current.grants.some(({ prefix }) => !prefixes.includes(textOf(prefix)))) this.log.outdate(Infinity);
    if (state.current.error?.code === 'busy' && events.some((/** @type {any} */ { saved }) => saved)) fields.push(['error', undefined]);
    if (sync.caughtUp && this.#limit) {
      if (state.current.error === this.#limit) fields.push(['error', undefined]);
      this.#limit = undefined;
    }
    if (changes.touched.size) fields.push(['changes', [...changes.byNumber.values(), ...changes.files.values(), ...changes.unstored]]);
    const touched = [...changes.touched];
    changes.touched.clear();
    if (this.ended) return;
    for (const list of this.lists) list.learnStates(touched, this.facts.hasSynced || sync.caughtUp);
    this.announce();
    if (fields.length) state.update(Object.fromEntries(fields));
  }

  // ---- The end ----

  /** @param {{ discard: boolean }} options */
  async erase({ discard }) {
    do {
      await this.readLog();
      const { changes } = this.state.current;
      if (!discard && changes.length + this.writes.length) {
        throw new MeshworkError('unsent_changes', `Changes that the mesh does not have: ${changes.length + this.writes.length}. Sync first, or sign out with { discard: true }.`);
      }
    } while (!await this.#append([], { facts: { ...NO_FACTS, afterSignOut: true }, start: 'erased' }).catch(error => {
      if (error.code !== 'storage_full') throw error;
      return this.log.delete();
    }));
    // An application may leave the page as soon as the replica is closed.
    await Promise.resolve(this.files?.erase()).finally(() => this.end(erased()));
  }

  /** @param {MeshworkError} error */
  end(error) {
    if (this.ended) return;
    this.ended = error;
    this.revision += 1;
    for (const timer of [this.#timer, this.#compaction, this.#expiry]) clearTimeout(timer);
    this.tabs?.close();
    this.log.close();
    for (const change of [...this.changes.byNumber.values(), ...this.changes.files.values()]) change.advance(change.state, error);
    for (const list of this.lists) list.needsListing ||= this.isHidden || this.pending.byKey.size > 0;
    this.pending.byKey.clear();
    this.announce();
    this.state.update({ connection: 'closed', error, upToDate: false, caughtUp: false, ...this.isHidden && { changes: [] } });
  }

  /** Whether the user has left, so that the page must show no data of the replica. */
  get isHidden() {
    return ['signed_out', 'other_user'].includes(this.ended?.code ?? '');
  }
}

/**
 * Returns a storage of the browser. Where one is forbidden, even reading its name throws.
 * @template {'indexedDB' | 'localStorage'} Name
 * @param {Name} name
 * @returns {typeof globalThis[Name] | undefined}
 */
export function browserApi(name) {
  try {
    return globalThis.indexedDB && globalThis[name];
  } catch {
    return undefined;
  }
}
