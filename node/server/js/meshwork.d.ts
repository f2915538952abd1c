// Written by `npm run types` from the comments in src/.
/** A refusal by the node, or a failure to reach it. */
export class MeshworkError extends Error {
    constructor(code: string, message: string, { status, retryAfterMs, answer, cause }?: {
        status?: number;
        retryAfterMs?: number;
        answer?: any;
        cause?: unknown;
    });
    /** The stable code of the node, such as `not_granted`, or of the client, such as `unreachable`. */
    code: string;
    /** The HTTP status, or 0 without an answer. */
    status: number;
    /** The pause that the node asks for before a retry. */
    retryAfterMs: number;
    /** The whole answer. After a `timeout` it contains the `answers` of the operations. */
    answer: any;
    /** @type {string | undefined} For the codes `schema` and `unknown_fields`, the path of the field. */
    field: string | undefined;
    /** @type {string | undefined} For the code `schema`, the keyword of the broken rule. */
    rule: string | undefined;
}
/**
 * A name or value: text, or bytes that are not UTF-8.
 */
export type Data = string | {
    base64: string;
};
/**
 * A name or value to send.
 */
export type Input = Data | Uint8Array;
/**
 * An integer. It is a `bigint` only beyond 2^53.
 */
export type Integer = number | bigint;
/**
 * A consistency level.
 */
export type Level = "auto" | "any" | "local" | "one" | "quorum" | "all";
/**
 * Such as `{ op: 'add', amount: 1 }`.
 */
export type Operation = {
    op: string;
    [field: string]: unknown;
};
/**
 * A value of one kind.
 */
export type Value = {
    kind: string;
    value?: any;
    siblings?: Data[];
    [field: string]: any;
};
/**
 * The reason for which a part of a request failed.
 */
export type Reason = {
    code: string;
    message: string;
};
export type Written = {
    acknowledged?: number;
    answers?: any[];
    element?: string;
    revision?: Integer;
};
export type Version = {
    version: string;
    until_ms: number;
    deleted: boolean;
    bytes: number;
    values?: Value[];
};
export type Member = {
    id: string;
    name: string;
};
export type TextStorage = {
    getItem: (name: string) => string | null;
    setItem: (name: string, text: string) => void;
    removeItem: (name: string) => void;
    key: (at: number) => string | null;
    length: number;
};
export type TextArea = typeof globalThis extends {
    HTMLTextAreaElement: {
        prototype: infer Element;
    };
} ? Element : never;
/**
 * A key with its value. The fields other than `value` are those of the HTTP API.
 */
export type Entry<T = any> = {
    key: Data;
    /**
     * The content of the first of `values`.
     */
    value?: T;
    /**
     * One value of each kind, with the concurrent values of a register.
     */
    values?: Value[];
    /**
     * Whether the key has no value.
     */
    deleted?: boolean;
    /**
     * The size of a value that is too long for a list or an event. `get` reads it.
     */
    bytes?: number;
    /**
     * In a replica, a file that waits for its upload. It has no `value` yet.
     */
    unsent?: {
        size: number;
        type: string;
        modified: number;
    };
    /**
     * The reason for which the node could not read the key.
     */
    error?: Reason;
    /**
     * Whether the value may be outdated, because the node or some replicas are unreachable.
     */
    stale?: boolean;
    expires_at_ms?: number;
};
/**
 * Returns the token, or `undefined` while no user is signed in. The client calls it before each
 * request. If the node refuses a token, the client calls it again with this token as `rejected`.
 */
export type TokenSource = (hint: {
    rejected?: string;
}) => string | undefined | Promise<string | undefined>;
export type ClientOptions = {
    /**
     * The address of the node. By default the origin of the page.
     */
    url?: string | URL;
    token: string | TokenSource;
    /**
     * Keeps unsaved changes and the last data across reloads, such as `localStorage`.
     */
    storage?: TextStorage;
    /**
     * Separates the changes of several users in one storage.
     */
    user?: string;
    /**
     * `mesh` if the address leads to several nodes. By default `node`.
     */
    once?: "node" | "mesh";
    /**
     * A session to continue, or `false` for none.
     */
    session?: string | false;
    /**
     * The default of this option of changes.
     */
    undo?: boolean;
    /**
     * The default of this option of changes.
     */
    patienceMs?: number;
    /**
     * The pauses between retries: 250 ms to 15 s by default.
     */
    backoff?: {
        minMs: number;
        maxMs: number;
    };
    fetch?: typeof fetch;
};
export type ReadOptions = {
    level?: Level;
    timeoutMs?: number;
    signal?: AbortSignal;
};
export type QueryOptions = {
    /**
     * Returns booleans, lists and objects as such, not as numbers and JSON text.
     */
    typed?: boolean;
    timeoutMs?: number;
    signal?: AbortSignal;
};
export type ChangeOptions = {
    level?: Level;
    /**
     * How long the node waits for replicas.
     */
    timeoutMs?: number;
    /**
     * The lifetime of the key.
     */
    expiresMs?: number | "never" | "keep";
    /**
     * `false` saves the read before the change, which `undo()` needs.
     */
    undo?: boolean;
    /**
     * How long the change may stay pending. By default there is no limit.
     */
    patienceMs?: number;
};
export type RequestOptions = {
    body?: NonNullable<RequestInit["body"]>;
    headers?: Record<string, string>;
    signal?: AbortSignal;
    /**
     * How long the node may send nothing before it counts as unreachable.
     */
    silenceMs?: number;
};
/**
 * Parses JSON. Integers beyond 2^53 become `bigint`s, which `JSON.parse` would round.
 */
export function fromJson(text: string): any;
/**
 * Writes JSON, with a `bigint` as an integer and a `Uint8Array` as `{"base64": …}`.
 */
export function toJson(value: unknown): string;
/**
 * Returns the bytes of a name or value.
 */
export function bytesOf(data: Input): Uint8Array;
/**
 * Returns a name or value in percent-encoding.
 */
export function percentEncoded(data: Input): string;
/**
 * Returns a key in the form that the path of a route ends with.
 */
export function keyPath(key: Input): string;
/**
 * A value that changes. Each change replaces `current`, as React, Svelte and Vue expect of a store.
 */
export class Store<T> {
    constructor(current: T);
    current: T;
    /**
     * Calls the listener now and after each change. Returns a function that ends the subscription.
     */
    subscribe: (listener: (current: T) => void) => () => void;
    #private;
}
/**
 * A change that an application can await, or observe as a store.
 */
export class BaseChange<T, State> extends Store<{
    state: State | "pending";
    answer?: T | undefined;
    error?: MeshworkError | undefined;
}> {
    protected constructor();
    get state(): State | "pending";
    get answer(): T | undefined;
    /** The reason why the change is not saved. A pending change has that of its latest attempt. */
    get error(): MeshworkError | undefined;
    then<A = T, B = never>(saved?: ((answer: T) => A | PromiseLike<A>) | null, failed?: ((error: any) => B | PromiseLike<B>) | null): Promise<A | B>;
    catch<B>(failed: (error: MeshworkError) => B | PromiseLike<B>): Promise<T | B>;
}
/**
 * A change on its way to the node. Awaiting it returns the node's answer, or throws a
 * `MeshworkError` unless the change is saved or is a batch with an answer for each part.
 */
export class Change<T = Written> extends BaseChange<T, ChangeState> {
    protected constructor();
    /** Whether the storage has the change, so that it survives a reload. A full storage has not. */
    stored: boolean;
    /** The idempotency key. */
    get id(): string;
    /** The changed key, if the change has exactly one. */
    get key(): Data | undefined;
    /** The operations on the key. A `put` and a `delete` are one operation each. */
    get operations(): Operation[] | undefined;
    /**
     * The request, with the content of the change. That of a failed batch has the parts that are left.
     */
    get request(): {
        method: string;
        path: string;
        body?: Data | undefined;
    } | undefined;
    /** Whether a newer change of the same data has overtaken this one. */
    get superseded(): boolean;
    /** Whether `undo()` can withdraw or revert this change. */
    get canUndo(): boolean;
    /**
     * Withdraws the change if it was not sent yet, and otherwise reverts it by a new change. The node
     * refuses to revert a `put` or a `delete` if the key was written again in the meantime.
     */
    undo(): Change;
    /**
     * Sends a refused or unknown change again, as a new change. An unknown one may then be made twice.
     * The change keeps its place before newer ones. It is refused as `superseded` if a newer change of
     * the same data was sent, unless `overwrite` makes it the newest.
     */
    retry({ overwrite }?: {
        overwrite?: boolean;
    }): Change<T>;
    /** Removes a refused or unknown change from the client's `changes`, and from the storage. */
    dismiss(): void;
    #private;
}
/**
 * - `pending`: the change waits in the outbox, or for its answer.
 * - `saved`: the change is durable at the requested consistency level.
 * - `refused`: the change, or a part of a batch, was not made.
 * - `unknown`: the change may have been made. Read the key to find out.
 * - `withdrawn`: the change has left the outbox unsent, because it was undone or another tab has handled it.
 */
export type ChangeState = "pending" | "saved" | "refused" | "unknown" | "withdrawn";
/**
 * The result of the latest request.
 */
export type Connection = "connecting" | "online" | "offline" | "unauthorized";
export type ClientState = {
    connection: Connection;
    /**
     * The changes that are pending, refused or unknown.
     */
    changes: readonly Change<any>[];
    /**
     * Whether the storage lacks a change, which a reload would lose.
     */
    storageFull?: boolean;
};
/**
 * The connection of automerge-repo to a node. Its own adapter reports neither the reason of a
 * refusal nor the deletion of an open document.
 */
export class AutomergeLink<Adapter> extends Store<{
    connected: boolean;
    refusal?: string | undefined;
}> {
    protected constructor();
    /** The adapter for the option `network` of a `Repo`. */
    adapter: Adapter;
    /**
     * Returns the state of a document on the node. It changes with this link, and with the events
     * `change` and `remote-heads` of the handle.
     */
    stateOf(handle: DocumentHandle): "refused" | "offline" | "deleted" | "pending" | "saved";
    #private;
}
/**
 * The parts of a `DocHandle` of automerge-repo that the client reads.
 */
export type DocumentHandle = {
    documentId: string;
    heads: () => readonly string[];
    getSyncInfo: (store: any) => {
        lastHeads: readonly string[];
    } | undefined;
};
/**
 * A change of a replica. Awaiting it waits until it is durable in this browser, and needs no network.
 * A later write of its key may absorb an unsent change, which then shares the state of that write.
 */
export class LocalChange extends BaseChange<{
    key: Data;
    id: string;
}, LocalState> {
    protected constructor();
    key: Data;
    /** The id of the record, if a collection of this tab has made the change, and otherwise the key. */
    id: string;
    /** @type {number | undefined} A number that the stored changes of one transaction share. */
    transaction: number | undefined;
    /**
     * Resolves once the mesh has the change. It fails after a refusal, when the replica is closed, and
     * while the change waits for room.
     */
    get saved(): Promise<void>;
    /** Whether an earlier attempt of a refused change may have taken effect at another node. */
    get uncertain(): boolean;
    /** The operations on the key. Those of a stored update are a `put` of the whole record. */
    get operations(): Operation[];
    /**
     * The top-level fields that a write of a record changes, with their whole values. A removed one is `undefined`.
     */
    get fields(): Record<string, any> | undefined;
    /** Returns the content of a `putFile` that is unsent or refused, and `undefined` for other kinds of changes. */
    file(): Promise<Blob | undefined>;
    /**
     * Returns the text of the key with all its refused edits, and `undefined` for other kinds of changes.
     */
    text(): Promise<string | undefined>;
    /**
     * Makes a refused change again, and then dismisses it. A value that has arrived since then stays,
     * and conflicts with it. A transaction is made again as a whole. A change that waits for room is
     * only sent again at once.
     * @param {{ without?: readonly string[] }} [options] The names in `fields` to leave out, so that the other edits are saved.
     */
    retry({ without }?: {
        without?: readonly string[];
    }): LocalChange;
    /**
     * Removes a refused change from the replica's `changes`, and from the storage, with the others of
     * its transaction. It also withdraws a file that waits for room.
     */
    dismiss(): Promise<void>;
    #private;
}
/**
 * - `pending`: the change waits for the storage of this browser.
 * - `stored`: the change is durable here, and waits for the mesh. With an `error`, it waits for room.
 * - `saved`: a majority of the replicas in the mesh has the change.
 * - `refused`: the change was not made, or was rolled back.
 */
export type LocalState = "pending" | "stored" | "saved" | "refused";
/**
 * An event stream that reconnects until it is closed, or until the node refuses it for good.
 */
export class Stream<T = {}> extends Store<StreamState & T> {
    protected constructor();
    /** Ends the stream, and frees its connection. */
    close(): void;
    #private;
}
/**
 * A stream of the changes below a prefix. It is `stale` while its server reaches too few replicas.
 */
export class Watch extends Stream<{
    stale?: boolean;
}> {
    protected constructor();
    /** The place after the latest event, from which a later watch can continue. */
    cursor: string;
    /** Whether the namespace has turned out to be strong. Its events have no values. */
    strong: boolean;
}
/**
 * `state` is `open` while events arrive, `connecting` before and during an interruption, and
 * `closed` or `failed` at the end. `error` has the reason of an interruption or a failure.
 */
export type StreamState = {
    state: "connecting" | "open" | "closed" | "failed";
    error?: MeshworkError | undefined;
};
/**
 * - `changed`: a key was written or deleted.
 * - `snapshot`: all keys follow, up to `up_to_date`. Keys that are not among them were deleted.
 * - `up_to_date`: all earlier changes were reported, except those of `missing` partitions.
 * - `missed`: changes may be lacking, so read the keys again. Only without snapshots.
 */
export type WatchEvent = ({
    type: "changed";
} & Entry) | {
    type: "snapshot";
    why?: string;
} | {
    type: "up_to_date";
    missing: number;
} | {
    type: "missed";
};
export type WatchOptions = {
    /**
     * `now` (the default), `start` for all existing keys, or a cursor.
     */
    from?: string;
    /**
     * `false` reports only the keys.
     */
    values?: boolean;
    /**
     * `false` reports `missed` instead of all keys if the cursor is lost.
     */
    snapshots?: boolean;
    signal?: AbortSignal;
};
export type Rows<Row = Record<string, any>> = {
    columns: string[];
    rows: Row[];
    /**
     * Whether the query has more rows than an answer can hold.
     */
    more?: boolean;
    /**
     * Whether the node reaches too few replicas to know of later changes.
     */
    stale?: boolean;
    /**
     * The number of partitions that the view lacks.
     */
    missing?: number;
};
/**
 * The value of one key. A change appears in it once it is stored.
 */
export class ValueHandle<T> {
    protected constructor();
    key: Data;
    /** @returns {T} */
    get current(): T;
    /**
     * Calls the listener now and after each change. Returns a function that ends the subscription.
     */
    subscribe: (listener: (value: T) => void) => () => void;
    #private;
}
/**
 * A sum of concurrent additions.
 */
export class CounterHandle extends ValueHandle<Integer> {
    protected constructor();
    add(amount: Integer): LocalChange;
}
/**
 * A set of texts. An insertion wins over a concurrent removal.
 */
export class SetHandle<T extends Data = string> extends ValueHandle<readonly T[]> {
    protected constructor();
    insert(element: T): LocalChange;
    remove(element: T): LocalChange;
}
/**
 * A list of JSON values. Each element has an id, which it keeps when it moves.
 */
export class SequenceHandle<T = any> extends ValueHandle<readonly {
    id: string;
    value: T;
}[]> {
    protected constructor();
    push(item: T): LocalChange;
    /**
     * @param {string | null} after An id, or `null` for the beginning.
     */
    insertAfter(after: string | null, item: T): LocalChange;
    /**
     * @param {string | null} after An id, or `null` for the beginning.
     */
    moveAfter(id: string, after: string | null): LocalChange;
    set(id: string, item: T): LocalChange;
    remove(id: string): LocalChange;
}
/**
 * A custom value in a replica. `current` is the merge of its payloads.
 */
export class CustomHandle<T> extends ValueHandle<T | undefined> {
    protected constructor();
    /**
     * Merges a value with the payloads in this replica, and replaces them by the result.
     */
    merge(value: T): LocalChange;
    #private;
}
/**
 * A custom value on a node.
 */
export type CustomValue<T> = {
    /**
     * Merges a value with the stored payloads, and replaces them.
     */
    merge: (value: T, options?: ChangeOptions) => Change;
    /**
     * Returns the merge of the stored payloads.
     */
    get: (options?: ReadOptions) => Promise<T | undefined>;
};
/** A text that merges by character. Positions count UTF-16 code units, as those of strings do. */
export class SharedText {
    protected constructor();
    /** @type {MeshworkError | undefined} The reason why the text can be neither read nor edited. */
    error: MeshworkError | undefined;
    key: Data;
    /** Resolves once `current` has the text of this replica. */
    ready: Promise<void>;
    set takenBack(text: string | undefined);
    /** The text before the latest refusal or deletion took edits back. */
    get takenBack(): string | undefined;
    /** The text. Until it is `ready`, it has only the edits of this page. */
    get current(): string;
    /**
     * Calls the listener now and after each change. Returns a function that ends the subscription.
     */
    subscribe: (listener: (text: string) => void) => () => void;
    /**
     * Removes some characters at a position, and inserts others. Edits in quick succession share a change.
     */
    splice(at: number, remove: number, insert?: string): LocalChange;
    /**
     * Writes the differences from `base`, the text that the author saw, which is `current` by default.
     * Passages that `base` lacks stay, so a call before `ready` removes no stored text.
     */
    set(text: string, { base }?: {
        base?: string | undefined;
    }): LocalChange;
    /**
     * Gives a template to a key without a value. If several devices do so, the text has it once.
     */
    initialize(template: string): LocalChange;
    /** Whether this page has made an edit that `undo` can take back. */
    get canUndo(): boolean;
    /** Whether `redo` can repeat an edit. */
    get canRedo(): boolean;
    /**
     * Takes back the latest edit of this page, if there is any. The edits of others stay.
     */
    undo(): LocalChange;
    /**
     * Repeats the edit that `undo` has taken back last, if no other edit of this page has followed.
     */
    redo(): LocalChange;
    /**
     * Shows the text in a `textarea`, and writes its input. Returns a function that ends the binding.
     */
    bind: (element: TextArea) => () => void;
    /** Frees the memory of the text. Its edits are still stored. */
    close(): void;
    #private;
}
export type CollectionOptions = {
    /**
     * The arrays that merge by element, such as `tags` or `roof.tags`.
     */
    sets?: readonly string[];
    /**
     * The stored fields that this version knows, with their types and defaults: JSON Schema, TypeBox or Zod.
     */
    schema?: object;
    /**
     * The stored name of each renamed field, such as `{ name: "title", "address.zip": "code" }`.
     */
    renamed?: Record<string, string>;
    /**
     * The values of missing fields, by their new names.
     */
    defaults?: object;
};
export type CollectionOfSchema<S, Renamed, Defaults> = WithNewNames<Omit<TypeOfSchema<S>, "id">, Renamed> extends infer T extends object ? Collection<T & { [K in keyof T & keyof Defaults]: Exclude<T[K], undefined>; }, WithOptional<T, keyof Defaults | NewName<DefaultedIn<S>, Renamed>>> : never;
/**
 * The type of the values that a schema allows.
 */
export type TypeOfSchema<S> = S extends {
    "~standard": {
        types?: {
            output: infer T;
        } | undefined;
    };
} ? T : S extends {
    static: infer T;
} ? T : S extends {
    const: infer T;
} ? T : S extends {
    enum: readonly (infer T)[];
} ? T : S extends {
    anyOf: readonly (infer One)[];
} ? TypeOfSchema<One> : S extends {
    type: infer Names;
} ? TypeNamed<Names extends readonly (infer Name)[] ? Name : Names, S> : any;
export type TypeNamed<Name, S> = Name extends "string" ? string : Name extends "number" | "integer" ? number : Name extends "boolean" ? boolean : Name extends "null" ? null : Name extends "array" ? (S extends {
    items: infer Item;
} ? TypeOfSchema<Item> : any)[] : S extends {
    properties: infer P;
} ? WithOptional<{ -readonly [K in keyof P]: TypeOfSchema<P[K]>; }, Exclude<keyof P, DefaultedIn<S> | (S extends {
    required: readonly (infer K)[];
} ? string extends K ? never : K : never)>> : S extends {
    additionalProperties: infer Item;
} ? Record<string, TypeOfSchema<Item>> : any;
/**
 * The top-level fields of a schema that have a default.
 */
export type DefaultedIn<S> = S extends {
    "~standard": {
        types?: {
            input: infer T;
        } | undefined;
    };
} ? { [K in keyof T]-?: {} extends Pick<T, K> ? K : never; }[keyof T] : S extends {
    properties: infer P;
} ? { [K in keyof P]: P[K] extends {
    default: unknown;
} ? K : never; }[keyof P] : never;
export type WithOptional<T, Names> = { [K in keyof T as Exclude<K, Names>]: T[K]; } & { [K in keyof T as Extract<K, Names>]?: T[K]; };
export type NewName<K, Renamed> = K extends unknown ? keyof { [N in keyof Renamed as N extends `${string}.${string}` ? never : Renamed[N] extends K ? N : never]: 1; } extends infer Name extends PropertyKey ? [Name] extends [never] ? K : Name : never : never;
export type WithNewNames<T, Renamed> = [keyof Renamed] extends [never] ? T : { [K in keyof T as NewName<K, Renamed> & PropertyKey]: WithNewNames<T[K], { [N in keyof Renamed as N extends `${NewName<K, Renamed> & string}.${infer Rest}` ? Rest : never]: Renamed[N]; }>; };
/**
 * Some fields of a record, at any depth.
 */
export type SomeFields<T> = T extends readonly unknown[] ? T : { [K in keyof T]?: SomeFields<T[K]>; };
export type ProjectRole = "owner" | "writer" | "reader";
export type Project<T = Record<string, any>> = {
    /**
     * The beginning of its keys.
     */
    prefix: string;
    /**
     * The subject of the owner's token.
     */
    owner: string;
    role: ProjectRole;
    /**
     * The record `project` below the prefix.
     */
    record: T;
};
export type Invitation = {
    id: string;
    role: ProjectRole;
    expiresMs: number;
};
/**
 * The projects of a user. `current`, `subscribe` and `create` work offline.
 */
export type Projects<T = Record<string, any>> = {
    /**
     * The own and the joined projects that the replica keeps, oldest first.
     */
    current: readonly Project<T>[];
    subscribe: (listener: (projects: readonly Project<T>[]) => void) => () => void;
    /**
     * Creates a project, and returns its prefix.
     */
    create: (record: T) => string;
    /**
     * The code admits one user within seven days.
     */
    invite: (prefix: string, role: "writer" | "reader") => Promise<Invitation & {
        code: string;
        warning?: string;
    }>;
    /**
     * Removes the deleted passages of a text, or the names of a record's removed fields.
     */
    freshStart: (key: string) => Promise<void>;
    /**
     * Adds the project to `keep`, and waits until the replica has it, or its connection fails.
     */
    join: (code: string) => Promise<{
        prefix: string;
        role: ProjectRole;
    }>;
    members: (prefix: string) => Promise<{
        owner: string;
        members: {
            user: string;
            name: string;
            role: ProjectRole;
        }[];
        invitations: Invitation[];
    }>;
    /**
     * The role `owner` hands the project over.
     */
    setRole: (prefix: string, user: string, role: ProjectRole) => Promise<{
        confirmed: boolean;
    }>;
    remove: (prefix: string, user: string) => Promise<{
        confirmed: boolean;
    }>;
    /**
     * Withdraws an invitation.
     */
    withdraw: (prefix: string, id: string) => Promise<{
        confirmed: boolean;
    }>;
    leave: (prefix: string) => Promise<{
        confirmed: boolean;
    }>;
    /**
     * Deletes the members, invitations, keys and history.
     */
    delete: (prefix: string) => Promise<{
        confirmed: boolean;
    }>;
};
/**
 * A durable replica of some prefixes, from `Meshwork.open`. No read or write waits for the network.
 */
export class Replica extends Store<ReplicaState> {
    protected constructor();
    /** A client of the present node, for queries, strong keys and other prefixes. */
    remote: Meshwork;
    /** The option `user` that opens this replica. */
    user: string;
    /** Asks the browser never to evict the replica, and returns whether it agrees. Firefox asks its user. */
    persist(): Promise<boolean>;
    collection<T extends object = Record<string, any>, const Schema extends object = object, const Renamed extends Record<string, string> = {}, Defaults extends object = {}>(prefix: string, options?: CollectionOptions & {
        schema?: Schema;
        renamed?: Renamed;
        defaults?: Defaults;
    }): object extends Schema ? Collection<T> : CollectionOfSchema<Schema, Renamed, Defaults>;
    counter(key: string): CounterHandle;
    set<T extends Data = string>(key: string, mistaken?: never): SetHandle<T>;
    sequence<T = any>(key: string): SequenceHandle<T>;
    /**
     * Opens a JSON value that a commutative, associative and idempotent function merges.
     * @param {number} tag The number of the type, from 0 to 65535.
     */
    custom<T>(key: string, tag: number, merge: (a: T, b: T) => T): CustomHandle<T>;
    /**
     * Opens the text of a document. Further calls return the same object, until it is closed.
     */
    text(key: Input): SharedText;
    /**
     * Opens the projects below the prefix of a grant `share`.
     */
    projects<T = Record<string, any>>(root: string): Promise<Projects<T>>;
    /**
     * Reads a key of any kind, or returns `undefined` if it has no value.
     */
    get<T = any>(key: Input): Promise<Entry<T> | undefined>;
    list(prefix: string, options?: ListOptions<Entry>): Promise<Entry[]>;
    live(prefix: string, options?: ListOptions<Entry>): LiveList<Entry>;
    /**
     * Writes text or bytes to a register.
     */
    put(key: Input, value: Input): LocalChange;
    /**
     * Stores a file, and uploads it when a node is reachable. If the mesh has a version by then that
     * this replica had not seen, the change is refused with `conflict`, and keeps its content.
     */
    putFile(key: Input, blob: Blob): LocalChange;
    /**
     * Reads a file, or returns `undefined` if there is none. A content that is not here needs a node.
     */
    file(key: Input): Promise<File | undefined>;
    delete(key: Input): LocalChange;
    /**
     * Changes a counter, set, list, map or other value by an operation, or by several as one change.
     */
    apply(key: Input, operations: Operation | Operation[]): LocalChange;
    /**
     * Makes the writes to a scope as one: they are stored, and later accepted or refused, together.
     * Resolves with the result of the function once they are durable here. If it fails, nothing has changed.
     * Transactions run one after the other. The function runs again if another one has outdated its reads.
     */
    transaction<T>(write: (scope: TransactionScope) => T): Promise<Awaited<T>>;
    /**
     * Returns `refused`, `pending` or `stored` if a key has such a change, and otherwise `saved`.
     */
    stateOf(key: Input): "pending" | "saved" | "refused" | "stored";
    /**
     * Waits until all earlier changes are saved, refused or blocked, and the replica has those of its node.
     * Fails with `too_many_keys` after these changes if the replica cannot catch up.
     */
    synced({ signal }?: {
        signal?: AbortSignal;
    }): Promise<void>;
    /** Connects anew with the present token, for example after the grants of its user have changed. */
    reconnect(): void;
    /**
     * Removes a prefix of `keep` from this browser, for all tabs. Its unsent changes are refused.
     */
    forget(prefix: string): Promise<void>;
    /**
     * Erases the replica, and closes it in all tabs. It fails with `unsent_changes` while there are
     * stored or refused changes, unless `discard` is set.
     */
    signOut({ discard }?: {
        discard?: boolean;
    }): Promise<void>;
    /**
     * Stores the pending changes, and closes the replica in this tab. In a script, a connected replica
     * first delivers its changes for up to 5 s. Resolves with `false` if some remain for the next `open`.
     */
    close(): Promise<boolean>;
    #private;
}
export type ReplicaOptions = {
    /**
     * The addresses of nodes of one mesh. By default the origin of the page.
     */
    url?: string | URL | (string | URL)[];
    token: string | TokenSource;
    /**
     * The prefixes to replicate, such as `users/ann/`. They add to those that the replica has.
     */
    keep: string[];
    /**
     * Each user has a replica. By default the subject of a JWT, or else the token itself.
     */
    user?: string;
    /**
     * In Node.js, keeps the replica in this folder instead of in memory.
     */
    folder?: string;
    /**
     * The budget for downloaded files: 256 MiB by default.
     */
    fileCacheBytes?: number;
    /**
     * With `false`, only `persist()` asks the browser for persistent storage.
     */
    persist?: boolean;
    /**
     * Separates the replicas of several meshes in one origin.
     */
    name?: string;
    /**
     * The pauses between connections: 250 ms to 15 s by default.
     */
    backoff?: {
        minMs: number;
        maxMs: number;
    };
};
export type ReplicaState = {
    connection: Connection | "closed";
    /**
     * The reason why the replica is not online, or cannot catch up.
     */
    error?: MeshworkError | undefined;
    /**
     * Whether the replica is online, and has all changes that its node has reported.
     */
    caughtUp: boolean;
    /**
     * Whether the replica has caught up, and no change waits for room.
     */
    upToDate: boolean;
    /**
     * The reason why changes wait for room: `over_quota` or `disk_full`.
     */
    blocked?: MeshworkError | undefined;
    /**
     * Whether the replica has ever had all keys. Before that, a missing key may exist.
     */
    hasSynced: boolean;
    /**
     * The changes of all tabs that are stored or refused.
     */
    changes: readonly LocalChange[];
    /**
     * The parts of `keep` that the token covers.
     */
    grants: {
        prefix: Data;
        write: boolean;
    }[];
    /**
     * The keys that are not up to date, because the replica lacks more than 1 MiB of them.
     */
    oversized: Data[];
    storage: "persistent" | "evictable" | "memory";
    /**
     * The reason why the latest write to the storage has failed.
     */
    storageError?: MeshworkError | undefined;
    /**
     * Whether the browser has cleared the storage since this user last had it.
     */
    evicted: boolean;
};
/**
 * The calls within a transaction. Its records and registers show its own writes.
 */
export type TransactionScope = Pick<Replica, "collection" | "counter" | "set" | "sequence" | "custom" | "get" | "list" | "put" | "delete" | "apply">;
/**
 * An array that follows a replica, and shows the writes of this tab at once. Unchanged items keep
 * their identity. Subscribers are also called when the state of a key changes.
 */
export class LiveList<T> {
    protected constructor();
    prefix: string;
    /** The items, which are there from the start. */
    get current(): readonly T[];
    /**
     * Calls the listener now and after each change. Returns a function that ends the subscription.
     */
    subscribe: (listener: (items: readonly T[]) => void) => () => void;
    #private;
}
export type ListOptions<T> = {
    where?: (item: T) => unknown;
    /**
     * By default the key. Items without a value come last.
     */
    orderBy?: (keyof T & string) | ((item: T) => unknown);
    descending?: boolean;
    limit?: number;
};
/**
 * The records below a prefix: JSON objects that merge field by field. The `id` of a record is the
 * rest of its key, and is not stored among its fields.
 */
export class Collection<T extends object = Record<string, any>, New extends object = T> {
    protected constructor();
    prefix: string;
    get(id: string): Promise<(T & {
        id: string;
    }) | undefined>;
    list(options?: ListOptions<T & {
        id: string;
    }>): Promise<(T & {
        id: string;
    })[]>;
    live(options?: ListOptions<T & {
        id: string;
    }>): LiveList<T & {
        id: string;
    }>;
    /**
     * Creates a record with a new id, which is the `id` of the change. These ids sort by their time.
     */
    add(record: New): LocalChange;
    /**
     * Replaces some top-level fields. `undefined` removes a field. A missing record is created, or
     * with `create: false` the change is refused as `not_found`.
     */
    update(id: string, fields: { [Name in keyof T]?: T[Name] | undefined; }, { create, ...others }?: {
        create?: boolean;
    }): LocalChange;
    /**
     * Writes the fields, at any depth, that differ from the present record, or from `base`: the
     * version that a form has loaded. A missing record is written whole.
     * @overload
     */
    set(id: string, record: SomeFields<T>, options: {
        base: SomeFields<T>;
    }): LocalChange;
    /**
     * @overload
     */
    set(id: string, record: New, options?: {
        base?: T | undefined;
    } | undefined): LocalChange;
    /**
     * Deletes a record. It stays whole if another replica updates it concurrently.
     */
    delete(id: string): LocalChange;
    /**
     * Returns the fields that have concurrent values, the shown value first. An update of a field ends its conflict.
     */
    conflicts(id: string): { [Name in keyof T]?: (T[Name] | undefined)[]; };
    /**
     * Returns `refused`, `pending` or `stored` if a record has such a change, and otherwise `saved`.
     */
    stateOf(id: string): "pending" | "saved" | "refused" | "stored";
    #private;
}
/**
 * The keys below a prefix, with the pending writes and deletions of this client applied to them.
 * `ready` is `true` once the node has sent all keys, or if it is unreachable and the storage has them.
 */
export class LiveKeys<T = any> extends Stream<{
    entries: ReadonlyMap<string, LiveEntry<T>>;
    ready: boolean;
    missing: number;
}> {
    protected constructor();
    /**
     * Returns the state of a key, including one that is not in `entries`, or `undefined` before the
     * node has reported it.
     */
    stateOf(key: string): KeyState | undefined;
    #private;
}
/**
 * `deleted`: the key has no value.
 */
export type KeyState = "pending" | "saved" | "refused" | "unknown" | "deleted";
/**
 * A key as the user should see it. `change` is its latest change that is not saved.
 */
export type LiveEntry<T = any> = Entry<T> & {
    state: KeyState;
    change?: Change<any>;
};
export type LockOptions = {
    /**
     * How long the lock stays taken after its node has failed; 15,000 by default.
     */
    ttlMs?: number;
    /**
     * How long to wait for the lock; without a limit by default.
     */
    waitMs?: number;
    /**
     * Shares the lock with other clients that also set this.
     */
    shared?: boolean;
    /**
     * A text that other clients can read while the lock is held.
     */
    note?: string;
    /**
     * Cancels the wait for the lock.
     */
    signal?: AbortSignal;
};
export type HeldLock = {
    /**
     * The fencing token, which is greater than that of every earlier holder.
     */
    token: Integer;
    /**
     * Aborts when the lock is lost, or may be.
     */
    signal: AbortSignal;
};
/**
 * A client of one node. `current` has the state of the connection, and the changes that are
 * pending, refused or unknown.
 */
export class Meshwork extends Store<ClientState> {
    /**
     * Opens a replica of some prefixes, which reads and writes them without a network.
     */
    static open(options: ReplicaOptions): Promise<Replica>;
    constructor(options: ClientOptions);
    /** Removes the last data from the storage, as when a user signs out. Unsaved changes stay. */
    forgetData(): void;
    set session(session: string | false);
    /** The session, which a client of another node can continue. Set it to `new` to begin another. */
    get session(): string | false;
    /** Retries pending changes and interrupted streams now, for example after a user has signed in. */
    reconnect(): void;
    /** Ends all requests and streams. The storage keeps pending changes for the next client. */
    close(): void;
    /**
     * Reads a key, or returns `undefined` if it has no value. Without its node, a client with a storage
     * returns its pending or last value, as `stale`. Otherwise pending changes are not part of the answer.
     */
    get<T = any>(key: Input, options?: ReadOptions): Promise<Entry<T> | undefined>;
    /**
     * Reads a register that contains JSON, or returns `undefined` if the key has no value.
     */
    getJson<T = any>(key: Input, options?: ReadOptions): Promise<T | undefined>;
    /**
     * Reads any number of keys, and returns their entries in the same order.
     */
    getMany(keys: Input[], options?: {
        signal?: AbortSignal;
    }): Promise<Entry[]>;
    /**
     * Lists the keys below a prefix in the order of their names, and fetches pages as needed. An
     * entry is `stale` if its page may lack keys.
     */
    list(prefix: string, { values, after, ...options }?: ReadOptions & {
        values?: boolean;
        after?: Input;
    }): AsyncGenerator<Entry, void>;
    /**
     * Writes text or bytes to a register.
     */
    put(key: Input, value: Input, options?: ChangeOptions): Change;
    /**
     * Writes a value to a register as JSON, so that queries can read its fields.
     */
    putJson(key: Input, value: unknown, options?: ChangeOptions): Change<Written>;
    /**
     * Replaces some top-level fields of a record. With `merge`, the fields are a JSON Merge Patch:
     * inner objects merge, and `null` removes a field. A missing record is created, or with
     * `create: false` the change is refused as `not_found`.
     */
    updateJson(key: Input, fields: object, { merge, create, ...options }?: ChangeOptions & {
        merge?: boolean;
        create?: boolean;
    }): Change;
    delete(key: Input, options?: Omit<ChangeOptions, "expiresMs">): Change;
    /**
     * Changes a counter, set, list, map or other value by an operation, or by several as one change.
     */
    apply(key: Input, operations: Operation | Operation[], options?: ChangeOptions): Change;
    /**
     * Opens a JSON value that a commutative, associative and idempotent function merges.
     * @param {number} tag The number of the type, from 0 to 65535.
     */
    custom<T>(key: string, tag: number, merge: (a: T, b: T) => T): CustomValue<T>;
    /**
     * Changes up to 1,000 keys. The node may refuse some and make the others, so each of the `answers`
     * can have an `error`. Deletions and removals are sent only after the writes are made. A batch with
     * a refused part stays in `changes`, and `retry()` sends the parts that are left.
     */
    batch(changes: ({
        key: Input;
    } & ({
        put: Input;
    } | {
        delete: true;
    } | {
        ops: Operation[];
    }))[], options?: ChangeOptions): Change<{
        answers?: {
            key: Data;
            acknowledged?: number;
            error?: Reason;
        }[];
    }>;
    /**
     * Lists the earlier values of a key, the latest first. `before_ms` continues the list.
     */
    history(key: Input, { beforeMs, version, ...options }?: Omit<ReadOptions, "level"> & {
        beforeMs?: number;
        version?: string;
    }): Promise<{
        versions: Version[];
        before_ms?: number;
        silent: Member[];
    }>;
    /**
     * Lists a page of the deleted keys that can be restored. `next` is the `after` of the next page.
     */
    deleted(prefix: string, { after, ...options }?: Omit<ReadOptions, "level"> & {
        after?: Input;
    }): Promise<{
        deleted: {
            key: Data;
            at_ms: number;
        }[];
        next?: Data;
        silent: Member[];
    }>;
    /**
     * Restores an earlier value: by default the latest, and only if the key has no value.
     */
    restore(key: Input, { version, atMs, replace, ...options }?: Omit<ChangeOptions, "expiresMs"> & {
        version?: string;
        atMs?: number;
        replace?: boolean;
    }): Change<{
        acknowledged?: number;
        version?: string;
        until_ms?: number;
    }>;
    /**
     * Waits until the writes of this client and its node below a prefix are durable on a majority of their replicas.
     * `synced` is `false` if the time has run out.
     */
    synced(prefix: string, options?: Omit<ReadOptions, "level">): Promise<{
        synced: boolean;
        keys: number;
        waits_for: Member[];
    }>;
    /**
     * Reads a document, or returns `undefined` if there is none.
     */
    getDocument(key: Input, options?: ReadOptions): Promise<{
        text: string;
        heads: string[];
        contents?: Record<string, any>;
        stale?: boolean;
    } | undefined>;
    /**
     * Reads the part of a document at a JSON Pointer, such as `/items/0/title`.
     */
    getField<T = any>(key: Input, pointer: string, options?: ReadOptions): Promise<T>;
    /**
     * Edits the text or the fields of a document. Positions count code points in the version `heads`.
     * @param {{ splices?: { at: number, delete?: number, insert?: string }[], heads?: string[] | undefined,
     *   fields?: { path: (string | number)[], value: unknown }[], marks?: object[] }} edit
     */
    editDocument(key: Input, edit: {
        splices?: {
            at: number;
            delete?: number;
            insert?: string;
        }[];
        heads?: string[] | undefined;
        fields?: {
            path: (string | number)[];
            value: unknown;
        }[];
        marks?: object[];
    }, options?: ChangeOptions): Change<{
        acknowledged?: number;
        heads?: string[];
    }>;
    /**
     * Changes a document by a JSON Merge Patch (an object) or a JSON Patch (an array).
     */
    patchDocument(key: Input, patch: object, options?: ChangeOptions): Change<{
        acknowledged?: number;
        heads?: string[];
    }>;
    /**
     * Appends a value to a log, which is named like a key.
     */
    append(log: Input, value: unknown, options?: ChangeOptions): Change<{
        id?: string;
        acknowledged?: number;
    }>;
    /**
     * Reads a page of a log. `cursor` is the `from` of the next read, and `more` says that a page waits.
     */
    readLog<T = any>(log: Input, { from, limit, ...options }?: ReadOptions & {
        from?: string;
        limit?: number;
    }): Promise<{
        entries: {
            id: string;
            at_ms: number;
            value: T;
            late?: boolean;
            estimated?: boolean;
            expires_at_ms?: number;
        }[];
        cursor: string;
        more?: boolean;
        late_unknown?: string;
        missing?: number;
        stale?: boolean;
    }>;
    /**
     * Runs a `SELECT` on the view of a namespace.
     * @param {unknown[]} [parameters] The values for the question marks.
     */
    query<Row = Record<string, any>>(namespace: string, sql: string, parameters?: unknown[], { timeoutMs, typed, ...options }?: QueryOptions): Promise<Rows<Row>>;
    /**
     * Keeps the rows of a `SELECT` up to date. Unchanged rows keep their identity while the stream is
     * open. `ready` is `true` from the first answer on, and `error` tells why the rows are outdated.
     */
    liveQuery<Row = Record<string, any>>(namespace: string, sql: string, parameters?: unknown[], { timeoutMs, typed, signal }?: QueryOptions): Stream<Rows<Row> & {
        ready: boolean;
    }>;
    /**
     * Keeps the keys below a prefix up to date, each with the state of its latest change. With `json`,
     * values that are JSON are parsed.
     */
    liveKeys<T = any>(prefix: string, options?: {
        json?: boolean;
        signal?: AbortSignal;
    }): LiveKeys<T>;
    /**
     * Reports the changes below a prefix. After an interruption it continues from its cursor.
     */
    watch(prefix: string, listener: (event: WatchEvent) => void, options?: WatchOptions): Watch;
    /**
     * Runs a function under a lock, and releases the lock afterwards. The lock outlasts an orderly
     * restart of the node. If it is lost, the function's `signal` aborts, and the call fails with
     * `lock_lost`.
     */
    withLock<T>(key: Input, work: (lock: HeldLock) => T | Promise<T>, options?: LockOptions): Promise<T>;
    /**
     * Claims a key, whose first value wins for good. A claim needs a connection, and is never queued.
     * After an error, repeat it with the same value.
     */
    claim(key: Input, value: Input, { timeoutMs, ...options }?: Omit<ReadOptions, "level">): Promise<{
        won: boolean;
        value: Data;
    }>;
    /**
     * Sends a message to the clients that listen now. The message is neither stored nor repeated.
     */
    publish(topic: Input, message: Input): Promise<void>;
    /**
     * Reports the messages on the topics below a prefix.
     */
    listen(prefix: string, listener: (message: {
        topic: Data;
        message: Data;
        from: string;
    }) => void, { signal }?: {
        signal?: AbortSignal;
    }): Stream;
    /**
     * Connects automerge-repo to the node. The application passes the library in, because the client
     * has no dependencies.
     * @param {{ namespace?: string, prefix?: string }} [options] The documents are below `prefix`, such as `users/ann/notes/`, or else in `namespace`.
     */
    automerge<Adapter>(library: {
        WebSocketClientAdapter: new (url: string) => Adapter;
        cbor: {
            decode(bytes: Uint8Array): any;
        };
    }, { namespace, prefix }?: {
        namespace?: string;
        prefix?: string;
    }): AutomergeLink<Adapter>;
    /**
     * Sends a change to any route below `/v1/` through the outbox.
     * @param {unknown} [body] A value that is sent as JSON.
     */
    change<T = any>(method: string, path: string, body?: unknown, options?: ChangeOptions): Change<T>;
    /**
     * Sends one request to any route below `/v1/`, and returns the answer. It bypasses the outbox.
     * @param {unknown} [body] A value that is sent as JSON.
     */
    call<T = any>(method: string, path: string, body?: unknown, options?: Omit<RequestOptions, "body">): Promise<T>;
    /**
     * Sends one request with any body, such as a file, and returns the successful response unread.
     * @param {RequestOptions} [options] There is no time limit by default.
     */
    request(method: string, path: string, options?: RequestOptions): Promise<Response>;
    #private;
}
/**
 * Follows a file of a replica while it has subscribers, also before its upload.
 */
export function liveFile(mesh: Replica | undefined, key: string | null | undefined): {
    current: FileState;
    subscribe(listener: (state: FileState) => void): () => void;
};
export type FileState = {
    /**
     * Missing if the key has no file.
     */
    file?: File | undefined;
    /**
     * An object URL. It is revoked when the file changes, or the
     * last subscriber leaves.
     */
    url?: string | undefined;
    /**
     * The reason why the file cannot be read, such as
     * `unreachable`. The store keeps trying.
     */
    error?: MeshworkError | undefined;
    isLoading: boolean;
};
/**
 * Fills the claims of a JWT into a pattern, as a node does for its grants. For the subject
 * `auth0|17`, the pattern `users/{sub}/` gives `users/auth0%7C17/`.
 */
export function userPrefix(pattern: string, token: string): string;
/** Signs a user in at an OpenID Connect provider: the authorization code flow with PKCE. */
export class SignIn {
    static "__#private@#listen"(channel: InstanceType<typeof BroadcastChannel> & {
        unref?: () => void;
    }, owner: WeakRef<SignIn>): InstanceType<typeof BroadcastChannel>;
    constructor(options: SignInOptions);
    /**
     * The claims of the signed-in user, such as `sub`, or `undefined`.
     */
    get user(): Record<string, any> | undefined;
    /**
     * Returns the keys that a grant such as `write users/{sub}/` gives the user, also offline. The
     * claims are those of the node's token, which can differ from those in `user`.
     */
    prefix(pattern: string): string;
    /**
     * Begins a sign-in, and returns the address of the provider's page for it. After a sign-out, that
     * page asks for the password, even if the provider still has a session.
     */
    begin(): Promise<string>;
    /**
     * Completes a sign-in if the address has the provider's answer, and gives the page the query and
     * the fragment that it had at `begin`. Returns whether a user is signed in, also offline.
     * @param {string | URL} [address] By default the address of the page.
     */
    finish(address?: string | URL): Promise<boolean>;
    /**
     * The option `token` of a client. It renews a token that expires soon or that the node has refused.
     */
    token: ({ rejected }?: {
        rejected?: string;
    }) => Promise<string | undefined>;
    /**
     * Forgets the tokens, and asks the provider to revoke the refresh token if it is reachable. The
     * next sign-in needs a new login.
     */
    signOut(): Promise<void>;
    #private;
}
export type SignInOptions = {
    /**
     * The address of the identity provider, as in the claim `iss`.
     */
    issuer: string;
    /**
     * The id of a public client.
     */
    clientId: string;
    /**
     * For Google, which requires it of pages too. Every visitor can read it.
     */
    clientSecret?: string;
    /**
     * By default the address of the page, without its query.
     */
    redirectUri?: string;
    /**
     * By default `openid`, and `offline_access` if the provider supports it.
     */
    scope?: string;
    /**
     * Further parameters for the provider, such as `audience`.
     */
    parameters?: Record<string, string>;
    /**
     * The token for the node. By default the access token if it is a JWT, or else the ID token.
     */
    use?: "access_token" | "id_token";
    /**
     * By default `localStorage`. With `sessionStorage`, the sign-in ends with its tab.
     */
    storage?: Pick<TextStorage, "getItem" | "setItem" | "removeItem">;
    fetch?: typeof fetch;
};
