// The types that several modules use.

/** @typedef {string | { base64: string }} Data A name or value: text, or bytes that are not UTF-8. */
/** @typedef {Data | Uint8Array} Input A name or value to send. */
/** @typedef {number | bigint} Integer An integer. It is a `bigint` only beyond 2^53. */
/** @typedef {'auto' | 'any' | 'local' | 'one' | 'quorum' | 'all'} Level A consistency level. */
/** @typedef {{ op: string, [field: string]: unknown }} Operation Such as `{ op: 'add', amount: 1 }`. */
/** @typedef {{ kind: string, value?: any, siblings?: Data[], [field: string]: any }} Value A value of one kind. */
/** @typedef {{ code: string, message: string }} Reason The reason for which a part of a request failed. */
/** @typedef {{ acknowledged?: number, answers?: any[], element?: string, revision?: Integer }} Written */
/** @typedef {{ version: string, until_ms: number, deleted: boolean, bytes: number, values?: Value[] }} Version */
/** @typedef {{ id: string, name: string }} Member */
/**
 * @typedef {object} TextStorage
 * @property {(name: string) => string | null} getItem
 * @property {(name: string, text: string) => void} setItem
 * @property {(name: string) => void} removeItem
 * @property {(at: number) => string | null} key
 * @property {number} length
 */
/** @typedef {typeof globalThis extends { HTMLTextAreaElement: { prototype: infer Element } } ? Element : never} TextArea */

/**
 * A key with its value. The fields other than `value` are those of the HTTP API.
 * @template [T=any]
 * @typedef {object} Entry
 * @property {Data} key
 * @property {T} [value] The content of the first of `values`.
 * @property {Value[]} [values] One value of each kind, with the concurrent values of a register.
 * @property {boolean} [deleted] Whether the key has no value.
 * @property {number} [bytes] The size of a value that is too long for a list or an event. `get` reads it.
 * @property {{ size: number, type: string, modified: number }} [unsent] In a replica, a file that waits for its upload. It has no `value` yet.
 * @property {Reason} [error] The reason for which the node could not read the key.
 * @property {boolean} [stale] Whether the value may be outdated, because the node or some replicas are unreachable.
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
 * @property {TextStorage} [storage] Keeps unsaved changes and the last data across reloads, such as `localStorage`.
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
 * @property {number | 'never' | 'keep'} [expiresMs] The lifetime of the key.
 * @property {boolean} [undo] `false` saves the read before the change, which `undo()` needs.
 * @property {number} [patienceMs] How long the change may stay pending. By default there is no limit.
 */

/**
 * @typedef {object} RequestOptions
 * @property {NonNullable<RequestInit['body']>} [body]
 * @property {Record<string, string>} [headers]
 * @property {AbortSignal} [signal]
 * @property {number} [silenceMs] How long the node may send nothing before it counts as unreachable.
 */

export {};
