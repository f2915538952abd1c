// The files of a replica: a queue of uploads, and a cache of downloads.
//
// The queue is part of the facts of the log, so all tabs agree on it, and any tab sends it. A content
// is stored before its upload enters the queue. Each request names the version that it replaces.
//
// This module loads on demand, and gets the rest of the client as `tools`. An import from the main
// bundle would deadlock with an application that awaits the replica at its top level.

import { DatabaseBlobs, FolderBlobs, MemoryBlobs } from './blobs.js';
/** @import { Listed } from './core.js' */
/** @import { Engine, MODULE_TOOLS } from './engine.js' */
/** @import { LocalChange } from './local-changes.js' */
/** @import { Transport } from './transport.js' */
/** @import { Data, Entry, Reason } from './types.js' */

/**
 * @internal
 * @typedef {{ hash: string, type: string, modified: number, inline?: Uint8Array | undefined }} FileVersion
 */

/**
 * @internal
 * @typedef {object} QueuedFile
 * @property {string} id Also names the stored content, and the upload at the node.
 * @property {Data} key
 * @property {FileVersion} [version] Without one, the entry deletes the versions in `folded`.
 * @property {string[]} seen The hashes of the versions that the replica had.
 * @property {string[]} folded The hashes of the uploads that this entry has replaced, which may have arrived.
 * @property {number} [size]
 * @property {number} [deletedBy] A change in a transaction, which withdraws the file unless it is refused.
 * @property {Reason} [error]
 * @property {boolean} [isDone] A deletion stays for a while, because another tab may still be uploading.
 */

const QUEUED_FILES_MAX = 1000;
/** The number of folded hashes of an entry, and of finished deletions in the queue. */
const FILES_REMEMBERED = 16;
/** The age at which a content without an entry counts as left over from a crash. */
const ORPHAN_MS = 86_400_000;
/** Contents of up to this size are part of their key. */
const INLINE_BYTES = 64 << 10;
/** The time after which a batch of uploads takes no further file. */
const BATCH_MS = 1_000;
/** The bytes that are hashed without a pause. */
const HASHED_AT_ONCE = 1 << 18;
/** The pause before files that wait for room are tried again, and its growth for each such file. */
const BLOCKED_MS = 15_000, BLOCKED_MS_EACH = 100;
/** The time after which an upload without progress is given up. It doubles, because a proxy may hide the progress. */
const STALLED_MS = 30_000;
/** Before a longer upload, the replica asks whether the file fits. */
const ASKED_BYTES = 1 << 20;
const FILE_MARK = 'ff6d7766696c6501';

export class ReplicaFiles {
  #engine;
  #transport;
  #tools;
  #blobs;
  #cacheBytes;
  /** @type {Map<string, Promise<Blob>>} */
  #downloads = new Map();
  /** @type {Set<string>} The uploads that this tab has queued, and not begun. */
  #fresh = new Set();
  #isSending = false;
  /** @type {Map<string, Reason & { isDue?: boolean }>} The uploads for which the mesh had no room. */
  #blocked = new Map();
  /** @type {ReturnType<typeof setTimeout> | undefined} */
  #retry;
  /** @type {Map<string, number>} The number of attempts of each upload that have stalled. */
  #stalls = new Map();
  /** The queue that `changes` shows, and the identity of its log. */
  #shown = { queue: /** @type {QueuedFile[] | undefined} */ (undefined), log: '' };
  /** @type {Map<string, QueuedFile>} The uploads that listings show, by their keys. */
  #listed = new Map();

  /**
   * @param {Engine} engine
   * @param {Transport} transport
   * @param {typeof MODULE_TOOLS} tools
   */
  constructor(engine, transport, tools, cacheBytes = 256 << 20) {
    const { log, state } = engine;
    this.#engine = engine;
    this.#transport = transport;
    this.#tools = tools;
    this.#cacheBytes = cacheBytes;
    this.#blobs = !log.isDurable ? new MemoryBlobs()
      : log.factory ? new DatabaseBlobs(log.factory, log.name.replace(' ', '-files '), tools) : new FolderBlobs(/** @type {any} */ (log));
    /** @type {unknown} */
    let swept;
    state.subscribe(({ grants, connection }) => {
      if (connection === 'closed') clearTimeout(this.#retry);
      if (grants !== swept) this.#sweep().catch(() => {});
      swept = grants;
      this.#sendAll();
    });
  }

  get #queue() { return this.#engine.facts.files ?? []; }

  /** The reason why the first blocked upload waits. */
  get obstacle() {
    return this.#blocked.values().next().value;
  }

  /** Sends the files that wait for room again. */
  retryBlocked() {
    this.#retry = void clearTimeout(this.#retry);
    for (const reason of this.#blocked.values()) reason.isDue = true;
    this.#sendAll();
  }

  /**
   * Returns the entry of a key that is not refused. There is at most one.
   * @param {Data} key
   */
  #entryOf(key) {
    const { textOf } = this.#tools;
    return this.#queue.find(entry => !entry.error && textOf(entry.key) === textOf(key));
  }

  /** @param {Data} key */
  #grantsFor(key) {
    const spelled = (/** @type {Data} */ name) => hexOfBytes(this.#tools.bytesOf(name));
    return this.#engine.state.current.grants.filter(({ prefix }) => spelled(key).startsWith(spelled(prefix)));
  }

  /**
   * Decodes the concurrent versions of a file, the latest first. A value that is no file is `undefined`.
   * @param {string | Pick<Entry, 'values'>} found
   */
  #versionsIn(found) {
    if (typeof found === 'string') return [undefined];
    const values = (found.values ?? []).flatMap(({ value, siblings = [] }) => siblings.length > 1 ? [value, ...siblings] : [value]);
    return values.map(value => typeof value?.base64 === 'string' ? decodeFile(this.#tools.bytesOf(value)) : undefined);
  }

  /** @param {Data} key */
  #versionsOf(key) {
    const versions = this.#versionsIn(this.#engine.get(key)[1]);
    if (versions.includes(undefined)) throw new this.#tools.MeshworkError('not_a_file', `${this.#tools.textOf(key)} has a value that is not a file: use \`get\`, or delete it first.`);
    return /** @type {FileVersion[]} */ (versions);
  }

  /** @param {Data} key */
  #checkWritable(key) {
    if (this.#grantsFor(key).some(({ write }) => write)) return;
    throw new this.#tools.MeshworkError('not_granted', `The replica may not write ${this.#tools.textOf(key)}: check \`keep\`, the grants of the token, and the role in a project.`);
  }

  /**
   * Returns the BLAKE3 hash of a content, which Web Crypto cannot compute.
   * @param {Blob} blob
   */
  async #hash(blob) {
    const core = await this.#tools.Core.open([]);
    for (let at = 0; at < blob.size; at += HASHED_AT_ONCE) core.call('hash', {}, [new Uint8Array(await blob.slice(at, at + HASHED_AT_ONCE).arrayBuffer())]);
    return hexOfBytes(core.call('hash').bytes);
  }

  // ---- The queue. These methods run within a step of the engine. ----

  /**
   * @param {LocalChange} change
   * @param {string | Entry} found The value of the key when the application made the change.
   * @param {LocalChange} [replaces]
   */
  async store(change, found, replaces) {
    const [{ key }, { changes }, { MeshworkError, keyPath, randomId }] = [change, this.#engine, this.#tools];
    keyPath(key);
    this.#checkWritable(key);
    const [id, blob, retried] = [randomId(), /** @type {Blob} */ (await change.file()), replaces?.content.upload];
    const version = { hash: await this.#hash(blob), type: blob.type, modified: Date.now() };
    const seen = this.#versionsIn(found).flatMap(known => known?.hash ?? []);
    // A sign-out looks for contents only if the log has a queue.
    if (!this.#engine.facts.files) await this.#engine.editFiles(queue => queue);
    await this.#blobs.put(id, blob).catch(async error => {
      if (error.code !== 'storage_full' || !await this.dropCache()) throw error;
      await this.#blobs.put(id, blob);
    });
    changes.files.set(id, change);
    this.#fresh.add(id);
    await this.#engine.editFiles(queue => {
      if (retried && !queue.some(entry => entry.id === retried)) throw new MeshworkError('withdrawn', 'Another tab has handled the refused file.');
      const earlier = this.#entryOf(key);
      const others = queue.filter(entry => entry !== earlier && entry.id !== retried);
      if (others.filter(entry => !entry.isDone).length >= QUEUED_FILES_MAX) throw new MeshworkError('queue_full', `${QUEUED_FILES_MAX} files are unsent or refused: sync first.`);
      // Only the retry of a conflict replaces the versions that have arrived since the first attempt.
      const origin = earlier?.version ? earlier : queue.find(entry => entry.id === retried && entry.error?.code !== 'conflict');
      return [...others, { id, key, version, size: blob.size, seen: origin?.seen ?? seen, folded: foldedHashes(earlier) }];
    }, retried).catch(async error => {
      changes.files.delete(id);
      this.#fresh.delete(id);
      if (error.code !== 'outcome_unknown') await this.#blobs.delete([id]).catch(() => {});
      throw error;
    });
    if (replaces) changes.unstored.delete(replaces);
  }

  /**
   * Returns the queue after some changes of the core, in which a deletion replaces an unsent file.
   * @param {{ key: Data, ops?: { op: string }[] | undefined }[]} changes
   * @param {number[]} [numbers] Their numbers, if they form a transaction.
   */
  after(changes, numbers) {
    const deleted = changes.map(({ key, ops }) => ops?.some(({ op }) => op === 'delete') && this.#entryOf(key));
    if (!deleted.some(Boolean)) return this.#engine.facts.files;
    return this.#queue.map(entry => !entry.version || !deleted.includes(entry) || (numbers && this.#isWithdrawn(entry)) ? entry
      : numbers ? { ...entry, deletedBy: numbers[deleted.indexOf(entry)] ?? 0 } : this.#deletionOf(entry));
  }

  /** @param {QueuedFile | undefined} entry */
  #stateOfDeletion(entry) {
    const [{ changes, facts }, number] = [this.#engine, entry?.deletedBy];
    return number && (changes.byNumber.get(number)?.state ?? (facts.dismissed?.includes(number) ? 'refused' : 'saved'));
  }

  /** @param {QueuedFile} entry */
  #isWithdrawn(entry) {
    return entry.deletedBy && this.#stateOfDeletion(entry) !== 'refused';
  }

  /**
   * Returns an entry after the outcome of the transaction that has deleted its file.
   * @param {QueuedFile} entry
   */
  #decided(entry) {
    const state = this.#stateOfDeletion(entry);
    return state === 'saved' ? this.#deletionOf(entry) : state === 'refused' ? { ...entry, deletedBy: 0 } : entry;
  }

  /** @type {(entry: QueuedFile) => QueuedFile} */
  #deletionOf(entry) {
    return { id: this.#tools.randomId(), key: entry.key, seen: [], folded: foldedHashes(entry) };
  }

  /**
   * Shows the queue as changes and in listings.
   * @param {(keys: Data[]) => void} relist
   */
  publish(relist) {
    this.#publishChanges();
    // A file waits for the other changes of its key, and so shares their obstacle.
    for (const [id, change] of this.#engine.changes.files) {
      if (!this.#blocked.has(id)) change.block(this.#engine.changes.ofCore(this.#tools.textOf(change.key)).find(({ state }) => state === 'stored')?.error);
    }
    const [before, waiting] = [this.#listed, this.#queue.filter(entry => entry.version && !entry.error && !this.#isWithdrawn(entry))];
    this.#listed = new Map(waiting.map(entry => [this.#tools.textOf(entry.key), entry]));
    const changed = [...before, ...this.#listed].filter(([name]) => before.get(name)?.id !== this.#listed.get(name)?.id);
    if (changed.length) relist(changed.map(([, { key }]) => key));
  }

  /**
   * Returns a key with its unsent file. Another kind of value stays visible, because no upload replaces it.
   * @param {Listed} stored
   * @returns {Listed}
   */
  overlay(stored) {
    const entry = this.#listed.get(stored[0]);
    if (!entry?.version || this.#versionsIn(stored[1]).includes(undefined)) return stored;
    const { key, size = 0, version: { type, modified } } = entry;
    return [stored[0], { key, unsent: { size, type, modified } }];
  }

  /** @type {(prefix: string, stored: Listed[]) => Listed[]} */
  overlayAll(prefix, stored) {
    const unsent = [...this.#listed].filter(([name]) => name.startsWith(prefix)).map(([, { key }]) => this.overlay(this.#engine.get(key)));
    return unsent.length ? stored.filter(([name]) => !this.#listed.has(name)).concat(unsent) : stored;
  }

  #publishChanges() {
    const [{ changes, facts }, { LocalChange, MeshworkError, textOf }, before] = [this.#engine, this.#tools, this.#shown];
    this.#shown = { queue: facts.files, log: `${facts.store} ${facts.restored?.id}` };
    if (before.queue === facts.files) return;
    const gone = new Map(changes.files);
    for (const entry of this.#queue.filter(({ isDone }) => !isDone)) {
      const { id, key, version, error } = entry;
      const [change, state] = [gone.get(id) ?? new LocalChange(this.#engine, key, {}), /** @type {'refused' | 'stored'} */ (error ? 'refused' : 'stored')];
      gone.delete(id);
      if (error) this.#blocked.delete(id);
      if (change.state === state) continue;
      change.content = version ? { upload: id, file: () => this.#contentOf(entry, version) } : { upload: id, ops: [{ op: 'delete' }] };
      changes.files.set(id, change);
      changes.touched.add(textOf(key));
      change.advance(state, error && new MeshworkError(error.code, error.message));
    }
    for (const [id, change] of gone) {
      changes.files.delete(id);
      changes.touched.add(textOf(change.key));
      for (const known of [this.#fresh, this.#blocked, this.#stalls]) known.delete(id);
      if (change.state === 'refused') continue;
      const later = [...changes.files.values()].filter(({ key }) => textOf(key) === textOf(change.key)).at(-1);
      if (before.log !== this.#shown.log) change.advance('refused', this.#evicted());
      else if (facts.dismissed?.includes(id)) change.advance('refused', new MeshworkError('withdrawn', 'The file was dismissed, or another tab has retried it.'));
      else if (later?.state === 'stored') later.absorb([change]);
      else if (later && !before.queue?.some(entry => entry.id === later.content.upload)) change.advance('refused', later.error);
      else change.advance('saved');
    }
    if (gone.size) this.#blobs.delete([...gone.keys()]).catch(() => {});
  }

  #evicted() {
    return new this.#tools.MeshworkError('evicted', 'The storage no longer has the content of this change: add the file again.');
  }

  /** @type {(entry: QueuedFile, version: FileVersion) => Promise<File>} */
  async #contentOf({ id, key }, version) {
    const blob = await this.#blobs.get(id);
    if (!blob) throw this.#evicted();
    return this.#asFile(key, version, blob);
  }

  /** @type {(key: Data, version: FileVersion, content: any) => File} */
  #asFile(key, { type, modified }, content) {
    return new File([content], this.#tools.textOf(key).replace(/.*\//s, ''), { type, lastModified: modified });
  }

  // ---- Uploads ----

  /** Returns the entries that can be sent now. Each waits for the other changes of its key. */
  #due() {
    const [{ state, changes }, { textOf }] = [this.#engine, this.#tools];
    const open = state.current.caughtUp ? this.#queue.filter(({ id, error, isDone }) => !error && !isDone && (!this.#blocked.has(id) || this.#blocked.get(id)?.isDue)) : [];
    return open.filter(({ key }) => !changes.ofCore(textOf(key)).some(change => change.state === 'stored'));
  }

  async #sendAll() {
    if (this.#isSending) return;
    this.#isSending = true;
    for (let failures = 0, due; (due = this.#due()).length;) {
      let failure;
      while (due.length) await this.#sendBatch(due).catch(error => { failure = error; });
      failures = failure ? failures + 1 : 0;
      if (failure) await this.#transport.pause(failures - 1, failure, this.#transport.closing.signal);
    }
    this.#isSending = false;
  }

  /**
   * Takes entries from a list and sends them, and then stores their outcomes together. Throws if a
   * later attempt may succeed.
   * @param {QueuedFile[]} waiting
   */
  async #sendBatch(waiting) {
    const [engine, endsAt] = [this.#engine, performance.now() + BATCH_MS];
    /** @type {Map<QueuedFile, Reason | void>} */
    const sent = new Map();
    // Only the first lane takes long files, which would slow each other down on a thin line.
    const lanes = await Promise.allSettled([Infinity, INLINE_BYTES, INLINE_BYTES, INLINE_BYTES].map(async bytesMax => {
      for (let at; performance.now() < endsAt && (at = waiting.findIndex(({ size = 0 }) => size <= bytesMax)) >= 0;) {
        const id = waiting.splice(at, 1)[0]?.id;
        await engine.step(() => engine.readLog());
        const entry = this.#due().find(due => due.id === id);
        if (entry?.deletedBy) await engine.step(() => engine.editFiles(queue => queue.map(other => other.deletedBy === entry.deletedBy ? this.#decided(other) : other)));
        else if (entry) {
          const reason = await this.#send(entry);
          if (reason && entry.version && ['over_quota', 'disk_full'].includes(reason.code)) await this.#block(entry, reason);
          else sent.set(entry, reason);
        }
      }
    }));
    if (sent.size) await this.#finish(sent);
    for (const lane of lanes) if (lane.status === 'rejected') throw lane.reason;
  }

  /**
   * Sends an entry, and returns the reason if it is refused.
   * @param {QueuedFile} entry
   */
  #send(entry, version = entry.version) {
    return (version ? this.#upload(entry, version) : this.#delete(entry)).catch(({ code, message, status, retryAfterMs }) => {
      const isRefusal = ['conflict', 'not_a_file', 'not_granted', 'evicted', 'disk_full'].includes(code) || (code === 'over_quota' && status === 507)
        || (status >= 400 && status < 500 && ![401, 412].includes(status) && !['other_offset', 'bad_body'].includes(code) && !this.#tools.isPassing({ code, status }));
      if (isRefusal) return { code, message };
      throw new this.#tools.MeshworkError(code, message, { retryAfterMs });
    });
  }

  /** @type {(entry: QueuedFile, reason: Reason) => Promise<void>} */
  #block({ id, key }, reason) {
    const [engine, { MeshworkError, textOf }] = [this.#engine, this.#tools];
    return engine.step(() => {
      const change = engine.changes.files.get(id);
      if (!change) return;
      this.#blocked.set(id, reason);
      this.#retry ??= setTimeout(() => this.retryBlocked(), BLOCKED_MS + BLOCKED_MS_EACH * this.#blocked.size);

      change.block(new MeshworkError(reason.code, reason.message));
      engine.changes.touched.add(textOf(key));
      engine.publish();
    });
  }

  /**
   * Returns a function that tells whether bytes of an upload have reached the node lately. Other
   * connections may work while the connection of the upload is stuck.
   * @type {(id: string, place: string) => () => Promise<boolean>}
   */
  #watch(id, place) {
    const stalls = this.#stalls.get(id) ?? 0;
    let [arrived, arrivedAt] = [-1, performance.now()];
    return async () => {
      const answer = await this.#transport.json('GET', `uploads/${place}&progress=1`, { probes: false }).catch(error => error);
      // A node of release 0.3.0 reports no progress.
      if (answer.bytes === undefined) return answer.status === 400;
      if (answer.bytes !== arrived) [arrived, arrivedAt] = [answer.bytes, performance.now()];

      const goesOn = performance.now() - arrivedAt < STALLED_MS * 2 ** stalls;
      if (!goesOn) this.#stalls.set(id, stalls + 1);
      return goesOn;
    };
  }

  /** @param {Map<QueuedFile, Reason | void>} sent */
  async #finish(sent) {
    const [engine, saved] = [this.#engine, [...sent.keys()].filter(entry => !sent.get(entry))];
    if (saved.length) await this.#refreshed();
    for (const { id, key, version, size = 0 } of saved) {
      const blob = size > INLINE_BYTES && await this.#blobs.get(id).catch(() => {});
      if (blob && version) await this.#cache(key, version, blob);
    }
    const outcomes = new Map([...sent].map(([entry, error]) => [entry.id, !entry.version ? [{ ...entry, isDone: true }] : error ? [{ ...entry, error }] : []]));
    const store = () => engine.step(() => engine.editFiles(queue => {
      const old = queue.filter(({ isDone }) => isDone).slice(0, -FILES_REMEMBERED);
      return queue.flatMap(other => other.deletedBy ? other : outcomes.get(other.id) ?? (old.includes(other) ? [] : other));
    }));
    await store().catch(failure => {
      if (!saved.length || failure.code !== 'storage_full') throw failure;
      return this.#blobs.delete(saved.map(({ id }) => id)).then(store);
    });
  }

  /** @type {(entry: QueuedFile, version: FileVersion) => Promise<void>} */
  async #upload(entry, version) {
    const [{ id, key, seen, folded }, { MeshworkError, keyPath, textOf, withQuery }, engine] = [entry, this.#tools, this.#engine];
    const get = (/** @type {string} */ path) => this.#transport.json('GET', path, {});
    const [present, isFresh] = [this.#versionsOf(key), this.#fresh.delete(id)];
    const isOwn = (/** @type {FileVersion | undefined} */ other) => other?.hash === version.hash && other.modified === version.modified;
    if (present.some(isOwn)) {
      if ((await get(withQuery('sync', { prefix: key }))).synced) return;
      throw new MeshworkError('no_majority', 'The file has not reached a majority yet.');
    }
    this.#checkWritable(key);
    // An attempt without an answer may have arrived, and a user may have replaced or deleted the file since.
    if (!isFresh && await this.#isInHistory(key, isOwn)) return;
    if (present.some(({ hash }) => ![version.hash, ...seen, ...folded].includes(hash))) {
      throw new MeshworkError('conflict', `${textOf(key)} has a newer version: retry to replace it, or dismiss this file.`);
    }
    const place = `${keyPath(key)}?upload=${id}`;
    // This question is cheaper than a refused content. A node of release 0.3.0 does not know it.
    if (this.#blocked.has(id) || (entry.size ?? 0) > ASKED_BYTES) await get(`uploads/${place}&bytes=${entry.size}`).catch(error => { if (error.status !== 400) throw error; });
    const [blob, from] = [await this.#contentOf(entry, version), isFresh ? 0 : (await get(`uploads/${place}`)).bytes];
    /** @type {Record<string, string>} */
    const headers = present[0] ? { 'If-Match': `"${present[0].hash}"` } : { 'If-None-Match': '*' };
    try {
      await this.#transport.json('PUT', `files/${place}&from=${from}&modified_ms=${version.modified}&level=quorum`, { headers, body: blob.slice(from, blob.size, version.type), goesOn: this.#watch(id, place) });
    } finally {
      // Another tab may have sent a deletion of this file before the file arrived.
      await engine.step(async () => {
        await engine.readLog();
        const deletes = (/** @type {QueuedFile} */ other) => !other.version && other === this.#entryOf(key);
        if (this.#queue.some(deletes)) await engine.editFiles(queue => queue.map(other => deletes(other) ? this.#deletionOf(other) : other));
      });
    }
    // Another tab has finished the same upload meanwhile, so this one may have undone a deletion.
    if (present.length || this.#entryOf(key) || !await this.#isInHistory(key, isOwn)) return;
    await this.#refreshed();
    if (this.#versionsOf(key).every(isOwn)) await this.#delete({ ...entry, folded: [version.hash] });
  }

  /** @type {(key: Data, isWanted: (version: FileVersion | undefined) => boolean) => Promise<boolean>} */
  async #isInHistory(key, isWanted) {
    const list = async (query = '') => (await this.#transport.json('GET', `versions/${this.#tools.keyPath(key)}${query}`, {})).versions;
    for (const past of (await list()).slice(0, FILES_REMEMBERED)) {
      const whole = past.values ? past : (await list(`?version=${past.version}`))[0];
      if (this.#versionsIn(whole ?? {}).some(isWanted)) return true;
    }
    return false;
  }

  /** @param {QueuedFile} entry */
  async #delete({ key, folded }) {
    const headers = { 'If-Match': folded.map(hash => `"${hash}"`).join(', ') };
    await this.#transport.json('DELETE', `files/${this.#tools.keyPath(key)}?level=quorum`, { headers }).catch(error => {
      if (error.code !== 'not_as_expected') throw error;
    });
  }

  /** Waits until the replica has the keys of its node. */
  async #refreshed() {
    await this.#engine.step(() => this.#engine.refresh());
    let unsubscribe = () => {};
    await new Promise((resolve, reject) => {
      unsubscribe = this.#engine.state.subscribe(({ caughtUp, connection, error }) => caughtUp ? resolve(undefined) : connection !== 'online' && error && reject(error));
    }).finally(() => unsubscribe());
  }

  // ---- Downloads ----

  /**
   * @param {Data} key
   * @returns {Promise<File | undefined>}
   */
  async read(key, mayRepeat = true) {
    const engine = this.#engine;
    const [entry, stored] = await engine.step(() => {
      const found = this.#entryOf(key);
      const queued = found && this.#isWithdrawn(found) ? this.#deletionOf(found) : found;
      return /** @type {const} */ ([queued, queued?.version ?? this.#versionsOf(key).find(({ hash }) => queued?.isDone || !queued?.folded.includes(hash))]);
    });
    try {
      const file = stored && (entry?.version ? await this.#contentOf(entry, stored) : this.#asFile(key, stored, stored.inline ?? await this.#fetch(key, stored)));
      if (engine.isHidden) throw engine.ended;
      return file;
    } catch (error) {
      // The file has left the queue, or the node has a newer version.
      if (!mayRepeat || !['evicted', 'no_version', 'not_found'].includes(Object(error).code)) throw error;
      await (entry?.version ? engine.step(() => engine.readLog()) : this.#refreshed());
      return this.read(key, false);
    }
  }

  /**
   * A cached content is named after its grant, and leaves with it.
   * @type {(key: Data, version: FileVersion) => string}
   */
  #cachedName(key, { hash }) {
    return `${hash}.${this.#tools.hashOf(this.#grantsFor(key)[0]?.prefix ?? '')}`;
  }

  /** @type {(key: Data, version: FileVersion) => Promise<Blob>} */
  #fetch(key, version) {
    const path = `files/${this.#tools.keyPath(key)}?hash=${version.hash}`;
    const download = () => this.#transport.send('GET', path, {}, async ({ body }, _texts, inTime) => {
      const parts = [];
      for (let reader = body?.getReader(), part; reader && (part = (await inTime(reader.read())).value);) parts.push(part);
      const blob = new Blob(parts);
      if (await this.#hash(blob) !== version.hash) throw new this.#tools.MeshworkError('unreachable', 'The answer is not the file: a proxy may have changed it.');
      await this.#cache(key, version, blob);
      return blob;
    });
    const shared = this.#downloads.get(path)
      ?? this.#blobs.get(this.#cachedName(key, version)).then(blob => blob ?? download(), download).finally(() => this.#downloads.delete(path));
    this.#downloads.set(path, shared);
    return shared;
  }

  /** @type {(key: Data, version: FileVersion, blob: Blob) => Promise<void>} */
  async #cache(key, version, blob) {
    const [engine, name] = [this.#engine, this.#cachedName(key, version)];
    if (blob.size > this.#cacheBytes) return;
    try {
      if (!engine.facts.files) await engine.step(() => engine.editFiles(queue => queue));
      await this.#blobs.put(name, blob);
      await this.#sweep();
    } catch {
      // The storage is full, or a sign-out has come between.
      await this.#blobs.delete([name]).catch(() => {});
    }
  }

  /** Deletes orphans, and the cached contents that have no grant or exceed the budget. */
  async #sweep() {
    const [engine, now, all] = [this.#engine, Date.now(), await this.#blobs.list()];
    await engine.step(() => engine.readLog());
    const granted = engine.state.current.grants.map(({ prefix }) => String(this.#tools.hashOf(prefix)));
    let room = this.#cacheBytes;
    const surplus = all.sort((a, b) => b.usedAt - a.usedAt).filter(({ name, size, usedAt }) => {
      const [, grant] = name.split('.');
      return grant ? !granted.includes(grant) || (room -= size) < 0 : engine.log.isDurable && now - usedAt > ORPHAN_MS && !engine.changes.files.has(name);
    });
    if (surplus.length) await this.#blobs.delete(surplus.map(({ name }) => name));
  }

  /** Makes room for a write, and returns whether the cache had any content. */
  dropCache() {
    return this.erase(/\./).catch(() => false);
  }

  async erase(pattern = /./) {
    const names = (await this.#blobs.list()).map(({ name }) => name).filter(name => pattern.test(name));
    await this.#blobs.delete(names);
    return names.length > 0;
  }
}

/** @param {Uint8Array} bytes */
const hexOfBytes = bytes => Array.from(bytes, byte => byte.toString(16).padStart(2, '0')).join('');

/**
 * Keeps the first hashes and the last ones, because an upload begins before an outage or after it.
 * @param {QueuedFile | undefined} entry
 */
function foldedHashes(entry) {
  const hashes = [...new Set([entry?.folded ?? [], entry?.version?.hash ?? []].flat())];
  hashes.splice(FILES_REMEMBERED / 2, hashes.length - FILES_REMEMBERED);
  return hashes;
}

/**
 * Reads the value of a file, as `docs/formats.md` describes it.
 * @param {Uint8Array} bytes
 * @returns {FileVersion | undefined}
 */
function decodeFile(bytes) {
  let at = 56;
  const varint = () => {
    let sum = 0;
    for (let unit = 1, byte = 128; byte >= 128; unit *= 128) sum += ((byte = bytes[at++] ?? 0) & 127) * unit;
    return sum;
  };
  const part = (length = varint()) => bytes.subarray(at, at += length);
  if (hexOfBytes(bytes.subarray(0, 8)) !== FILE_MARK) return undefined;
  const [_size, zigzag, _executable, type, inline] = [varint(), varint(), varint(), new TextDecoder().decode(part()), varint() ? undefined : part()];
  return at <= bytes.length ? { hash: hexOfBytes(bytes.subarray(24, 56)), modified: zigzag % 2 ? -(zigzag + 1) / 2 : zigzag / 2, type, inline } : undefined;
}
