// The contents of the files of a replica, by name: in memory, in IndexedDB, or in a folder.

/** @import { MODULE_TOOLS } from './engine.js' */

/**
 * @internal
 * @typedef {{ name: string, size: number, usedAt: number }} BlobUse
 */

/** Longer contents stay on the disk while they are in use. */
const COPIED_BYTES_MAX = 32 << 20;

export class MemoryBlobs {
  /** @type {Map<string, BlobUse & { blob: Blob }>} */
  #all = new Map();

  /** @type {(name: string, blob: Blob) => Promise<void>} */
  async put(name, blob) {
    this.#all.set(name, { name, blob, size: blob.size, usedAt: Date.now() });
  }

  /** @type {(name: string) => Promise<Blob | undefined>} */
  async get(name) {
    const found = this.#all.get(name);
    return found && Object.assign(found, { usedAt: Date.now() }).blob;
  }

  /** @returns {Promise<BlobUse[]>} */
  async list() {
    return [...this.#all.values()];
  }

  /** @param {string[]} names */
  async delete(names) {
    for (const name of names) this.#all.delete(name);
  }
}

/** A database beside that of the log, which so keeps the version that older tabs can open. */
export class DatabaseBlobs {
  /**
   * @param {IDBFactory} factory
   * @param {string} name
   * @param {Pick<typeof MODULE_TOOLS, 'commitRequests' | 'storageFailure'>} tools
   */
  constructor(factory, name, tools) {
    this.factory = factory;
    this.name = name;
    this.tools = tools;
  }

  /**
   * Runs a transaction on a connection of its own, so that an eviction leaves no broken one.
   * @param {IDBTransactionDurability | undefined} durability `undefined` for reading.
   * @param {(blobs: IDBObjectStore, uses: IDBObjectStore) => IDBRequest[]} work
   * @returns {Promise<any>}
   */
  async #run(durability, work) {
    /** @type {IDBDatabase | undefined} */
    let database;
    try {
      const [opening, stores] = [this.factory.open(this.name, 1), ['blobs', 'uses']];
      opening.onupgradeneeded = () => stores.map(store => opening.result.createObjectStore(store, { keyPath: 'name' }));
      database = await new Promise((resolve, reject) => Object.assign(opening, { onsuccess: () => resolve(opening.result), onerror: () => reject(opening.error) }));
      const transaction = opening.result.transaction(stores, durability ? 'readwrite' : 'readonly', durability && { durability });
      return await new Promise((resolve, reject) => {
        transaction.db.onclose = () => reject(transaction.error);
        this.tools.commitRequests(transaction, work(transaction.objectStore('blobs'), transaction.objectStore('uses'))).then(resolve, reject);
      });
    } catch (error) {
      throw this.tools.storageFailure(error);
    } finally {
      database?.close();
    }
  }

  /** @type {MemoryBlobs['put']} */
  async put(name, blob) {
    // Both forms use one field, because older tabs pass it to `new File`, which takes either.
    const store = (/** @type {Blob | ArrayBuffer} */ content) =>
      this.#run('strict', (blobs, uses) => [blobs.put({ name, blob: content }), uses.put({ name, size: blob.size, usedAt: Date.now() })]);
    try {
      await store(blob).catch(async error => {
        if (error.code !== 'storage') throw error;
        // WebKit stores no Blob in a private window.
        await store(await blob.arrayBuffer());
      });
    } catch (error) {
      // One of the two requests may have taken effect.
      await this.delete([name]).catch(() => {});
      throw this.tools.storageFailure(error);
    }
  }

  /** @type {MemoryBlobs['get']} */
  async get(name) {
    for (let pauseMs = 10; ; pauseMs *= 4) {
      try {
        const found = await this.#run(undefined, blobs => [blobs.get(name)]);
        const blob = found && await readableBlob(found.blob);
        if (blob) await this.#run('relaxed', (_, uses) => [uses.put({ name, size: blob.size, usedAt: Date.now() })]).catch(() => {});
        return blob;
      } catch (error) {
        if (!['NotFoundError', 'NotReadableError'].includes(Object(error).name)) throw this.tools.storageFailure(error);
        if (pauseMs > 500) return undefined;
        await new Promise(resolve => setTimeout(resolve, pauseMs));
      }
    }
  }

  /** @type {MemoryBlobs['list']} */
  list() {
    return this.#run(undefined, (_, uses) => [uses.getAll()]);
  }

  /** @type {MemoryBlobs['delete']} */
  delete(names) {
    return this.#run('strict', (...stores) => stores.flatMap(store => names.map(name => store.delete(name))));
  }
}

/**
 * Copies a stored content, because the Blobs that WebKit returns are at times unreadable.
 * A long content is only checked.
 * @param {Blob | ArrayBuffer} stored
 */
async function readableBlob(stored) {
  if (!(stored instanceof Blob)) return new Blob([stored]);
  if (stored.size <= COPIED_BYTES_MAX) return new Blob([await stored.arrayBuffer()]);
  await stored.slice(-1).arrayBuffer();
  return stored;
}

/** Files beside the entries of a `FolderLog`. The time of a file is that of its last use. */
export class FolderBlobs {
  /** @param {import('./folder-log.js').FolderLog} log */
  constructor(log) {
    this.log = log;
  }

  /** @type {MemoryBlobs['put']} */
  put(name, blob) {
    return this.log.inFolder(async ({ open, rename, rm }, path, flush) => {
      const temporary = path(`${crypto.randomUUID()}.new`);
      try {
        const file = await open(temporary, 'wx', 0o600);
        await file.writeFile(blob.stream()).then(() => file.sync()).finally(() => file.close());
        await rename(temporary, path(`${name}.blob`));
        await flush();
      } finally {
        await rm(temporary, { force: true });
      }
    });
  }

  /** @type {MemoryBlobs['get']} */
  get(name) {
    return this.log.inFolder(async ({ readFile, utimes }, path) => {
      await utimes(path(`${name}.blob`), new Date(), new Date()).catch(() => {});
      const bytes = await readFile(path(`${name}.blob`)).catch((/** @type {any} */ error) => { if (error.code !== 'ENOENT') throw error; });
      return bytes && new Blob([bytes]);
    });
  }

  /** @type {MemoryBlobs['list']} */
  list() {
    return this.log.inFolder(async ({ readdir, stat }, path) => {
      const all = [];
      for (const name of await readdir(path(''))) {
        const found = name.endsWith('.blob') && await stat(path(name)).catch(() => {});
        if (found) all.push({ name: name.slice(0, -5), size: found.size, usedAt: found.mtimeMs });
      }
      return all;
    });
  }

  /** @type {MemoryBlobs['delete']} */
  delete(names) {
    return this.log.inFolder(async ({ rm }, path) => {
      for (const name of names) await rm(path(`${name}.blob`), { force: true });
    });
  }
}
