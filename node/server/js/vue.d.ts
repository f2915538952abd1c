// @ts-ignore Vue is an optional peer, so its types may be missing.
import type { ComputedRef, MaybeRefOrGetter } from 'vue';
import type { FileState, Replica } from './meshwork.js';

/** A live list, text, counter, set, list, change or replica. */
export type Live<T> = { current: T, subscribe(listener: (current: T) => void): () => void };
/** A value, a ref or a getter. */
export type Source<T> = MaybeRefOrGetter<T>;

/**
 * Returns a read-only ref with the present value, until the component or effect scope ends. A
 * getter runs again when its refs or props change. Without a source, the value is `undefined`.
 */
export function useLive<T>(source: Source<Live<T>>): ComputedRef<T>;
export function useLive<T>(source: Source<Live<T> | null | undefined>): ComputedRef<T | undefined>;

/** Follows a file of a replica, also before its upload. */
export function useFile(
    mesh: Source<Replica | undefined>,
    key: Source<string | null | undefined>,
): ComputedRef<FileState>;
