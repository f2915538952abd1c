// The three-way merge of an edit that was made on an outdated copy of a text.
//
// A copy is only a string, so its words are matched as in Myers, "An O(ND) difference algorithm and
// its variations", 1986. Single letters would match by chance, and the edit could then remove them.

import { spliceBetween } from './splices.js';
/** @import { TextSplice } from './splices.js' */

/** Beyond this many changed words, all from the first to the last difference counts as replaced. */
const CHANGED_WORDS_MAX = 2_000;

/**
 * Returns the splices of `present` that make the edits from `base` to `edited`, from left to right.
 * They remove only characters that `base` has.
 * @param {{ base: string, edited: string, present: string }} texts
 * @returns {TextSplice[]}
 */
export function mergedSplices({ base, edited, present }) {
  if (base === present || edited === present) {
    // Words between two edits keep their identity, so that concurrent edits of them apply.
    const [at, remove, insert] = spliceBetween(present, edited);
    return remove && insert && /[^\p{L}\p{N}]/u.test(insert) ? splicesByWord(present, edited) : [[at, remove, insert]];
  }
  const [others, merged] = [splicesByWord(base, present), /** @type {TextSplice[]} */ ([])];
  /** @type {{ from: number, to: number, shift: number }[]} The ranges of `base` that `present` has. */
  const kept = [];
  let [from, shift] = [0, 0];
  for (const [at, remove, insert] of others.concat([[base.length, 0, '']])) {
    kept.push({ from, to: at, shift });
    [from, shift] = [at + remove, shift + insert.length - remove];
  }
  for (const [at, remove, insert] of splicesByWord(base, edited)) {
    const ranges = kept.filter(({ to }) => to >= at);
    const place = Math.max(at, ranges[0]?.from ?? 0) + (ranges[0]?.shift ?? 0);
    // A replacement stays beside the text that it removes. An insertion of both sides appears once.
    const [, replaced, same = ''] = others.find(([other]) => other === at) ?? [];
    if (remove && !replaced) merged.push([place + same.length, 0, insert]);
    else if (insert.startsWith(same)) merged.push([place + same.length, 0, insert.slice(same.length)]);
    else merged.push([place, 0, insert.endsWith(same) ? insert.slice(0, -same.length) : insert]);
    for (const { from, to, shift } of ranges) {
      const [start, end] = [Math.max(from, at), Math.min(to, at + remove)];
      if (start < end) merged.push([start + shift, end - start, '']);
    }
  }
  return merged;
}

/** @type {(before: string, after: string) => TextSplice[]} */
function splicesByWord(before, after) {
  const wordsOf = (/** @type {string} */ text) => before && after ? [...text.matchAll(/[\p{L}\p{N}]+|\S/gu)] : [];
  const [oldWords, newWords, splices] = [wordsOf(before), wordsOf(after), /** @type {TextSplice[]} */ ([])];
  let [oldAt, newAt] = [0, 0];
  for (const [x, y] of commonWords(oldWords.map(([word]) => word), newWords.map(([word]) => word)).concat([[Infinity, Infinity]])) {
    const [oldEnd, newEnd, length] = [oldWords[x]?.index ?? before.length, newWords[y]?.index ?? after.length, oldWords[x]?.[0].length ?? 0];
    const [at, remove, insert] = spliceOfWords(before.slice(oldAt, oldEnd), after.slice(newAt, newEnd));
    if (remove || insert) splices.push([oldAt + at, remove, insert]);
    [oldAt, newAt] = [oldEnd + length, newEnd + length];
  }
  return splices;
}

/**
 * Returns an insertion, a removal, or else the replacement of whole words.
 * @type {(before: string, after: string) => TextSplice}
 */
function spliceOfWords(before, after) {
  const [at, remove, insert] = spliceBetween(before, after);
  if (!remove || !insert) return [at, remove, insert];
  let [start, end] = [at, at + remove];
  while (before[start - 1]?.trim()) start -= 1;
  while (before[end]?.trim()) end += 1;
  return [start, end - start, after.slice(start, end + after.length - before.length)];
}

/**
 * Returns the indices of a longest common subsequence in both lists.
 * @type {(before: string[], after: string[]) => [number, number][]}
 */
function commonWords(before, after) {
  /** @typedef {{ from: number, to: number, diagonal: number, previous: Snake | undefined }} Snake */
  /** @type {Map<number, Snake>} */
  const furthest = new Map();
  // The common end is matched first, because the search pairs a repeated word with its earliest copy.
  const [pairs, start] = [/** @type {[number, number][]} */ ([]), before.findIndex((word, at) => word !== after[at])];
  let [oldEnd, newEnd] = [before.length, after.length];
  while (start >= 0 && Math.min(oldEnd, newEnd) > start && before[oldEnd - 1] === after[newEnd - 1]) pairs.push([oldEnd -= 1, newEnd -= 1]);
  for (let changes = 0; changes <= CHANGED_WORDS_MAX; changes += 1) {
    for (let diagonal = -changes; diagonal <= changes; diagonal += 2) {
      const [left, above] = [furthest.get(diagonal - 1), furthest.get(diagonal + 1)];
      const [previous, from] = left && left.to >= (above?.to ?? 0) ? [left, left.to + 1] : [above, above?.to ?? 0];
      let to = from;
      while (to < oldEnd && to - diagonal < newEnd && before[to] === after[to - diagonal]) to += 1;
      furthest.set(diagonal, { from, to, diagonal, previous: previous?.from === previous?.to ? previous?.previous : previous });
      if (to < oldEnd || to - diagonal < newEnd) continue;
      for (let snake = furthest.get(diagonal); snake; snake = snake.previous) {
        for (let at = snake.to - 1; at >= snake.from; at -= 1) pairs.push([at, at - snake.diagonal]);
      }
      return pairs.reverse();
    }
  }
  return [];
}
