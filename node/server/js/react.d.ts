/**
 * Returns the present value of a live list, text, counter, set, list, change or replica, and renders
 * again when it changes. `open` runs again after a change of `dependencies`, which are none by default.
 */
export function useLive<T>(open: () => { current: T, subscribe(listener: () => void): () => void }, dependencies?: readonly unknown[]): T;
