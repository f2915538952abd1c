// A text in a replica. An editor in its own WebAssembly instance reads and writes its chunks.

import { Core, UTF8, compileEditor, randomBytes } from './core.js';
import { bytesOf, dataOf, textOf } from './data.js';
import { MeshworkError, asFailure } from './errors.js';
import { LocalChange } from './local-changes.js';
import { narrowLength, spliceBetween, splitsPair, wellFormed, widePosition } from './splices.js';
import { Store, deferred } from './store.js';
import { TextField } from './text-field.js';
/** @import { Listed } from './core.js' */
/** @import { Engine } from './engine.js' */
/** @import { Data } from './types.js' */

/** The estimated bytes after which a commit ends. With one more piece, it fits into a change. */
const COMMIT_BYTES = 100_000;
/** The code units that one piece of a splice inserts or removes, and the most bytes for each. */
const [PIECE_UNITS, UNIT_BYTES] = [8_000, 12];
/** The bytes of a text, which leave room for its metadata within the limit of a key. */
const TEXT_BYTES_MAX = 30 << 20;

/** A text that merges by character. Positions count UTF-16 code units, as those of strings do. */
export class SharedText {
  #engine;
  /** @type {Core | undefined} */
  #editor;
  #store = new Store({});
  #text = '';
  /** @type {Set<TextField>} */
  #fields = new Set();
  /** @type {(() => void)[]} The edits that wait for the editor to load. */
  #early = [];
  /** The estimated size of the edits since the last commit. */
  #openBytes = 0;
  /** @type {Uint8Array[]} The commits that no change has taken. */
  #commits = [];
  /** @type {LocalChange | undefined} The change that waits for its turn, and then takes all edits. */
  #waiting;
  /** Resolves once the replica has the writes of this key from before the text was opened. */
  #turn = deferred();
  /** @type {Map<LocalChange, Uint8Array>} The commits that are being stored. */
  #storing = new Map();
  /** Whether the editor has to read the whole document again. */
  #isSpoiled = true;
  /** @type {MeshworkError | undefined} The reason why the text can be neither read nor edited. */
  error;
  /** @type {string | undefined} */
  #takenBack;

  /**
   * @internal
   * @param {Engine} engine
   * @param {Data} key
   */
  constructor(engine, key) {
    this.#engine = engine;
    this.key = key;
    /** @internal */
    this.prefix = UTF8.decode(bytesOf(key));
    /** @internal */
    this.needsListing = true;
    engine.lists.add(this);
    /** Resolves once `current` has the text of this replica. */
    this.ready = this.#load();
    this.ready.catch(error => {
      this.error = asFailure(error);
      if (!this.#editor) engine.lists.delete(this);
      this.#show(this.#selections());
    });
  }

  async #load() {
    this.#engine.step(() => {}).then(this.#turn.resolve, this.#turn.resolve);
    const { exports } = await WebAssembly.instantiate(await compileEditor());
    await this.#turn.promise;
    this.#editor = new Core(exports);
    try {
      this.announce();
      if (this.error) throw this.error;
      for (const edit of this.#early) edit();
    } finally {
      if (this.#early.splice(0).length) this.#store.update({});
    }
  }

  /** The text before the latest refusal or deletion took edits back. */
  get takenBack() {
    return this.#engine.isHidden ? undefined : this.#takenBack;
  }

  set takenBack(text) {
    this.#takenBack = text;
  }

  /** The text, which is empty until it is `ready`. */
  get current() {
    return this.#engine.isHidden ? '' : this.#text;
  }

  /**
   * Calls the listener now and after each change. Returns a function that ends the subscription.
   * @type {(listener: (text: string) => void) => () => void}
   */
  subscribe = listener => this.#store.subscribe(() => listener(this.current));

  /**
   * Removes some characters at a position, and inserts others. Edits in quick succession share a change.
   * @param {number} at
   * @param {number} remove
   * @param {string} [insert]
   * @returns {LocalChange}
   */
  splice(at, remove, insert = '') {
    if (![at, remove].every(number => Number.isInteger(number) && number >= 0)) throw new RangeError('`splice` takes a position and a length that are not negative.');
    return this.#edit(insert, inserted => [at, remove, inserted]);
  }

  /**
   * Replaces the part of the text from its first to its last difference.
   * @param {string} text
   * @returns {LocalChange}
   */
  set(text) {
    return this.#edit(text, whole => spliceBetween(this.#text, whole));
  }

  /**
   * Shows the text in a `textarea`, and writes its input. Returns a function that ends the binding.
   * @type {(element: HTMLTextAreaElement) => () => void}
   */
  bind = element => {
    const field = new TextField(this, element);
    this.#fields.add(field);
    field.show([0, 0], { isEditable: Boolean(this.#editor) && !this.error });
    // The engine no longer calls a closed text.
    const unsubscribe = this.#engine.state.subscribe(() => this.#engine.isHidden && this.announce());
    return () => {
      unsubscribe();
      this.#fields.delete(field);
      field.close();
      this.announce();
    };
  };

  /** Frees the memory of the text. Its edits are still stored. */
  close() {
    const end = () => {
      this.error ??= new MeshworkError('closed', 'The text is closed: call `text(key)` again.');
      this.#show(this.#selections());
    };
    this.#engine.lists.delete(this);
    this.ready.then(end, end);
  }

  /**
   * @param {string} text
   * @param {(text: string) => [number, number, string]} spliceOf
   */
  #edit(text, spliceOf) {
    if (typeof text !== 'string') throw new TypeError('A text is a string.');
    if (this.error) throw this.error;
    if (3 * (this.#text.length + text.length) > TEXT_BYTES_MAX) checkLength(this.#text, spliceOf(text));
    const edit = () => this.#splice(...spliceOf(wellFormed(text)));
    const change = this.#waiting ??= this.#queue();
    if (this.#editor) edit();
    else this.#early.push(edit);
    return change;
  }

  /** @type {(at: number, remove: number, insert: string) => void} */
  #splice(at, remove, insert) {
    const [before, selections] = [this.#text, this.#selections()];
    // An edit inside a surrogate pair applies to the whole character.
    const [start, end] = [Math.min(at - Number(splitsPair(before, at)), before.length), at + remove + Number(remove > 0 && splitsPair(before, at + remove))];
    const removed = remove ? before.slice(start, end) : '';
    let position = narrowLength(before.slice(0, start));
    // Insertions come first, so that an interruption loses no text.
    for (let rest = insert; rest;) {
      const piece = rest.slice(0, PIECE_UNITS - Number(splitsPair(rest, PIECE_UNITS)));
      this.#splicePiece(position, 0, piece);
      [position, rest] = [position + narrowLength(piece), rest.slice(piece.length)];
    }
    for (let left = narrowLength(removed); left > 0; left -= PIECE_UNITS) this.#splicePiece(position, Math.min(left, PIECE_UNITS), '');
    if (!removed && !insert) return;
    this.#text = before.slice(0, start) + insert + before.slice(start + removed.length);
    this.#show(selections.map(caret => caret <= start ? caret : Math.max(caret - removed.length, start) + insert.length));
  }

  /** @type {(at: number, remove: number, insert: string) => void} */
  #splicePiece(at, remove, insert) {
    if (this.#openBytes >= COMMIT_BYTES) this.#commit();
    this.#editor?.call('splice', { at, remove }, [bytesOf(insert)]);
    this.#openBytes += UNIT_BYTES * (1 + remove + insert.length);
  }

  #commit() {
    if (this.#openBytes && this.#editor) this.#commits.push(this.#editor.call('commit').bytes);
    this.#openBytes = 0;
  }

  /** Queues a change for the edits until its turn. It takes their last commit, after other changes have stored the rest. */
  #queue() {
    const last = new LocalChange(this.#engine, this.key, {});
    /** @type {LocalChange[]} */
    const parts = [];
    let count = 0;
    const fill = async () => {
      if (!parts.length) count = await this.#endEdits();
      const commit = count && this.#commits.shift();
      if (!commit) return undefined;
      const change = parts.length + 1 < count ? new LocalChange(this.#engine, this.key, {}) : last;
      change.content = (!this.error && this.#editor?.call('pack', {}, [commit]).answer) || { chunk: dataOf(commit) };
      this.#storing.set(change, commit);
      parts.push(change);
      const refused = change === last && parts.find(({ state }) => state === 'refused');
      if (!refused) return { change };
      this.#engine.changes.unstored.add(last);
      this.#engine.changes.touched.add(textOf(this.key));
      throw refused.error;
    };
    return this.#engine.write(last, { fill });
  }

  /** Commits the edits of the waiting change, and returns the number of their commits. */
  async #endEdits() {
    // The step of an earlier write may have taken the change, and so blocks the step of `#load`.
    this.#turn.resolve(undefined);
    await this.ready.catch(() => {});
    this.#waiting = undefined;
    this.#commit();
    if (!this.#commits.length && this.error && this.error.code !== 'closed') throw this.error;
    return this.#commits.length;
  }

  /**
   * @internal
   * @param {Listed[]} changed
   */
  learn(changed) {
    this.needsListing ||= changed.some(([name]) => name === textOf(this.key));
  }

  /** @internal */
  learnStates() {}

  /** @internal */
  announce() {
    const engine = this.#engine;
    if (engine.ended) {
      [this.error, this.#text] = [engine.ended, engine.isHidden ? '' : this.#text];
      return this.#show(this.#selections());
    }
    if (!this.#editor || this.error?.code === 'closed' || [...this.#fields].some(field => field.isComposing)) return;
    for (const change of this.#storing.keys()) {
      this.#isSpoiled ||= change.state === 'refused';
      if (change.state !== 'pending') this.#storing.delete(change);
    }
    if (this.needsListing || (this.#isSpoiled && !this.error)) this.#follow(this.#editor);
  }

  /**
   * Passes the new chunks of the replica to the editor.
   * @param {Core} editor
   */
  #follow(editor) {
    const [{ core }, before, isAnew] = [this.#engine, this.#text, this.#isSpoiled];
    const carets = this.#selections().map(at => narrowLength(before.slice(0, at)));
    this.#commit();
    this.needsListing = this.#isSpoiled = false;
    try {
      if (isAnew) editor.call('open', { run: randomBytes(8), replica: core.call('replica').answer }, [...this.#storing.values(), ...this.#commits]);
      const { answer } = editor.call('follow', { carets }, [core.call('chunks', { key: this.key }, [editor.call('read').bytes]).bytes]);
      if (!answer.hasChanged && !isAnew) return;
      [this.#text, this.error] = [UTF8.decode(editor.call('text').bytes), undefined];
      if (isAnew && before && before !== this.#text) this.takenBack = before;
      this.#show(answer.carets.map((/** @type {number} */ at) => widePosition(this.#text, at)));
    } catch (error) {
      this.#isSpoiled = true;
      if (!isAnew) return void this.#follow(editor);
      this.error = asFailure(error);
      this.#show(this.#selections());
    }
  }

  #selections() {
    return [...this.#fields].flatMap(field => field.selection);
  }

  /** @param {number[]} selections Two positions for each field. */
  #show(selections) {
    for (const field of this.#fields) field.show(selections.splice(0, 2), { isEditable: !this.error });
    // The edit of a listener must not overtake the early ones.
    if (!this.#editor || !this.#early.length) this.#store.update({});
  }
}

/** @type {(before: string, splice: [number, number, string]) => void} */
function checkLength(before, [at, remove, insert]) {
  const after = before.slice(0, at) + insert + before.slice(at + remove);
  if (insert.length > remove && (after.length > TEXT_BYTES_MAX || bytesOf(after).length > TEXT_BYTES_MAX)) {
    throw new MeshworkError('too_large', 'A text has at most 30 MiB: divide it among several keys, or store it as a file.');
  }
}
