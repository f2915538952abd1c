// The binding of a shared text to a `textarea`.

import { narrowLength, spliceBetween, widePosition } from './splices.js';
import { mergedSplices } from './text-merge.js';
/** @import { SharedText } from './text.js' */

/** A `textarea` shows each line end as one line feed. */
const LONG_LINE_ENDS = /\r\n/g;
/** @type {(text: string) => string} */
const asInField = text => text.replace(/\r\n?/g, '\n');
/** @type {Record<string, 'undo' | 'redo'>} */
const HISTORY_INPUTS = { historyUndo: 'undo', historyRedo: 'redo' };

export class TextField {
  /** Whether an input method is composing a word. Any change of the value would end this. */
  isComposing = false;
  #text;
  #element;
  #end = new AbortController();
  /** Whether the element is read-only because its text cannot be edited. */
  #isLocked = false;
  /** The value that the user is editing. Forms and scripts replace a value without any event. */
  #seen = '';

  /**
   * @param {SharedText} text
   * @param {HTMLTextAreaElement} element
   */
  constructor(text, element) {
    this.#text = text;
    this.#element = element;
    const endComposing = () => {
      if (!this.isComposing) return;
      this.#readInput();
      this.isComposing = false;
      // Some browsers send the last input after the end of the composition.
      setTimeout(() => text.announce());
    };
    const { signal } = this.#end;
    /** @type {Record<string, (event: any) => void>} */
    const listeners = {
      keydown: event => this.#move(event, historyKey(event)),
      beforeinput: event => {
        this.#seen = element.value;
        this.#move(event, HISTORY_INPUTS[event.inputType]);
      },
      // A browser that restores a form sends an input without a type. Its own undo knows no authors.
      input: ({ isTrusted, inputType }) => isTrusted && (!inputType || HISTORY_INPUTS[inputType]) ? this.#restore() : this.#readInput(),
      focus: () => this.#restore(),
      compositionstart: () => {
        this.#restore();
        this.isComposing = true;
      },
      compositionend: endComposing,
      blur: endComposing,
    };
    for (const [name, listener] of Object.entries(listeners)) element.addEventListener(name, listener, { signal });
    // The event precedes the reset. After a click on a reset button, microtasks precede it, too.
    const onReset = () => [queueMicrotask, setTimeout].forEach(later => later(() => this.#restore()));
    for (const root of [element.ownerDocument, element.getRootNode()]) root.addEventListener('reset', onReset, { signal, capture: true });
    // Browsers do not restore such an element after a reload.
    element.autocomplete ||= 'off';
  }

  /** @type {(event: Event, direction: 'undo' | 'redo' | undefined) => void} */
  #move(event, direction) {
    if (!direction || event.defaultPrevented || this.isComposing || this.#element.readOnly) return;
    event.preventDefault();
    this.#text.move(direction, this);
  }

  /** Replaces a value that no user has typed. */
  #restore() {
    const { length } = this.#text.current;
    if (!this.#end.signal.aborted) this.#showValue([length, length]);
  }

  /** The ends of the selection, as positions in the text. */
  get selection() {
    return [this.#element.selectionStart, this.#element.selectionEnd].map(at => widePosition(this.#text.current, at, LONG_LINE_ENDS));
  }

  #readInput() {
    const [{ current }, { value: edited, selectionEnd }, base] = [this.#text, this.#element, this.#seen];
    const present = asInField(current);
    const wide = (/** @type {number} */ position) => widePosition(current, position, LONG_LINE_ENDS);
    if (this.#isLocked || edited === base) return;
    const splices = base === present ? [spliceBetween(base, edited, selectionEnd)] : mergedSplices({ base, edited, present });
    this.#text.edit(splices.map(([at, remove, insert]) => [wide(at), wide(at + remove) - wide(at), insert]), this);
    if (base !== present) this.#restore();
  }

  /**
   * @param {number[]} selection Positions in the text.
   * @param {{ isEditable: boolean }} state
   */
  show(selection, { isEditable }) {
    const element = this.#element;
    if (isEditable ? this.#isLocked : !element.readOnly) element.readOnly = this.#isLocked = !isEditable;
    this.#showValue(selection);
  }

  /** @param {number[]} selection */
  #showValue(selection) {
    const [element, { current }] = [this.#element, this.#text];
    const value = this.#seen = asInField(current);
    if (value === element.value) return;
    const { selectionDirection, scrollTop } = element;
    const [at, remove, insert] = spliceBetween(element.value, value);
    element.setRangeText(insert, at, at + remove);
    const [start = 0, end = 0] = selection.map(position => narrowLength(current.slice(0, position), LONG_LINE_ENDS));
    element.setSelectionRange(start, end, selectionDirection);
    element.scrollTop = scrollTop;
  }

  close() {
    this.#end.abort();
    if (this.#isLocked) this.#element.readOnly = false;
  }
}

/**
 * A browser sends no `historyUndo` while its own history is empty, so the binding reads the keys.
 * @param {KeyboardEvent} event
 */
function historyKey({ key, code, ctrlKey, metaKey, shiftKey, altKey }) {
  if (ctrlKey === metaKey || altKey) return undefined;
  // On a keyboard without Latin letters, the place of the key counts.
  const name = /^[ -~]$/.test(key) ? `Key${key.toUpperCase()}` : code;
  if (name === 'KeyZ') return shiftKey ? 'redo' : 'undo';
  return name === 'KeyY' && ctrlKey && !shiftKey ? 'redo' : undefined;
}
