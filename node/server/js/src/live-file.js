// A file of a replica as a store, for any framework.

import { Store } from './store.js';
/** @import { MeshworkError } from './errors.js' */
/** @import { Replica } from './replica.js' */

/**
 * @typedef {object} FileState
 * @property {File | undefined} [file] Missing if the key has no file.
 * @property {string | undefined} [url] An object URL. It is revoked when the file changes, or the
 * last subscriber leaves.
 * @property {MeshworkError | undefined} [error] The reason why the file cannot be read, such as
 * `unreachable`. The store keeps trying.
 * @property {boolean} isLoading
 */

/** @type {FileState} */
export const FILE_LOADING = { isLoading: true };
/** @type {FileState} */
export const FILE_MISSING = { isLoading: false };
/** The types that run no scripts if a user opens their URL in a tab. */
const PASSIVE_FILE_TYPE = /^(image|audio|video)\/[\w.-]+(;[^,]*)?$/;
const FILE_RETRY_MS = 5_000;

/**
 * Follows a file of a replica while it has subscribers, also before its upload.
 * @param {Replica | undefined} mesh
 * @param {string | null | undefined} key
 * @returns {{ current: FileState, subscribe(listener: (state: FileState) => void): () => void }}
 */
export function liveFile(mesh, key) {
  const store = new Store({ state: key ? FILE_LOADING : FILE_MISSING });
  let subscribers = 0;
  /** @type {(() => void) | undefined} */
  let stop;

  return {
    get current() {
      return store.current.state;
    },

    subscribe(listener) {
      subscribers += 1;
      if (subscribers === 1 && mesh && key) {
        stop = followFile(mesh, key, state => store.update({ state }));
      }

      /** @type {(() => void) | undefined} */
      let unsubscribe = store.subscribe(({ state }) => listener(state));
      return () => {
        if (!unsubscribe) return;
        unsubscribe();
        unsubscribe = undefined;
        subscribers -= 1;
        if (subscribers === 0) stop?.();
      };
    },
  };
}

/** @type {(mesh: Replica, key: string, show: (state: FileState) => void) => () => void} */
function followFile(mesh, key, show) {
  let shown = FILE_LOADING;
  /** @type {ReturnType<typeof setTimeout> | undefined} */
  let timer;
  // A slow read must not replace the result of a later one.
  let latest = 0;

  const replace = (/** @type {FileState} */ state) => {
    if (shown.url) URL.revokeObjectURL(shown.url);
    shown = state;
    show(state);
  };

  const read = async () => {
    latest += 1;
    const attempt = latest;
    clearTimeout(timer);

    try {
      const file = await mesh.file(key);
      if (attempt !== latest) return;
      if (file) replace({ file, url: passiveUrlOf(file), isLoading: false });
      else replace(mesh.current.hasSynced ? FILE_MISSING : FILE_LOADING);
    } catch (error) {
      if (attempt !== latest) return;
      replace({ error: /** @type {MeshworkError} */ (error), isLoading: false });
      if (mesh.current.connection !== 'closed') timer = setTimeout(read, FILE_RETRY_MS);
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
    replace(FILE_LOADING);
  };
}

/**
 * Returns an object URL that cannot run scripts in this origin, because the writer of a file
 * chooses its type.
 * @param {File} file
 */
function passiveUrlOf(file) {
  if (PASSIVE_FILE_TYPE.test(file.type)) return URL.createObjectURL(file);
  return URL.createObjectURL(file.slice(0, file.size, 'application/octet-stream'));
}
