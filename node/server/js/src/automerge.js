// Documents of automerge-repo.

import { withQuery } from './data.js';
import { Store } from './store.js';
/** @import { Transport } from './transport.js' */

/** The protocol has no heartbeat that a page can see, so the link asks its node this often. */
const PROBE_MS = 30_000;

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
   * @param {string} [prefix]
   */
  constructor(transport, { WebSocketClientAdapter, cbor }, prefix) {
    super({ connected: false });
    const address = `${transport.url.replace(/^http/, 'ws')}/automerge${prefix ? `/${prefix.replace(/\/$/, '').split('/').map(encodeURIComponent).join('/')}` : ''}`;
    /** The adapter for the option `network` of a `Repo`. */
    this.adapter = new WebSocketClientAdapter(address);
    const adapter = /** @type {any} */ (this.adapter);
    const [connect, disconnect, receive] = ['connect', 'disconnect', 'receiveMessage'].map(name => adapter[name].bind(adapter));
    /** @type {string | undefined} */
    let token;
    let turn = 0;
    /** @type {any} */
    let probing;
    const probe = () => transport.json('GET', 'token', {}).catch(({ code }) => {
      if (code !== 'unreachable') return;
      this.update({ connected: false });
      adapter.socket?.close();
    });
    this.subscribe(({ connected }) => {
      probing = connected ? probing ?? setInterval(probe, PROBE_MS) : void clearInterval(probing);
      probing?.unref?.();
    });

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
