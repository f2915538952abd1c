// Event streams that reconnect.

import { entryOf, fromJson, withQuery } from './data.js';
import { MeshworkError, PASSING, asFailure, isPassing } from './errors.js';
import { Store, notify } from './store.js';
/** @import { Transport } from './transport.js' */
/** @import { Data, Entry } from './types.js' */

/** The longest silence in a stream. A node sends a comment every 15 s. */
const STREAM_SILENCE_MS = 45_000;
/** A stream that was open for this time resets the backoff. */
export const STABLE_MS = 5_000;

/**
 * @internal
 * @typedef {{ id?: string, event?: string, data?: string }} ServerEvent
 */

/**
 * Parses server-sent events, and yields those of each piece of text together. `EventSource` cannot
 * send a token in a header.
 * @internal
 * @param {AsyncIterable<string>} texts
 */
export async function* serverEvents(texts) {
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
 * A stream of the changes below a prefix. It is `stale` while its server reaches too few replicas.
 * @extends {Stream<{ stale?: boolean }>}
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
        } else if (type === 'stale') {
          this.update({ stale: data.stale });
        } else if (type === 'up_to_date' || type === 'watching') {
          // A new stream begins without the report of its predecessor.
          if (this.current.stale) this.update({ stale: false });
          if (hasMissed) notify(listener, { type: 'missed' });
          hasMissed = false;
          notify(listener, { type: 'up_to_date', missing: data.missing ?? 0 });
        }
        return false;
      },
    });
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
