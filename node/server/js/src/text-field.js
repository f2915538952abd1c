// The binding of a shared text to a `textarea`.

import { narrowLength, spliceBetween, widePosition } from './splices.js';
/** @import { SharedText } from './text.js' */

/** A `textarea` shows each line end as one line feed. */
const LONG_LINE_ENDS = /\r\n/g;
/** @type {(text: string) => string} */
const asInField = text => text.replace(/\r\n?/g, '\n');

export class TextField {
  /** Whether an input method is composing a word. Any change of the value would end this. */
  isComposing = false;
  #text;
  #element;
  #end = new AbortController();
  /** Whether the element is read-only because its text cannot be edited. */
  #isLocked = false;
  #isTyping = false;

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
    const listeners = { input: () => this.#readInput(), compositionstart: () => { this.isComposing = true; }, compositionend: endComposing, blur: endComposing };
    for (const [name, listener] of Object.entries(listeners)) element.addEventListener(name, listener, { signal: this.#end.signal });
  }

  /** The ends of the selection, as positions in the text. */
  get selection() {
    return [this.#element.selectionStart, this.#element.selectionEnd].map(at => widePosition(this.#text.current, at, LONG_LINE_ENDS));
  }

  #readInput() {
    const { current } = this.#text;
    const [at, remove, insert] = spliceBetween(asInField(current), this.#element.value, this.#element.selectionEnd);
    const [from = 0, to = 0] = [at, at + remove].map(position => widePosition(current, position, LONG_LINE_ENDS));
    if (this.#isLocked || (!remove && !insert)) return;
    this.#isTyping = true;
    this.#text.splice(from, to - from, insert);
  }

  /**
   * @param {number[]} selection Positions in the text.
   * @param {{ isEditable: boolean }} state
   */
  show(selection, { isEditable }) {
    const [element, { current }, isTyping] = [this.#element, this.#text, this.#isTyping];
    this.#isTyping = false;
    if (isEditable ? this.#isLocked : !element.readOnly) element.readOnly = this.#isLocked = !isEditable;
    const value = asInField(current);
    if (value === element.value) return;
    const { selectionDirection, scrollTop } = element;
    const [at, remove, insert] = spliceBetween(element.value, value);
    element.setRangeText(insert, at, at + remove);
    const [start = 0, end = 0] = selection.map(position => narrowLength(current.slice(0, position), LONG_LINE_ENDS));
    if (!isTyping) element.setSelectionRange(start, end, selectionDirection);
    element.scrollTop = scrollTop;
  }

  close() {
    this.#end.abort();
    if (this.#isLocked) this.#element.readOnly = false;
  }
}
