// Requests to a node.

import { NORMALIZED, PROBE, claimsOf, jsonOr, senderOf } from './data.js';
import { MeshworkError, closed, refusalOf, unreachable } from './errors.js';
/** @import { Change } from './change.js' */
/** @import { Store } from './store.js' */
/** @import { ClientOptions, RequestOptions } from './types.js' */

/** The longest silence in an answer, in addition to the time that the node may wait for replicas. */
export const SILENCE_MS = 15_000;
/** Probes prolong a request up to this time, and 2 ms for each byte, because they cannot show that it was lost on its way. */
const PROLONGED_MS = 600_000;

/** @typedef {'connecting' | 'online' | 'offline' | 'unauthorized'} Connection The result of the latest request. */

/**
 * @typedef {object} ClientState
 * @property {Connection} connection
 * @property {readonly Change<any>[]} changes The changes that are pending, refused or unknown.
 * @property {boolean} [storageFull] Whether the storage lacks a change, which a reload would lose.
 */

/**
 * @internal
 * @typedef {RequestOptions & { sending?: (token: string) => void, leftUnread?: boolean, probes?: boolean, goesOn?: () => Promise<boolean> }} SendOptions
 * With `probes`, a request waits for its answer while the node answers other requests, or else
 * while `goesOn` says so.
 */

/** @param {string | URL} url */
export function nodeAddress(url) {
  if (!/^https?:\/\//i.test(String(url))) throw new TypeError('`url` is the address of a node, such as http://localhost:7119.');
  const { origin, pathname } = new URL(url);
  return origin + pathname.replace(/\/+$/, '');
}

/** Sends single requests with the token and the session, and paces retries. */
export class Transport {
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
  /** @type {Promise<boolean> | undefined} */
  #probe;
  /** @type {((token: string) => void) | undefined} */
  onToken;
  #lastToken = '';
  /** The start of this client, or the end of its last interruption. */
  steadySince = Date.now();

  /**
   * @param {ClientOptions} options
   * @param {Store<ClientState>} state
   */
  constructor({ url = globalThis.location?.origin, token, session = 'new', backoff, fetch }, state) {
    this.url = nodeAddress(url);
    if (!['string', 'function'].includes(typeof token)) throw new TypeError('`token` is a string or a function.');
    this.token = token;
    this.session = session;
    this.backoff = backoff ?? { minMs: 250, maxMs: 15_000 };
    this.fetch = fetch;
    this.state = state;
    globalThis.addEventListener?.('online', () => this.reconnect(), { signal: this.closing.signal });
  }

  /** Whether a later attempt may have a token that the node accepts. */
  get renewsToken() {
    return typeof this.token === 'function';
  }

  /**
   * The signed-in user of the latest token.
   * @returns {string | undefined}
   */
  get subject() {
    return claimsOf(this.#lastToken)?.sub?.toString();
  }

  /** @param {string} [rejected] */
  async currentToken(rejected) {
    let token, cause;
    try {
      token = typeof this.token === 'function' ? await this.token(rejected === undefined ? {} : { rejected }) : this.token;
    } catch (error) {
      cause = error;
    }
    if (token && /^[!-~]+$/.test(token.trim())) {
      this.#lastToken = token.trim();
      this.onToken?.(token.trim());
      return token.trim();
    }
    this.note('unauthorized');
    if (!this.renewsToken) throw new MeshworkError('token', 'The token is empty or has invalid characters.');
    throw new MeshworkError('signed_out', cause ? `There is no token: ${cause}` : 'No user is signed in.', { cause });
  }

  /** @param {Connection} connection */
  note(connection) {
    const before = this.state.current.connection;
    if (connection === before || this.closing.signal.aborted) return;
    if (before !== 'connecting') this.steadySince = Date.now() + 1;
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

  /**
   * Whether the node answers. `fetch` shows neither the progress of an upload nor the work of the node.
   * @param {string} token
   */
  #isAlive(token) {
    return this.#probe ??= this.#exchange('GET', 'token', token, { probes: false }, (_response, texts) => joined(texts))
      .then(text => Boolean(jsonOr(text, undefined)), error => error.status === 401)
      .finally(() => { this.#probe = undefined; });
  }

  reconnect() {
    this.followUser();
    this.wake();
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
   * @param {(response: Response, texts: AsyncIterable<string>, inTime: <R>(step: Promise<R>) => Promise<R>) => T | Promise<T>} read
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
        if (token === rejected) this.note('unauthorized');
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
   * @param {(response: Response, texts: AsyncIterable<string>, inTime: <R>(step: Promise<R>) => Promise<R>) => T | Promise<T>} read
   * @returns {Promise<T>}
   */
  async #exchange(method, path, token, options, read) {
    const { body, headers, signal, silenceMs = SILENCE_MS, probes = options.silenceMs === undefined, sending, leftUnread } = options;
    signal?.throwIfAborted();
    if (this.closing.signal.aborted) throw closed();
    const { session } = this;
    const sent = new Headers({ Authorization: `Bearer ${token}`, ...session && { 'Meshwork-Session': session }, ...headers });
    sending?.(token);
    const control = new AbortController();
    const abort = () => control.abort();
    const probesUntil = performance.now() + PROLONGED_MS + 2 * (Object(body).length ?? Object(body).size ?? 0);
    const { goesOn = () => this.#isAlive(token) } = options;
    /** @type {<R>(step: Promise<R>, mayProbe?: boolean) => Promise<R>} */
    const inTime = async (step, mayProbe) => {
      let timer = silenceMs < 2 ** 31 ? setTimeout(abort, silenceMs) : undefined;
      const probing = timer && mayProbe ? setInterval(async () => {
        if (performance.now() > probesUntil || !await goesOn() || !timer) return;
        clearTimeout(timer);
        timer = setTimeout(abort, silenceMs);
      }, silenceMs / 4) : undefined;
      try {
        return await step;
      } catch (error) {
        signal?.throwIfAborted();
        if (this.closing.signal.aborted) throw closed();
        this.note('offline');
        throw unreachable(error);
      } finally {
        timer = void clearTimeout(timer);
        clearInterval(probing);
      }
    };
    signal?.addEventListener('abort', abort);
    this.#requests.add(control);
    try {
      // The download of an unread body outlasts this call.
      const ended = leftUnread && AbortSignal.any?.([control.signal, this.closing.signal, ...signal ? [signal] : []]) || control.signal;
      /** @type {RequestInit} */
      const request = { method, body: body ?? null, headers: sent, signal: ended, cache: 'no-store', ...isStream(body) && { duplex: 'half' } };
      const response = await inTime((this.fetch ?? fetch)(`${this.url}/v1/${path}`, request), probes);
      if (leftUnread && response.body) this.#unread.set(response.body, ended);
      // Of two concurrent answers the client can keep one session, and that of a change matters more.
      const next = response.headers.get('Meshwork-Session');
      if (next && session && (sending || this.session === session)) this.session = next;
      if (response.headers.get('Content-Type')?.startsWith('text/event-stream')) this.#listeners.set(control, senderOf(token));
      const texts = textsOf(response, inTime);
      const refusal = response.ok ? undefined : refusalOf(response, await joined(texts));
      if (refusal?.status !== 401) this.note(refusal?.code === 'unreachable' ? 'offline' : 'online');
      if (refusal) throw refusal;
      return await read(response, texts, inTime);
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
      this.note('offline');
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
