// The hooks for React 18 and later. `react.d.ts` describes them.

// @ts-ignore React is an optional peer, so its types may be missing.
import { useMemo, useSyncExternalStore } from 'react';
import { FILE_LOADING, FILE_MISSING, liveFile } from './src/live-file.js';

/** @type {typeof import('./react.js').useLive} */
export const useLive = (open, dependencies = [], options = {}) => {
  const { subscribe, read, readOnServer } = useMemo(() => {
    /** @type {ReturnType<typeof open> | undefined} A server may have no replica to open it from. */
    let store;
    const read = () => (store ??= open()).current;
    return {
      read,
      subscribe: (/** @type {() => void} */ listener) => (store ??= open()).subscribe(listener),
      readOnServer: 'server' in options ? () => options.server : read,
    };
  }, dependencies);
  return useSyncExternalStore(subscribe, read, readOnServer);
};

/** @type {typeof import('./react.js').useFile} */
export const useFile = (mesh, key) => useLive(
  () => liveFile(/** @type {any} */ (mesh), key),
  [mesh, key],
  { server: key ? FILE_LOADING : FILE_MISSING },
);
