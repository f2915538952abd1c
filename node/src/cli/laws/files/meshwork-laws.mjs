// Connects a merge function or a CRDT to `meshwork laws`. See docs/merge-adapters.md of Meshwork.

import { spawn } from "node:child_process";
import { once } from "node:events";
import { createInterface } from "node:readline";
import { text as readText } from "node:stream/consumers";

/**
 * @typedef {object} Adapter
 * @property {Record<string, (state: any, pick: Picker) => unknown>} writes The operations by name.
 * @property {any} [initial] For `merge`: the first state, or a function that returns it.
 * @property {(...states: any[]) => any} [merge] `merge(a, b)` or `merge(base, a, b)`.
 * @property {"any" | "once" | "causal" | "state" | "three-way" | "records"} [delivery]
 * @property {string[]} [without] The hazards that the subject need not survive.
 * @property {(id: number, saved: any) => any} [open] Returns a replica. `saved` may be undefined.
 * @property {(replica: any, edit: (target: any) => unknown, pick: Picker) => unknown} [transact]
 *   Runs `edit`, and returns the message. Without it, each operation returns its message.
 * @property {(replica: any, message: any, pick: Picker) => unknown} [receive]
 * @property {(replica: any) => unknown} [read] Returns the value that the application sees.
 * @property {(value: any, replica: any) => unknown} [check] Returns false or a problem, or throws.
 * @property {(replica: any, pick: Picker) => unknown} [save]
 * @property {(replica: any, from: any, pick: Picker) => unknown} [sync]
 * @property {(messages: any[], pick: Picker) => unknown} [combine]
 * @property {(error: any) => boolean} [refuses] Whether an error of a write is a refusal.
 *
 * @typedef {Record<string, any>} Line A request or an answer.
 */

/** The source of all random values and times in an adapter. The kit shrinks and replays them. */
export class Picker {
  /** @type {number[]} */ bounds = [];
  /** @type {string[]} */ shown = [];
  operation = "";
  hasRefused = false;

  /** @param {Line} request */
  constructor(request) {
    this.request = request;
    /** @type {number} The number of the replica, from 0. */
    this.replica = request.replica;
    /** @type {number} Milliseconds since 1970, as in `Date.now()`. They can stall and go back. */
    this.clock = request.clock;
  }

  /** Returns a number below `bound`. Refuses the write if there is none. @param {number} bound */
  int(bound) {
    return this.#show(this.#index(bound));
  }

  /**
   * Returns one of these values. Refuses the write if there is none.
   * @template T
   * @param {Iterable<T>} values
   */
  of(values) {
    const all = [...values];
    return this.#show(all[this.#index(all.length)]);
  }

  /** @returns {string} A unique value, which must stay until a write that saw it removes it. */
  tag() {
    return this.#show(this.request.tag);
  }

  /** @returns {string} The text of this write, which is sometimes empty, long or not ASCII. */
  text() {
    return this.#show(this.request.text);
  }

  /** Names the step, in place of the values that were picked so far. @param {string} name */
  name(name) {
    [this.operation, this.shown] = [name, []];
  }

  /** Ends the write by an exception. It must leave the replica unchanged. @returns {never} */
  refuse() {
    this.hasRefused = true;
    throw new Error("the write is refused");
  }

  /** @param {number} bound */
  #index(bound) {
    if (!Number.isInteger(bound) || bound >= 2 ** 32) throw new RangeError(`pick needs a whole number below 2 ** 32, not ${bound}`);
    if (bound <= 0) this.refuse();
    return (this.request.choices[this.bounds.push(bound) - 1] ?? 0) % bound;
  }

  /** @template T @param {T} value */
  #show(value) {
    try {
      const isPlain = Object(value) !== value || Array.isArray(value) || Object.getPrototypeOf(value) === Object.prototype;
      this.shown.push(isPlain ? JSON.stringify(plain(value)) : Object(value).name || Object(value).constructor.name);
    } catch {
      this.shown.push("…");
    }
    return value;
  }
}

/** Answers `meshwork laws check -- node FILE`. @param {Adapter} adapter */
export async function serve(adapter) {
  if (process.stdin.isTTY) throw new Error(`run this file with: meshwork laws check -- node ${process.argv[1]}`);
  await answerLines(complete(adapter), process.stdin, process.stdout);
}

/**
 * Checks an adapter inside a test. Resolves to the report, or rejects with it.
 * @param {Adapter} adapter
 * @param {{ seed?: number, histories?: number, time?: string, replay?: string }} [options]
 */
export async function check(adapter, { replay, ...limits } = {}) {
  const [subject, program] = [complete(adapter), process.env.MESHWORK_PROGRAM ?? "meshwork"];
  const flags = Object.entries({ ...(limits.time ? {} : { histories: 2000 }), ...limits }).filter((it) => it[1] !== undefined);
  const command = replay ? ["replay", replay] : ["check", ...flags.map(([name, it]) => `--${name}=${it}`)];
  const kit = spawn(program, ["laws", ...command, "--stdio"]);
  await once(kit, "spawn").catch((cause) => {
    throw new Error(`cannot start ${program}: install it, or set MESHWORK_PROGRAM`, { cause });
  });
  // The report explains why the kit has stopped reading.
  kit.stdin.on("error", () => {});
  const ended = Promise.all([readText(kit.stderr), once(kit, "close")]);
  await Promise.race([ended, answerLines(subject, kit.stdout, kit.stdin)]);
  const [report, [code]] = await ended;
  if (code !== 0) throw new Error(`\n${report}`);
  return report;
}

/** Adds the calls that a plain function or records need. @param {Adapter} adapter @returns {Adapter} */
function complete(adapter) {
  const known = "writes initial merge delivery without open transact receive read check save sync combine refuses";
  const unknown = Object.keys(adapter).find((it) => !known.split(" ").includes(it));
  if (unknown) throw new TypeError(`an adapter has no "${unknown}", only: ${known}`);
  const needed = ["writes", ...(adapter.merge ? ["initial"] : adapter.delivery === "records" ? [] : ["open", "read"])];
  const missing = needed.find((it) => !(it in adapter));
  if (missing) throw new TypeError(`the adapter needs "${missing}"`);
  if (adapter.merge) return withStates(adapter, adapter.merge);
  return adapter.delivery === "records" ? withRecords(adapter) : adapter;
}

/**
 * A replica and a message are arrays with one state.
 * @param {Adapter} adapter @param {(...states: any[]) => any} merge @returns {Adapter}
 */
function withStates({ initial, read = (it) => it, check, ...adapter }, merge) {
  const isThreeWay = adapter.delivery === "three-way" || (adapter.delivery !== "state" && merge.length === 3);
  /** @param {any[][]} states */
  const combine = async (states) => {
    const merged = await merge(...states.map((it) => it[0]));
    return states.some((it) => isState(merged, it[0])) ? [merged] : states[states.length - 2];
  };
  return {
    ...adapter,
    delivery: isThreeWay ? "three-way" : "state",
    open: (id, saved) => saved ?? [decode(encode(typeof initial === "function" ? initial(id) : initial))],
    async transact(replica, edit) {
      const before = JSON.stringify(encode(replica));
      const result = await edit(replica[0]);
      // An edit in place often returns a part of the state, also if it changes nothing.
      if (isState(result, replica[0]) && JSON.stringify(encode(replica)) === before && !contains(replica[0], result)) replica[0] = result;
      return replica;
    },
    receive: async (replica, other) => ([replica[0]] = isThreeWay ? other : await combine([replica, other])),
    read: ([state]) => read(state),
    check: (value, [state]) => check?.(value, state),
    save: (replica) => replica,
    combine,
  };
}

/** Tells a new state from the result of a change in place. @param {unknown} result @param {unknown} state */
function isState(result, state) {
  if (result === null || Object(state) !== state) return result !== undefined;
  return Object(result) === result && Array.isArray(result) === Array.isArray(state);
}

/** @param {any} whole @param {unknown} part @returns {boolean} */
function contains(whole, part) {
  if (Object(whole) !== whole) return false;
  return whole === part || (whole instanceof Map ? [...whole.values()] : Object.values(whole)).some((it) => contains(it, part));
}

/** @param {Adapter} adapter @returns {Adapter} */
function withRecords(adapter) {
  return {
    read: (values) => values,
    ...adapter,
    open: (_, values) => values,
    async transact(values, edit) {
      /** @type {unknown[]} */
      const changes = [];
      /** @type {(kind: string) => (key: string, value?: unknown) => void} */
      const change = (kind) => (key, value) => void changes.push(JSON.parse(JSON.stringify([kind, key, value])));
      await edit({
        ...Object.fromEntries(["put", "update", "add", "delete"].map((it) => [it, change(it)])),
        get: (/** @type {string} */ key) => (Object.hasOwn(values, key) ? values[key] : undefined),
        keys: (prefix = "") => Object.keys(values).filter((it) => it.startsWith(prefix)),
      });
      return changes;
    },
  };
}

/** The clock of the running call. @type {number | undefined} */
let clock;
const realNow = Date.now;
const DateOfHistory = new Proxy(Date, {
  construct: (real, given, target) => Reflect.construct(real, given.length > 0 ? given : [Date.now()], target),
});
Reflect.set(Date, "now", () => clock ?? realNow());
Reflect.set(Date.prototype, "constructor", DateOfHistory);
Reflect.set(globalThis, "Date", DateOfHistory);

/** @param {Adapter} adapter @param {NodeJS.ReadableStream} input @param {NodeJS.WritableStream} output */
async function answerLines(adapter, input, output) {
  /** @type {any[]} */
  const replicas = [];
  for await (const line of createInterface({ input })) {
    const pick = new Picker(JSON.parse(line));
    clock = pick.clock;
    const answer = await call(adapter, replicas, pick).catch((error) => ({ error: describe(error) }));
    // The read saves a round trip. If it fails, the kit asks for it and reports the error.
    const isChange = ["open", "write", "receive", "sync"].includes(pick.request.do) && !("error" in answer);
    const value = isChange ? await readReplica(adapter, replicas[pick.replica]).catch(() => ({})) : {};
    clock = undefined;
    const name = pick.operation + (pick.shown.length > 0 ? `(${pick.shown.join(", ")})` : "");
    output.write(`${JSON.stringify({ ...answer, ...value, name, bounds: pick.bounds })}\n`);
  }
}

/** @param {Adapter} adapter @param {any[]} replicas @param {Picker} pick @returns {Promise<Line>} */
async function call(adapter, replicas, pick) {
  const [{ request }, replica] = [pick, replicas[pick.replica]];
  switch (request.do) {
    case "hello": {
      const can = ["receive", "save", "sync", "combine"].filter((it) => Reflect.get(adapter, it));
      return { can, delivery: adapter.delivery, without: adapter.without };
    }
    case "write": return { message: await write(adapter, replica, pick) };
    case "read": return readReplica(adapter, replica);
    case "save": return { saved: encode(await adapter.save?.(replica, pick)) };
    case "combine": return { message: encode(await adapter.combine?.(decode(request.messages), pick)) };
    case "open": replicas[pick.replica] = await adapter.open?.(pick.replica, decode(request.saved)); break;
    case "receive": await adapter.receive?.(replica, decode(request.message), pick); break;
    case "sync": await adapter.sync?.(replica, replicas[request.from], pick);
  }
  return {};
}

/** @param {Adapter} adapter @param {any} replica @param {Picker} pick */
async function write(adapter, replica, pick) {
  try {
    const name = pick.of(Object.keys(adapter.writes));
    pick.name(name);
    const edit = (/** @type {unknown} */ target) => adapter.writes[name](target, pick);
    const message = await (adapter.transact ? adapter.transact(replica, edit, pick) : edit(replica));
    return adapter.receive || adapter.delivery === "records" ? encode(message ?? null) : true;
  } catch (error) {
    if (pick.hasRefused || adapter.refuses?.(error)) return null;
    throw error;
  }
}

/** @param {Adapter} adapter @param {any} replica */
async function readReplica(adapter, replica) {
  const read = await adapter.read?.(replica);
  const value = plain(read);
  try {
    const result = await adapter.check?.(read, replica);
    return { value, problem: result === false ? "`check` returns false" : (typeof result === "string" && result) || undefined };
  } catch (error) {
    return { value, problem: error instanceof Error ? error.message : String(error) };
  }
}

/** @param {any} error */
function describe(error) {
  const frames = String(error?.stack).split("\n").filter((it) => /^ +at /.test(it) && !it.includes(import.meta.url));
  return [String(error), ...frames.slice(0, 3)].join("\n");
}

/** @param {object} object @param {(value: any) => any} map */
function mapValues(object, map) {
  return Object.fromEntries(Object.entries(object).map(([name, it]) => [name, map(it)]));
}

/** Returns a read as JSON, in which sets and maps have no order. @param {any} value @returns {any} */
function plain(value) {
  const text = (/** @type {unknown} */ it) => (typeof it === "string" ? it : JSON.stringify(it));
  if (typeof value === "bigint" || (typeof value === "number" && !Number.isFinite(value))) return String(value);
  if (Object(value) !== value) return value ?? null;
  if (value instanceof Set) return [...value].map((it) => JSON.stringify(plain(it))).sort().map((it) => JSON.parse(it));
  if (value instanceof Map) return plain(Object.fromEntries([...value].map(([key, it]) => [text(plain(key)), it])));
  if (Array.isArray(value) || value instanceof Uint8Array) return Array.from(value, plain);
  if (typeof value.toJSON === "function") return plain(JSON.parse(JSON.stringify(value)));
  const names = Object.keys(value).filter((it) => value[it] !== undefined).sort();
  return Object.fromEntries(names.map((it) => [it, plain(value[it])]));
}

/** The prototypes of the objects in messages, by the names of their classes. @type {Map<string, any>} */
const prototypes = new Map([["null", null]]);
const USE_LIVE_OBJECTS = "pass plain data, or test live objects with `open`, `sync` and `read`";

/** Returns a message as JSON. Other types become `{"$": type, "value": …}`. @param {any} value @returns {any} */
function encode(value) {
  if (value === undefined) return { $: "undefined" };
  if (typeof value === "bigint" || (typeof value === "number" && !Number.isFinite(value))) return { $: typeof value, value: String(value) };
  if (Object(value) !== value) return value;
  if (typeof value === "function") throw new TypeError(`the kit cannot copy the function ${value.name}: ${USE_LIVE_OBJECTS}`);
  if (Array.isArray(value)) return Array.from(value, encode);
  if (value instanceof Uint8Array) return { $: Buffer.isBuffer(value) ? "Buffer" : "bytes", value: Buffer.from(value).toString("base64") };
  if (value instanceof Date) return { $: "Date", value: value.getTime() };
  if (value instanceof Set || value instanceof Map) return { $: value instanceof Set ? "Set" : "Map", value: encode([...value]) };
  const [prototype, fields] = [Object.getPrototypeOf(value), mapValues(value, encode)];
  if (prototype === Object.prototype && !("$" in value)) return fields;
  const name = prototype ? `class ${prototype.constructor?.name}` : "null";
  if (!prototypes.has(name) && /this\.#/.test(prototype.constructor)) throw new TypeError(`the kit cannot copy the private fields of ${name}: ${USE_LIVE_OBJECTS}`);
  prototypes.set(name, name === "class Object" ? Object.prototype : prototype);
  return { $: name, value: fields };
}

/** @param {any} json @returns {any} */
function decode(json) {
  if (Object(json) !== json) return json;
  if (Array.isArray(json)) return json.map(decode);
  const { $: type, value } = json;
  switch (type) {
    case undefined: return mapValues(json, decode);
    case "undefined": return undefined;
    case "bigint": return BigInt(value);
    case "number": return Number(value);
    case "Buffer": return Buffer.from(value, "base64");
    case "bytes": return new Uint8Array(Buffer.from(value, "base64"));
    case "Date": return new Date(value);
    case "Set": return new Set(decode(value));
    case "Map": return new Map(decode(value));
    default: return Object.setPrototypeOf(mapValues(value, decode), prototypes.has(type) ? prototypes.get(type) : Object.prototype);
  }
}
