// State that an application observes.

/**
 * Calls a listener. Its exception is reported as uncaught, and does not interrupt the client.
 * @template T
 * @param {((value: T) => void) | undefined} listener
 * @param {T} value
 */
export function notify(listener, value) {
  try {
    listener?.(value);
  } catch (error) {
    queueMicrotask(() => { throw error; });
  }
}

/**
 * Keeps Vue from wrapping the instances of some classes in proxies, through which their methods
 * could not reach private fields. `markRaw` sets the same flag on single objects. Svelte wraps no
 * instances of classes.
 * @param {{ prototype: object }[]} classes
 */
export function exemptFromProxies(...classes) {
  // `markRaw` defines the flag again on an instance, and older versions of Vue assign it.
  const flag = { value: true, writable: true, configurable: true };
  for (const { prototype } of classes) Object.defineProperty(prototype, '__v_skip', flag);
}

/**
 * A value that changes. Each change replaces `current`, as React, Svelte and Vue expect of a store.
 * @template T
 */
export class Store {
  /** @type {Set<(current: T) => void>} */
  #listeners = new Set();

  /** @param {T} current */
  constructor(current) {
    this.current = current;
  }

  /**
   * Calls the listener now and after each change. Returns a function that ends the subscription.
   * @type {(listener: (current: T) => void) => () => void}
   */
  subscribe = listener => {
    const own = (/** @type {T} */ current) => listener(current);
    this.#listeners.add(own);
    notify(own, this.current);
    return () => { this.#listeners.delete(own); };
  };

  /**
   * @internal
   * @param {Partial<T>} fields
   */
  update(fields) {
    this.current = { ...this.current, ...fields };
    for (const listener of [...this.#listeners]) if (this.#listeners.has(listener)) notify(listener, this.current);
  }
}

/**
 * @internal
 * @template T
 * @typedef {{ promise: Promise<T>, resolve: (value: T) => void, reject: (error: unknown) => void }} Deferred
 */

/**
 * Returns a promise that may fail unawaited, because an application can observe a state instead.
 * @returns {Deferred<any>}
 */
export function deferred() {
  const ends = /** @type {Deferred<any>} */ ({});
  ends.promise = new Promise((resolve, reject) => { Object.assign(ends, { resolve, reject }); });
  ends.promise.catch(() => {});
  return ends;
}

/** Waits for a new task of the event loop. A timer would take a second in a hidden tab. */
export const nextTask = () => new Promise(resolve => {
  const { setImmediate = globalThis.MessageChannel ? undefined : setTimeout } = /** @type {any} */ (globalThis);
  if (setImmediate) return void setImmediate(resolve);
  const { port1, port2 } = new MessageChannel();
  port1.onmessage = () => resolve(port1.close());
  port2.postMessage(0);
});

/**
 * Returns a function that plans some work for the next task, unless it is planned already.
 * @param {() => void} work
 */
export function onceInNextTask(work) {
  /** @type {Promise<void> | undefined} */
  let planned;
  return () => void (planned ??= nextTask().then(() => {
    planned = undefined;
    work();
  }));
}
