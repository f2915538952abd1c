// The JavaScript client of Meshwork: one ES module without dependencies, for browsers and Node.js.
// SPDX-License-Identifier: MIT OR Apache-2.0
//
// TypeScript checks the types in the comments, and `npm run types` writes `meshwork.d.ts` from them.

/** @typedef {string | { base64: string }} Data A name or value: text, or bytes that are not UTF-8. */
/** @typedef {Data | Uint8Array} Input A name or value to send. */
/** @typedef {number | bigint} Integer An integer. It is a `bigint` only beyond 2^53. */
/** @typedef {'any' | 'local' | 'one' | 'quorum' | 'all'} Level A consistency level. */
/** @typedef {{ op: string, [field: string]: unknown }} Operation Such as `{ op: 'add', amount: 1 }`. */
/** @typedef {{ kind: string, value?: any, siblings?: Data[], [field: string]: any }} Value A value of one kind. */
/** @typedef {{ code: string, message: string }} Reason The reason for which a part of a request failed. */
/** @typedef {{ acknowledged?: number, answers?: any[], element?: string, revision?: Integer }} Written */
/** @typedef {{ version: string, until_ms: number, deleted: boolean, bytes: number, values?: Value[] }} Version */
/** @typedef {{ id: string, name: string }} Member */
/** @typedef {Pick<Storage, 'getItem' | 'setItem' | 'removeItem' | 'key' | 'length'>} TextStorage */

/**
 * A key with its value. The fields other than `value` are those of the HTTP API.
 * @template [T=any]
 * @typedef {object} Entry
 * @property {Data} key
 * @property {T} [value] The content of the first of `values`.
 * @property {Value[]} [values] One value of each kind, with the concurrent values of a register.
 * @property {boolean} [deleted] Whether the key has no value.
 * @property {number} [bytes] The size of a value that is too long for a list or an event. `get` reads it.
 * @property {Reason} [error] The reason for which the node could not read the key.
 * @property {boolean} [stale] Whether the node reaches too few replicas to know of later changes.
 * @property {number} [expires_at_ms]
 */

/**
 * Returns the token, or `undefined` while no user is signed in. The client calls it before each
 * request. If the node refuses a token, the client calls it again with this token as `rejected`.
 * @typedef {(hint: { rejected?: string }) => string | undefined | Promise<string | undefined>} TokenSource
 */

/**
 * @typedef {object} ClientOptions
 * @property {string | URL} [url] The address of the node. By default the origin of the page.
 * @property {string | TokenSource} token
 * @property {TextStorage} [storage] Keeps unsaved changes across reloads, such as `localStorage`.
 * @property {string} [user] Separates the changes of several users in one storage.
 * @property {'node' | 'mesh'} [once] `mesh` if the address leads to several nodes. By default `node`.
 * @property {string | false} [session] A session to continue, or `false` for none.
 * @property {boolean} [undo] The default of this option of changes.
 * @property {number} [patienceMs] The default of this option of changes.
 * @property {{ minMs: number, maxMs: number }} [backoff] The pauses between retries: 250 ms to 15 s by default.
 * @property {typeof fetch} [fetch]
 */

/** @typedef {{ level?: Level, timeoutMs?: number, signal?: AbortSignal }} ReadOptions */

/**
 * @typedef {object} QueryOptions
 * @property {boolean} [typed] Returns booleans, lists and objects as such, not as numbers and JSON text.
 * @property {number} [timeoutMs]
 * @property {AbortSignal} [signal]
 */

/**
 * @typedef {object} ChangeOptions
 * @property {Level} [level]
 * @property {number} [timeoutMs] How long the node waits for replicas.
 * @property {number | 'never'} [expiresMs] The lifetime of the key.
 * @property {boolean} [undo] `false` saves the read before the change, which `undo()` needs.
 * @property {number} [patienceMs] How long the change may stay pending. By default there is no limit.
 */

/**
 * @typedef {object} RequestOptions
 * @property {BodyInit} [body]
 * @property {Record<string, string>} [headers]
 * @property {AbortSignal} [signal]
 * @property {number} [silenceMs] How long the node may send nothing before it counts as unreachable.
 */

/** The longest silence in an answer, in addition to the time that the node may wait for replicas. */
const SILENCE_MS = 15_000;
/** The longest silence in a stream. A node sends a comment every 15 s. */
const STREAM_SILENCE_MS = 45_000;
/** A stream that was open for this time resets the backoff. */
const STABLE_MS = 5_000;
/** A node remembers an idempotency key for a day. The client stops an hour earlier. */
const RETRY_SAFE_MS = 23 * 3_600_000;
/** After this many failures at a reachable node, the changes of other keys overtake a change. */
const OVERTAKEN_AFTER = 3;
/** After this many failures at a reachable node, a proxy is taken to refuse a change, or to break it. */
const REFUSED_AFTER = 5, BROKEN_AFTER = 20;
/** A proxy may refuse a body of this length for its size. */
const LARGE_BODY = 65_536;
/** The characters that a stored change reserves, so that a full storage can still record its fate. */
const RESERVED = 192;
/** The slowest upload that a time limit allows for. */
const BYTES_PER_MS = 16;

// ---- Errors ----

/** A refusal by the node, or a failure to reach it. */
export class MeshworkError extends Error {
  /**
   * @param {string} code
   * @param {string} message
   * @param {{ status?: number, retryAfterMs?: number, answer?: any, cause?: unknown }} [details]
   */
  constructor(code, message, { status = 0, retryAfterMs = 0, answer, cause } = {}) {
    super(message, cause === undefined ? {} : { cause });
    this.name = 'MeshworkError';
    /** The stable code of the node, such as `not_granted`, or of the client, such as `unreachable`. */
    this.code = code;
    /** The HTTP status, or 0 without an answer. */
    this.status = status;
    /** The pause that the node asks for before a retry. */
    this.retryAfterMs = retryAfterMs;
    /** The whole answer. After a `timeout` it contains the `answers` of the operations. */
    this.answer = answer;
  }
}

/** @param {unknown} [cause] */
const unreachable = cause => new MeshworkError('unreachable', 'The node did not answer.', { cause });
const closed = () => new MeshworkError('closed', 'The client is closed.');

/** @param {unknown} error */
const asFailure = error =>
  error instanceof MeshworkError ? error : new MeshworkError('client', String(error), { cause: error });

/**
 * @param {Response} response
 * @param {string} text
 */
function refusalOf({ status, headers }, text) {
  const answer = jsonOr(text, undefined);
  const retryAfterMs = 1000 * Number(headers.get('Retry-After')) || 0;
  // An answer without a code comes from a proxy.
  const { code, message } = typeof answer?.error?.code === 'string' ? answer.error
    : { code: [502, 503, 504].includes(status) ? 'unreachable' : 'http', message: `A proxy has answered with status ${status} in the place of the node: see the log of the proxy.` };
  return new MeshworkError(code, message, { status, retryAfterMs, answer });
}

/** The passing failures of the connection, the sign-in or the whole node. */
const PASSING = new Set([
  'unreachable', 'signed_out', 'busy', 'under_way', 'slow_body', 'stopping', 'stopped', 'identity_provider',
]);
/** The passing failures that may affect only some keys. The parts of a batch have no status to tell by. */
const PASSING_FOR_KEY = new Set([
  'unavailable', 'not_here', 'behind', 'leaving', 'no_clock', 'no_majority', 'strong_unavailable', 'content_unreachable',
  'store_full', 'disk_full', 'outbox_full',
]);
/** The failures after which a part of a batch may have been made. */
const DOUBTFUL = new Set([
  'timeout', 'store_late', 'store_unknown', 'unknown_outcome', 'internal', 'damaged', 'store_broken', 'stopping', 'stopped',
]);

/**
 * Whether the same request may succeed later.
 * @param {{ code: string, status?: number }} error
 */
function isPassing({ code, status = 0 }) {
  // Captive portals, and proxies during a deployment, answer with any status.
  if (code === 'http') return ![413, 414, 431].includes(status);
  return PASSING.has(code) || PASSING_FOR_KEY.has(code) || ([429, 502, 503].includes(status) && code !== 'no_strong_group');
}

// ---- JSON, bytes and keys ----

/** Returns 128 random bits. `crypto.randomUUID` is missing on pages without HTTPS. */
const randomId = () => Array.from(crypto.getRandomValues(new Uint8Array(16)), hex).join('');
/** @param {number} byte */
const hex = byte => byte.toString(16).padStart(2, '0');

/**
 * Parses JSON. Integers beyond 2^53 become `bigint`s, which `JSON.parse` would round.
 * @param {string} text
 * @returns {any}
 */
export function fromJson(text) {
  const rounded = JSON.parse(text);
  if (!/\d{16}/.test(text)) return rounded;
  // Node.js 20 does not show a reviver the source of a number, so long integers become marked strings.
  const mark = randomId();
  let isQuoted = false;
  const marked = text.replace(/\\.|"|-?\d[\d.eE+-]*/g, token => {
    if (token === '"') isQuoted = !isQuoted;
    const isLong = !isQuoted && /^-?\d+$/.test(token) && !Number.isSafeInteger(Number(token));
    return isLong ? `"${mark}${token}"` : token;
  });
  return JSON.parse(marked, (_name, value) =>
    typeof value === 'string' && value.startsWith(mark) ? BigInt(value.slice(mark.length)) : value);
}

/**
 * Writes JSON, with a `bigint` as an integer and a `Uint8Array` as `{"base64": …}`.
 * @param {unknown} value
 * @returns {string}
 */
export function toJson(value) {
  let mark = '';
  const text = JSON.stringify(value, /** @this {any} */ function (name, inner) {
    // A `Buffer` has passed its `toJSON` by now, so the original is read from its parent.
    if (this[name] instanceof Uint8Array) return { base64: base64(this[name]) };
    return typeof inner === 'bigint' ? `${mark ||= randomId()}${inner}` : inner;
  });
  return mark ? text.replace(new RegExp(`"${mark}(-?\\d+)"`, 'g'), '$1') : text;
}

/**
 * @param {any} text
 * @param {unknown} otherwise
 */
function jsonOr(text, otherwise) {
  try {
    return typeof text === 'string' ? fromJson(text) : otherwise;
  } catch {
    return otherwise;
  }
}

/** @param {Uint8Array} bytes */
function base64(bytes) {
  let binary = '';
  for (let at = 0; at < bytes.length; at += 8192) binary += String.fromCharCode(...bytes.subarray(at, at + 8192));
  return btoa(binary);
}

/**
 * Returns the bytes of a name or value.
 * @param {Input} data
 * @returns {Uint8Array}
 */
export function bytesOf(data) {
  if (typeof data === 'string') return new TextEncoder().encode(data);
  if (data instanceof Uint8Array) return data;
  if (typeof data?.base64 !== 'string') throw new TypeError('Expected a string or bytes. `putJson` writes other values.');
  return Uint8Array.from(atob(data.base64), char => char.charCodeAt(0));
}

/**
 * Returns a name or value in the form in which the node returns it.
 * @param {Input} input
 * @returns {Data}
 */
function dataOf(input) {
  if (typeof input === 'string') return input;
  const bytes = bytesOf(input);
  try {
    return new TextDecoder('utf-8', { fatal: true, ignoreBOM: true }).decode(bytes);
  } catch {
    return { base64: base64(bytes) };
  }
}

/**
 * Returns a name or value in percent-encoding.
 * @param {Input} data
 */
export function percentEncoded(data) {
  return typeof data === 'string' ? encodeURIComponent(data) : Array.from(bytesOf(data), byte => `%${hex(byte)}`).join('');
}

/** The paths that a normalizing proxy changes, and one that has a route only behind such a proxy. */
const NORMALIZED = /^[^?]*(\/|%2f)(%2f|(\.|%2e){1,2}(%2f|\?|$))|^docs[^?]*%2f(chunks|missing)(\?|$)/i;
const PROBE = 'probe%2F..%2Ftoken';

/**
 * Returns a key in the form that the path of a route ends with.
 * @param {Input} key
 */
export function keyPath(key) {
  const [, space, name] = percentEncoded(dataOf(key)).match(/^(.+?)%2f(.+)$/i) ?? [];
  const namespace = space?.replace(/%(..)/g, (_all, digits) => String.fromCharCode(parseInt(digits, 16)));
  if (!namespace || !name || !/^[\w.-]{1,64}$/.test(namespace)) {
    const message = 'A key has a namespace of letters, digits and - _ . and then a name, such as notes/today.';
    throw new MeshworkError('bad_key', message);
  }
  if ([namespace, name].some(part => /^\.\.?$/.test(part))) {
    throw new MeshworkError('bad_key', 'Browsers read this name as a folder: use the command line for this key.');
  }
  return `${namespace}/${name}`;
}

/**
 * Adds the parameters that have a value to a path.
 * @param {string} path
 * @param {Record<string, Input | number | boolean | undefined>} parameters
 */
function withQuery(path, parameters) {
  const pairs = Object.entries(parameters).flatMap(([name, value]) => value === undefined || value === false ? []
    : `${name}=${percentEncoded(typeof value === 'object' ? value : String(value === true ? 1 : value))}`);
  return pairs.length ? `${path}${path.includes('?') ? '&' : '?'}${pairs.join('&')}` : path;
}

/**
 * @param {Entry} found
 * @returns {Entry}
 */
const entryOf = found => found.values ? { ...found, value: found.values[0]?.value } : found;

/**
 * Returns a key as text. A key that is not UTF-8 becomes its percent-encoding, which has no slash
 * and therefore equals no other key.
 * @param {Data} key
 */
const textOf = key => typeof key === 'string' ? key : percentEncoded(key);

/**
 * Returns the claims of a JSON Web Token without checking its signature, or `undefined` for another token.
 * @param {string} token
 * @returns {Record<string, any> | undefined}
 */
function claimsOf(token) {
  try {
    return fromJson(new TextDecoder().decode(bytesOf({ base64: (token.split('.')[1] ?? '').replaceAll('-', '+').replaceAll('_', '/') })));
  } catch {
    return undefined;
  }
}

// ---- State that an application observes ----

/**
 * Calls a listener. Its exception is reported as uncaught, and does not interrupt the client.
 * @template T
 * @param {((value: T) => void) | undefined} listener
 * @param {T} value
 */
function notify(listener, value) {
  try {
    listener?.(value);
  } catch (error) {
    queueMicrotask(() => { throw error; });
  }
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

// ---- Requests ----

/** @typedef {'connecting' | 'online' | 'offline' | 'unauthorized'} Connection The result of the latest request. */

/**
 * @typedef {object} ClientState
 * @property {Connection} connection
 * @property {readonly Change<any>[]} changes The changes that are pending, refused or unknown.
 * @property {boolean} [storageFull] Whether the storage lacks a change, which a reload would lose.
 */

/**
 * @internal
 * @typedef {RequestOptions & { sending?: (token: string) => void, leftUnread?: boolean }} SendOptions
 */

/** Sends single requests with the token and the session, and paces retries. */
class Transport {
  closing = new AbortController();
  /** @type {Set<() => void>} */
  #sleepers = new Set();
  /** @type {Set<AbortController>} */
  #requests = new Set();
  /** @type {WeakMap<object, AbortSignal>} Keeps the signal of an unread body from being collected. */
  #unread = new WeakMap();
  /** @type {WeakMap<AbortController, number>} The user or token of each open stream. */
  #listeners = new WeakMap();
  #keepsPaths = false;

  /**
   * @param {ClientOptions} options
   * @param {Store<ClientState>} state
   */
  constructor({ url = globalThis.location?.origin, token, session = 'new', backoff, fetch }, state) {
    if (!/^https?:\/\//i.test(String(url))) throw new TypeError('`url` is the address of a node, such as http://localhost:7119.');
    if (!['string', 'function'].includes(typeof token)) throw new TypeError('`token` is a string or a function.');
    const { origin, pathname } = new URL(url);
    this.url = origin + pathname.replace(/\/+$/, '');
    this.token = token;
    this.session = session;
    this.backoff = backoff ?? { minMs: 250, maxMs: 15_000 };
    this.fetch = fetch;
    this.state = state;
  }

  /** Whether a later attempt may have a token that the node accepts. */
  get renewsToken() {
    return typeof this.token === 'function';
  }

  /** @param {string} [rejected] */
  async currentToken(rejected) {
    let token, cause;
    try {
      token = typeof this.token === 'function' ? await this.token(rejected === undefined ? {} : { rejected }) : this.token;
    } catch (error) {
      cause = error;
    }
    if (token && /^[!-~]+$/.test(token.trim())) return token.trim();
    this.#note('unauthorized');
    if (!this.renewsToken) throw new MeshworkError('token', 'The token is empty or has invalid characters.');
    throw new MeshworkError('signed_out', cause ? `There is no token: ${cause}` : 'No user is signed in.', { cause });
  }

  /** @param {Connection} connection */
  #note(connection) {
    const before = this.state.current.connection;
    if (connection === before || this.closing.signal.aborted) return;
    this.state.update({ connection });
    if (connection === 'online' && before !== 'connecting') this.wake();
  }

  /** Interrupts the streams that were opened for another user than the present one. */
  async followUser() {
    const streams = [...this.#requests].filter(request => this.#listeners.has(request));
    const user = streams.length && await this.currentToken().then(senderOf, () => undefined);
    for (const stream of streams) if (this.#listeners.get(stream) !== user) stream.abort();
  }

  /**
   * Refuses a key such as `a//b` or `a/../b` if a proxy would turn it into another key.
   * @param {AbortSignal | undefined} signal
   */
  async #checkProxy(signal) {
    const answer = await this.json('GET', PROBE, { ...signal && { signal } }).catch(error => {
      if (![400, 403, 404].includes(error.status)) throw error;
      this.#keepsPaths = error.code !== 'http';
    });
    const message = 'A proxy would turn this key into another one. In nginx, write proxy_pass without a path.';
    if (answer) throw new MeshworkError('bad_key', message, { status: 400 });
  }

  /** Ends all pauses between retries. */
  wake() {
    for (const wake of [...this.#sleepers]) wake();
  }

  /**
   * Waits before a retry, with exponential backoff and jitter.
   * @param {number} failures
   * @param {MeshworkError | undefined} error
   * @param {AbortSignal} signal
   * @returns {Promise<void>}
   */
  pause(failures, error, signal) {
    const most = Math.min(this.backoff.maxMs, this.backoff.minMs * 2 ** failures);
    return new Promise(resolve => {
      const wake = () => {
        clearTimeout(timer);
        this.#sleepers.delete(wake);
        signal.removeEventListener('abort', wake);
        resolve();
      };
      const timer = setTimeout(wake, Math.max(most * (1 + Math.random()) / 2, error?.retryAfterMs ?? 0));
      this.#sleepers.add(wake);
      signal.addEventListener('abort', wake);
      if (signal.aborted || this.closing.signal.aborted) wake();
    });
  }

  close() {
    this.closing.abort();
    for (const request of this.#requests) request.abort();
    this.wake();
  }

  /**
   * Sends a request, and passes a successful answer to `read`. The request is repeated only with a
   * renewed token or a new session, after the node has refused the old one.
   * @template T
   * @param {string} method
   * @param {string} path
   * @param {SendOptions} options
   * @param {(response: Response, texts: AsyncIterable<string>) => T | Promise<T>} read
   * @returns {Promise<T>}
   */
  async send(method, path, options, read) {
    if (!this.#keepsPaths && path !== PROBE && NORMALIZED.test(path)) await this.#checkProxy(options.signal);
    let token = await this.currentToken();
    const isRepeatable = !isStream(options.body);
    for (let mayRenew = this.renewsToken, mayRestart = true; ;) {
      try {
        return await this.#exchange(method, path, token, options, read);
      } catch (error) {
        if (!(error instanceof MeshworkError)) throw error;
        if (error.code === 'bad_session' && mayRestart) {
          [this.session, mayRestart] = ['new', false];
          if (isRepeatable) continue;
        }
        if (error.status !== 401) throw error;
        const rejected = token;
        if (mayRenew) [token, mayRenew] = [await this.currentToken(rejected), false];
        if (token !== rejected && isRepeatable) continue;
        if (token === rejected) this.#note('unauthorized');
        throw error;
      }
    }
  }

  /**
   * @template T
   * @param {string} method
   * @param {string} path
   * @param {string} token
   * @param {SendOptions} options
   * @param {(response: Response, texts: AsyncIterable<string>) => T | Promise<T>} read
   */
  async #exchange(method, path, token, { body, headers, signal, silenceMs = SILENCE_MS, sending, leftUnread }, read) {
    signal?.throwIfAborted();
    if (this.closing.signal.aborted) throw closed();
    const { session } = this;
    const sent = new Headers({ Authorization: `Bearer ${token}`, ...session && { 'Meshwork-Session': session }, ...headers });
    sending?.(token);
    const control = new AbortController();
    const abort = () => control.abort();
    /** @type {<R>(step: Promise<R>) => Promise<R>} */
    const inTime = async step => {
      const timer = silenceMs < 2 ** 31 ? setTimeout(abort, silenceMs) : undefined;
      try {
        return await step;
      } catch (error) {
        signal?.throwIfAborted();
        if (this.closing.signal.aborted) throw closed();
        this.#note('offline');
        throw unreachable(error);
      } finally {
        clearTimeout(timer);
      }
    };
    signal?.addEventListener('abort', abort);
    this.#requests.add(control);
    try {
      // The download of an unread body outlasts this call.
      const ended = leftUnread && AbortSignal.any?.([control.signal, this.closing.signal, ...signal ? [signal] : []]) || control.signal;
      /** @type {RequestInit} */
      const request = { method, body: body ?? null, headers: sent, signal: ended, cache: 'no-store', ...isStream(body) && { duplex: 'half' } };
      const response = await inTime((this.fetch ?? fetch)(`${this.url}/v1/${path}`, request));
      if (leftUnread && response.body) this.#unread.set(response.body, ended);
      // Of two concurrent answers the client can keep one session, and that of a change matters more.
      const next = response.headers.get('Meshwork-Session');
      if (next && session && (sending || this.session === session)) this.session = next;
      if (response.headers.get('Content-Type')?.startsWith('text/event-stream')) this.#listeners.set(control, senderOf(token));
      const texts = textsOf(response, inTime);
      const refusal = response.ok ? undefined : refusalOf(response, await joined(texts));
      if (refusal?.status !== 401) this.#note(refusal?.code === 'unreachable' ? 'offline' : 'online');
      if (refusal) throw refusal;
      return await read(response, texts);
    } finally {
      signal?.removeEventListener('abort', abort);
      this.#requests.delete(control);
    }
  }

  /**
   * Sends a request, and returns its answer in JSON.
   * @param {string} method
   * @param {string} path
   * @param {SendOptions} options
   * @returns {Promise<any>}
   */
  json(method, path, options) {
    return this.send(method, path, options, async ({ status, redirected, url }, texts) => {
      const answer = jsonOr(await joined(texts), undefined);
      if (answer !== undefined && (!redirected || new URL(url).pathname.includes('/v1/'))) return answer;
      // A captive portal answers every request with a page.
      this.#note('offline');
      throw new MeshworkError('unreachable', 'The answer is not from a node.', { status });
    });
  }
}

/**
 * Whether a body is a stream, which can be sent only once.
 * @param {any} body
 */
const isStream = body => Boolean(body?.getReader ?? body?.[Symbol.asyncIterator]);

/**
 * Decodes the body of an answer piece by piece.
 * @param {Response} response
 * @param {<R>(step: Promise<R>) => Promise<R>} inTime
 */
async function* textsOf({ body }, inTime) {
  if (!body) return;
  const [reader, decoder] = [body.getReader(), new TextDecoder()];
  try {
    for (let part; !(part = await inTime(reader.read())).done;) yield decoder.decode(part.value, { stream: true });
  } finally {
    reader.cancel().catch(() => {});
  }
}

/** @param {AsyncIterable<string>} texts */
async function joined(texts) {
  let all = '';
  for await (const text of texts) all += text;
  return all;
}

// ---- Changes ----

/**
 * - `pending`: the change waits in the outbox, or for its answer.
 * - `saved`: the change is durable at the requested consistency level.
 * - `refused`: the change, or a part of a batch, was not made.
 * - `unknown`: the change may have been made. Read the key to find out.
 * - `withdrawn`: the change has left the outbox unsent, because it was undone or another tab has handled it.
 * @typedef {'pending' | 'saved' | 'refused' | 'unknown' | 'withdrawn'} ChangeState
 */

/**
 * A change in the form in which a storage keeps it.
 * @internal
 * @typedef {object} ChangeRecord
 * @property {string} id The idempotency key.
 * @property {number} order
 * @property {ChangeRequest | undefined} [request] An undo has none until its turn has come.
 * @property {Data | undefined} [key]
 * @property {Operation[] | undefined} [ops] The effect on the key, for live keys and for an undo.
 * @property {boolean} [undoable]
 * @property {Entry | undefined} [before] The key as it was before the change.
 * @property {{ id: string, ops: Operation[], before: Entry | undefined }} [undoes]
 * @property {number | undefined} [patienceMs]
 * @property {number | undefined} [deadline]
 * @property {{ at: number, by: number } | undefined} [sent] The first attempt that may have arrived.
 * @property {boolean | undefined} [superseded] Whether a newer change of the same data may have been made.
 * @property {{ round: number, answers: any[] } | undefined} [progress] The answered requests and parts of a batch.
 * @property {{ state: ChangeState, code: string, message: string, status: number } | undefined} [failure]
 */

/**
 * @internal
 * @typedef {{ method: string, path: string, body?: Data | undefined, type?: string, timeoutMs?: number | undefined }} ChangeRequest
 */

/**
 * A change on its way to the node. Awaiting it returns the node's answer, or throws a
 * `MeshworkError` unless the change is saved or is a batch with an answer for each part.
 * @template [T=Written]
 * @extends {Store<{ state: ChangeState, answer?: T | undefined, error?: MeshworkError | undefined }>}
 */
export class Change extends Store {
  #outbox;
  /** @type {Promise<T>} */
  #saved;
  /** @type {Change | undefined} */
  #undo;
  /** @type {Change<T> | undefined} */
  #retry;

  /**
   * @internal
   * @param {Outbox} outbox
   * @param {ChangeRecord} record
   */
  constructor(outbox, record) {
    super({ state: 'pending' });
    this.#outbox = outbox;
    /** @internal */
    this.record = record;
    /** @internal */
    this.control = new AbortController();
    /** @internal */
    this.attempts = { failed: 0, failedAlone: 0, lastAt: 0 };
    /** Whether the storage has the change, so that it survives a reload. A full storage has not. */
    this.stored = false;
    this.#saved = new Promise((resolve, reject) => {
      this.control.signal.addEventListener('abort', () =>
        this.state === 'saved' || this.answer ? resolve(/** @type {T} */ (this.answer)) : reject(this.error));
    });
    // An application may observe the state instead of awaiting the change.
    this.#saved.catch(() => {});
  }

  /** The idempotency key. */
  get id() { return this.record.id; }
  /** The changed key, if the change has exactly one. */
  get key() { return this.record.key; }
  /** The operations on the key. A `put` and a `delete` are one operation each. */
  get operations() { return this.record.ops; }
  /**
   * The request, with the content of the change. That of a failed batch has the parts that are left.
   * @returns {{ method: string, path: string, body?: Data | undefined } | undefined}
   */
  get request() { return this.record.request; }
  /** Whether a newer change of the same data has overtaken this one. */
  get superseded() { return Boolean(this.record.superseded); }
  get state() { return this.current.state; }
  get answer() { return this.current.answer; }
  /** The reason why the change is not saved. A pending change has that of its latest attempt. */
  get error() { return this.current.error; }

  /** Whether `undo()` can withdraw or revert this change. */
  get canUndo() {
    return this.#outbox.isUnsent(this) || (['pending', 'saved'].includes(this.state) && this.record.before !== undefined);
  }

  /**
   * Withdraws the change if it was not sent yet, and otherwise reverts it by a new change. The node
   * refuses to revert a `put` or a `delete` if the key was written again in the meantime.
   * @returns {Change}
   */
  undo() {
    if (!this.#undo || this.#undo.state === 'refused') this.#undo = this.#outbox.undo(this);
    return this.#undo;
  }

  /**
   * Sends a refused or unknown change again, as a new change. An unknown one may then be made twice.
   * The change keeps its place before newer ones. It is refused as `superseded` if a newer change of
   * the same data was sent, unless `overwrite` makes it the newest.
   * @param {{ overwrite?: boolean }} [options]
   * @returns {Change<T>}
   */
  retry({ overwrite = false } = {}) {
    if (!['refused', 'unknown'].includes(this.state)) throw new TypeError(`A change that is ${this.state} cannot be retried.`);
    if (this.error?.code === 'unreadable') return this;
    if (overwrite && this.#retry?.error?.code === 'superseded') return this.#retry.retry({ overwrite });
    return this.#retry ??= this.#outbox.retry(this, { overwrite });
  }

  /** Removes a refused or unknown change from the client's `changes`, and from the storage. */
  dismiss() {
    if (this.state !== 'pending') this.#outbox.remove(this);
  }

  /**
   * @template [A=T]
   * @template [B=never]
   * @param {((answer: T) => A | PromiseLike<A>) | null} [saved]
   * @param {((error: any) => B | PromiseLike<B>) | null} [failed]
   * @returns {Promise<A | B>}
   */
  then(saved, failed) {
    return this.#saved.then(saved, failed);
  }

  /**
   * @template B
   * @param {(error: MeshworkError) => B | PromiseLike<B>} failed
   * @returns {Promise<T | B>}
   */
  catch(failed) {
    return this.#saved.catch(failed);
  }
}

/** The `order` of the newest change of all clients in this page. */
let latestOrder = 0;
/** Ends an attempt if its change was merged, or an older one was retried, while it was prepared. */
const OUT_OF_TURN = Symbol();

/** @type {(one: Change<any>, other: Change<any>) => number} */
const byOrder = (one, other) => one.record.order - other.record.order;
/** @param {ChangeRecord} record */
const isBegun = ({ sent, progress }) => Boolean(sent || progress?.round);

/**
 * Sends changes one at a time, those of a key in their order, and repeats each with its idempotency
 * key until it is answered. A change leaves the outbox only if it is saved, or by the application.
 */
class Outbox {
  /** @type {Set<(change: Change<any>) => void>} */
  onSaved = new Set();
  /** @type {WeakSet<Change<any>>} */
  #restored = new WeakSet();
  /** @type {WeakMap<Change<any>, Change<any>>} Unsent puts, each with the newer put that replaces it. */
  #merged = new WeakMap();
  /** Whether a change was added since the outbox has looked for those of other tabs. */
  #hasGrown = false;
  /** @type {AbortController | undefined} Ends the pause after a change that others may overtake. */
  #idle;
  #isRunning = false;

  /**
   * @param {Transport} transport
   * @param {ClientOptions} options
   */
  constructor(transport, { storage, user = '', once = 'node' }) {
    this.transport = transport;
    this.storage = storage;
    this.prefix = `meshwork ${transport.url} ${encodeURIComponent(user)} `;
    this.once = once;
    for (const record of this.#foreign().sort((a, b) => a.order - b.order)) this.#restore(record);
  }

  get changes() {
    return this.transport.state.current.changes;
  }

  /** @param {readonly Change<any>[]} changes */
  #show(changes = [...this.changes]) {
    this.transport.state.update({ changes, storageFull: changes.some(change => this.#lacks(change)) });
  }

  /** Returns the stored records that this client does not have. */
  #foreign() {
    const { storage, prefix } = this;
    const known = new Set(this.changes.map(({ id }) => prefix + id));
    // Each change is an item of its own, so that tabs do not overwrite the changes of other tabs.
    const names = Array.from({ length: storage?.length ?? 0 }, (_, at) => storage?.key(at) ?? '');
    return names.flatMap(name => name.startsWith(prefix) && !known.has(name) && this.#stored(name.slice(prefix.length)) || []);
  }

  /** @param {ChangeRecord} record */
  #restore(record) {
    const change = new Change(this, record);
    change.stored = true;
    this.#restored.add(change);
    latestOrder = Math.max(latestOrder, record.order);
    const { failure } = record;
    if (failure) {
      change.update({ state: failure.state, error: new MeshworkError(failure.code, failure.message, failure) });
      change.control.abort();
    }
    this.#enqueue(change);
  }

  /** Takes on the changes that other tabs have for the same keys, so that all tabs send them in one order. */
  #adopt() {
    this.#hasGrown = false;
    const foreign = new Set(this.#foreign());
    const own = this.changes.filter(({ state }) => state === 'pending').map(({ record }) => record);
    for (const record of own) {
      for (const other of foreign) {
        if (!sharesKey(record, other)) continue;
        foreign.delete(other);
        own.push(other);
        this.#restore(other);
      }
    }
  }

  /**
   * @param {Omit<ChangeRecord, 'id' | 'order'> & { order?: number | undefined }} wanted
   * @returns {Change<any>}
   */
  add(wanted) {
    if (this.transport.closing.signal.aborted) throw closed();
    latestOrder = Math.max(latestOrder + 1, Date.now() * 1000);
    const deadline = wanted.patienceMs === undefined ? undefined : Date.now() + wanted.patienceMs;
    const progress = partsOf(wanted.request) && { round: 0, answers: [] };
    const change = new Change(this, { ...wanted, id: randomId(), order: wanted.order ?? latestOrder, deadline, progress });
    this.#hasGrown = true;
    this.#admit(change);
    this.#enqueue(change);
    return change;
  }

  /**
   * @param {Change<any>} change
   * @param {{ overwrite: boolean }} options
   */
  retry(change, { overwrite }) {
    const { record } = change;
    // Newer changes leave no trace in a record that another tab has removed.
    const stored = change.stored ? this.#stored(change.id) : record;
    const place = overwrite ? { order: undefined, superseded: undefined } : { superseded: !stored || stored.superseded || record.superseded };
    const request = record.undoes ? undefined : record.request;
    const again = this.add({ ...record, ...place, request, before: undefined, sent: undefined, failure: undefined });
    this.remove(change, again);
    return again;
  }

  /** @param {Change<any>} change */
  #enqueue(change) {
    const left = (change.record.deadline ?? Infinity) - Date.now();
    if (left < 2 ** 31 && change.state === 'pending') {
      const timer = setTimeout(() => this.#giveUp(change), Math.max(left, 0));
      change.control.signal.addEventListener('abort', () => clearTimeout(timer));
    }
    const changes = [...this.changes, change];
    this.#show(byOrder(changes.at(-2) ?? change, change) > 0 ? changes.sort(byOrder) : changes);
    this.#idle?.abort();
    queueMicrotask(() => this.#run());
  }

  /** @param {Change<any>} change */
  #giveUp(change) {
    const stored = change.stored ? this.#stored(change.id) : change.record;
    this.#settle(change, !stored || stored.sent || change.record.sent ? 'unknown' : 'refused', change.error ?? unreachable());
  }

  /**
   * @param {Change<any>} change
   * @param {Change<any>} [heir] The first change to receive the freed room in the storage.
   */
  remove(change, heir) {
    const hadRoom = change.stored;
    this.#unstore(change);
    if (!this.changes.includes(change)) return;
    const rest = this.changes.filter(other => other !== change);
    if (heir && this.#lacks(heir)) this.#store(heir);
    if (hadRoom) rest.filter(other => this.#lacks(other)).every(other => this.#admit(other));
    this.#show(rest);
  }

  /** @param {Change<any>} change */
  #unstore(change) {
    try {
      this.storage?.removeItem(this.prefix + change.id);
    } catch {
      // The next client sends the change again, and receives the first answer.
    }
    change.stored = false;
  }

  /**
   * Whether the storage should have a change, and has not.
   * @param {Change<any>} change
   */
  #lacks(change) {
    return Boolean(this.storage) && !change.stored && !this.#merged.has(change);
  }

  /**
   * Stores a change for the first time, and returns whether it fits. In a full storage, successive
   * unsent puts of a key merge into the newest.
   * @param {Change<any>} change
   */
  #admit(change) {
    this.#store(change);
    if (!this.#lacks(change)) return true;
    /** @type {Map<string, Change<any> | undefined>} */
    const newest = new Map();
    const evicted = [];
    for (const other of [...new Set([...this.changes, change])].sort(byOrder).reverse()) {
      if (other.state !== 'pending') continue;
      const isPut = other.key !== undefined && other.request?.method === 'PUT' && !other.superseded;
      for (const key of targetsOf(other.record).keys()) {
        const newer = newest.get(key);
        if (isPut && newer && newer.request?.path === other.request?.path && this.isUnsent(other)) {
          if (newer === change) evicted.push({ other, wasStored: other.stored, into: this.#merged.get(other) });
          this.#merged.set(other, newer);
          this.#unstore(other);
        } else {
          newest.set(key, isPut && (other.stored || other === change) ? other : undefined);
        }
      }
    }
    this.#store(change);
    if (!this.#lacks(change)) return true;
    for (const { other, wasStored, into } of evicted) {
      if (into) this.#merged.set(other, into);
      else this.#merged.delete(other);
      if (wasStored) this.#store(other);
    }
    return false;
  }

  /**
   * Writes the record of a change. If the storage refuses it, the earlier record stays.
   * @param {Change<any>} change
   */
  #store(change) {
    if (!this.storage) return;
    const { record } = change;
    if (change.stored) {
      const stored = this.#stored(change.id);
      // Another tab has handled the change, or has come further with it.
      if (!stored || (stored.failure && !record.failure)) return;
      record.superseded ||= stored.superseded;
    }
    const { key, request, undoes, sent, failure } = record;
    const whole = { ...record, ...key && request?.body !== undefined && !undoes && { ops: undefined } };
    const brief = { ...whole, before: undefined, failure: failure && { ...failure, message: failure.code } };
    const reserve = ' '.repeat(failure ? (record.superseded ? 0 : 20) : RESERVED - (sent ? 50 : 0));
    for (const [form, padding] of [[whole, reserve], [brief, reserve], ...change.stored ? [[brief, '']] : []]) {
      try {
        this.storage.setItem(this.prefix + change.id, toJson(form) + padding);
        change.stored = Boolean(this.storage.getItem(this.prefix + change.id));
        return;
      } catch {
        // The storage is full, and a shorter form may fit.
      }
    }
  }

  /**
   * @param {string} id
   * @returns {ChangeRecord | undefined}
   */
  #stored(id) {
    const text = this.storage?.getItem(this.prefix + id);
    if (typeof text !== 'string') return undefined;
    try {
      const record = fromJson(text);
      const { key, order, request, undoes } = record;
      if (key && request?.body !== undefined && request.path.startsWith('keys/')) {
        record.ops ??= request.method === 'PUT' ? [{ op: 'put', value: request.body }] : operationsOf(request.body);
      }
      if (record.id === id && Number.isFinite(order) && (request?.path || undoes) && targetsOf(record)) return record;
    } catch {
      // The item is damaged, or from a later release. It stays until the application dismisses it.
    }
    const message = `The item "${this.prefix}${id}" of the storage is not a change that this client can read.`;
    return { id, order: 0, failure: { state: 'unknown', code: 'unreadable', message, status: 0 } };
  }

  /**
   * Whether no attempt can have reached the node, not even that of another tab.
   * @param {Change<any>} change
   */
  isUnsent(change) {
    const record = change.stored ? this.#stored(change.id) : change.record;
    return change.state === 'pending' && record !== undefined && !isBegun(record) && !isBegun(change.record);
  }

  /** @param {Change<any>} change */
  undo(change) {
    const { id, key, ops = [], before, patienceMs } = change.record;
    if (this.isUnsent(change)) {
      this.#unmerge(change);
      this.#settle(change, 'withdrawn', new MeshworkError('withdrawn', 'The change was undone before it was sent.'));
      const done = new Change(this, { id: randomId(), order: 0, key });
      done.update({ state: 'saved', answer: {} });
      done.control.abort();
      return done;
    }
    if (!change.canUndo || !before) throw new MeshworkError('no_undo', 'This change cannot be undone.');
    return this.add({ key, ops: inverse(ops, before), undoes: { id, ops, before }, patienceMs });
  }

  /**
   * @param {Change<any>} change
   * @param {ChangeState} state
   * @param {MeshworkError} [error]
   * @param {unknown} [answer]
   */
  #settle(change, state, error, answer) {
    if (change.control.signal.aborted) return;
    if (state === 'saved' || state === 'withdrawn') {
      for (const older of this.changes) if (this.#merged.get(older) === change) this.#settle(older, state, error, answer);
    }
    // Live keys and the storage learn of the result before the listeners of the change do.
    change.current = { state, error, answer };
    change.control.abort();
    if (state === 'saved') for (const listener of this.onSaved) listener(change);
    const { record } = change;
    if (state === 'saved' || state === 'unknown' || record.progress?.round) this.#supersede(record);
    if (error && state !== 'withdrawn') {
      this.#unmerge(change);
      const failure = { state, code: error.code, message: error.message, status: error.status };
      Object.assign(record, remainderOf(record), { failure, before: undefined });
      if (error.code !== 'unreadable') this.#store(change);
      for (const undo of this.changes.filter(other => other.record.undoes?.id === change.id)) {
        this.#settle(undo, 'refused', new MeshworkError('no_undo', `The change to undo is ${state}.`));
      }
      this.#show();
    } else {
      this.remove(change);
    }
    change.update({});
  }

  /**
   * Lets the puts that were merged into a change be sent on their own.
   * @param {Change<any>} change
   */
  #unmerge(change) {
    for (const other of this.changes) if (this.#merged.get(other) === change) this.#merged.delete(other);
  }

  /**
   * Marks the older changes that would overwrite a change that may have been made.
   * @param {ChangeRecord} record
   */
  #supersede(record) {
    for (const older of this.changes) {
      if (older.record.order >= record.order) break;
      if (older.superseded || !conflicts(older.record, record)) continue;
      older.record.superseded = true;
      if (older.stored) this.#store(older);
    }
  }

  /** Ends the wait for pending changes. The storage keeps them for the next client. */
  close() {
    for (const change of this.changes.filter(({ state }) => state === 'pending')) {
      change.update({ error: closed() });
      change.control.abort();
    }
  }

  async #run() {
    if (this.#isRunning) return;
    this.#isRunning = true;
    try {
      for (let change; !this.transport.closing.signal.aborted && (change = this.#next());) await this.#deliver(change);
    } finally {
      this.#isRunning = false;
    }
  }

  /**
   * Returns the oldest pending change. Changes that keep failing come last and take turns, but
   * stay ahead of the newer changes of their keys.
   */
  #next() {
    const waiting = new Set();
    let failing;
    for (const change of this.changes) {
      if (change.control.signal.aborted || this.#merged.has(change)) continue;
      const keys = [...targetsOf(change.record).keys()];
      if (!keys.some(key => waiting.has(key))) {
        if (change.attempts.failedAlone < OVERTAKEN_AFTER) return change;
        if (!failing || change.attempts.lastAt < failing.attempts.lastAt) failing = change;
      }
      for (const key of keys) waiting.add(key);
    }
    return failing;
  }

  /**
   * Makes one attempt, and pauses after a passing failure.
   * @param {Change<any>} change
   */
  async #deliver(change) {
    const { transport } = this;
    const { record, attempts, control: { signal } } = change;
    if ((record.deadline ?? Infinity) <= Date.now()) return this.#giveUp(change);
    const attempt = { wasInDoubt: Boolean(record.sent), isSent: false };
    let isReachable = false;
    try {
      // A browser cannot tell a refused connection from a lost answer. So a read finds out whether the
      // node is back, and a change that waits through an outage is certainly unsent.
      if (attempts.failed || transport.state.current.connection !== 'online') await transport.json('GET', 'token', { signal });
      isReachable = true;
      await this.#attempt(change, attempt);
    } catch (thrown) {
      if (signal.aborted || thrown === OUT_OF_TURN) return;
      const error = asFailure(thrown);
      if (error.code === 'answer_not_kept') {
        // The lost answer of a batch may have refused some parts.
        return partsOf(record.request) ? this.#settle(change, 'unknown', error) : this.#settle(change, 'saved', undefined, {});
      }
      const isInDoubt = isDoubtful(error, attempt);
      if (!isInDoubt) record.sent = undefined;
      const failsAlone = isReachable && error.status !== 401 && (error.code === 'unreachable' || !PASSING.has(error.code));
      Object.assign(attempts, { failed: attempts.failed + 1, failedAlone: failsAlone ? attempts.failedAlone + 1 : 0, lastAt: performance.now() });
      const passes = isPassing(error) || (error.status === 401 && transport.renewsToken);
      const final = passes ? this.#undeliverable(change, error) : error;
      if (final) return this.#settle(change, isInDoubt ? 'unknown' : 'refused', final);
      if (attempt.isSent) this.#store(change);
      change.update({ error });
      this.#idle = attempts.failedAlone < OVERTAKEN_AFTER ? undefined : new AbortController();
      if (this.#idle && !this.#next()?.attempts.failed) return;
      await transport.pause(attempts.failed - 1, error, this.#idle?.signal ?? signal);
    }
  }

  /**
   * Returns the final error of a change that a proxy keeps from a reachable node.
   * @param {Change<any>} change
   * @param {MeshworkError} error
   */
  #undeliverable({ record, attempts: { failedAlone } }, error) {
    const { code, status } = error;
    if (!['unreachable', 'http'].includes(code) || failedAlone < REFUSED_AFTER) return undefined;
    if (code === 'http' && status < 500 && ![408, 429].includes(status)) return error;
    // A page of another origin does not see the status with which a proxy refuses a large body.
    const isTooLarge = status === 0 && bytesOf(record.request?.body ?? '').length > LARGE_BODY;
    const isInTheWay = failedAlone >= BROKEN_AFTER
      && this.changes.some(other => other.state === 'pending' && other.record !== record && sharesKey(record, other.record));
    const message = 'The node answers other requests, but not this change. A proxy may limit the size of requests.';
    return isTooLarge || isInTheWay ? new MeshworkError('undeliverable', message, { status, cause: error }) : undefined;
  }

  /**
   * Learns how far other tabs have come with a change, and settles it if it must not be sent.
   * @param {Change<any>} change
   */
  async #catchUp(change) {
    const { record, control: { signal } } = change;
    const stored = this.#stored(change.id);
    if (stored?.failure) {
      const { failure } = Object.assign(record, { progress: undefined }, stored);
      if (failure) this.#settle(change, failure.state, new MeshworkError(failure.code, failure.message, failure));
    } else if (stored) {
      const lead = (stored.progress?.round ?? 0) - (record.progress?.round ?? 0);
      if (lead > 0 || (lead === 0 && stored.sent && !record.sent)) Object.assign(record, { sent: undefined, before: undefined }, stored);
      record.superseded ||= stored.superseded;
    } else if (this.#restored.has(change)) {
      this.#settle(change, 'withdrawn', new MeshworkError('withdrawn', 'Another tab has handled the change.'));
    } else {
      // The caller awaits the answer, but only a replay is safe, because newer changes may have
      // followed. A request without a body changes nothing, and shows whether the node would replay.
      const headers = this.#identity(record);
      const error = await this.transport.json('POST', 'changes', { headers, signal }).catch(asFailure);
      if (isPassing(error) || error.status === 401) throw error;
      if (!record.sent) record.before = undefined;
      if (error.code === 'idempotency_key_reused') return;
      [record.superseded, change.stored] = [true, false];
      this.#settle(change, 'unknown', new MeshworkError('outcome_unknown', 'The change has left the storage, so another tab may have handled it.'));
    }
  }

  /** @param {ChangeRecord} record */
  #identity({ id, progress }) {
    return { 'Idempotency-Key': progress?.round ? `${id}-${progress.round}` : id, 'Meshwork-Once': this.once };
  }

  /**
   * @param {Change<any>} change
   * @param {{ wasInDoubt: boolean, isSent: boolean }} attempt
   */
  async #attempt(change, attempt) {
    const { transport } = this;
    const { record, control: { signal } } = change;
    // Another tab may have retried a failed change of the key.
    if (this.#hasGrown || this.changes.some(other => other.record.failure && sharesKey(record, other.record))) this.#adopt();
    if (this.#next() !== change) return;
    if (record.undoes) record.request ??= await reverting(transport, record, record.undoes, signal);
    if (record.undoable && !record.sent) record.before = await readBefore(transport, record.key ?? '', signal);
    if (change.stored) await this.#catchUp(change);
    if (signal.aborted) return;
    attempt.wasInDoubt = Boolean(record.sent);
    const isReplay = change.stored && !this.#stored(change.id);
    if (!isReplay && !isBegun(record)) {
      record.superseded ||= this.changes.some(({ record: other }) => other.order > record.order && isBegun(other) && conflicts(record, other));
    }
    if (record.superseded) throw new MeshworkError('superseded', 'A newer change of the same data was sent, which this one would overwrite.');
    if (!record.request) return this.#settle(change, 'saved', undefined, {});
    const parts = partsOf(record.request);
    if (!parts) return this.#settle(change, 'saved', undefined, await this.#send(change, record.request, attempt));

    // A batch that was sent without `progress` was sent whole, and its retry must have the same body.
    if (!record.sent) record.progress ??= { round: 0, answers: [] };
    const places = record.progress ? nextParts(parts, record.progress.answers) : [...parts.keys()];
    const body = places.length === parts.length ? record.request.body : toJson({ changes: places.map(at => parts[at]) });
    const { answers } = await this.#send(change, { ...record.request, body }, attempt);
    if (answers?.length !== places.length) throw unreachable();
    [record.sent, attempt.wasInDoubt, attempt.isSent] = [undefined, false, false];
    this.#advance(change, parts, new Map(places.map((at, n) => [at, answers[n]])));
  }

  /**
   * Records the answers to some parts of a batch. Settles the batch, unless it has more to send.
   * @param {Change<any>} change
   * @param {BatchPart[]} parts
   * @param {Map<number, any>} fresh
   */
  #advance(change, parts, fresh) {
    const { record } = change;
    const answers = parts.map((_, at) => fresh.get(at) ?? record.progress?.answers[at] ?? null);
    record.progress = { round: (record.progress?.round ?? 0) + 1, answers };
    if (answers.every(isMade)) return this.#settle(change, 'saved', undefined, { answers });
    const errors = answers.flatMap(answer => answer?.error ?? []);
    const doubt = errors.find(({ code }) => DOUBTFUL.has(code));
    const final = doubt ?? errors.find(error => !isPassing(error)) ?? (remainderOf(record)?.superseded && errors[0]);
    if (final) {
      const error = { code: 'withheld', message: 'This part was not sent, because another part of the batch has failed.' };
      const answer = { answers: parts.map(({ key }, at) => answers[at] ?? { key, error }) };
      return this.#settle(change, doubt ? 'unknown' : 'refused', new MeshworkError(final.code, final.message, { answer }), answer);
    }
    this.#store(change);
    if (errors[0]) throw new MeshworkError(errors[0].code, errors[0].message);
  }

  /**
   * @param {Change<any>} change
   * @param {ChangeRequest} request
   * @param {{ wasInDoubt: boolean, isSent: boolean }} attempt
   */
  #send(change, { method, path, body, type, timeoutMs = 5000 }, attempt) {
    const { transport } = this;
    const { record, control: { signal } } = change;
    const bytes = body === undefined ? undefined : /** @type {Uint8Array<ArrayBuffer>} */ (bytesOf(body));
    return transport.json(method, path, {
      ...bytes && { body: bytes },
      headers: { ...this.#identity(record), ...type && { 'Content-Type': type } },
      signal,
      silenceMs: SILENCE_MS + timeoutMs + (bytes?.length ?? 0) / BYTES_PER_MS,
      sending: token => {
        if (!attempt.isSent && this.#next() !== change) throw OUT_OF_TURN;
        const now = { at: Date.now(), by: senderOf(token) };
        const first = attempt.wasInDoubt && record.sent || now;
        if (first.by !== now.by || now.at - first.at > RETRY_SAFE_MS) {
          const why = first.by === now.by ? 'a day ago' : 'with another token';
          throw new MeshworkError('outcome_unknown', `The change was sent ${why}, so the node would not recognize a retry.`);
        }
        attempt.isSent = true;
        record.sent = first;
        this.#store(change);
      },
    });
  }
}

/**
 * Whether a change may have been made, after an attempt has failed.
 * @param {MeshworkError} error
 * @param {{ wasInDoubt: boolean, isSent: boolean }} attempt
 */
function isDoubtful({ code, status, cause }, { wasInDoubt, isSent }) {
  if (!isSent) return wasInDoubt;
  // Node.js reports a connection that was never opened.
  if (/** @type {any} */ (cause)?.cause?.code === 'ECONNREFUSED') return wasInDoubt;
  if (['unreachable', 'outcome_unknown', 'under_way', 'stopping', 'stopped'].includes(code)) return true;
  if (status >= 500 && ![503, 507, 511].includes(status)) return true;
  // The node gives these answers before it looks for an earlier attempt.
  return wasInDoubt && (PASSING.has(code) || ['record_unreachable', 'token', 'not_granted', 'origin', 'http'].includes(code));
}

/**
 * Returns a short hash (FNV-1a) of the user or token, within which a node compares idempotency keys.
 * @param {string} token
 */
function senderOf(token) {
  return bytesOf(String(claimsOf(token)?.sub ?? token)).reduce((hash, byte) => Math.imul(hash ^ byte, 16777619), 0x811c9dc5);
}

// ---- Batches, and the order of changes ----

/**
 * @internal
 * @typedef {{ key: Data, delete?: boolean, ops?: Operation | Operation[] }} BatchPart
 */

/**
 * Returns the parts of a request if it is a batch.
 * @param {ChangeRequest | undefined} request
 * @returns {BatchPart[] | undefined}
 */
function partsOf(request) {
  const parts = request?.path.split('?')[0] === 'changes' && jsonOr(request.body, undefined)?.changes;
  return Array.isArray(parts) && parts.every(part => part?.key !== undefined) ? parts : undefined;
}

/** @param {{ error?: Reason } | null | undefined} answer */
const isMade = answer => Boolean(answer && !answer.error);
/** @type {(operation: any) => boolean} */
const isRemoval = operation => operation?.then ? isRemoval(operation.then) : /^(delete|remove|take|withdraw|ban)/.test(operation?.op);

/**
 * Returns the places of the parts to send next. The node makes each part on its own, so removals
 * wait until the writes are made. The parts of one key stay together, and so in their order.
 * @param {BatchPart[]} parts
 * @param {any[]} answers
 */
function nextParts(parts, answers) {
  const open = [...parts.entries()].filter(([at]) => !isMade(answers[at]));
  const [writing, removing] = [new Set(), new Set()];
  for (const [, part] of open) {
    (part.delete || [part.ops].flat().some(isRemoval) ? removing : writing).add(targetOf(part.key));
  }
  const stages = open.map(([, { key }]) => Number(removing.has(targetOf(key))) - Number(writing.has(targetOf(key))));
  const first = [-1, 0, 1].find(stage => stages.includes(stage));
  return open.filter((_, n) => stages[n] === first).map(([at]) => at);
}

/**
 * Returns the fields that reduce the record of a batch to the parts that are not made.
 * @param {ChangeRecord} record
 */
function remainderOf({ request, progress, superseded }) {
  if (!request || !progress?.round) return undefined;
  const [changes, open] = [/** @type {BatchPart[]} */ ([]), new Set()];
  for (const [at, part] of (partsOf(request) ?? []).entries()) {
    if (isMade(progress.answers[at])) {
      superseded ||= open.has(targetOf(part.key));
    } else {
      changes.push(part);
      open.add(targetOf(part.key));
    }
  }
  return { request: { ...request, body: toJson({ changes }) }, progress: undefined, superseded };
}

/**
 * Returns one spelling of a key. The node refuses a key that has none.
 * @param {Data} key
 */
function targetOf(key) {
  try {
    return percentEncoded(dataOf(key));
  } catch {
    return '';
  }
}

/** @type {WeakMap<object, Map<string, string[]>>} */
const knownTargets = new WeakMap();

/**
 * Returns the keys (or else the route) of a change, each with the fields or elements that the change
 * sets. `*` is the whole value. An addition sets nothing, because additions commute.
 * @param {ChangeRecord} record
 */
function targetsOf(record) {
  const { key, ops, request } = record;
  const known = knownTargets.get(request ?? record);
  if (known) return known;
  /** @type {Map<string, string[]>} */
  const targets = new Map();
  /** @type {(name: string, fields?: string[]) => void} */
  const note = (name, fields = ['*']) => { targets.set(name, [...targets.get(name) ?? [], ...fields]); };
  const setBy = (/** @type {BatchPart['ops']} */ all) => [all].flat().flatMap(one =>
    one?.op === 'add' ? [] : ['insert', 'remove'].includes(one?.op ?? '') ? toJson(one?.element) : '*');
  const [route = ''] = request?.path.split('?') ?? [];
  const json = () => jsonOr(request?.body, undefined) ?? {};
  const [, place] = route.match(/^(?:strong\/)?(?:keys|docs|files|undelete)\/(.+)/) ?? [];
  if (key) {
    note(targetOf(key), request?.type?.includes('merge-patch') ? Object.keys(json()) : setBy(ops));
  } else if (place) {
    note(place.replaceAll('/', '%2F'));
  } else if (route === 'changes') {
    for (const part of partsOf(request) ?? []) note(targetOf(part.key), setBy(part.ops));
  } else if (route === 'strong/txn') {
    for (const step of [json().then ?? [], json().else ?? []].flat()) note(targetOf(step?.put ?? step?.delete ?? step?.get));
  } else if (request) {
    note(route, request.method === 'POST' ? [] : ['*']);
  }
  knownTargets.set(request ?? record, targets);
  return targets;
}

/** @type {(one: ChangeRecord, other: ChangeRecord) => boolean} */
const sharesKey = (one, other) => [...targetsOf(one).keys()].some(key => targetsOf(other).has(key));

/**
 * Whether the result of two changes depends on their order.
 * @type {(one: ChangeRecord, other: ChangeRecord) => boolean}
 */
const conflicts = (one, other) => [...targetsOf(one)].some(([key, fields]) => {
  const others = targetsOf(other).get(key);
  return others && (others.includes('*') || fields.some(field => field === '*' || others.includes(field)));
});

/**
 * Returns the operations in the body of a request.
 * @param {string} body
 * @returns {Operation[]}
 */
const operationsOf = body => [fromJson(body)].flat().map(op => op.op === 'put' ? { ...op, value: dataOf(op.value) } : op);

// ---- Undo ----

/**
 * Returns the last operation if it replaces the whole value, and the others are only conditions.
 * @param {Operation[]} ops
 */
function replacement(ops) {
  const [only, ...more] = ops.filter(({ op }) => op !== 'expect');
  return only && !more.length && ['put', 'delete'].includes(only.op) ? only : undefined;
}

/** @param {Operation[]} ops */
const isReversible = ops =>
  Boolean(replacement(ops)) || ops.every(({ op }) => ['add', 'insert', 'remove', 'enable', 'disable'].includes(op));

/**
 * Returns the operations that take a key back to its earlier value.
 * @param {Operation[]} ops
 * @param {Entry} before
 * @returns {Operation[]}
 */
function inverse(ops, before) {
  if (replacement(ops)) {
    if (before.deleted) return [{ op: 'delete' }];
    return before.values?.[0]?.kind === 'register' ? [{ op: 'put', value: before.value }] : [];
  }
  const same = (/** @type {any} */ one, /** @type {any} */ other) => toJson(dataOf(one)) === toJson(dataOf(other));
  return ops.flatMap(/** @returns {Operation[]} */ ({ op, amount, element }) => {
    if (op === 'add') return [{ op, amount: -(/** @type {Integer} */ (amount)) }];
    if (op === 'enable' || op === 'disable') {
      return (op === 'enable') === (before.value === true) ? [] : [{ op: op === 'enable' ? 'disable' : 'enable' }];
    }
    const had = Array.isArray(before.value) && before.value.some(other => same(other, element));
    return (op === 'insert') === had ? [] : [{ op: had ? 'insert' : 'remove', element }];
  });
}

/**
 * Reads a key before its change. If the node cannot read it soon, the change goes on without an undo.
 * @param {Transport} transport
 * @param {Data} key
 * @param {AbortSignal} signal
 * @returns {Promise<Entry | undefined>}
 */
async function readBefore(transport, key, signal) {
  try {
    return entryOf(await transport.json('GET', `keys/${keyPath(key)}?timeout_ms=1000`, { signal }));
  } catch (error) {
    if (!(error instanceof MeshworkError) || PASSING.has(error.code) || error.status === 401) throw error;
    return error.code === 'not_found' ? { key, deleted: true } : undefined;
  }
}

/**
 * Returns the request that reverts a change, or `undefined` if the change had no effect.
 *
 * The history of a key omits values that were replaced in quick succession, so its latest version
 * may be the wrong one. A version is restored only if it equals the value before the change.
 * @param {Transport} transport
 * @param {ChangeRecord} undo
 * @param {NonNullable<ChangeRecord['undoes']>} undone
 * @param {AbortSignal} signal
 * @returns {Promise<ChangeRequest | undefined>}
 */
async function reverting(transport, { key = '', ops = [] }, { ops: made, before }, signal) {
  const place = keyPath(key);
  const read = (/** @type {string} */ path) => transport.json('GET', path, { signal });
  const lifetime = before?.expires_at_ms && Math.max(1000, before.expires_at_ms - Date.now());
  const applying = (/** @type {Operation[]} */ all) =>
    ({ method: 'POST', path: withQuery(`keys/${place}`, { expires_ms: lifetime }), body: toJson(all), type: 'application/json' });
  const replaced = replacement(made);
  if (!replaced || !before) return ops.length ? applying(ops) : undefined;
  const isPut = replaced.op === 'put';
  const guarded = applying([{ op: 'expect', value: replaced.value ?? null }, ...ops]);
  if (before.deleted) return isPut ? guarded : undefined;
  // A single text is written back in one step with its condition. Other values need the history.
  const isText = before.values?.length === 1 && before.values[0]?.siblings?.length === 1 && typeof before.value === 'string';
  if (isPut && isText) return guarded;

  const content = (/** @type {Value[] | undefined} */ values) =>
    toJson(values?.map(({ kind, value, siblings, payloads }) => [kind, value, siblings, payloads]));
  /** @type {{ versions: Version[] }} */
  const { versions } = await read(`versions/${place}`);
  for (const [at, { version, values }] of versions.entries()) {
    // The list omits long values. Only the latest is worth fetching.
    const whole = values ?? (at === 0 ? (await read(`versions/${place}?version=${version}`)).versions[0].values : []);
    if (content(whole) !== content(before.values)) continue;
    if (isPut && toJson((await readBefore(transport, key, signal))?.value) !== toJson(replaced.value)) {
      throw new MeshworkError('not_as_expected', 'The key was written again after this change.');
    }
    return { method: 'POST', path: withQuery(`undelete/${place}`, { version, replace: isPut }) };
  }
  if (isText) return guarded;
  throw new MeshworkError('no_version', 'The history does not have the value that the key had before this change.');
}

// ---- Streams ----

/** @typedef {{ id?: string, event?: string, data?: string }} ServerEvent */

/**
 * Parses server-sent events, and yields those of each piece of text together. `EventSource` cannot
 * send a token in a header.
 * @param {AsyncIterable<string>} texts
 */
async function* serverEvents(texts) {
  /** @type {ServerEvent} */
  let fields = {};
  let [rest, endedWithReturn] = ['', false];
  for await (const text of texts) {
    if (!text) continue;
    const lines = text.slice(endedWithReturn && text.startsWith('\n') ? 1 : 0).split(/\r\n?|\n/);
    endedWithReturn = text.endsWith('\r');
    lines[0] = rest + lines[0];
    rest = lines.pop() ?? '';
    const events = [];
    for (const line of lines) {
      const [, name, value = ''] = line.match(/^([^:]*):? ?(.*)$/s) ?? [];
      if (name === 'id' || name === 'event') fields[name] = value;
      if (name === 'data') fields.data = fields.data === undefined ? value : `${fields.data}\n${value}`;
      if (line) continue;
      events.push(fields);
      fields = {};
    }
    yield events;
  }
}

/**
 * `state` is `open` while events arrive, `connecting` before and during an interruption, and
 * `closed` or `failed` at the end. `error` has the reason of an interruption or a failure.
 * @typedef {{ state: 'connecting' | 'open' | 'closed' | 'failed', error?: MeshworkError | undefined }} StreamState
 */

/**
 * An event stream that reconnects until it is closed, or until the node refuses it for good.
 * @template [T={}]
 * @extends {Store<StreamState & T>}
 */
export class Stream extends Store {
  #control = new AbortController();

  /**
   * @internal
   * @param {T} fields
   */
  constructor(fields) {
    super({ ...fields, state: 'connecting' });
    /** @internal */
    this.ended = this.#control.signal;
  }

  /** Ends the stream, and frees its connection. */
  close() {
    this.#end('closed');
  }

  /**
   * @param {'closed' | 'failed'} state
   * @param {MeshworkError} [error]
   */
  #end(state, error) {
    if (this.ended.aborted) return;
    this.#control.abort();
    this.#show(state, error);
  }

  /**
   * @param {StreamState['state']} state
   * @param {MeshworkError} [error]
   */
  #show(state, error) {
    this.update(/** @type {any} */ ({ state, error }));
  }

  /**
   * Runs the stream. `hear` and `recover` return `true` to reconnect at once, with a new `path`.
   * @internal
   * @param {Transport} transport
   * @param {AbortSignal | undefined} stop
   * @param {object} source
   * @param {() => string} source.path
   * @param {(name: string, data: any, id: string | undefined) => boolean | void} source.hear
   * @param {(error: MeshworkError) => boolean} [source.recover]
   */
  async run(transport, stop, { path, hear, recover }) {
    const signal = this.ended;
    stop?.addEventListener('abort', () => this.close(), { signal });
    if (stop?.aborted) this.close();
    for (let failures = 0, wasOpen = false; !signal.aborted; failures += 1) {
      let [openedAt, error] = [Infinity, /** @type {MeshworkError | undefined} */ (undefined)];
      try {
        const again = await transport.send('GET', path(), { signal, silenceMs: STREAM_SILENCE_MS }, async (_response, texts) => {
          [openedAt, wasOpen] = [Date.now(), true];
          if (!signal.aborted) this.#show('open');
          for await (const events of serverEvents(texts)) {
            for (const { id, event, data } of events) {
              if (signal.aborted || !event || !data) continue;
              const fields = fromJson(data);
              // The next attempt shows whether the reason lasts, and renews an expired token.
              if (event === 'failed') throw new MeshworkError(fields.error.code, fields.error.message);
              if (hear(event, fields, id)) return true;
            }
          }
          return false;
        });
        if (again && failures === 0) continue;
      } catch (thrown) {
        error = asFailure(thrown);
        if (error.code === 'closed') return this.close();
        if (recover?.(error)) continue;
        const { code, status } = error;
        const passes = openedAt < Infinity || PASSING.has(code) || status >= 500 || (status === 401 && transport.renewsToken)
          // The member with the view may be unreachable for a while, and so may the node behind a proxy.
          || (wasOpen && (code === 'no_view' || isPassing(error)));
        if (!passes) return this.#end('failed', error);
      }
      if (signal.aborted) return;
      if (Date.now() - openedAt > STABLE_MS) failures = 0;
      this.#show('connecting', error);
      await transport.pause(failures, error, signal);
    }
  }
}

/**
 * - `changed`: a key was written or deleted.
 * - `snapshot`: all keys follow, up to `up_to_date`. Keys that are not among them were deleted.
 * - `up_to_date`: all earlier changes were reported, except those of `missing` partitions.
 * - `missed`: changes may be lacking, so read the keys again. Only without snapshots.
 * @typedef {({ type: 'changed' } & Entry) | { type: 'snapshot', why?: string }
 *   | { type: 'up_to_date', missing: number } | { type: 'missed' }} WatchEvent
 */

/**
 * @typedef {object} WatchOptions
 * @property {string} [from] `now` (the default), `start` for all existing keys, or a cursor.
 * @property {boolean} [values] `false` reports only the keys.
 * @property {boolean} [snapshots] `false` reports `missed` instead of all keys if the cursor is lost.
 * @property {AbortSignal} [signal]
 */

/**
 * A stream of the changes below a prefix.
 * @extends {Stream<{}>}
 */
export class Watch extends Stream {
  /**
   * @internal
   * @param {Transport} transport
   * @param {string} prefix
   * @param {(event: WatchEvent) => void} listener
   * @param {WatchOptions} options
   */
  constructor(transport, prefix, listener, { from = 'now', values = true, snapshots = true, signal }) {
    super({});
    /** The place after the latest event, from which a later watch can continue. */
    this.cursor = from;
    /** Whether the namespace has turned out to be strong. Its events have no values. */
    this.strong = false;
    let hasMissed = false;
    this.run(transport, signal, {
      path: () => this.strong ? withQuery('strong/watch', { prefix, after: this.cursor !== 'now' && this.cursor })
        : withQuery('watch', { prefix, from: this.cursor, values }),
      recover: ({ code }) => code === 'strong_namespace' && !this.strong && from !== 'start' && (this.strong = true),
      hear: (type, data, id) => {
        if (id) this.cursor = id;
        if (type === 'snapshot') {
          // A snapshot has no cursors, so an interrupted one begins again.
          hasMissed = !snapshots && this.cursor !== 'start';
          this.cursor = hasMissed ? 'now' : 'start';
          if (hasMissed) return true;
          notify(listener, { type, ...data });
        } else if (type === 'changed') {
          for (const one of data.keys?.map((/** @type {Data} */ key) => ({ key })) ?? [data]) notify(listener, { type, ...entryOf(one) });
        } else if (type === 'missed') {
          notify(listener, { type });
        } else if (type === 'up_to_date' || type === 'watching') {
          if (hasMissed) notify(listener, { type: 'missed' });
          hasMissed = false;
          notify(listener, { type: 'up_to_date', missing: data.missing ?? 0 });
        }
        return false;
      },
    });
  }
}

/** @typedef {'pending' | 'saved' | 'refused' | 'unknown' | 'deleted'} KeyState `deleted`: the key has no value. */

/**
 * A key as the user should see it. `change` is its latest change that is not saved.
 * @template [T=any]
 * @typedef {Entry<T> & { state: KeyState, change?: Change<any> }} LiveEntry
 */

/**
 * The keys below a prefix, with the pending writes and deletions of this client applied to them.
 * `ready` is `true` once the node has sent all keys.
 * @template [T=any]
 * @extends {Stream<{ entries: ReadonlyMap<string, LiveEntry<T>>, ready: boolean, missing: number }>}
 */
export class LiveKeys extends Stream {
  /** @type {Map<string, LiveEntry<T>>} The keys as the node has reported them. */
  #known = new Map();
  /** @type {Map<string, LiveEntry<T>> | undefined} The keys of an incomplete snapshot. */
  #snapshot;
  /** @type {Map<string, Change<any>>} Saved changes that `#known` may lack yet. */
  #landing = new Map();
  /** @type {WeakMap<Change<any>, LiveEntry<T>>} The values of pending writes, parsed once. */
  #written = new WeakMap();
  #isDue = false;
  #outbox;
  #prefix;
  #isJson;

  /**
   * @internal
   * @param {Outbox} outbox
   * @param {string} prefix
   * @param {{ json?: boolean, signal?: AbortSignal }} options
   */
  constructor(outbox, prefix, { json = false, signal }) {
    super({ entries: new Map(), ready: false, missing: 0 });
    this.#outbox = outbox;
    this.#prefix = prefix;
    this.#isJson = json;
    const watch = new Watch(outbox.transport, prefix, event => this.#hear(event), { from: 'start', ...signal && { signal } });
    const land = (/** @type {Change<any>} */ change) => { this.#land(change); };
    const unsubscribe = outbox.transport.state.subscribe(() => this.#publish());
    outbox.onSaved.add(land);
    this.ended.addEventListener('abort', () => watch.close());
    watch.subscribe(({ state, error }) => {
      if (watch.ended.aborted) {
        unsubscribe();
        outbox.onSaved.delete(land);
      }
      if (!this.ended.aborted) this.update({ state, error });
    });
  }

  /**
   * Returns the state of a key, including one that is not in `entries`, or `undefined` before the
   * node has reported it.
   * @param {string} key
   * @returns {KeyState | undefined}
   */
  stateOf(key) {
    const unsaved = this.#outbox.changes.filter(change => change.key === key && !change.superseded).at(-1);
    const shown = this.current.entries.get(key)?.state ?? /** @type {KeyState | undefined} */ (unsaved?.state);
    return shown ?? (this.current.ready ? 'deleted' : undefined);
  }

  /** @param {Change<any>} change */
  #nameOf({ key }) {
    if (typeof key !== 'object') return key?.startsWith(this.#prefix) ? key : undefined;
    return textOf(key).startsWith(percentEncoded(bytesOf(this.#prefix))) ? textOf(key) : undefined;
  }

  /**
   * @param {Entry} entry
   * @returns {LiveEntry<T>}
   */
  #saved(entry) {
    return { ...entry, ...this.#isJson && { value: jsonOr(entry.value, entry.value) }, state: 'saved' };
  }

  /** @param {WatchEvent} event */
  #hear(event) {
    if (event.type === 'snapshot') {
      this.#snapshot = new Map();
    } else if (event.type === 'changed') {
      const { type: _type, ...entry } = event;
      this.#learn(textOf(entry.key), entry, this.#snapshot ?? this.#known);
    } else if (event.type === 'up_to_date') {
      // A key that an incomplete snapshot lacks may still exist.
      this.#known = new Map([...this.#snapshot && !event.missing ? [] : this.#known, ...this.#snapshot ?? []]);
      this.#snapshot = undefined;
      this.current = { ...this.current, ready: true, missing: event.missing };
      for (const change of this.#landing.values()) this.#land(change);
      this.#publish();
    }
  }

  /**
   * @param {string} name
   * @param {Entry} entry
   * @param {Map<string, LiveEntry<T>>} keys
   */
  #learn(name, entry, keys) {
    if (entry.deleted) for (const all of [keys, this.#known]) all.delete(name);
    else keys.set(name, this.#saved(entry.error ? { ...this.#known.get(name), ...entry } : entry));
    if (keys !== this.#known) return;
    this.#landing.delete(name);
    // The events of one piece of the stream make one update.
    if (!this.#isDue) queueMicrotask(() => this.#isDue && this.#publish());
    this.#isDue = true;
  }

  /**
   * Shows a saved change until the key is read again. The event of the change may come before or
   * after its answer, and a change without an effect has no event.
   * @param {Change<any>} change
   */
  async #land(change) {
    const name = this.#nameOf(change);
    if (name === undefined) return;
    this.#landing.set(name, change);
    const request = { body: toJson({ keys: [change.key] }), signal: this.ended };
    const answer = await this.#outbox.transport.json('POST', 'keys', request).catch(() => {});
    if (answer && !this.#snapshot && this.#landing.get(name) === change) this.#learn(name, entryOf(answer.found[0]), this.#known);
  }

  #publish() {
    this.#isDue = false;
    const entries = new Map(this.#known);
    for (const change of [...this.#landing.values(), ...this.#outbox.changes]) {
      const name = this.#nameOf(change);
      if (name === undefined || change.state === 'withdrawn' || change.superseded) continue;
      // The effect of a refused or unknown change is not shown.
      const effect = ['pending', 'saved'].includes(change.state) ? replacement(change.operations ?? []) : undefined;
      if (effect?.op === 'put' && !this.#written.has(change)) {
        this.#written.set(change, this.#saved({ key: /** @type {Data} */ (change.key), value: effect.value }));
      }
      const entry = effect ? this.#written.get(change) : entries.get(name);
      if (entry) entries.set(name, change.state === 'saved' ? entry : { ...entry, state: change.state, change });
      else entries.delete(name);
    }
    if (!this.ended.aborted) this.update({ entries });
  }
}

/**
 * @template [Row=Record<string, any>]
 * @typedef {object} Rows
 * @property {string[]} columns
 * @property {Row[]} rows
 * @property {boolean} [more] Whether the query has more rows than an answer can hold.
 * @property {boolean} [stale] Whether the node reaches too few replicas to know of later changes.
 * @property {number} [missing] The number of partitions that the view lacks.
 */

// ---- Documents of automerge-repo ----

/**
 * The parts of a `DocHandle` of automerge-repo that the client reads.
 * @typedef {object} DocumentHandle
 * @property {string} documentId
 * @property {() => readonly string[]} heads
 * @property {(store: any) => { lastHeads: readonly string[] } | undefined} getSyncInfo
 */

/**
 * The connection of automerge-repo to a node. Its own adapter reports neither the reason of a
 * refusal nor the deletion of an open document.
 * @template Adapter
 * @extends {Store<{ connected: boolean, refusal?: string | undefined }>}
 */
export class AutomergeLink extends Store {
  /** @type {unknown} The id of the connected node's store. */
  #store;
  /** @type {Set<string>} */
  #unavailable = new Set();

  /**
   * @internal
   * @param {Transport} transport
   * @param {{ WebSocketClientAdapter: new (url: string) => Adapter, cbor: { decode(bytes: Uint8Array): any } }} library
   * @param {string} [namespace]
   */
  constructor(transport, { WebSocketClientAdapter, cbor }, namespace) {
    super({ connected: false });
    const address = `${transport.url.replace(/^http/, 'ws')}/automerge${namespace ? `/${encodeURIComponent(namespace)}` : ''}`;
    /** The adapter for the option `network` of a `Repo`. */
    this.adapter = new WebSocketClientAdapter(address);
    const adapter = /** @type {any} */ (this.adapter);
    const [connect, disconnect, receive] = ['connect', 'disconnect', 'receiveMessage'].map(name => adapter[name].bind(adapter));
    /** @type {string | undefined} */
    let token;
    let turn = 0;
    // The adapter calls this for each attempt, so each attempt has a current token.
    adapter.connect = async (/** @type {unknown[]} */ ...peer) => {
      const own = ++turn;
      token = await transport.currentToken(this.current.refusal && token).catch(() => undefined);
      adapter.url = withQuery(address, { token });
      if (own === turn) connect(...peer);
    };
    adapter.disconnect = () => {
      turn += 1;
      if (adapter.socket) disconnect();
    };
    adapter.receiveMessage = (/** @type {ArrayBuffer} */ bytes) => {
      const { type, message, documentId } = cbor.decode(new Uint8Array(bytes));
      if (type === 'error') this.update({ refusal: message });
      if (type === 'doc-unavailable') this.#unavailable.add(documentId);
      const isBack = type === 'sync' && this.#unavailable.delete(documentId);
      if (type === 'doc-unavailable' || isBack) this.update({});
      receive(bytes);
    };
    adapter.on('peer-candidate', (/** @type {any} */ { peerMetadata }) => {
      this.#store = peerMetadata.storageId;
      this.update({ connected: true, refusal: undefined });
    });
    adapter.on('peer-disconnected', () => this.update({ connected: false }));
  }

  /**
   * Returns the state of a document on the node. It changes with this link, and with the events
   * `change` and `remote-heads` of the handle.
   * @param {DocumentHandle} handle
   * @returns {'refused' | 'offline' | 'deleted' | 'pending' | 'saved'}
   */
  stateOf(handle) {
    if (this.current.refusal) return 'refused';
    if (!this.current.connected) return 'offline';
    if (this.#unavailable.has(handle.documentId)) return 'deleted';
    const [there, here] = [handle.getSyncInfo(this.#store)?.lastHeads, handle.heads()];
    return there?.length === here.length && here.every(head => there.includes(head)) ? 'saved' : 'pending';
  }
}

// ---- The client ----

/**
 * A client of one node. `current` has the state of the connection, and the changes that are
 * pending, refused or unknown.
 * @extends {Store<ClientState>}
 */
export class Meshwork extends Store {
  #transport;
  #outbox;
  #defaults;

  /** @param {ClientOptions} options */
  constructor(options) {
    super({ connection: 'connecting', changes: [], storageFull: false });
    this.#transport = new Transport(options, this);
    this.#outbox = new Outbox(this.#transport, options);
    this.#defaults = { undo: options.undo ?? true, patienceMs: options.patienceMs };
    globalThis.addEventListener?.('online', () => this.reconnect(), { signal: this.#transport.closing.signal });
  }

  /** The session, which a client of another node can continue. Set it to `new` to begin another. */
  get session() { return this.#transport.session; }
  set session(session) { this.#transport.session = session; }

  /** Retries pending changes and interrupted streams now, for example after a user has signed in. */
  reconnect() {
    this.#transport.followUser();
    this.#transport.wake();
  }

  /** Ends all requests and streams. The storage keeps pending changes for the next client. */
  close() {
    this.#outbox.close();
    this.#transport.close();
  }

  /**
   * Reads a key, or returns `undefined` if it has no value. Pending changes are not part of the answer.
   * @template [T=any]
   * @param {Input} key
   * @param {ReadOptions} [options]
   * @returns {Promise<Entry<T> | undefined>}
   */
  async get(key, options) {
    const found = await this.#read(`keys/${keyPath(key)}`, options).catch(unlessMissing);
    return found && entryOf(found);
  }

  /**
   * Reads a register that contains JSON, or returns `undefined` if the key has no value.
   * @template [T=any]
   * @param {Input} key
   * @param {ReadOptions} [options]
   * @returns {Promise<T | undefined>}
   */
  async getJson(key, options) {
    const entry = await this.get(key, options);
    return typeof entry?.value === 'string' ? fromJson(entry.value) : entry?.value;
  }

  /**
   * Reads any number of keys, and returns their entries in the same order.
   * @param {Input[]} keys
   * @param {{ signal?: AbortSignal }} [options]
   * @returns {Promise<Entry[]>}
   */
  async getMany(keys, options) {
    const entries = [];
    for (let at = 0; at < keys.length; at += 200) {
      entries.push(...(await this.call('POST', 'keys', { keys: keys.slice(at, at + 200) }, options)).found.map(entryOf));
    }
    return entries;
  }

  /**
   * Lists the keys below a prefix in the order of their names, and fetches pages as needed. An
   * entry is `stale` if its page may lack keys.
   * @param {string} prefix
   * @param {ReadOptions & { values?: boolean, after?: Input }} [options]
   * @returns {AsyncGenerator<Entry, void>}
   */
  async *list(prefix, { values = true, after, ...options } = {}) {
    do {
      const page = await this.#read(withQuery('names', { prefix, values, after }), options);
      for (const entry of page.found ?? page.names.map((/** @type {Data} */ key) => ({ key }))) {
        if (!entry.deleted) yield entryOf(page.stale || page.missing ? { ...entry, stale: true } : entry);
      }
      after = page.next;
    } while (after !== undefined);
  }

  /**
   * Writes text or bytes to a register.
   * @param {Input} key
   * @param {Input} value
   * @param {ChangeOptions} [options]
   * @returns {Change}
   */
  put(key, value, options) {
    const body = dataOf(value);
    return this.#change({ method: 'PUT', path: `keys/${keyPath(key)}`, body }, options, key, [{ op: 'put', value: body }]);
  }

  /**
   * Writes a value to a register as JSON, so that queries can read its fields.
   * @param {Input} key
   * @param {unknown} value
   * @param {ChangeOptions} [options]
   */
  putJson(key, value, options) {
    return this.put(key, toJson(value), options);
  }

  /**
   * @param {Input} key
   * @param {Omit<ChangeOptions, 'expiresMs'>} [options]
   * @returns {Change}
   */
  delete(key, options) {
    return this.#change({ method: 'DELETE', path: `keys/${keyPath(key)}` }, options, key, [{ op: 'delete' }]);
  }

  /**
   * Changes a counter, set, list, map or other value by an operation, or by several as one change.
   * @param {Input} key
   * @param {Operation | Operation[]} operations
   * @param {ChangeOptions} [options]
   * @returns {Change}
   */
  apply(key, operations, options) {
    const ops = operationsOf(toJson(operations));
    return this.#change(jsonRequest('POST', `keys/${keyPath(key)}`, operations), options, key, ops);
  }

  /**
   * Changes up to 1,000 keys. The node may refuse some and make the others, so each of the `answers`
   * can have an `error`. Deletions and removals are sent only after the writes are made. A batch with
   * a refused part stays in `changes`, and `retry()` sends the parts that are left.
   * @param {({ key: Input } & ({ put: Input } | { delete: true } | { ops: Operation[] }))[]} changes
   * @param {ChangeOptions} [options]
   * @returns {Change<{ answers?: { key: Data, acknowledged?: number, error?: Reason }[] }>}
   */
  batch(changes, options) {
    return this.change('POST', 'changes', { changes }, options);
  }

  /**
   * Lists the earlier values of a key, the latest first. `before_ms` continues the list.
   * @param {Input} key
   * @param {Omit<ReadOptions, 'level'> & { beforeMs?: number, version?: string }} [options]
   * @returns {Promise<{ versions: Version[], before_ms?: number, silent: Member[] }>}
   */
  async history(key, { beforeMs, version, ...options } = {}) {
    return this.#read(withQuery(`versions/${keyPath(key)}`, { before_ms: beforeMs, version }), options);
  }

  /**
   * Lists a page of the deleted keys that can be restored. `next` is the `after` of the next page.
   * @param {string} prefix
   * @param {Omit<ReadOptions, 'level'> & { after?: Input }} [options]
   * @returns {Promise<{ deleted: { key: Data, at_ms: number }[], next?: Data, silent: Member[] }>}
   */
  deleted(prefix, { after, ...options } = {}) {
    return this.#read(withQuery('deleted', { prefix, after }), options);
  }

  /**
   * Restores an earlier value: by default the latest, and only if the key has no value.
   * @param {Input} key
   * @param {Omit<ChangeOptions, 'expiresMs'> & { version?: string, atMs?: number, replace?: boolean }} [options]
   * @returns {Change<{ acknowledged?: number, version?: string, until_ms?: number }>}
   */
  restore(key, { version, atMs, replace, ...options } = {}) {
    const path = withQuery(`undelete/${keyPath(key)}`, { version, at_ms: atMs, replace });
    return this.#change({ method: 'POST', path }, options, key);
  }

  /**
   * Waits until the writes of the node below a prefix are durable on a majority of their replicas.
   * `synced` is `false` if the time has run out.
   * @param {string} prefix
   * @param {Omit<ReadOptions, 'level'>} [options]
   * @returns {Promise<{ synced: boolean, keys: number, waits_for: Member[] }>}
   */
  synced(prefix, options) {
    return this.#read(withQuery('sync', { prefix }), options);
  }

  /**
   * Reads a document, or returns `undefined` if there is none.
   * @param {Input} key
   * @param {ReadOptions} [options]
   * @returns {Promise<{ text: string, heads: string[], contents?: Record<string, any>, stale?: boolean } | undefined>}
   */
  async getDocument(key, options) {
    return this.#read(`docs/${keyPath(key)}`, options).catch(unlessMissing);
  }

  /**
   * Reads the part of a document at a JSON Pointer, such as `/items/0/title`.
   * @template [T=any]
   * @param {Input} key
   * @param {string} pointer
   * @param {ReadOptions} [options]
   * @returns {Promise<T>}
   */
  async getField(key, pointer, options) {
    return (await this.#read(withQuery(`docs/${keyPath(key)}`, { path: pointer }), options)).value;
  }

  /**
   * Edits the text or the fields of a document. Positions count code points in the version `heads`.
   * @param {Input} key
   * @param {{ splices?: { at: number, delete?: number, insert?: string }[], heads?: string[] | undefined,
   *   fields?: { path: (string | number)[], value: unknown }[], marks?: object[] }} edit
   * @param {ChangeOptions} [options]
   * @returns {Change<{ acknowledged?: number, heads?: string[] }>}
   */
  editDocument(key, edit, options) {
    return this.#change(jsonRequest('POST', `docs/${keyPath(key)}`, edit), options, key);
  }

  /**
   * Changes a document by a JSON Merge Patch (an object) or a JSON Patch (an array).
   * @param {Input} key
   * @param {object} patch
   * @param {ChangeOptions} [options]
   * @returns {Change<{ acknowledged?: number, heads?: string[] }>}
   */
  patchDocument(key, patch, options) {
    const type = `application/${Array.isArray(patch) ? 'json' : 'merge'}-patch+json`;
    return this.#change({ ...jsonRequest('PATCH', `docs/${keyPath(key)}`, patch), type }, options, key);
  }

  /**
   * Appends a value to a log, which is named like a key.
   * @param {Input} log
   * @param {unknown} value
   * @param {ChangeOptions} [options]
   * @returns {Change<{ id?: string, acknowledged?: number }>}
   */
  append(log, value, options) {
    return this.change('POST', `logs/${keyPath(log)}`, value, options);
  }

  /**
   * Reads a page of a log. `cursor` is the `from` of the next read, and `more` says that a page waits.
   * @template [T=any]
   * @param {Input} log
   * @param {ReadOptions & { from?: string, limit?: number }} [options]
   * @returns {Promise<{ entries: { id: string, at_ms: number, value: T, late?: boolean, expires_at_ms?: number }[], cursor: string, more?: boolean, late_unknown?: string, missing?: number, stale?: boolean }>}
   */
  async readLog(log, { from, limit, ...options } = {}) {
    return this.#read(withQuery(`logs/${keyPath(log)}`, { from, limit }), options);
  }

  /**
   * Runs a `SELECT` on the view of a namespace.
   * @template [Row=Record<string, any>]
   * @param {string} namespace
   * @param {string} sql
   * @param {unknown[]} [parameters] The values for the question marks.
   * @param {QueryOptions} [options]
   * @returns {Promise<Rows<Row>>}
   */
  query(namespace, sql, parameters = [], { timeoutMs, typed, ...options } = {}) {
    // The node may wait this long for the view, and then again for the query.
    const silenceMs = SILENCE_MS + 2 * (timeoutMs ?? 10_000);
    return this.call('POST', 'query', { namespace, sql, parameters, timeout_ms: timeoutMs, ...typed && { typed: true } }, { ...options, silenceMs });
  }

  /**
   * Keeps the rows of a `SELECT` up to date. Unchanged rows keep their identity while the stream is
   * open. `ready` is `true` from the first answer on, and `error` tells why the rows are outdated.
   * @template [Row=Record<string, any>]
   * @param {string} namespace
   * @param {string} sql
   * @param {unknown[]} [parameters]
   * @param {QueryOptions} [options]
   * @returns {Stream<Rows<Row> & { ready: boolean }>}
   */
  liveQuery(namespace, sql, parameters = [], { timeoutMs, typed, signal } = {}) {
    /** @type {Stream<Rows<Row> & { ready: boolean }>} */
    const stream = new Stream(/** @type {Rows<Row> & { ready: boolean }} */ ({ columns: [], rows: [], ready: false }));
    const query = { sql, parameters: toJson(parameters), timeout_ms: timeoutMs, ...typed && { typed: 'true' } };
    const path = withQuery(`query/${encodeURIComponent(namespace)}`, query);
    stream.run(this.#transport, signal, {
      path: () => path,
      hear(name, data) {
        if (name === 'paused') stream.update({ error: new MeshworkError(data.error.code, data.error.message) });
        if (name !== 'rows' && name !== 'changed') return;
        const { columns = stream.current.columns, splices = [], more = false, stale = false, missing = 0 } = data;
        const rows = data.rows ?? [...stream.current.rows];
        for (const { at, removed, rows: fresh } of splices) rows.splice(at, removed, ...fresh);
        stream.update({ columns, rows, more, stale, missing, ready: true, error: undefined });
      },
    });
    return stream;
  }

  /**
   * Keeps the keys below a prefix up to date, each with the state of its latest change. With `json`,
   * values that are JSON are parsed.
   * @template [T=any]
   * @param {string} prefix
   * @param {{ json?: boolean, signal?: AbortSignal }} [options]
   * @returns {LiveKeys<T>}
   */
  liveKeys(prefix, options = {}) {
    return new LiveKeys(this.#outbox, prefix, options);
  }

  /**
   * Reports the changes below a prefix. After an interruption it continues from its cursor.
   * @param {string} prefix
   * @param {(event: WatchEvent) => void} listener
   * @param {WatchOptions} [options]
   */
  watch(prefix, listener, options = {}) {
    return new Watch(this.#transport, prefix, listener, options);
  }

  /**
   * Sends a message to the clients that listen now. The message is neither stored nor repeated.
   * @param {Input} topic
   * @param {Input} message
   */
  async publish(topic, message) {
    await this.#transport.json('POST', `topics/${keyPath(topic)}`, { body: /** @type {Uint8Array<ArrayBuffer>} */ (bytesOf(message)) });
  }

  /**
   * Reports the messages on the topics below a prefix.
   * @param {string} prefix
   * @param {(message: { topic: Data, message: Data, from: string }) => void} listener
   * @param {{ signal?: AbortSignal }} [options]
   * @returns {Stream}
   */
  listen(prefix, listener, { signal } = {}) {
    const stream = new Stream({});
    stream.run(this.#transport, signal, {
      path: () => withQuery('topics', { prefix }),
      hear(name, data) {
        if (name === 'message') notify(listener, data);
      },
    });
    return stream;
  }

  /**
   * Connects automerge-repo to the node. The application passes the library in, because the client
   * has no dependencies.
   * @template Adapter
   * @param {{ WebSocketClientAdapter: new (url: string) => Adapter, cbor: { decode(bytes: Uint8Array): any } }} library
   * @param {{ namespace?: string }} [options]
   * @returns {AutomergeLink<Adapter>}
   */
  automerge(library, { namespace } = {}) {
    return new AutomergeLink(this.#transport, library, namespace);
  }

  /**
   * Sends a change to any route below `/v1/` through the outbox.
   * @template [T=any]
   * @param {string} method
   * @param {string} path
   * @param {unknown} [body] A value that is sent as JSON.
   * @param {ChangeOptions} [options]
   * @returns {Change<T>}
   */
  change(method, path, body, options) {
    return this.#change(jsonRequest(method, path, body), options);
  }

  /**
   * Sends one request to any route below `/v1/`, and returns the answer. It bypasses the outbox.
   * @template [T=any]
   * @param {string} method
   * @param {string} path
   * @param {unknown} [body] A value that is sent as JSON.
   * @param {Omit<RequestOptions, 'body'>} [options]
   * @returns {Promise<T>}
   */
  async call(method, path, body, options = {}) {
    const json = { body: toJson(body), headers: { 'Content-Type': 'application/json', ...options.headers } };
    return this.#transport.json(method, path, { ...options, ...body !== undefined && json });
  }

  /**
   * Sends one request with any body, such as a file, and returns the successful response unread.
   * @param {string} method
   * @param {string} path
   * @param {RequestOptions} [options] There is no time limit by default.
   * @returns {Promise<Response>}
   */
  request(method, path, options) {
    return this.#transport.send(method, path, { silenceMs: Infinity, ...options, leftUnread: true }, response => response);
  }

  /**
   * @param {string} path
   * @param {ReadOptions} [options]
   */
  #read(path, { level, timeoutMs, ...options } = {}) {
    const silenceMs = SILENCE_MS + (timeoutMs ?? 5000);
    return this.#transport.json('GET', withQuery(path, { level, timeout_ms: timeoutMs }), { ...options, silenceMs });
  }

  /**
   * @param {ChangeRequest} request
   * @param {ChangeOptions} [options]
   * @param {Input} [key]
   * @param {Operation[]} [ops]
   */
  #change(request, options = {}, key, ops) {
    const { level, timeoutMs, expiresMs, undo = this.#defaults.undo, patienceMs = this.#defaults.patienceMs } = options;
    const path = withQuery(request.path, { level, timeout_ms: timeoutMs, expires_ms: expiresMs });
    const undoable = undo && ops !== undefined && isReversible(ops);
    return this.#outbox.add({ request: { ...request, path, timeoutMs }, key: key && dataOf(key), ops, undoable, patienceMs });
  }
}

/**
 * @param {string} method
 * @param {string} path
 * @param {unknown} body
 * @returns {ChangeRequest}
 */
const jsonRequest = (method, path, body) =>
  ({ method, path, ...body !== undefined && { body: toJson(body), type: 'application/json' } });

/** @param {MeshworkError} error */
function unlessMissing(error) {
  if (error.code !== 'not_found') throw error;
}

// ---- Sign-in ----

/**
 * @typedef {object} SignInOptions
 * @property {string} issuer The address of the identity provider, as in the claim `iss`.
 * @property {string} clientId The id of a public client.
 * @property {string} [clientSecret] For Google, which requires it of pages too. Every visitor can read it.
 * @property {string} [redirectUri] By default the address of the page, without its query.
 * @property {string} [scope] By default `openid`, and `offline_access` if the provider supports it.
 * @property {Record<string, string>} [parameters] Further parameters for the provider, such as `audience`.
 * @property {'access_token' | 'id_token'} [use] The token for the node. By default the access token if it is a JWT, or else the ID token.
 * @property {Pick<Storage, 'getItem' | 'setItem' | 'removeItem'>} [storage] By default `sessionStorage`, or else memory.
 * @property {typeof fetch} [fetch]
 */

/** A token is renewed this long before it expires, or after half of a shorter lifetime. */
const RENEW_MS = 30_000;
/** The time that other tabs have to offer newer tokens before a renewal. */
const OFFER_MS = 100;
/** The refusals of a renewal that only a new sign-in can overcome. */
const SIGNED_OUT = new Set(['invalid_grant', 'unauthorized_client', 'interaction_required', 'login_required', 'consent_required']);

/** @type {Map<string, Promise<boolean>>} The sign-ins that this page is completing. */
const finishing = new Map();

/** Signs a user in at an OpenID Connect provider: the authorization code flow with PKCE. */
export class SignIn {
  #options;
  #storage;
  #name;
  /** @type {Record<string, any> | undefined} */
  #provider;
  /** @type {Promise<void> | undefined} */
  #renewal;
  /** @type {BroadcastChannel | undefined} */
  #tabs;

  /** @param {SignInOptions} options */
  constructor(options) {
    const memory = new Map();
    this.#options = options;
    this.#name = `meshwork-sign-in ${options.issuer} ${options.clientId}`;
    this.#storage = options.storage ?? globalThis.sessionStorage
      ?? { getItem: memory.get.bind(memory), setItem: memory.set.bind(memory), removeItem: memory.delete.bind(memory) };
    if (!(options.storage ?? globalThis.sessionStorage) || !globalThis.BroadcastChannel) return;
    // A duplicated tab has a copy of `sessionStorage`. If both tabs used its refresh token, a provider
    // that rotates these tokens would end the sign-in. The channel keeps neither this object nor
    // Node.js alive.
    this.#tabs = SignIn.#listen(new BroadcastChannel(this.#name), new WeakRef(this));
  }

  /**
   * @param {BroadcastChannel & { unref?: () => void }} channel
   * @param {WeakRef<SignIn>} owner
   */
  static #listen(channel, owner) {
    channel.onmessage = ({ data }) => {
      const signIn = owner.deref();
      if (signIn) signIn.#hear(data);
      else channel.close();
    };
    channel.unref?.();
    return channel;
  }

  /**
   * Takes newer tokens of the same sign-in from another tab, and answers older ones.
   * @param {Record<string, any>} offered
   */
  #hear(offered) {
    const held = this.#load('tokens');
    if (!held || held.user?.nonce !== offered?.user?.nonce) return;
    const lead = (offered.renewals ?? 0) - (held.renewals ?? 0);
    if (lead > 0) this.#save('tokens', offered);
    if (lead < 0) this.#tabs?.postMessage(held);
  }

  /**
   * The claims of the signed-in user, such as `sub`, or `undefined`.
   * @returns {Record<string, any> | undefined}
   */
  get user() {
    return this.#load('tokens')?.user;
  }

  /**
   * Begins a sign-in, and returns the address of the provider's page for it.
   * @returns {Promise<string>}
   */
  async begin() {
    const { clientId, parameters } = this.#options;
    if (!crypto.subtle) throw new MeshworkError('sign_in', 'Sign-in needs a page on HTTPS or on localhost.');
    const redirectUri = this.#options.redirectUri ?? location.origin + location.pathname;
    const flow = { state: randomId(), nonce: randomId(), verifier: randomId() + randomId(), redirectUri };
    const digest = await crypto.subtle.digest('SHA-256', new TextEncoder().encode(flow.verifier));
    const { authorization_endpoint: endpoint, scopes_supported: supported } = await this.#discover();
    const { scope = !supported || supported.includes('offline_access') ? 'openid offline_access' : 'openid' } = this.#options;
    const address = new URL(endpoint);
    const query = {
      ...parameters,
      response_type: 'code',
      client_id: clientId,
      redirect_uri: redirectUri,
      scope,
      state: flow.state,
      nonce: flow.nonce,
      code_challenge: base64(new Uint8Array(digest)).replaceAll('+', '-').replaceAll('/', '_').replaceAll('=', ''),
      code_challenge_method: 'S256',
    };
    for (const [name, value] of Object.entries(query)) address.searchParams.set(name, value);
    this.#save('flow', flow);
    return address.href;
  }

  /**
   * Completes a sign-in if the address has the provider's answer, and removes that answer from the
   * address of the page. Returns whether a user is signed in.
   * @param {string | URL} [address] By default the address of the page.
   * @returns {Promise<boolean>}
   */
  async finish(address = location.href) {
    // React calls effects twice, and the first call removes the answer from the address.
    const running = finishing.get(this.#name);
    if (running && !this.#load('flow')) return running.then(() => this.user !== undefined);
    const own = this.#finish(address).finally(() => finishing.delete(this.#name));
    finishing.set(this.#name, own);
    return own;
  }

  /** @param {string | URL} address */
  async #finish(address) {
    const url = new URL(address);
    const { code, state, iss, error, error_description: description } = Object.fromEntries(url.searchParams);
    if (!state || !(code || error)) return this.user !== undefined;
    if (url.href === globalThis.location?.href) {
      for (const name of ['code', 'state', 'iss', 'session_state', 'error', 'error_description']) url.searchParams.delete(name);
      history.replaceState(history.state, '', url);
    }
    const flow = this.#load('flow');
    if (state !== flow?.state || (iss && iss !== this.#options.issuer)) {
      throw new MeshworkError('sign_in', 'The answer does not belong to the sign-in that this page has begun.');
    }
    this.#save('flow', undefined);
    if (!code) throw new MeshworkError(error ?? 'sign_in', description ?? `The provider refused the sign-in: ${error}.`);
    const grant = { grant_type: 'authorization_code', code, code_verifier: flow.verifier, redirect_uri: flow.redirectUri };
    const answer = await this.#grant(grant);
    // The provider itself has sent the ID token, so its signature needs no check (OpenID Connect Core 3.1.3.7).
    const user = claimsOf(answer.id_token ?? '');
    // Google may name itself without the scheme.
    const isOfIssuer = [user?.iss, `https://${user?.iss}`].includes(this.#options.issuer);
    if (!user || user.nonce !== flow.nonce || !isOfIssuer || ![user.aud].flat().includes(this.#options.clientId)) {
      throw new MeshworkError('sign_in', 'The ID token is missing, or belongs to another sign-in.');
    }
    this.#keep(answer, { user });
    return true;
  }

  /**
   * The option `token` of a client. It renews a token that expires soon or that the node has refused.
   * @param {{ rejected?: string }} [hint]
   * @returns {Promise<string | undefined>}
   */
  token = async ({ rejected } = {}) => {
    const held = this.#load('tokens');
    if (!held) return undefined;
    // If the node also refuses the replacement of a refused token, as for a wrong audience, a further
    // renewal would not help.
    const isRefused = held.token === rejected;
    if ((!isRefused || held.replacesRefused) && Date.now() < Math.min(held.renewAt, held.expiresAt)) return held.token;
    try {
      // A provider may accept a refresh token only once, so requests and tabs share one renewal.
      const renew = () => this.#renew({ ...held, replacesRefused: isRefused });
      const locks = globalThis.navigator?.locks;
      await (this.#renewal ??= (async () => { await (locks ? locks.request(this.#name, renew) : renew()); })()
        .finally(() => { this.#renewal = undefined; }));
    } catch (error) {
      if (isRefused || Date.now() >= held.expiresAt) throw error;
      // The token is still valid, so the provider gets a pause of half its remaining time.
      const present = this.#load('tokens');
      if (present?.token === held.token) this.#save('tokens', { ...present, renewAt: (Date.now() + held.expiresAt) / 2 });
    }
    return this.#load('tokens')?.token;
  };

  /** Forgets the tokens, and asks the provider to revoke the refresh token if it is reachable. */
  async signOut() {
    const token = this.#load('tokens')?.refreshToken;
    this.#save('tokens', undefined);
    if (!token) return;
    try {
      const { revocation_endpoint: address } = await this.#discover();
      if (address) await this.#ask(address, { token, ...this.#client });
    } catch {
      // The token expires at the provider, and this client no longer has it.
    }
  }

  get #client() {
    const { clientId, clientSecret } = this.#options;
    return { client_id: clientId, ...clientSecret && { client_secret: clientSecret } };
  }

  /** @param {Record<string, any>} held */
  async #renew(held) {
    if (this.#tabs && held.refreshToken) {
      this.#tabs.postMessage(held);
      await new Promise(resolve => setTimeout(resolve, OFFER_MS));
    }
    // Another tab may renew the tokens in the meantime, and the user may sign out.
    const isOutdated = () => ['token', 'refreshToken'].some(name => this.#load('tokens')?.[name] !== held[name]);
    if (isOutdated()) return;
    if (!held.refreshToken) return Date.now() < held.expiresAt ? undefined : this.#save('tokens', undefined);
    const answer = await this.#grant({ grant_type: 'refresh_token', refresh_token: held.refreshToken })
      .catch(error => { if (!SIGNED_OUT.has(error.code)) throw error; });
    if (isOutdated()) return;
    if (!answer) return this.#save('tokens', undefined);
    this.#keep(answer, { ...held, renewals: (held.renewals ?? 0) + 1 });
    this.#tabs?.postMessage(this.#load('tokens'));
  }

  /**
   * @param {Record<string, any>} answer
   * @param {Record<string, any>} held
   */
  #keep(answer, held) {
    const { use = answer.id_token && !claimsOf(answer.access_token ?? '')?.iss ? 'id_token' : 'access_token' } = this.#options;
    const token = answer[use];
    if (typeof token !== 'string') throw new MeshworkError('sign_in', `The provider has sent no ${use}.`);
    // The lifetime is a difference, so that a wrong clock of this machine does not matter.
    const { exp, iat } = claimsOf(token) ?? {};
    const lifetime = 1000 * (exp - iat || Number(answer.expires_in) || 300);
    const expiresAt = Date.now() + lifetime;
    const renewAt = expiresAt - Math.min(RENEW_MS, lifetime / 2);
    this.#save('tokens', { ...held, token, refreshToken: answer.refresh_token ?? held.refreshToken, expiresAt, renewAt });
  }

  /** @param {Record<string, string>} grant */
  async #grant(grant) {
    const { parameters: { resource } = {} } = this.#options;
    return this.#ask((await this.#discover()).token_endpoint, { ...grant, ...this.#client, ...resource && { resource } });
  }

  async #discover() {
    const { issuer } = this.#options;
    const provider = this.#provider ?? await this.#ask(`${issuer.replace(/\/$/, '')}/.well-known/openid-configuration`);
    if (provider.issuer !== issuer) throw new MeshworkError('sign_in', `The provider calls itself ${provider.issuer}, not ${issuer}.`);
    return this.#provider = provider;
  }

  /**
   * @param {string} address
   * @param {Record<string, string>} [form]
   * @returns {Promise<Record<string, any>>}
   */
  async #ask(address, form) {
    const request = { signal: AbortSignal.timeout(SILENCE_MS), ...form && { method: 'POST', body: new URLSearchParams(form) } };
    const lost = (/** @type {unknown} */ cause) => {
      throw new MeshworkError('unreachable', 'The identity provider did not answer.', { cause });
    };
    const response = await (this.#options.fetch ?? fetch)(address, request).catch(lost);
    const answer = jsonOr(await response.text().catch(lost), undefined) ?? {};
    if (response.ok) return answer;
    const message = answer.error_description ?? `The identity provider answered with status ${response.status}.`;
    throw new MeshworkError(answer.error ?? 'sign_in', message, { status: response.status, answer });
  }

  /** @param {string} part */
  #load(part) {
    return jsonOr(this.#storage.getItem(`${this.#name} ${part}`), undefined);
  }

  /**
   * @param {string} part
   * @param {object | undefined} value
   */
  #save(part, value) {
    if (value) this.#storage.setItem(`${this.#name} ${part}`, toJson(value));
    else this.#storage.removeItem(`${this.#name} ${part}`);
  }
}
