// A text in a replica. An editor in its own WebAssembly instance reads and writes its chunks.

import { Core, UTF8, compileEditor, entryOfListed, randomBytes } from './core.js';
import { bytesOf, dataOf, textOf } from './data.js';
import { MeshworkError, asFailure } from './errors.js';
import { LocalChange } from './local-changes.js';
import { fittedSplice, movedCaret, narrowLength, splitsPair, wellFormed, widePosition, withSplices } from './splices.js';
import { Store, deferred } from './store.js';
import { TextField } from './text-field.js';
import { TextHistory } from './text-history.js';
import { mergedSplices } from './text-merge.js';
/** @import { Listed } from './core.js' */
/** @import { Engine } from './engine.js' */
/** @import { TextSplice } from './splices.js' */
/** @import { Data } from './types.js' */

/** The estimated bytes after which a commit ends. With one more piece, it fits into a change. */
const COMMIT_BYTES = 100_000;
/** The code units that one piece of a splice inserts or removes, and the most bytes for each. */
const [PIECE_UNITS, UNIT_BYTES] = [8_000, 12];
/** The bytes up to which a long edit may fill a key. The rest is left for metadata and for typing. */
const TEXT_BYTES_MAX = 30 << 20;

/** The pause that ends a passage of typing. */
const PASSAGE_PAUSE_MS = 3_000;

/** A text that merges by character. Positions count UTF-16 code units, as those of strings do. */
export class SharedText {
  #engine;
  /** @type {Core | undefined} */
  #editor;
  #store = new Store({});
  #text = '';
  /** @type {Set<TextField>} */
  #fields = new Set();
  /** @type {((editor: Core) => void)[]} The edits that wait for the editor to load. */
  #early = [];
  /** @type {{ base: string, edited: string } | undefined} The latest early edit, if it is a `set`. */
  #draft;
  #history = new TextHistory();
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
  /** @type {LocalChange | undefined} The latest change with a commit. It is refused with any earlier one. */
  #latest;
  #typedAt = -Infinity;
  /**
   * Takes the rest of a passage whose beginning was refused. Letters that were each taken back at once
   * would all be inserted at one position, in no order.
   * @type {LocalChange | undefined}
   */
  #passage;
  /** @type {ReturnType<typeof setTimeout> | undefined} */
  #passageEnd;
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
    const preview = this.#text;
    [this.#text, this.#draft] = ['', undefined];
    try {
      this.announce();
      if (this.error) throw this.error;
      for (const edit of this.#early) edit(this.#editor);
    } catch (error) {
      if (preview) this.takenBack = preview;
      throw error;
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

  /** The text. Until it is `ready`, it has only the edits of this page. */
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
    checkText(insert);
    return this.edit([[at, remove, insert]]);
  }

  /**
   * Writes the differences from `base`, the text that the author saw, which is `current` by default.
   * Passages that `base` lacks stay, so a call before `ready` removes no stored text.
   * @param {string} text
   * @param {{ base?: string | undefined }} [options]
   * @returns {LocalChange}
   */
  set(text, { base = this.#text } = {}) {
    const texts = { base: wellFormed(checkText(base)), edited: wellFormed(checkText(text)) };
    const splices = () => mergedSplices({ ...texts, present: this.#text });
    if (this.#editor) return this.edit(splices());
    this.#checkRoom(splices());
    const change = this.#write(() => this.#applyOwn(splices()));
    if (this.#draft?.edited === texts.base) {
      texts.base = this.#draft.base;
      this.#early.splice(-2, 1);
    }
    this.#preview(texts.edited, texts);
    return change;
  }

  /**
   * Gives a template to a key without a value. If several devices do so, the text has it once.
   * @param {string} template
   * @returns {LocalChange}
   */
  initialize(template) {
    checkText(template);
    this.#draft = undefined;
    return this.#write(editor => {
      const isEdited = this.#text || this.#openBytes || this.#commits.length || this.#storing.size;
      if (isEdited || !entryOfListed(this.#engine.get(this.key)).deleted) return;
      this.#checkRoom([[0, 0, template]]);
      const commitAs = (/** @type {Uint8Array[]} */ actor) => {
        this.#commits = [];
        editor.call('open_template', {}, actor);
        this.#splice([0, 0, wellFormed(template)]);
        this.#commit();
        return editor.call('heads').bytes;
      };
      // The actor is a hash of the commits, so all devices write the same bytes, and no actor has two histories.
      commitAs([commitAs([])]);
      this.#isSpoiled = true;
      this.#follow(editor);
    });
  }

  /** Whether this page has made an edit that `undo` can take back. */
  get canUndo() { return !this.error && this.#history.done.length > 0; }
  /** Whether `redo` can repeat an edit. */
  get canRedo() { return !this.error && this.#history.undone.length > 0; }

  /**
   * Takes back the latest edit of this page, if there is any. The edits of others stay.
   * @returns {LocalChange}
   */
  undo() {
    return this.move('undo');
  }

  /**
   * Repeats the edit that `undo` has taken back last, if no other edit of this page has followed.
   * @returns {LocalChange}
   */
  redo() {
    return this.move('redo');
  }

  /**
   * Shows the text in a `textarea`, and writes its input. Returns a function that ends the binding.
   * @type {(element: import('./types.js').TextArea) => () => void}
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
    this.#endPassage();
    this.#engine.lists.delete(this);
    this.ready.then(end, end);
  }

  /**
   * @internal
   * @param {TextSplice[]} splices
   * @param {TextField} [field] The field in which the user has made the edit.
   */
  edit(splices, field) {
    this.#checkRoom(splices);
    const change = this.#write(() => this.#applyOwn(splices, field));
    if (!this.#editor) this.#preview(withSplices(this.#text, splices.map(splice => fittedSplice(this.#text, splice))));
    return change;
  }

  /**
   * @internal
   * @param {'undo' | 'redo'} direction
   * @param {TextField} [field]
   */
  move(direction, field) {
    this.#draft = undefined;
    return this.#write(() => this.#apply(this.#history.move(direction, this.#text), field));
  }

  /**
   * Refuses a long edit as a whole. A node would accept its parts until the key is full.
   * @param {TextSplice[]} splices
   */
  #checkRoom(splices) {
    const inserted = splices.map(([, , insert]) => insert).join('');
    if (inserted.length <= PIECE_UNITS || this.error) return;
    const history = [this.#engine.core.call('chunks', { key: this.key }).bytes, ...this.#commits, bytesOf(this.#editor ? '' : this.#text)];
    const room = history.reduce((left, { length }) => left - length, TEXT_BYTES_MAX);
    if (inserted.length > room || bytesOf(inserted).length > room) {
      throw new MeshworkError('too_large', 'A text has at most 30 MiB, including its deleted passages: continue under another key, or store it as a file.');
    }
  }

  /**
   * Runs an edit as soon as the editor has loaded, and returns its change.
   * @param {(editor: Core) => void} edit
   */
  #write(edit) {
    if (this.error) throw this.error;
    // The handler of a controlled input runs within its event.
    if (globalThis.event?.type.endsWith('input') || globalThis.event?.type === 'compositionend') this.#typedAt = performance.now();
    const change = this.#passage ?? (this.#waiting ??= this.#queue());
    if (this.#editor) edit(this.#editor);
    else this.#early.push(edit);
    return change;
  }

  /**
   * Shows an early edit, because a controlled input drops a letter that `current` lacks.
   * @type {(text: string, draft?: { base: string, edited: string }) => void}
   */
  #preview(text, draft) {
    const isNew = text !== this.#text;
    [this.#text, this.#draft] = [text, draft];
    if (isNew) this.#show(this.#selections());
  }

  /** @type {(splices: TextSplice[], field?: TextField) => void} */
  #applyOwn(splices, field) {
    const fitted = splices.map(splice => fittedSplice(this.#text, splice)).filter(([, remove, insert]) => remove || insert);
    if (!fitted.length) return;
    this.#history.record(this.#text, fitted, { isComposing: this.#isComposing });
    this.#apply(fitted, field);
  }

  /**
   * Makes an edit, and puts the caret of its field behind it.
   * @type {(splices: TextSplice[], field?: TextField) => void}
   */
  #apply(splices, field) {
    const [after, last] = [withSplices(this.#text, splices), splices.at(-1)];
    const end = last && last[0] + last[1] + after.length - this.#text.length;
    const selections = [...this.#fields].flatMap(each => each.selection.map(caret => each === field ? end ?? caret : movedCaret(caret, splices)));
    for (const splice of [...splices].reverse()) this.#splice(splice);
    this.#text = after;
    this.#show(selections);
  }

  /** @param {TextSplice} splice */
  #splice([at, remove, insert]) {
    const removed = this.#text.slice(at, at + remove);
    let position = narrowLength(this.#text.slice(0, at));
    // Insertions come first, so that an interruption loses no text.
    for (let rest = insert; rest;) {
      const piece = rest.slice(0, PIECE_UNITS - Number(splitsPair(rest, PIECE_UNITS)));
      this.#splicePiece(position, 0, piece);
      [position, rest] = [position + narrowLength(piece), rest.slice(piece.length)];
    }
    for (let left = narrowLength(removed); left > 0; left -= PIECE_UNITS) this.#splicePiece(position, Math.min(left, PIECE_UNITS), '');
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
    /** @type {LocalChange | undefined} */
    let part;
    let left = 0;
    const fill = async () => {
      if (!part) left = await this.#endEdits();
      const error = part?.state === 'refused' ? part.error : this.#passage && earlierRefused();
      if (error) {
        this.#refuse(this.#commits.splice(0, left), last, error);
        throw error;
      }
      const commit = left && this.#commits.shift();
      if (!commit) return undefined;
      left -= 1;
      part = left ? new LocalChange(this.#engine, this.key, {}) : last;
      part.content = (!this.error && this.#editor?.call('pack', {}, [commit]).answer) || { chunk: dataOf(commit) };
      this.#storing.set(this.#latest = part, commit);
      return { change: part };
    };
    return this.#engine.write(last, { fill });
  }

  /**
   * Refuses the commits behind a refused one together, because each refusal makes the editor read the whole document.
   * @type {(commits: Uint8Array[], last: LocalChange, error: MeshworkError) => void}
   */
  #refuse(commits, last, error) {
    const changes = commits.map(commit => {
      const change = commit === commits.at(-1) ? last : new LocalChange(this.#engine, this.key, {});
      change.content = { chunk: dataOf(commit) };
      if (change !== last) change.advance('refused', error);
      return change;
    });
    this.#engine.writes.keepRefused(changes, error);
    this.#isSpoiled = true;
  }

  /** Keeps refused edits on the screen while their author continues to type. Returns whether it does. */
  #continuesPassage() {
    const [latest, leftMs] = [this.#latest, this.#typedAt + PASSAGE_PAUSE_MS - performance.now()];
    // The core takes an edit back before its change shows this.
    const isRefused = () => latest?.state === 'refused' || (latest?.number && this.#engine.core.call('is_refused', { number: latest.number }).answer);
    if (leftMs <= 0 || !(this.#passage || isRefused())) return false;

    this.#passage ??= new LocalChange(this.#engine, this.key, {});
    clearTimeout(this.#passageEnd);
    this.#passageEnd = setTimeout(() => this.announce(), leftMs + 1);
    return true;
  }

  #endPassage() {
    const passage = this.#passage;
    if (!passage) return;
    clearTimeout(this.#passageEnd);
    [this.#passage, this.#latest, this.#isSpoiled] = [undefined, undefined, true];

    this.#commit();
    passage.advance('refused', earlierRefused());
    this.#refuse(this.#commits.splice(0), passage, earlierRefused());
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
      this.#endPassage();
      [this.error, this.#text] = [engine.ended, engine.isHidden ? '' : this.#text];
      return this.#show(this.#selections());
    }
    if (!this.#editor || this.error?.code === 'closed' || this.#isComposing) return;
    if (this.#continuesPassage()) return;
    this.#endPassage();
    if (this.#latest?.state === 'refused') this.#latest = undefined;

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
      if (!isAnew) this.#history.follow(answer.splices);
      else if (before !== this.#text) this.#history = new TextHistory();
      this.#show(answer.carets.map((/** @type {number} */ at) => widePosition(this.#text, at)));
    } catch (error) {
      this.#isSpoiled = true;
      if (!isAnew) return void this.#follow(editor);
      this.error = asFailure(error);
      this.#show(this.#selections());
    }
  }

  get #isComposing() {
    return [...this.#fields].some(field => field.isComposing);
  }

  #selections() {
    return [...this.#fields].flatMap(field => field.selection);
  }

  /** @param {number[]} selections Two positions for each field. */
  #show(selections) {
    for (const field of this.#fields) field.show(selections.splice(0, 2), { isEditable: Boolean(this.#editor) && !this.error });
    // The edit of a listener must not overtake the early ones.
    if (!this.#editor || !this.#early.length) this.#store.update({});
  }
}

const earlierRefused = () => new MeshworkError('earlier_refused', 'The edit continues a refused one.');

/** @param {string} text */
function checkText(text) {
  if (typeof text !== 'string') throw new TypeError('A text is a string.');
  return text;
}
