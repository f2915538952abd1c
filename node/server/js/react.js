// The hook for React 18 and later.

// @ts-ignore React is an optional peer, so its types may be missing.
import { useMemo, useSyncExternalStore } from 'react';

/** @type {<T>(open: () => { current: T, subscribe(listener: () => void): () => void }, dependencies?: readonly unknown[]) => T} */
export const useLive = (open, dependencies = []) => {
  const store = useMemo(open, dependencies);
  const read = () => store.current;
  return useSyncExternalStore(store.subscribe, read, read);
};
