// The connection of a replica to one of its nodes.

import { claimsOf, jsonOr, toJson, withQuery } from './data.js';
import { MeshworkError, asFailure, closed, isOffline, unreachable } from './errors.js';
import { deferred } from './store.js';
import { STABLE_MS } from './streams.js';
/** @import { Connection, Transport } from './transport.js' */

/** The longest silence of a node, which sends a heartbeat every 15 s. It doubles for a node that sends long messages whole. */
const SOCKET_SILENCE_MS = 35_000;
/** The time for the first answer. After it, the next address is tried. */
const SOCKET_OPENS_MS = 8_000;
/** The first bytes of the messages that only a client with `unpacks` gets. */
const LAST_PIECE = 125, EARLIER_PIECE = 126, PACKED = 127;
const MESSAGE_BYTES_MAX = 2 << 20;
/** On the machine of the node, compression would only cost time. */
const LOOPBACK = /^\w+:\/\/(localhost|127\.0\.0\.1|\[::1\])(:|\/|$)/;

/** Returns a function that takes each WebSocket message in turn, and returns the message that it completes. */
export function unpacker() {
  let [pieces, bytes] = [/** @type {Uint8Array<ArrayBuffer>[]} */ ([]), 0];
  return async (/** @type {Uint8Array<ArrayBuffer>} */ message) => {
    if (message[0] === EARLIER_PIECE || message[0] === LAST_PIECE) {
      if ((bytes += message.length) > MESSAGE_BYTES_MAX) throw unreachable();
      pieces.push(message.subarray(1));
      if (message[0] === EARLIER_PIECE) return undefined;
      [message, pieces, bytes] = [new Uint8Array(await new Blob(pieces).arrayBuffer()), [], 0];
    }
    if (message[0] !== PACKED) return message;
    const length = new DataView(message.buffer).getUint32(1, true);
    if (length > MESSAGE_BYTES_MAX) throw unreachable();
    const reader = new Response(message.subarray(5)).body?.pipeThrough(new DecompressionStream('deflate')).getReader();
    const plain = new Uint8Array(length);
    let at = 0;
    // `set` throws beyond the announced length.
    for (let part; (part = (await reader?.read())?.value); at += part.length) plain.set(part, at);
    if (at < length) throw unreachable();
    return plain;
  };
}

/** @param {{ byteLength: number }} message */
export const isHeartbeat = message => message.byteLength === 2;

/**
 * Imports a module of Node.js, which bundlers must leave alone.
 * @param {string} name
 */
export const importUnbundled = name => import(/* @vite-ignore */ /* webpackIgnore: true */ name);

/**
 * Returns the user of a token from an identity provider.
 * @param {string | undefined} token
 * @returns {string | undefined}
 */
export const subjectOf = token => claimsOf(token ?? '')?.sub?.toString();

export class ReplicaSocket {
  /** @type {((message: Uint8Array<ArrayBuffer>) => void) | undefined} */
  send;
  /** @type {(error?: MeshworkError) => void} Ends the connection. After an error, the next one goes to another node. */
  end = () => {};
  #slowness = 1;
  #answeredAt = Infinity;

  /**
   * @param {Transport} transport
   * @param {string[]} urls
   * @param {object} engine
   * @param {(token: string) => Promise<object>} engine.hello
   * @param {(message: Uint8Array) => void} engine.receive
   * @param {(text: string) => void} engine.learnRules
   * @param {(misfit: any) => void} engine.learnMisfit
   * @param {(error: MeshworkError) => void} engine.learnLimit
   * @param {(connection: Connection, error?: MeshworkError) => void} engine.show
   */
  constructor(transport, urls, engine) {
    this.transport = transport;
    this.urls = urls;
    this.engine = engine;
  }

  async run() {
    const { transport, urls } = this;
    const { signal } = transport.closing;
    signal.addEventListener('abort', () => this.end());
    // A change of the network leaves the socket half open.
    for (const name of ['online', 'offline']) globalThis.addEventListener?.(name, () => this.end(), { signal });
    for (let [turn, failures, rejected] = [0, 0, /** @type {string | undefined} */ (undefined)]; !signal.aborted;) {
      const url = urls[turn % urls.length] ?? '';
      this.#answeredAt = Infinity;
      /** @type {string | undefined} */
      let token;
      // The token and the hello can take long, and an `end` in this time outdates them.
      let isOutdated = false;
      this.end = () => { isOutdated = true; };
      const error = await (async () => {
        token = await transport.currentToken(rejected);
        // Every second round allows for a long line, and the others skip dead nodes quickly.
        const opensMs = SOCKET_OPENS_MS * (urls.length > 1 && failures % (2 * urls.length) < urls.length ? 1 : 4);
        const hello = await this.engine.hello(token);
        return isOutdated ? undefined : this.#connect(url, token, hello, opensMs);
      })().catch(failure => this.#fail(asFailure(failure)));
      rejected = error?.code === 'token' ? token : undefined;
      const wasStable = performance.now() - this.#answeredAt > STABLE_MS;
      if (wasStable) failures = 0;
      // A token that has expired is no reason to leave its node.
      if (!error || (wasStable && rejected)) continue;
      turn += 1;
      failures += 1;
      if (failures % urls.length === 0) await transport.pause(failures / urls.length - 1, error, signal);
    }
  }

  /** @param {MeshworkError} [error] */
  #fail(error) {
    const isRefused = error && !isOffline(error) && ['token', 'signed_out'].includes(error.code);
    this.engine.show(!error ? 'connecting' : isRefused ? 'unauthorized' : 'offline', error);
    return error;
  }

  /**
   * @param {string} url
   * @param {string} token
   * @param {object} hello
   * @param {number} opensMs
   * @returns {Promise<MeshworkError | undefined>}
   */
  #connect(url, token, hello, opensMs) {
    if (this.transport.closing.signal.aborted) throw closed();
    const socket = new WebSocket(withQuery(`${url.replace(/^http/, 'ws')}/replica`, { token }));
    const { promise, resolve } = deferred();
    const lost = () => this.end(this.send ? unreachable()
      : new MeshworkError('unreachable', `The node did not answer at ${url}/replica. It may be unreachable, or behind a proxy that passes no WebSockets.`));
    const silent = () => {
      this.#slowness = Math.min(2 * this.#slowness, 8);
      lost();
    };
    let timer = setTimeout(lost, opensMs);
    let received = Promise.resolve();
    const unpack = unpacker();
    const end = this.end = error => {
      clearTimeout(timer);
      this.end = socket.onopen = socket.onmessage = socket.onclose = socket.onerror = () => {};
      this.send = undefined;
      socket.close();
      resolve(this.#fail(error));
    };
    socket.binaryType = 'arraybuffer';
    socket.onopen = () => socket.send(toJson({ ...hello, quotas: true, schemas: true, unpacks: !LOOPBACK.test(url) }));
    socket.onclose = socket.onerror = lost;
    socket.onmessage = ({ data }) => {
      if (typeof data === 'string') {
        const { code = 'unreachable', message = 'The answer is not from a node.', schemas, misfit } = jsonOr(data, {}) ?? {};
        if (schemas) return this.engine.learnRules(schemas.length ? data : '');
        if (misfit) return this.engine.learnMisfit(misfit);
        if (code === 'rights_changed' && this.send) return this.end();
        const error = new MeshworkError(code, message);
        if (code === 'too_many_keys') return this.engine.learnLimit(error);
        // The node postpones the uploads of this replica, and still sends changes.
        return code === 'busy' && this.send ? this.engine.show('online', error) : this.end(error);
      }
      clearTimeout(timer);
      // A heartbeat arrives only if no long message is in transit.
      if (isHeartbeat(data)) this.#slowness = 1;
      timer = setTimeout(silent, SOCKET_SILENCE_MS * this.#slowness);
      received = received.then(() => unpack(new Uint8Array(data))).then(
        message => { if (message && this.end === end) this.engine.receive(message); },
        () => { if (this.end === end) lost(); });
      if (this.send) return;
      this.send = message => socket.send(message);
      [this.transport.url, this.#answeredAt] = [url, performance.now()];
      this.engine.show('online');
    };
    return promise;
  }
}
