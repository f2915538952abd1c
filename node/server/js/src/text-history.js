// Undo and redo of the edits that one page has made in a shared text.
//
// The history divides the text into passages, and notes the steps that have inserted and removed each
// of them. Text of other users has no inserting step, and a passage that they remove is forgotten.

/** @import { TextSplice } from './splices.js' */

/**
 * @internal
 * @typedef {{ isUndone: boolean, isForgotten?: boolean }} UndoStep
 */

/**
 * Only a hidden passage has its `text`.
 * @internal
 * @typedef {{ length: number, text?: string | undefined, inserted?: UndoStep | undefined, removed?: UndoStep | undefined }} Passage
 */

const UNDO_STEPS_MAX = 200;
/** The pause in typing that begins a new step. */
const UNDO_PAUSE_MS = 1_000;

export class TextHistory {
  /** @type {UndoStep[]} */
  done = [];
  /** @type {UndoStep[]} */
  undone = [];
  /** @type {Passage[]} The last passage stands for the rest of the text. */
  #passages = [{ length: Infinity }];
  /** @type {{ caret: number, hasInserted: boolean, time: number } | undefined} The edit that the next one may continue. */
  #latest;

  /**
   * Records an edit of this page.
   * @param {string} text The text before the edit.
   * @param {TextSplice[]} splices
   * @param {{ isComposing: boolean }} input An input method replaces its word with each key.
   */
  record(text, splices, { isComposing }) {
    const [[at, remove, insert] = [0, 0, ''], latest, time] = [splices[0], this.#latest, performance.now()];
    const isNext = latest && splices.length === 1 && time - latest.time < UNDO_PAUSE_MS && [at, at + remove].includes(latest.caret);
    if (!isNext || !(isComposing || (latest.hasInserted ? !remove : !insert))) this.#beginStep();
    const step = this.done.at(-1);
    for (const [at, remove, insert] of [...splices].reverse()) {
      const [start, end] = [this.#split(at), this.#split(at + remove)];
      let position = at;
      for (const passage of this.#passages.slice(start, end).filter(isShownPassage)) {
        Object.assign(passage, { removed: step, text: copyOfSlice(text, position, position += passage.length) });
      }
      if (insert) this.#passages.splice(end, 0, { length: insert.length, inserted: step });
    }
    this.#latest = { caret: at + insert.length, hasInserted: insert !== '', time };
    this.#compact();
  }

  #beginStep() {
    this.done.push({ isUndone: false });
    for (const step of [...this.undone.splice(0), ...this.done.splice(0, this.done.length - UNDO_STEPS_MAX)]) step.isForgotten = true;
  }

  /**
   * Records the edits of other users.
   * @param {[at: number, removed: number, inserted: number][]} splices
   */
  follow(splices) {
    if (this.#passages.length === 1) return;
    for (const [at, removed, inserted] of [...splices].reverse()) {
      const [start, end] = [this.#split(at), this.#split(at + removed)];
      this.#passages.splice(start, end - start, ...this.#passages.slice(start, end).filter(passage => !isShownPassage(passage)), { length: inserted });
      if (this.#latest && this.#latest.caret > at) this.#latest.caret = Math.max(this.#latest.caret - removed, at) + inserted;
      this.#compact();
    }
  }

  /**
   * Takes back or repeats the next step that still has an effect, and returns its splices.
   * @param {'undo' | 'redo'} direction
   * @param {string} text
   */
  move(direction, text) {
    const [from, to] = direction === 'undo' ? [this.done, this.undone] : [this.undone, this.done];
    const splices = /** @type {TextSplice[]} */ ([]);
    this.#latest = undefined;
    for (let step; !splices.length && (step = from.pop());) {
      step.isUndone = !step.isUndone;
      to.push(step);
      let at = 0;
      for (const passage of this.#passages) {
        const { length, text: hidden, inserted, removed } = passage;
        const isShown = !inserted?.isUndone && (!removed || removed.isUndone);
        if (isShown !== isShownPassage(passage)) {
          splices.push([at, isShown ? 0 : length, hidden ?? '']);
          passage.text = isShown ? undefined : copyOfSlice(text, at, at + length);
        }
        if (hidden === undefined) at += length;
      }
    }
    return splices;
  }

  /**
   * Makes a shown passage begin at a position, and returns its index.
   * @param {number} position
   */
  #split(position) {
    let [start, end] = [0, 0];
    const index = this.#passages.findIndex(passage => {
      start = end;
      if (isShownPassage(passage)) end += passage.length;
      return end > position;
    });
    const [passage, length] = [/** @type {Passage} */ (this.#passages[index]), position - start];
    if (!length) return index;
    this.#passages.splice(index, 1, { ...passage, length }, { ...passage, length: passage.length - length });
    return index + 1;
  }

  /** Drops the passages that no step can show again, and joins neighbours with the same steps. */
  #compact() {
    const kept = /** @type {Passage[]} */ ([]);
    for (const passage of this.#passages) {
      const [{ length, inserted, removed }, last] = [passage, kept.at(-1)];
      if (!length || (inserted?.isForgotten && inserted.isUndone) || (removed?.isForgotten && !removed.isUndone)) continue;
      if (inserted?.isForgotten) passage.inserted = undefined;
      if (removed?.isForgotten) passage.removed = undefined;
      if (!last || last.inserted !== passage.inserted || last.removed !== passage.removed) kept.push(passage);
      else Object.assign(last, { length: last.length + length, text: last.text?.concat(passage.text ?? '') });
    }
    this.#passages = kept;
  }
}

/** @param {Passage} passage */
const isShownPassage = passage => passage.text === undefined;

/**
 * A plain slice would keep the whole text in memory.
 * @type {(text: string, start: number, end: number) => string}
 */
const copyOfSlice = (text, start, end) => JSON.parse(JSON.stringify(text.slice(start, end)));
