import type { MeshworkError, Replica } from './meshwork.js';

/**
 * Returns the present value of a live list, text, counter, set, list, change or replica, and renders
 * again when it changes. `open` runs again after a change of `dependencies`, which are none by default.
 * With `server`, the server and the hydration render that value, and do not call `open`.
 */
export function useLive<T, Server = never>(open: () => { current: T, subscribe(listener: () => void): () => void }, dependencies?: readonly unknown[], options?: { server?: Server }): T | Server;

export type LiveFile = {
    /** Missing if the key has no file. */
    file?: File | undefined;
    /** An object URL, which is revoked when the file changes or the component leaves. */
    url?: string | undefined;
    /** The reason why the file cannot be read, such as `unreachable`. The hook keeps trying. */
    error?: MeshworkError | undefined;
    isLoading: boolean;
};

/** Follows a file of a replica, also before its upload. */
export function useFile(mesh: Replica | undefined, key: string | null | undefined): LiveFile;
