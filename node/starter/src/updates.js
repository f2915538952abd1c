// Installs the service worker, and offers each new version of the app.

import { find } from './elements.js';

const UPDATE_EVERY_MS = 15 * 60_000;

export async function keepAppOffline() {
  // A cache would hide edits during development. Pages without HTTPS have no service workers.
  if (!import.meta.env.PROD || !navigator.serviceWorker) return;

  // The new worker deletes the files of the old version, so each tab has to load the new one.
  // A tab with a half-filled form keeps its button instead, until the user asks for the update.
  let isAsked = false;
  navigator.serviceWorker.oncontrollerchange = () => {
    if (isAsked || !hasInput()) location.reload();
  };

  const address = `${import.meta.env.BASE_URL}service-worker.js`;
  const registration = await navigator.serviceWorker.register(address).catch(console.warn);
  if (!registration) return;

  const button = find('#update', HTMLElement);
  button.onclick = () => {
    isAsked = true;
    if (registration.waiting) registration.waiting.postMessage('activate');
    else location.reload();
  };

  /** @type {ServiceWorker | null} */
  let loaded = null;
  const offerUpdate = () => {
    // After a first visit or a hard reload, no worker controls the tab, so a new one does not wait.
    loaded ??= registration.active;
    const newest = registration.waiting ?? registration.active;
    button.hidden = !loaded || newest === loaded;
    registration.installing?.addEventListener('statechange', offerUpdate);
  };
  registration.onupdatefound = offerUpdate;
  offerUpdate();

  // Browsers look for a new worker when a page loads, but an app on a phone stays open for weeks.
  const lookForUpdate = () => {
    if (!document.hidden) registration.update().catch(() => {});
  };
  document.addEventListener('visibilitychange', lookForUpdate);
  for (const name of ['online', 'focus']) addEventListener(name, lookForUpdate);
  setInterval(lookForUpdate, UPDATE_EVERY_MS);
}

function hasInput() {
  const main = find('main', HTMLElement);
  const fields = [...main.querySelectorAll('input'), ...main.querySelectorAll('textarea')];
  return fields.some(field => field.value && field.value !== field.defaultValue);
}
