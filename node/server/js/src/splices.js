// Positions in strings. JavaScript counts UTF-16 code units, and documents count code points.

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
 * @returns {[at: number, remove: number, insert: string]}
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
