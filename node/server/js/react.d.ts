import type { FileState, Replica } from './meshwork.js';

/**
 * Returns the present value of a live list, text, counter, set, list, change or replica, and renders
 * again when it changes. `open` runs again after a change of `dependencies`, which are none by default.
 * With `server`, the server and the hydration render that value, and do not call `open`.
 */
export function useLive<T, Server = never>(open: () => { current: T, subscribe(listener: () => void): () => void }, dependencies?: readonly unknown[], options?: { server?: Server }): T | Server;

export type LiveFile = FileState;

/** Follows a file of a replica, also before its upload. */
export function useFile(mesh: Replica | undefined, key: string | null | undefined): LiveFile;
