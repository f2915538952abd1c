// The composables for Vue 3.3 and later. `vue.d.ts` describes them.

// @ts-ignore Vue is an optional peer, so its types may be missing.
import { computed, shallowRef, toValue, watch } from 'vue';
import { liveFile } from './src/live-file.js';

/**
 * @template T
 * @param {import('./vue.js').Source<import('./vue.js').Live<T> | null | undefined>} source
 */
export function useLive(source) {
  // A deep ref would replace the items by proxies, through which a template could change them.
  const value = shallowRef();

  /** @type {(store: any, before: unknown, onCleanup: (end: () => void) => void) => void} */
  const follow = (store, _before, onCleanup) => {
    if (store) onCleanup(store.subscribe((/** @type {T} */ current) => { value.value = current; }));
    else value.value = undefined;
  };
  watch(() => toValue(source), follow, { immediate: true });

  return computed(() => value.value);
}

/** @type {typeof import('./vue.js').useFile} */
export const useFile = (mesh, key) =>
  useLive(() => liveFile(/** @type {any} */ (toValue(mesh)), toValue(key)));
