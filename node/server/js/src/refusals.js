// Keeps the input of writes that were refused before the core had them, for all tabs and later starts.

import { fromJson, randomId, textOf, toJson } from './data.js';
import { MeshworkError } from './errors.js';
import { LocalChange } from './local-changes.js';
/** @import { Engine } from './engine.js' */

/** Each refusal rewrites the list, so only the newest ones within these limits are stored. A notice counts the others. */
const KEPT_REFUSALS_MAX = 100, KEPT_CHARACTERS_MAX = 1_000_000;

const LIMITS = `only the newest ${KEPT_REFUSALS_MAX} refused writes survive a reload, up to ${KEPT_CHARACTERS_MAX} characters: retry or dismiss those in \`mesh.current.changes\`.`;
/** The beginning of the name of the notice. */
const NOTICE = 'dropped ';

export class KeptRefusals {
  /** @type {Record<string, string>} The JSON of each write, the oldest first. The log has them in each snapshot, and after each change. */
  stored = {};
  #published = this.stored;
  /** @type {WeakMap<LocalChange, string>} */
  #ids = new WeakMap();
  #hasWarned = false;

  /** @param {Engine} engine */
  constructor(engine) {
    this.engine = engine;
  }

  /**
   * Returns the fact for the log, unless it stays the same.
   * @param {[LocalChange, MeshworkError][]} refused
   * @param {LocalChange[]} handled Changes that are retried or dismissed.
   * @returns {{ refusals: Record<string, string>, dismissed: (number | string)[] } | undefined}
   */
  after(refused, handled, dismissed = this.engine.facts.dismissed ?? []) {
    const gone = handled.flatMap(change => this.#ids.get(change) ?? []);
    const added = refused.filter(([{ content }]) => content.ops || content.paths || content.chunk).map(([change, { code, message, answer }]) => {
      const [name, { key, id, content }] = [randomId(), change];
      this.#ids.set(change, name);
      return /** @type {const} */ ([name, toJson({ key, id, content, code, message, answer })]);
    });
    if (!gone.length && !added.length) return undefined;

    const all = [...Object.entries(this.stored).filter(([name]) => !gone.includes(name)), ...added];
    const writes = all.filter(([name]) => !name.startsWith(NOTICE));
    let room = KEPT_CHARACTERS_MAX;
    const newest = writes.slice(-KEPT_REFUSALS_MAX).reverse().filter(([, { length }]) => length <= KEPT_CHARACTERS_MAX && (room -= length) >= 0).reverse();

    const notices = all.filter(([name]) => name.startsWith(NOTICE));
    const dropped = writes.filter(write => !newest.includes(write));
    if (dropped.length && !this.#hasWarned) console.warn(`Meshwork: ${LIMITS}`);
    this.#hasWarned = dropped.length > 0;

    const kept = [...dropped.length ? [noticeOf(dropped, notices[0]?.[1])] : notices, ...newest];
    return { refusals: Object.fromEntries(kept), dismissed: [...dismissed, ...gone].slice(-256) };
  }

  /**
   * Returns the error for a change that a tab has retried or dismissed.
   * @param {LocalChange | undefined} change
   */
  withdrawal(change) {
    const isHandled = change && this.engine.facts.dismissed?.includes(this.#ids.get(change) ?? '');
    return isHandled ? new MeshworkError('withdrawn', 'The change was already retried or dismissed.') : undefined;
  }

  /** Brings the changes of this tab up to date with the log. */
  publish() {
    if (this.#published === this.stored) return;
    const { unstored, touched } = this.engine.changes;
    const known = new Set([...unstored].map(change => this.#ids.get(change)));
    for (const change of unstored) {
      const name = this.#ids.get(change) ?? '';
      const isOver = this.withdrawal(change) || (name.startsWith(NOTICE) && !this.stored[name]);
      if (isOver && unstored.delete(change)) touched.add(textOf(change.key));
    }
    for (const [name, json] of Object.entries(this.#published = this.stored)) {
      if (known.has(name)) continue;
      const { key, id, content, code, message, answer } = fromJson(json);
      const change = new LocalChange(this.engine, key, content, id);
      change.advance('refused', new MeshworkError(code, message, { answer }));
      this.#ids.set(change, name);
      unstored.add(change);
      touched.add(textOf(key));
    }
  }
}

/**
 * Returns a refused change without content, which tells the application of the writes that do not survive a reload.
 * @param {(readonly [string, string])[]} dropped
 * @param {string | undefined} earlier The notice that it replaces.
 * @returns {[string, string]}
 */
function noticeOf(dropped, earlier) {
  const { key, id, answer } = fromJson(earlier ?? dropped[0]?.[1] ?? '{}');
  const count = dropped.length + (earlier ? answer.count : 0);
  const message = `The input of ${count} refused writes is not stored, because ${LIMITS}`;
  return [NOTICE + randomId(), toJson({ key, id, content: { ops: [] }, code: 'refusals_dropped', message, answer: { count } })];
}
