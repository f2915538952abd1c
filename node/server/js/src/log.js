// The log of a replica in IndexedDB, which all tabs share.
//
// A tab appends under the next number, and fails if another tab has taken it. Each transaction is
// committed together with its requests, and no lock is held, so a frozen tab blocks no other.

import { randomId } from './data.js';
import { MeshworkError } from './errors.js';

/**
 * @internal
 * @typedef {object} LogEntry
 * @property {number} number
 * @property {string} id Tells a tab whether its append has succeeded, after it has lost its connection.
 * @property {Uint8Array[]} records
 * @property {LogFacts} facts
 * @property {'compacted' | 'rewritten' | 'erased' | undefined} [start] Such an entry replaces all earlier ones.
 */

/**
 * @internal
 * @typedef {object} LogFacts
 * @property {string} store The id of the replica.
 * @property {string[]} keep
 * @property {boolean} hasSynced
 * @property {number} written The number of the latest change.
 * @property {number} [aheadMs] How far the clock of the device was ahead of its node.
 * @property {number} [transaction] The first change of the latest transaction.
 * @property {number} [sent] Another tab than their author may have sent the changes up to this one, so they are not folded.
 * @property {{ id: string, written: number }} [restored] The latest snapshot that a tab has stored after an eviction.
 * @property {string | undefined} [subject] The user at the identity provider.
 * @property {Record<string, string> | undefined} [owners] The owner of each handed-over project.
 * @property {string} [rules] The schemas. Without this fact, those of the earlier entry apply.
 * @property {Record<string, string>} [refusals] The writes that were refused at their call. It is inherited like `rules`.
 * @property {boolean} [afterSignOut] Whether the replica before this one was erased, and not evicted.
 * @property {import('./files.js').QueuedFile[] | undefined} [files] The queue of files, once the replica has stored a content.
 * @property {boolean} [isFenced] Whether the replica has stored a transaction or the edit of a text.
 * @property {(number | string)[]} [dismissed] The latest refused changes that have left the log.
 */

/**
 * A byte that is no record. Clients before 0.2.0 would damage files, transactions and texts, and close
 * with `outdated` when they read it. A new version of the database would have to wait for frozen tabs.
 */
const LOG_FENCE = 127;

/** @param {any} cause */
export function storageFailure(cause) {
  if (cause instanceof MeshworkError) return cause;
  // WebKit reports a full disk as an `UnknownError`.
  const isFull = cause?.name === 'QuotaExceededError' || /^Unable to store record/.test(cause?.message);
  const [code, message] = isFull ? ['storage_full', 'The storage of the browser is full: free some space, and write again.']
    : cause?.name === 'VersionError' ? ['outdated', 'A later release has opened the replica: reload the page.']
      : ['storage', `The storage of the browser has failed (${cause}): try again, or reload the page.`];
  return new MeshworkError(code, message, { cause });
}

/**
 * Commits a transaction, and returns the result of its first request once all have succeeded.
 * @param {IDBTransaction} transaction
 * @param {IDBRequest[]} requests
 */
export async function commitRequests(transaction, requests) {
  transaction.commit?.();
  const { type } = await new Promise(resolve => { transaction.oncomplete = transaction.onabort = resolve; });
  if (type === 'abort') {
    const failed = requests.find(request => request.readyState === 'done' && request.error);
    // WebKit gives a committed transaction no error. If no request has one, the disk has refused the commit.
    throw transaction.error ?? failed?.error ?? new DOMException('The commit has failed.', 'QuotaExceededError');
  }
  for (const request of requests) {
    // Chromium reads values above 64 KiB from files, possibly after their transaction has ended.
    if (request.readyState !== 'done') await new Promise(resolve => { request.onsuccess = request.onerror = resolve; });
    // After `commit()`, WebKit completes a transaction although a request has failed.
    if (request.error) throw request.error;
  }
  return requests[0]?.result;
}

export class Log {
  /** @type {Promise<IDBDatabase> | undefined} */
  #database;
  /** The id of the last entry that this tab has, or `undefined` before the first. */
  last = { number: 0, id: /** @type {string | undefined} */ (undefined) };
  /** Whether the connection is new, so that the database may be another one. */
  #isNew = true;
  /** @type {(error: unknown) => void} Fails the transaction in progress. */
  #interrupt = () => {};
  /** The size of the first entry, and the number and size of the others. */
  #sizes = { start: 0, count: 0, bytes: 0 };

  /**
   * @param {IDBFactory | undefined} factory Without one, the log stores nothing.
   * @param {string} name
   * @param {(error?: MeshworkError) => void} onLost
   */
  constructor(factory, name, onLost) {
    this.factory = factory;
    /** Whether the log stores anything. */
    this.isDurable = Boolean(factory);
    this.name = name;
    this.onLost = onLost;
  }

  /** Whether a snapshot would make the log much shorter. Its cost is a share of the appends before it. */
  get isLong() {
    const { start, count, bytes } = this.#sizes;
    return bytes + 2000 * count > start + 500_000;
  }

  /**
   * Notes that a snapshot would no longer have some bytes of the log.
   * @param {number} bytes
   */
  outdate(bytes) {
    this.#sizes.bytes += bytes;
  }

  /** @param {IDBFactory} factory */
  #connect(factory) {
    return this.#database ??= new Promise((resolve, reject) => {
      const request = factory.open(this.name, 1);
      request.onupgradeneeded = () => request.result.createObjectStore('log', { keyPath: 'number' });
      request.onerror = () => reject(request.error);
      request.onsuccess = () => {
        request.result.onclose = () => {
          // Chromium never ends a transaction that was committed when it closed the connection.
          this.#interrupt(new DOMException('The browser has closed the database.', 'AbortError'));
          this.onLost();
        };
        request.result.onversionchange = ({ newVersion }) => {
          request.result.close();
          this.onLost(newVersion ? storageFailure({ name: 'VersionError' }) : erased());
        };
        resolve(request.result);
      };
    });
  }

  close() {
    this.#database?.then(database => database.close(), () => {});
    [this.#database, this.#isNew] = [undefined, true];
  }

  /**
   * Runs a transaction, and returns the result of its first request.
   * @template T
   * @param {IDBTransactionDurability | undefined} durability `undefined` for reading.
   * @param {(store: IDBObjectStore) => [IDBRequest<T>, ...IDBRequest[]]} work
   * @returns {Promise<T | undefined>}
   */
  async #run(durability, work) {
    if (!this.factory) return undefined;
    try {
      const transaction = (await this.#connect(this.factory)).transaction('log', durability ? 'readwrite' : 'readonly', durability && { durability });
      return await new Promise((resolve, reject) => {
        this.#interrupt = reject;
        commitRequests(transaction, work(transaction.objectStore('log'))).then(resolve, reject);
      });
    } catch (error) {
      throw storageFailure(error);
    }
  }

  /**
   * Reads with several attempts, because no connection opens while the browser clears the storage.
   * @template T
   * @param {(store: IDBObjectStore) => IDBRequest<T>} work
   */
  async #ask(work) {
    for (let pauseMs = 1; ; pauseMs *= 4) {
      try {
        return await this.#run(undefined, store => [work(store)]);
      } catch (error) {
        this.close();
        if (pauseMs > 500) throw error;
        await new Promise(resolve => setTimeout(resolve, pauseMs));
      }
    }
  }

  /**
   * Returns the entries that this tab lacks, or `undefined` if the browser has cleared the database.
   * @param {{ all?: boolean }} [options]
   * @returns {Promise<LogEntry[] | undefined>}
   */
  async read({ all = false } = {}) {
    if (!this.isDurable) return [];
    /** @type {LogEntry[]} */
    let entries = await this.#ask(store => store.getAll(IDBKeyRange.lowerBound(all || this.#isNew ? 0 : this.last.number, true))) ?? [];
    const isWhole = all || this.#isNew;
    this.#isNew = false;
    if (isWhole && !entries.some(({ start }) => start)) {
      this.last = { number: entries.at(-1)?.number ?? 0, id: undefined };
      return undefined;
    }
    if (!all) entries = entries.slice(entries.findIndex(({ id }) => id === this.last.id) + 1);
    entries = entries.slice(Math.max(0, entries.map(({ start }) => Boolean(start)).lastIndexOf(true)));
    const isKnown = !isWhole && entries[0]?.start === 'compacted' && entries[0].number === this.last.number + 1;
    for (const entry of entries) {
      entry.records = entry.records.filter(part => part.length !== 1 || part[0] !== LOG_FENCE);
      this.count(entry);
    }
    return isKnown ? entries.slice(1) : entries;
  }

  /** @param {LogEntry} entry */
  count({ number, id, records, facts, start }) {
    const [bytes, sizes] = [[...records, ...Object.values(facts.refusals ?? {})].reduce((sum, part) => sum + part.length, 250 * (facts.files?.length ?? 0)), this.#sizes];
    this.last = { number, id };
    this.#sizes = start ? { start: bytes, count: 0, bytes: 0 } : { ...sizes, count: sizes.count + 1, bytes: sizes.bytes + bytes };
  }

  /**
   * Appends an entry. Returns `false` if the caller has to read first, and then to try again.
   * @param {Omit<LogEntry, 'number' | 'id'>} content
   * @param {IDBTransactionDurability} durability
   */
  async append(content, durability) {
    if (!this.isDurable) return true;
    if (this.#isNew) return false;
    const entry = { ...content, number: this.last.number + 1, id: randomId() };
    if (entry.facts.files || entry.facts.isFenced) entry.records = [Uint8Array.of(LOG_FENCE), ...entry.records];
    const next = IDBKeyRange.lowerBound(entry.number);
    try {
      const newer = await this.#run(durability, store => [store.getKey(next), store.add(entry)]);
      if (newer !== undefined) {
        // A snapshot had freed the number. Readers ignore the entries before it.
        if (newer !== entry.number) await this.#trim(entry.number).catch(() => {});
        return false;
      }
    } catch (error) {
      const { code, cause } = storageFailure(error);
      if (code === 'storage_full') throw error;
      const found = await this.#ask(store => store.get(next));
      if (found?.id !== entry.id) {
        if (found || this.#isNew || /** @type {any} */ (cause)?.name === 'ConstraintError') return false;
        this.close();
        throw error;
      }
    }
    this.count(entry);
    // The next snapshot makes up for a failure, but none follows a sign-out.
    if (entry.start) await this.#trim(entry.number - 1).catch(error => { if (entry.start === 'erased') throw error; });
    return true;
  }

  /**
   * Deletes the entries up to a number.
   * @param {number} last
   */
  async #trim(last) {
    await this.#run('strict', store => [store.delete(IDBKeyRange.upperBound(last))]);
  }

  /** Deletes the database, which needs no room. It waits for frozen tabs in the background. */
  delete() {
    this.close();
    return new Promise((resolve, reject) => Object.assign(this.factory?.deleteDatabase(this.name) ?? {}, {
      onsuccess: resolve,
      onblocked: resolve,
      onerror: (/** @type {any} */ { target }) => reject(storageFailure(target.error)),
    }));
  }
}

export const erased = () => new MeshworkError('signed_out', 'The replica was erased, as by a sign-out: open it again.');
