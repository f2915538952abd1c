// The hooks for React 18 and later. `react.d.ts` describes them.

// @ts-ignore React is an optional peer, so its types may be missing.
import { useMemo, useSyncExternalStore } from 'react';
/** @import { Replica } from './meshwork.js' */
/** @import { LiveFile } from './react.js' */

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

const [LOADING, NO_FILE] = [{ isLoading: true }, { isLoading: false }];
/** The types that run no scripts if a user opens their URL in a tab. */
const PASSIVE_TYPE = /^(image|audio|video)\/[\w.-]+(;[^,]*)?$/;
const RETRY_MS = 5_000;

/** @type {typeof import('./react.js').useFile} */
export const useFile = (mesh, key) => useLive(() => {
  const store = {
    /** @type {LiveFile} */
    current: key ? LOADING : NO_FILE,
    subscribe: (/** @type {() => void} */ listener) => !mesh || !key ? () => {} : followFile(mesh, key, state => {
      store.current = state;
      listener();
    }),
  };
  return store;
}, [mesh, key], { server: key ? LOADING : NO_FILE });

/** @type {(mesh: Replica, key: string, show: (state: LiveFile) => void) => () => void} */
function followFile(mesh, key, show) {
  /** @type {LiveFile} */
  let shown = LOADING;
  /** @type {ReturnType<typeof setTimeout> | undefined} */
  let timer;
  let latest = 0;
  const replace = (/** @type {LiveFile} */ state) => {
    if (shown.url) URL.revokeObjectURL(shown.url);
    show(shown = state);
  };
  const read = async () => {
    const attempt = latest += 1;
    clearTimeout(timer);
    try {
      const file = await mesh.file(key);
      if (attempt !== latest) return;
      const url = file && URL.createObjectURL(PASSIVE_TYPE.test(file.type) ? file : file.slice(0, file.size, 'application/octet-stream'));
      replace(file ? { file, url, isLoading: false } : mesh.current.hasSynced ? NO_FILE : LOADING);
    } catch (error) {
      if (attempt !== latest) return;
      replace({ error: /** @type {any} */ (error), isLoading: false });
      if (mesh.current.connection !== 'closed') timer = setTimeout(read, RETRY_MS);
    }
  };
  /** @type {unknown} */
  let known;
  const unsubscribe = mesh.live(key, { where: entry => entry.key === key }).subscribe(([entry]) => {
    if (!entry || entry !== known) read();
    known = entry;
  });
  return () => {
    unsubscribe();
    clearTimeout(timer);
    latest += 1;
    replace(LOADING);
  };
}
