// Tells the user whether the server has their work, and offers the changes that it has refused.

import { find, newRow } from './elements.js';
/** @import { LocalChange, Replica, ReplicaState } from 'meshwork' */

/** @param {unknown} error */
export function showProblem(error) {
  find('#problem', HTMLElement).textContent = error instanceof Error ? error.message : '';
}

/** @param {Replica} mesh */
export function showSyncState(mesh) {
  const status = find('#status', HTMLElement);
  const refusals = find('#refusals', HTMLElement);
  /** @type {LocalChange[]} */
  let shown = [];

  mesh.subscribe(state => {
    status.textContent = describe(state);
    status.classList.toggle('synced', state.upToDate && !state.changes.length);
    status.title = state.error?.message ?? '';

    // A sign-out in another tab closes the replica of this tab.
    if (state.connection === 'closed') find('main', HTMLElement).hidden = true;

    // New rows at each sync would swallow a click on the old ones.
    const refused = state.changes.filter(change => change.state === 'refused');
    if (refused.length === shown.length && refused.every((it, at) => it === shown[at])) return;
    shown = refused;
    refusals.replaceChildren(...refused.map(refusalRow));
  });
}

/** @param {ReplicaState} state */
function describe({ connection, error, upToDate, changes, blocked, storageError }) {
  const count = changes.filter(change => change.state === 'stored').length;
  const unsent = count ? ` (${count} unsent)` : '';

  if (connection === 'closed') return 'Closed: reload the page';
  if (storageError) return storageError.message;
  if (connection === 'unauthorized') return `Not signed in${unsent}`;
  if (error?.code === 'too_many_keys') return `Too many records for this device${unsent}`;
  if (connection === 'offline') return `Offline${unsent}`;
  // At a full account or server, the changes wait and arrive by themselves when there is room.
  if (blocked) return `${blocked.message}${unsent}`;
  if (!upToDate || count) return `Syncing${unsent}`;
  return changes.length ? 'Some changes were refused' : 'Up to date';
}

/**
 * A refused change keeps the user's input until it is retried or dismissed.
 * @param {LocalChange} change
 */
function refusalRow(change) {
  const row = newRow('#refusal');
  find('span', HTMLElement, row).textContent = change.error?.message ?? '';
  find('[name=retry]', HTMLElement, row).onclick = () => change.retry();
  find('[name=discard]', HTMLElement, row).onclick = () => change.dismiss();
  return row;
}
