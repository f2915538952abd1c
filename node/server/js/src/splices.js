// Positions in strings. JavaScript counts UTF-16 code units, and documents count code points.

/**
 * The splices of one edit are listed from left to right, with positions in the text before the edit.
 * @internal
 * @typedef {[at: number, remove: number, insert: string]} TextSplice
 */

const SURROGATE_PAIRS = /[\ud800-\udbff][\udc00-\udfff]/g;

/** @type {(text: string, at: number) => boolean} */
export const splitsPair = (text, at) => (text.codePointAt(at - 1) ?? 0) > 0xffff;

/** @type {(text: string) => string} */
export const wellFormed = text => text.replace(/\p{Surrogate}/gu, '\ufffd');

/**
 * Returns the length of a text in which each match of two code units counts once.
 * @param {string} text
 * @param {RegExp} [pairs]
 */
export const narrowLength = (text, pairs = SURROGATE_PAIRS) => text.length - (text.match(pairs)?.length ?? 0);

/**
 * Returns the position in code units before which a text has this `narrowLength`.
 * @param {string} text
 * @param {number} length
 * @param {RegExp} [pairs]
 */
export function widePosition(text, length, pairs = SURROGATE_PAIRS) {
  let at = length;
  for (const { index } of text.matchAll(pairs)) {
    if (index >= at) break;
    at += 1;
  }
  return Math.min(at, text.length);
}

/**
 * Returns the shortest splice from one text to another. Among equal letters, it ends at the caret.
 * @param {string} before
 * @param {string} after
 * @param {number} [caret] A position in `after`.
 * @returns {TextSplice}
 */
export function spliceBetween(before, after, caret = 0) {
  const shared = Math.min(before.length, after.length);
  let [start, end] = [0, 0];
  const growEnd = (/** @type {number} */ most) => {
    while (end < most && before.charCodeAt(before.length - end - 1) === after.charCodeAt(after.length - end - 1)) end += 1;
  };
  if (caret) growEnd(Math.min(shared, after.length - caret));
  while (start < shared - end && before.charCodeAt(start) === after.charCodeAt(start)) start += 1;
  growEnd(shared - start);
  if (splitsPair(before, start) || splitsPair(after, start)) start -= 1;
  if (splitsPair(before, before.length - end) || splitsPair(after, after.length - end)) end -= 1;
  return [start, before.length - start - end, after.slice(start, after.length - end)];
}

/**
 * Limits a splice to the text. An edit inside a surrogate pair applies to the whole character.
 * @type {(text: string, splice: TextSplice) => TextSplice}
 */
export function fittedSplice(text, [at, remove, insert]) {
  const start = Math.min(at - Number(splitsPair(text, at)), text.length);
  return [start, remove && Math.min(at + remove + Number(splitsPair(text, at + remove)), text.length) - start, wellFormed(insert)];
}

/** @type {(text: string, splices: TextSplice[]) => string} */
export const withSplices = (text, splices) => splices.reduceRight((all, [at, remove, insert]) => all.slice(0, at) + insert + all.slice(at + remove), text);

/** @type {(caret: number, splices: TextSplice[]) => number} */
export const movedCaret = (caret, splices) => splices.reduceRight((moved, [at, remove, insert]) => moved <= at ? moved : Math.max(moved - remove, at) + insert.length, caret);
