// The rules for a tab after the browser has cleared its storage.

import { randomId } from './data.js';
/** @import { LogFacts } from './log.js' */

/**
 * Whether another tab has begun the log anew, without some changes that this tab knows.
 * @param {LogFacts} stored
 * @param {LogFacts} own
 */
export function lacksOwnChanges({ store, afterSignOut, restored }, own) {
  if (store !== own.store) return !afterSignOut;
  return restored && restored.id !== own.restored?.id && restored.written < own.written;
}

/**
 * Whether this tab may replace the log by its own state. It must not replace newer changes of other tabs.
 * @param {LogFacts | undefined} stored
 * @param {LogFacts} own
 */
export function mayRestoreLog(stored, own) {
  return !stored || stored.written === (stored.restored?.written ?? 0) && (stored.store === own.store || !stored.written);
}

/**
 * Returns the facts of the log that this tab restores.
 * @param {LogFacts} own
 * @returns {LogFacts}
 */
export function restoredFacts(own) {
  return { ...own, afterSignOut: false, restored: { id: randomId(), written: own.written } };
}
