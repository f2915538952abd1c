// The changes that wait for a node.

import { Change } from './change.js';
import { bytesOf, claimsOf, entryOf, fromJson, precedes, randomId, senderOf, textOf, toJson, withQuery } from './data.js';
import { DOUBTFUL, MeshworkError, PASSING, UNKNOWN, asFailure, closed, isPassing, unreachable } from './errors.js';
import { LastSeen, effectOf } from './last-seen.js';
import { conflicts, isMade, nextParts, operationsOf, partsOf, remainderOf, sharesKey, targetsOf } from './order.js';
import { SILENCE_MS } from './transport.js';
import { inverse, readBefore, reverting } from './undo.js';
/** @import { ChangeRecord, ChangeRequest, ChangeState } from './change.js' */
/** @import { BatchPart } from './order.js' */
/** @import { Transport } from './transport.js' */
/** @import { ClientOptions, Entry } from './types.js' */

/** A node remembers an idempotency key for a day. The client stops an hour earlier. */
const RETRY_SAFE_MS = 23 * 3_600_000;
/** After this many failures at a reachable node, the changes of other keys overtake a change. */
const OVERTAKEN_AFTER = 3;
/** After this many failures at a reachable node, a proxy is taken to refuse a change, or to break it. */
const REFUSED_AFTER = 5, BROKEN_AFTER = 20;
/** A proxy may refuse a body of this length for its size. */
const LARGE_BODY = 65_536;
/** The characters that a stored change reserves, so that a full storage can still record its fate. */
const RESERVED = 192;
/** The slowest upload that needs no probe. A browser may have no free connection for one. */
const BYTES_PER_MS = 16;

/** The `order` of the newest change of all clients in this page. */
let latestOrder = 0;
/** Ends an attempt if its change was merged, or an older one was retried, while it was prepared. */
const OUT_OF_TURN = Symbol();

/** @type {(one: Change<any>, other: Change<any>) => number} */
const byOrder = (one, other) => one.record.order - other.record.order;
/** @param {ChangeRecord} record */
const isBegun = ({ sent, progress }) => Boolean(sent || progress?.round);

/**
 * Sends changes one at a time, those of a key in their order, and repeats each with its idempotency
 * key until it is answered. A change leaves the outbox only if it is saved, or by the application.
 */
export class Outbox {
  /** @type {Set<(change: Change<any>) => void>} */
  onSaved = new Set();
  /** @type {WeakSet<Change<any>>} */
  #restored = new WeakSet();
  /** @type {WeakMap<Change<any>, Change<any>>} Unsent puts, each with the newer put that replaces it. */
  #merged = new WeakMap();
  /** Whether a change was added since the outbox has looked for those of other tabs. */
  #hasGrown = false;
  /** @type {AbortController | undefined} Ends the pause after a change that others may overtake. */
  #idle;
  #isRunning = false;

  /**
   * @param {Transport} transport
   * @param {ClientOptions} options
   */
  constructor(transport, { storage, user = '', once = 'node' }) {
    this.transport = transport;
    this.storage = storage;
    this.prefix = `meshwork ${transport.url} ${encodeURIComponent(user)} `;
    this.once = once;
    this.isShared = Boolean(storage) && !user;
    this.seen = storage && new LastSeen(transport, storage, user);
    for (const record of this.#foreign().sort((a, b) => a.order - b.order)) this.#restore(record);
  }

  get changes() {
    return this.transport.state.current.changes;
  }

  /** @param {readonly Change<any>[]} changes */
  #show(changes = [...this.changes]) {
    this.transport.state.update({ changes, storageFull: changes.some(change => this.#lacks(change)) });
  }

  /**
   * Returns the keys that a client shows without its node: the last data, with the pending changes.
   * @param {Entry[]} known
   * @param {(name: string) => boolean} isWanted
   */
  withPending(known, isWanted) {
    const entries = new Map(known.map(entry => [textOf(entry.key), entry]));
    for (const { key, operations, state, superseded } of this.changes) {
      const entry = key !== undefined && state === 'pending' && !superseded && isWanted(textOf(key)) && effectOf(key, operations);
      if (entry) entries.set(textOf(key), entry);
    }
    return [...entries].sort(([one], [other]) => precedes(one, other) ? -1 : 1).map(([, entry]) => entryOf({ ...entry, stale: true }));
  }

  /** Returns the stored records that this client does not have. */
  #foreign() {
    const { storage, prefix } = this;
    const known = new Set(this.changes.map(({ id }) => prefix + id));
    // Each change is an item of its own, so that tabs do not overwrite the changes of other tabs.
    const names = Array.from({ length: storage?.length ?? 0 }, (_, at) => storage?.key(at) ?? '');
    return names.flatMap(name => name.startsWith(prefix) && !known.has(name) && this.#stored(name.slice(prefix.length)) || []);
  }

  /** @param {ChangeRecord} record */
  #restore(record) {
    const change = new Change(this, record);
    change.stored = true;
    this.#restored.add(change);
    latestOrder = Math.max(latestOrder, record.order);
    const { failure } = record;
    if (failure) {
      change.update({ state: failure.state, error: new MeshworkError(failure.code, failure.message, failure) });
      change.control.abort();
    }
    this.#enqueue(change);
  }

  /** Takes on the changes that other tabs have for the same keys, so that all tabs send them in one order. */
  #adopt() {
    this.#hasGrown = false;
    const foreign = new Set(this.#foreign());
    const own = this.changes.filter(({ state }) => state === 'pending').map(({ record }) => record);
    for (const record of own) {
      for (const other of foreign) {
        if (!sharesKey(record, other)) continue;
        foreign.delete(other);
        own.push(other);
        this.#restore(other);
      }
    }
  }

  /**
   * @param {Omit<ChangeRecord, 'id' | 'order'> & { order?: number | undefined }} wanted
   * @returns {Change<any>}
   */
  add(wanted) {
    if (this.transport.closing.signal.aborted) throw closed();
    latestOrder = Math.max(latestOrder + 1, Date.now() * 1000);
    const deadline = wanted.patienceMs === undefined ? undefined : Date.now() + wanted.patienceMs;
    const progress = partsOf(wanted.request) && { round: 0, answers: [] };
    const change = new Change(this, { ...wanted, id: randomId(), order: wanted.order ?? latestOrder, deadline, progress });
    this.#hasGrown = true;
    if (this.isShared && wanted.author === undefined) this.#noteAuthor(change);
    this.#admit(change);
    this.#enqueue(change);
    return change;
  }

  /**
   * Ties a change to the signed-in user, because the next user of the storage must not send it.
   * Until the present token is known, the user of the last one counts.
   * @param {Change<any>} change
   */
  async #noteAuthor(change) {
    const { transport } = this;
    const last = change.record.author = transport.subject;
    await transport.currentToken().catch(() => {});
    if (transport.subject === last) return;

    change.record.author = transport.subject;
    if (change.stored) this.#store(change);
  }

  /**
   * @param {Change<any>} change
   * @param {{ overwrite: boolean }} options
   */
  retry(change, { overwrite }) {
    const { record } = change;
    // Newer changes leave no trace in a record that another tab has removed.
    const stored = change.stored ? this.#stored(change.id) : record;
    const place = overwrite ? { order: undefined, superseded: undefined, seen: undefined } : { superseded: !stored || stored.superseded || record.superseded };
    const request = record.undoes ? undefined : record.request;
    const again = this.add({ ...record, ...place, request, before: undefined, sent: undefined, failure: undefined });
    this.remove(change, again);
    return again;
  }

  /** @param {Change<any>} change */
  #enqueue(change) {
    const left = (change.record.deadline ?? Infinity) - Date.now();
    if (left < 2 ** 31 && change.state === 'pending') {
      const timer = setTimeout(() => this.#giveUp(change), Math.max(left, 0));
      change.control.signal.addEventListener('abort', () => clearTimeout(timer));
    }
    const changes = [...this.changes, change];
    this.#show(byOrder(changes.at(-2) ?? change, change) > 0 ? changes.sort(byOrder) : changes);
    this.#idle?.abort();
    queueMicrotask(() => this.#run());
  }

  /** @param {Change<any>} change */
  #giveUp(change) {
    const stored = change.stored ? this.#stored(change.id) : change.record;
    this.#settle(change, !stored || stored.sent || change.record.sent ? 'unknown' : 'refused', change.error ?? unreachable());
  }

  /**
   * @param {Change<any>} change
   * @param {Change<any>} [heir] The first change to receive the freed room in the storage.
   */
  remove(change, heir) {
    const hadRoom = change.stored;
    this.#unstore(change);
    if (!this.changes.includes(change)) return;
    const rest = this.changes.filter(other => other !== change);
    if (heir && this.#lacks(heir)) this.#store(heir);
    if (hadRoom) rest.filter(other => this.#lacks(other)).every(other => this.#admit(other));
    this.#show(rest);
  }

  /** @param {Change<any>} change */
  #unstore(change) {
    try {
      this.storage?.removeItem(this.prefix + change.id);
    } catch {
      // The next client sends the change again, and receives the first answer.
    }
    change.stored = false;
  }

  /**
   * Whether the storage should have a change, and has not.
   * @param {Change<any>} change
   */
  #lacks(change) {
    return Boolean(this.storage) && !change.stored && !this.#merged.has(change);
  }

  /**
   * Stores a change for the first time, and returns whether it fits. In a full storage, successive
   * unsent puts of a key merge into the newest.
   * @param {Change<any>} change
   */
  #admit(change) {
    this.#store(change);
    if (!this.#lacks(change)) return true;
    /** @type {Map<string, Change<any> | undefined>} */
    const newest = new Map();
    const evicted = [];
    for (const other of [...new Set([...this.changes, change])].sort(byOrder).reverse()) {
      if (other.state !== 'pending') continue;
      const isPut = other.key !== undefined && other.request?.method === 'PUT' && !other.superseded;
      for (const key of targetsOf(other.record).keys()) {
        const newer = newest.get(key);
        if (isPut && newer && newer.request?.path === other.request?.path && this.isUnsent(other)) {
          if (newer === change) evicted.push({ other, wasStored: other.stored, into: this.#merged.get(other) });
          this.#merged.set(other, newer);
          this.#unstore(other);
        } else {
          newest.set(key, isPut && (other.stored || other === change) ? other : undefined);
        }
      }
    }
    this.#store(change);
    if (!this.#lacks(change)) return true;
    for (const { other, wasStored, into } of evicted) {
      if (into) this.#merged.set(other, into);
      else this.#merged.delete(other);
      if (wasStored) this.#store(other);
    }
    return false;
  }

  /**
   * Writes the record of a change. If the storage refuses it, the earlier record stays.
   * @param {Change<any>} change
   */
  #store(change) {
    if (!this.storage) return;
    const { record } = change;
    if (change.stored) {
      const stored = this.#stored(change.id);
      // Another tab has handled the change, or has come further with it.
      if (!stored || (stored.failure && !record.failure)) return;
      record.superseded ||= stored.superseded;
    }
    const { key, request, undoes, sent, failure } = record;
    const whole = { ...record, ...key && request?.body !== undefined && !undoes && { ops: undefined } };
    const brief = { ...whole, before: undefined, merged: undefined, failure: failure && { ...failure, message: failure.code } };
    const reserve = ' '.repeat(failure ? (record.superseded ? 0 : 20) : RESERVED - (sent ? 50 : 0));
    for (const [form, padding] of [[whole, reserve], [brief, reserve], ...change.stored ? [[brief, '']] : []]) {
      try {
        this.storage.setItem(this.prefix + change.id, toJson(form) + padding);
        change.stored = Boolean(this.storage.getItem(this.prefix + change.id));
        return;
      } catch {
        // The storage is full. Without the last data, or in a shorter form, the change may fit.
        if (this.seen?.giveWay()) return void this.#store(change);
      }
    }
  }

  /**
   * @param {string} id
   * @returns {ChangeRecord | undefined}
   */
  #stored(id) {
    const text = this.storage?.getItem(this.prefix + id);
    if (typeof text !== 'string') return undefined;
    try {
      const record = fromJson(text);
      const { key, order, request, undoes } = record;
      if (key && request?.body !== undefined && request.method !== 'PATCH' && request.path.startsWith('keys/')) {
        record.ops ??= request.method === 'PUT' ? [{ op: 'put', value: request.body }] : operationsOf(request.body);
      }
      if (record.id === id && Number.isFinite(order) && (request?.path || undoes) && targetsOf(record)) return record;
    } catch {
      // The item is damaged, or from a later release. It stays until the application dismisses it.
    }
    const message = `The item "${this.prefix}${id}" of the storage is not a change that this client can read.`;
    return { id, order: 0, failure: { state: 'unknown', code: 'unreadable', message, status: 0 } };
  }

  /**
   * Whether no attempt can have reached the node, not even that of another tab.
   * @param {Change<any>} change
   */
  isUnsent(change) {
    const record = change.stored ? this.#stored(change.id) : change.record;
    return change.state === 'pending' && record !== undefined && !isBegun(record) && !isBegun(change.record);
  }

  /** @param {Change<any>} change */
  undo(change) {
    const { id, key, ops = [], before, patienceMs } = change.record;
    if (this.isUnsent(change)) {
      this.#unmerge(change);
      this.#settle(change, 'withdrawn', new MeshworkError('withdrawn', 'The change was undone before it was sent.'));
      const done = new Change(this, { id: randomId(), order: 0, key });
      done.update({ state: 'saved', answer: {} });
      done.control.abort();
      return done;
    }
    if (!change.canUndo || !before) throw new MeshworkError('no_undo', 'This change cannot be undone.');
    return this.add({ key, ops: inverse(ops, before), undoes: { id, ops, before }, patienceMs });
  }

  /**
   * @param {Change<any>} change
   * @param {ChangeState} state
   * @param {MeshworkError} [error]
   * @param {unknown} [answer]
   */
  #settle(change, state, error, answer) {
    if (change.control.signal.aborted) return;
    if (state === 'saved' || state === 'withdrawn') {
      for (const older of this.changes) if (this.#merged.get(older) === change) this.#settle(older, state, error, answer);
    }
    // Live keys and the storage learn of the result before the listeners of the change do.
    change.current = { state, error, answer };
    change.control.abort();
    if (state === 'saved' || change.record.progress?.round) this.seen?.learnOwn(change.record);
    if (state === 'saved') for (const listener of this.onSaved) listener(change);
    const { record } = change;
    if (state === 'saved' || state === 'unknown' || record.progress?.round) this.#supersede(record);
    if (error && state !== 'withdrawn') {
      this.#unmerge(change);
      const failure = { state, code: error.code, message: error.message, status: error.status };
      Object.assign(record, remainderOf(record), { failure, before: undefined });
      if (error.code !== 'unreadable') this.#store(change);
      for (const undo of this.changes.filter(other => other.record.undoes?.id === change.id)) {
        this.#settle(undo, 'refused', new MeshworkError('no_undo', `The change to undo is ${state}.`));
      }
      this.#show();
    } else {
      this.remove(change);
    }
    change.update({});
  }

  /**
   * Lets the puts that were merged into a change be sent on their own.
   * @param {Change<any>} change
   */
  #unmerge(change) {
    for (const other of this.changes) if (this.#merged.get(other) === change) this.#merged.delete(other);
  }

  /**
   * Marks the older changes that would overwrite a change that may have been made.
   * @param {ChangeRecord} record
   */
  #supersede(record) {
    for (const older of this.changes) {
      if (older.record.order >= record.order) break;
      if (older.superseded || !conflicts(older.record, record)) continue;
      older.record.superseded = true;
      if (older.stored) this.#store(older);
    }
  }

  /** Ends the wait for pending changes. The storage keeps them for the next client. */
  close() {
    for (const change of this.changes.filter(({ state }) => state === 'pending')) {
      change.update({ error: closed() });
      change.control.abort();
    }
  }

  async #run() {
    if (this.#isRunning) return;
    this.#isRunning = true;
    try {
      for (let change; !this.transport.closing.signal.aborted && (change = this.#next());) await this.#deliver(change);
    } finally {
      this.#isRunning = false;
    }
  }

  /**
   * Returns the oldest pending change. Changes that keep failing come last and take turns, but
   * stay ahead of the newer changes of their keys.
   */
  #next() {
    const waiting = new Set();
    let failing;
    for (const change of this.changes) {
      if (change.control.signal.aborted || this.#merged.has(change)) continue;
      const keys = [...targetsOf(change.record).keys()];
      if (!keys.some(key => waiting.has(key))) {
        if (change.attempts.failedAlone < OVERTAKEN_AFTER) return change;
        if (!failing || change.attempts.lastAt < failing.attempts.lastAt) failing = change;
      }
      for (const key of keys) waiting.add(key);
    }
    return failing;
  }

  /**
   * Makes one attempt, and pauses after a passing failure.
   * @param {Change<any>} change
   */
  async #deliver(change) {
    const { transport } = this;
    const { record, attempts, control: { signal } } = change;
    if ((record.deadline ?? Infinity) <= Date.now()) return this.#giveUp(change);
    const attempt = { wasInDoubt: Boolean(record.sent), isSent: false };
    let isReachable = false;
    try {
      // A browser cannot tell a refused connection from a lost answer. So a read finds out whether the
      // node is back, and a change that waits through an outage is certainly unsent.
      if (attempts.failed || transport.state.current.connection !== 'online') await transport.json('GET', 'token', { signal });
      isReachable = true;
      await this.#attempt(change, attempt);
    } catch (thrown) {
      if (signal.aborted || thrown === OUT_OF_TURN) return;
      const error = asFailure(thrown);
      if (error.code === 'answer_not_kept') {
        // The lost answer of a batch may have refused some parts.
        return partsOf(record.request) ? this.#settle(change, 'unknown', error) : this.#settle(change, 'saved', undefined, {});
      }
      if (needsPlainRetry(record, error)) {
        // The next round has another idempotency key.
        change.mergeWith = undefined;
        Object.assign(record, { merged: undefined, seen: undefined, sent: undefined, progress: { round: 1, answers: [] } });
        return this.#store(change);
      }
      const isInDoubt = isDoubtful(error, attempt);
      if (!isInDoubt) record.sent = undefined;
      const failsAlone = isReachable && error.status !== 401 && (error.code === 'unreachable' || !PASSING.has(error.code));
      Object.assign(attempts, { failed: attempts.failed + 1, failedAlone: failsAlone ? attempts.failedAlone + 1 : 0, lastAt: performance.now() });
      const passes = isPassing(error) || (error.status === 401 && transport.renewsToken);
      const final = passes ? this.#undeliverable(change, error) : error;
      if (final) return this.#settle(change, isInDoubt ? 'unknown' : 'refused', final);
      if (attempt.isSent) this.#store(change);
      change.update({ error });
      this.#idle = attempts.failedAlone < OVERTAKEN_AFTER ? undefined : new AbortController();
      if (this.#idle && !this.#next()?.attempts.failed) return;
      await transport.pause(attempts.failed - 1, error, this.#idle?.signal ?? signal);
    }
  }

  /**
   * Returns the final error of a change that a proxy keeps from a reachable node.
   * @param {Change<any>} change
   * @param {MeshworkError} error
   */
  #undeliverable({ record, attempts: { failedAlone } }, error) {
    const { code, status } = error;
    if (!['unreachable', 'http'].includes(code) || failedAlone < REFUSED_AFTER) return undefined;
    if (code === 'http' && status < 500 && ![408, 429].includes(status)) return error;
    // A page of another origin does not see the status with which a proxy refuses a large body.
    const isTooLarge = status === 0 && bytesOf(record.request?.body ?? '').length > LARGE_BODY;
    const isInTheWay = failedAlone >= BROKEN_AFTER
      && this.changes.some(other => other.state === 'pending' && other.record !== record && sharesKey(record, other.record));
    const message = 'The node answers other requests, but not this change. A proxy may limit the size of requests.';
    return isTooLarge || isInTheWay ? new MeshworkError('undeliverable', message, { status, cause: error }) : undefined;
  }

  /**
   * Learns how far other tabs have come with a change, and settles it if it must not be sent.
   * @param {Change<any>} change
   */
  async #catchUp(change) {
    const { record, control: { signal } } = change;
    const stored = this.#stored(change.id);
    if (stored?.failure) {
      const { failure } = Object.assign(record, { progress: undefined }, stored);
      if (failure) this.#settle(change, failure.state, new MeshworkError(failure.code, failure.message, failure));
    } else if (stored) {
      const lead = (stored.progress?.round ?? 0) - (record.progress?.round ?? 0);
      if (lead > 0 || (lead === 0 && stored.sent && !record.sent)) Object.assign(record, { sent: undefined, before: undefined, merged: undefined, seen: undefined }, stored);
      record.superseded ||= stored.superseded;
    } else if (this.#restored.has(change)) {
      this.#settle(change, 'withdrawn', new MeshworkError('withdrawn', 'Another tab has handled the change.'));
    } else {
      // The caller awaits the answer, but only a replay is safe, because newer changes may have
      // followed. A request without a body changes nothing, and shows whether the node would replay.
      const headers = this.#identity(record);
      const error = await this.transport.json('POST', 'changes', { headers, signal }).catch(asFailure);
      if (isPassing(error) || error.status === 401) throw error;
      if (!record.sent) record.before = undefined;
      if (error.code === 'idempotency_key_reused') return;
      [record.superseded, change.stored] = [true, false];
      this.#settle(change, 'unknown', new MeshworkError('outcome_unknown', 'The change has left the storage, so another tab may have handled it.'));
    }
  }

  /** @param {ChangeRecord} record */
  #identity({ id, progress }) {
    return { 'Idempotency-Key': progress?.round ? `${id}-${progress.round}` : id, 'Meshwork-Once': this.once };
  }

  /**
   * @param {Change<any>} change
   * @param {{ wasInDoubt: boolean, isSent: boolean }} attempt
   */
  async #attempt(change, attempt) {
    const { transport } = this;
    const { record, control: { signal } } = change;
    // Another tab may have retried a failed change of the key.
    if (this.#hasGrown || this.changes.some(other => other.record.failure && sharesKey(record, other.record))) this.#adopt();
    if (this.#next() !== change) return;
    if (record.undoes) record.request ??= await reverting(transport, record, record.undoes, signal);
    if (record.undoable && !record.sent) record.before = await readBefore(transport, record.key ?? '', signal);
    if (!record.sent) record.merged = change.mergeWith && toJson(change.mergeWith(await readBefore(transport, record.key ?? '', signal)));
    if (change.stored) await this.#catchUp(change);
    if (signal.aborted) return;
    attempt.wasInDoubt = Boolean(record.sent);
    const isReplay = change.stored && !this.#stored(change.id);
    if (!isReplay && !isBegun(record)) {
      record.superseded ||= this.changes.some(({ record: other }) => other.order > record.order && isBegun(other) && conflicts(record, other));
    }
    if (record.superseded) throw new MeshworkError('superseded', 'A newer change of the same data was sent, which this one would overwrite.');
    if (!record.request) return this.#settle(change, 'saved', undefined, {});
    // The program may know a newer value from a query, so a prompt deletion must not spare it.
    const isPrompt = !record.sent && !change.attempts.failed && record.order / 1000 >= Math.max(transport.steadySince, Date.now() - SILENCE_MS);
    if (isPrompt && record.request.method === 'DELETE') record.seen = undefined;
    const parts = partsOf(record.request);
    if (!parts) return this.#settle(change, 'saved', undefined, await this.#send(change, record.request, attempt));

    // A batch that was sent without `progress` was sent whole, and its retry must have the same body.
    if (!record.sent) record.progress ??= { round: 0, answers: [] };
    const places = record.progress ? nextParts(parts, record.progress.answers) : [...parts.keys()];
    const body = places.length === parts.length ? record.request.body : toJson({ changes: places.map(at => parts[at]) });
    const { answers } = await this.#send(change, { ...record.request, body }, attempt);
    if (answers?.length !== places.length) throw unreachable();
    [record.sent, attempt.wasInDoubt, attempt.isSent] = [undefined, false, false];
    this.#advance(change, parts, new Map(places.map((at, n) => [at, answers[n]])));
  }

  /**
   * Records the answers to some parts of a batch. Settles the batch, unless it has more to send.
   * @param {Change<any>} change
   * @param {BatchPart[]} parts
   * @param {Map<number, any>} fresh
   */
  #advance(change, parts, fresh) {
    const { record } = change;
    const answers = parts.map((_, at) => fresh.get(at) ?? record.progress?.answers[at] ?? null);
    record.progress = { round: (record.progress?.round ?? 0) + 1, answers };
    if (answers.every(isMade)) return this.#settle(change, 'saved', undefined, { answers });
    const errors = answers.flatMap(answer => answer?.error ?? []);
    const doubt = errors.find(({ code }) => DOUBTFUL.has(code));
    const final = doubt ?? errors.find(error => !isPassing(error)) ?? (remainderOf(record)?.superseded && errors[0]);
    if (final) {
      const error = { code: 'withheld', message: 'This part was not sent, because another part of the batch has failed.' };
      const answer = { answers: parts.map(({ key }, at) => answers[at] ?? { key, error }) };
      return this.#settle(change, doubt ? 'unknown' : 'refused', new MeshworkError(final.code, final.message, { answer }), answer);
    }
    this.#store(change);
    if (errors[0]) throw new MeshworkError(errors[0].code, errors[0].message);
  }

  /**
   * @param {Change<any>} change
   * @param {ChangeRequest} request
   * @param {{ wasInDoubt: boolean, isSent: boolean }} attempt
   */
  #send(change, { method, path, body, type, timeoutMs = 5000 }, attempt) {
    const { transport } = this;
    const { record, control: { signal } } = change;
    const bytes = body === undefined ? undefined : /** @type {Uint8Array<ArrayBuffer>} */ (bytesOf(record.merged ?? body));
    return transport.json(method, withQuery(path, { seen: record.seen }), {
      ...bytes && { body: bytes },
      headers: { ...this.#identity(record), ...type && { 'Content-Type': type } },
      signal,
      silenceMs: SILENCE_MS + timeoutMs + (bytes?.length ?? 0) / BYTES_PER_MS,
      // The `timeoutMs` of the node begins after the upload.
      probes: true,
      sending: token => {
        if (!attempt.isSent && this.#next() !== change) throw OUT_OF_TURN;
        const now = { at: Date.now(), by: senderOf(token) };
        const first = attempt.wasInDoubt && record.sent || now;
        if (first.by !== now.by || now.at - first.at > RETRY_SAFE_MS) {
          const why = first.by === now.by ? 'a day ago' : 'with another token';
          throw new MeshworkError('outcome_unknown', `The change was sent ${why}, so the node would not recognize a retry.`);
        }
        if (record.author !== undefined && record.author !== claimsOf(token)?.sub?.toString()) {
          throw new MeshworkError('other_user', 'Another user has made this change, and can retry it after signing in.');
        }
        attempt.isSent = true;
        record.sent = first;
        this.#store(change);
      },
    });
  }
}

/**
 * Whether a refused change may succeed without `seen` and `merged`, which earlier releases lack.
 * @param {ChangeRecord} record
 * @param {MeshworkError} error
 */
function needsPlainRetry({ seen, merged, ops, progress }, { code }) {
  // Another tab, or a full storage, can give the retry of a merge another body. Merges are idempotent.
  if (code === 'idempotency_key_reused') return !progress && ops?.every(({ op }) => op === 'merge');
  return merged ? ['bad_json', 'too_large'].includes(code) : code === 'bad_query' && seen;
}

/**
 * Whether a change may have been made, after an attempt has failed.
 * @param {MeshworkError} error
 * @param {{ wasInDoubt: boolean, isSent: boolean }} attempt
 */
function isDoubtful({ code, status, cause }, { wasInDoubt, isSent }) {
  if (!isSent) return wasInDoubt;
  // Node.js reports a connection that was never opened.
  if (/** @type {any} */ (cause)?.cause?.code === 'ECONNREFUSED') return wasInDoubt;
  if (['unreachable', ...UNKNOWN, 'under_way', 'stopping', 'stopped'].includes(code)) return true;
  if (status >= 500 && ![503, 507, 511].includes(status)) return true;
  // The node gives these answers before it looks for an earlier attempt.
  return wasInDoubt && (PASSING.has(code) || ['record_unreachable', 'token', 'not_granted', 'origin', 'http'].includes(code));
}
