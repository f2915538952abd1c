// The log of a replica in a folder, for Node.js. Processes share it as tabs share IndexedDB.
//
// Each entry is a file under its number. It is flushed under a temporary name, and then linked,
// which fails if another process has taken the number. A crash thus leaves neither a torn entry
// nor a lock. A file has a SHA-256 hash of the rest, one line of JSON, and the records.
//
// This module loads on demand, and so gets the rest of the client as `files.js` does.

/** @import { MODULE_TOOLS } from './engine.js' */
/** @import { MeshworkError } from './errors.js' */
/** @import { Log, LogEntry } from './log.js' */

/** The ids of earlier entries that each one repeats, so that they outlast a snapshot. */
const EARLIER_IDS = 32;
const HASH_BYTES = 32;
/** The age at which a temporary file counts as left over from a crash. */
const LEFT_OVER_MS = 3_600_000;

/** @param {any} error */
const ignoreMissing = error => { if (error.code !== 'ENOENT') throw error; };
/** @param {any} error */
const ignoreUnsupported = error => { if (!['EINVAL', 'ENOSYS', 'ENOTSUP', 'ENOTTY'].includes(error.code)) throw error; };

/**
 * @internal
 * @typedef {Log & { inFolder<T>(work: (system: any, path: (name: string) => string, flush: () => Promise<void>) => Promise<T>): Promise<T> }} FolderLog
 */

/** @type {(tools: typeof MODULE_TOOLS) => new (folder: string, name: string, onLost: Log['onLost']) => FolderLog} */
export const folderLogClass = ({ Log, MeshworkError, bytesOf, fromJson, importUnbundled, randomId, toJson }) => class extends Log {
  /** @type {any} The functions of `fs/promises`, `path` and `crypto`. */
  #system;
  #folder;
  /** @type {string[]} The ids of the latest entries. */
  #ids = [];

  /**
   * @param {string} folder
   * @param {string} name
   * @param {(error?: MeshworkError) => void} onLost
   */
  constructor(folder, name, onLost) {
    super(undefined, name, onLost);
    this.isDurable = true;
    this.#folder = folder;
  }

  async #open() {
    if (!this.#system) {
      const modules = ['fs/promises', 'path', 'crypto'].map(name => importUnbundled(`node:${name}`));
      this.#system = Object.assign({}, ...await Promise.all(modules).catch(cause => {
        throw new MeshworkError('client', 'The option `folder` needs Node.js: omit it in a browser.', { cause });
      }));
      this.#folder = this.#system.resolve(this.#folder, `replica-${this.#hash([this.name]).toString('hex', 0, 12)}`);
    }
    const { mkdir, dirname, toNamespacedPath } = this.#system;
    const created = await mkdir(this.#folder, { recursive: true, mode: 0o700 });
    for (let path = this.#folder; created && toNamespacedPath(path).startsWith(created); path = dirname(path)) await this.#flushFolder(dirname(path));
  }

  /** @param {(string | Uint8Array)[]} parts */
  #hash(parts) {
    return parts.reduce((hash, part) => hash.update(part), this.#system.createHash('sha256')).digest();
  }

  /** @param {string | number} name */
  #path(name) {
    return this.#system.join(this.#folder, String(name));
  }

  async #flushFolder(path = this.#folder) {
    // Windows, some shares and some external disks cannot flush a folder.
    const folder = this.#system.sep === '/' ? await this.#system.open(path) : undefined;
    await folder?.sync().catch(ignoreUnsupported).finally(() => folder.close());
  }

  /**
   * Lets the contents of files share the folder.
   * @type {FolderLog['inFolder']}
   */
  inFolder(work) {
    return this.#open().then(() => work(this.#system, name => this.#path(name), () => this.#flushFolder())).catch(error => { throw this.#failure(error); });
  }

  async #newest() {
    /** @type {string[]} */
    const names = await this.#system.readdir(this.#folder);
    return names.filter(name => /^\d+$/.test(name)).reduce((newest, name) => Math.max(newest, Number(name)), 0);
  }

  /**
   * Returns the entries after a number, from the latest snapshot among them on.
   * @param {number} after
   * @param {number} newest
   * @returns {Promise<(LogEntry & { earlier: string[] })[]>}
   */
  async #entries(after, newest) {
    const entries = /** @type {any[]} */ ([]);
    for (let number = newest; number > after && !entries.at(-1)?.start; number -= 1) {
      const file = await this.#system.readFile(this.#path(number)).catch(ignoreMissing);
      // A snapshot of another process has replaced the file.
      const latest = file ? newest : await this.#newest();
      if (latest !== newest) return this.#entries(after, latest);
      const content = file?.subarray(HASH_BYTES);
      if (!file || !this.#hash([content]).equals(file.subarray(0, HASH_BYTES))) {
        throw new MeshworkError('damaged', `${this.#path(number)} is damaged or missing: restore its folder, or move the folder away to sync anew without its unsent changes.`);
      }
      const end = content.indexOf('\n');
      entries.push({ ...fromJson(content.toString('utf8', 0, end)), number, records: [content.subarray(end + 1)] });
    }
    return entries.reverse();
  }

  /** Whether another entry has the number of the last one, because the folder was deleted and written anew. */
  async #isReplaced() {
    return await this.#isStored(this.last) === false;
  }

  /**
   * Returns whether the file of a number has an id, or `undefined` without such a file.
   * @param {Log['last']} entry
   * @returns {Promise<boolean | undefined>}
   */
  async #isStored({ number, id }) {
    const file = await this.#system.open(this.#path(number)).catch(ignoreMissing);
    // The id is the first field, so one read finds it.
    return (await file?.read().finally(() => file.close()))?.buffer.includes(id);
  }

  /**
   * Closes the replica, because another attempt could store the change twice.
   * @param {unknown} cause
   */
  #giveUp(cause) {
    const error = new MeshworkError('outcome_unknown', `The last change may be stored (${cause}): open the replica again.`, { cause });
    this.onLost(error);
    return error;
  }

  /** @param {any} cause */
  #failure(cause) {
    if (cause instanceof MeshworkError) return cause;
    return ['ENOSPC', 'EDQUOT'].includes(cause.code)
      ? new MeshworkError('storage_full', `The disk of ${this.#folder} is full: free some space, and write again.`, { cause })
      : new MeshworkError('storage', `The storage has failed (${cause.message}): \`folder\` must be writable, on a file system with hard links.`, { cause });
  }

  /** @param {LogEntry & { earlier: string[] }} entry */
  #note(entry) {
    this.count(entry);
    this.#ids = [...entry.earlier, entry.id].slice(-EARLIER_IDS);
  }

  /** @type {Log['read']} */
  async read({ all = false } = {}) {
    if (!this.isDurable) return [];
    try {
      await this.#open();
      const newest = await this.#newest();
      if (newest < this.last.number || await this.#isReplaced()) this.last = { number: 0, id: undefined };
      const [before, entries] = [this.last.id, await this.#entries(all ? 0 : this.last.number, newest)];
      for (const entry of entries) this.#note(entry);
      const isKnown = !all && entries[0]?.start === 'compacted' && entries[0].earlier.at(-1) === before;
      return this.last.number ? entries.slice(Number(isKnown)) : undefined;
    } catch (error) {
      throw this.#failure(error);
    }
  }

  /** @type {Log['append']} */
  async append({ records, ...content }) {
    if (!this.isDurable) return true;
    const head = { id: randomId(), ...content, number: this.last.number + 1, earlier: this.#ids };
    if (!await this.#link(head, [bytesOf(`${toJson(head)}\n`), ...records])) return false;
    try {
      await this.#flushFolder();
      // A snapshot may have freed the number. The later entries then do not follow this one.
      const [later] = await this.#entries(head.number, await this.#newest());
      if (later && later.number - head.number > EARLIER_IDS) throw new Error('other processes have overtaken this one');
      if (later && !later.earlier.includes(head.id)) return await this.#trim(head.number).then(() => false);
    } catch (cause) {
      throw this.#giveUp(cause);
    }
    this.#note({ ...head, records });
    if (head.start === 'erased') await this.#trim(head.number - 1, -Infinity);
    else if (head.start) await this.#trim(head.number - 1).catch(() => {});
    return true;
  }

  /**
   * Stores a file under the next number, unless another process has come first.
   * @param {Log['last']} entry
   * @param {Uint8Array[]} parts
   */
  async #link({ number, id }, parts) {
    const [{ open, link, rm }, temporary] = [this.#system, this.#path(`${randomId()}.new`)];
    try {
      const file = await open(temporary, 'wx', 0o600);
      await file.writeFile([this.#hash(parts), ...parts]).then(() => file.sync()).finally(() => file.close());
      if (await this.#newest() !== number - 1 || await this.#isReplaced()) return false;
      await link(temporary, this.#path(number)).catch(async (/** @type {unknown} */ error) => {
        // NFS can report an error for a link that it has made. If a snapshot has replaced the file, `append` decides.
        const mayBeLinked = await this.#isStored({ number, id }).then(async isStored => isStored ?? await this.#newest() > number)
          .catch(ignoreMissing).catch(cause => { throw this.#giveUp(cause); });
        if (!mayBeLinked) throw error;
      });
      return true;
    } catch (error) {
      if (['EEXIST', 'ENOENT'].includes(Object(error).code)) return false;
      throw this.#failure(error);
    } finally {
      await rm(temporary, { force: true }).catch(() => {});
    }
  }

  /**
   * Deletes the entries up to a number, and old temporary files.
   * @param {number} last
   */
  async #trim(last, ageMs = LEFT_OVER_MS) {
    const { readdir, rm, stat } = this.#system;
    for (const name of await readdir(this.#folder)) {
      const found = name.endsWith('.new') && await stat(this.#path(name)).catch(() => {});
      if (Number(name) <= last || (found && Date.now() - found.mtimeMs > ageMs)) await rm(this.#path(name), { force: true });
    }
  }

  async delete() {
    await this.#trim(Infinity, -Infinity);
    return true;
  }
};
