// Connects a merge function or a CRDT to `meshwork-laws`. See docs/merge-adapters.md of Meshwork.

import { spawn } from "node:child_process";
import crypto from "node:crypto";
import { once } from "node:events";
import { existsSync } from "node:fs";
import { createRequire, syncBuiltinESMExports } from "node:module";
import { delimiter, join } from "node:path";
import { createInterface } from "node:readline";
import { text as readText } from "node:stream/consumers";
import { fileURLToPath } from "node:url";
import { inspect } from "node:util";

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
  /** @type {[kind: string, at: number][]} The tags and texts that were taken, with their places in `shown`. */
  inputs = [];
  /** @type {Line} */ expected = {};
  /** @type {((read: any) => unknown)[]} */ conditions = [];
  draws = 0;
  operation = "";
  hasRefused = false;

  /** @param {Line} request @param {(line: Line) => void} [send] */
  constructor(request, send) {
    this.send = send;
    this.request = request;
    /** @type {number} The number of the replica, from 0. */
    this.replica = request.replica;
    /** @type {number} Milliseconds since 1970, as in `Date.now()`. They can stall and go back. */
    this.clock = request.clock;
  }

  /** Returns a number below `bound`. Refuses the write if there is none. @param {number} bound */
  int(bound) {
    return this.between(0, bound - 1);
  }

  /** Returns a number from `least` to `most`, with both. @param {number} least @param {number} most */
  between(least, most) {
    return this.#show(least + this.#index(most - least + 1));
  }

  /**
   * Returns one of these values. Refuses the write if there is none.
   * @template T
   * @param {Iterable<T>} values
   */
  of(values) {
    const all = [...values];
    const chosen = all[this.#index(all.length)];
    // In `of([pick.tag(), pick.text()])`, only the chosen value is an argument of the operation.
    const offers = (/** @type {unknown} */ it) => typeof values !== "string" && shown(it).includes(this.shown[this.shown.length - 1]);
    for (const input of [...this.inputs].reverse()) {
      if (input[1] !== this.shown.length - 1 || !all.some(offers)) break;
      if (!offers(chosen)) this.inputs.splice(this.inputs.indexOf(input), 1);
      input[1] = NaN;
      this.shown.pop();
    }
    return this.#show(chosen);
  }

  /** @returns {string} A unique value, which must stay until a write that saw it removes it. */
  tag() {
    this.inputs.push(["tag", this.shown.length]);
    return this.#show(this.request.tag);
  }

  /** @returns {string} The text of this write, which is sometimes empty, long or not ASCII. */
  text() {
    this.inputs.push(["text", this.shown.length]);
    return this.#show(this.request.text);
  }

  /** Names the step, in place of the values that were picked so far. @param {string} name */
  name(name) {
    [this.operation, this.shown] = [name, []];
    this.#announce();
  }

  /**
   * States the writer's read after this write: a value, or a function that tests the read like `check`.
   * @param {unknown} value
   * @param {string} [at] For a value: the JSON Pointer of a part of the read, such as "/items/0".
   */
  expect(value, at = "") {
    if (!("seed" in this.request)) throw new Error("`expect` needs a newer program: install meshwork-laws");
    if (typeof value === "function") this.conditions.push(/** @type {any} */ (value));
    else this.expected[at] = plain(value);
  }

  /** Returns the fields of an answer that describe the step. */
  description() {
    return { name: this.operation + (this.shown.length > 0 ? `(${this.shown.join(", ")})` : ""), bounds: this.bounds };
  }

  #announce() {
    if (this.request.announce) this.send?.({ partial: true, ...this.description() });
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
    this.shown.push(shown(value));
    this.#announce();
    return value;
  }
}

/** @param {any} value @returns {string} */
function shown(value) {
  try {
    const isPlain = Object(value) !== value || Array.isArray(value) || Object.getPrototypeOf(value) === Object.prototype;
    return String(isPlain ? JSON.stringify(plain(value)) : value.name || value.constructor.name);
  } catch {
    return "…";
  }
}

/** Returns MESHWORK_PROGRAM, or else the program of the npm package, or else a program on the PATH. */
function findProgram() {
  const name = process.platform === "win32" ? "meshwork-laws.exe" : "meshwork-laws";
  try {
    return process.env.MESHWORK_PROGRAM ?? createRequire(import.meta.url).resolve(`meshwork-laws/bin/${process.platform}-${process.arch}/${name}`);
  } catch {
    return process.env.PATH?.split(delimiter).some((it) => existsSync(join(it, name))) ? name : "meshwork";
  }
}

/** Answers `meshwork-laws check -- node FILE`. @param {Adapter} adapter */
export async function serve(adapter) {
  if (process.stdin.isTTY) throw new Error(`run this file with: meshwork-laws check -- node ${process.argv[1]}`);
  await answerLines(complete(adapter), process.stdin, process.stdout);
}

/**
 * Checks an adapter inside a test. Resolves to the report, or rejects with it.
 * @param {Adapter | string | URL} adapter A file that calls `serve` gets its own process, so it may crash or hang.
 * @param {{ seed?: number, histories?: number, time?: string, timeout?: string, replay?: string }} [options]
 */
export async function check(adapter, { replay, ...limits } = {}) {
  const file = adapter instanceof URL ? fileURLToPath(adapter) : adapter;
  const [subject, program] = [typeof file === "string" ? undefined : complete(file), findProgram()];
  const flags = Object.entries({ ...(limits.time ? {} : { histories: 2000 }), ...limits }).filter((it) => it[1] !== undefined);
  const command = replay ? ["replay", replay] : ["check", ...flags.map(([name, it]) => `--${name}=${it}`)];
  const kit = spawn(program, ["laws", ...command, ...(subject ? ["--stdio"] : ["--", process.execPath, String(file)])]);
  await once(kit, "spawn").catch((cause) => {
    throw new Error(`cannot start ${program}: install meshwork-laws, or set MESHWORK_PROGRAM`, { cause });
  });
  // The report explains why the kit has stopped reading.
  kit.stdin.on("error", () => {});
  const ended = Promise.all([subject ? "" : readText(kit.stdout), readText(kit.stderr), once(kit, "close")]);
  if (subject) await Promise.race([ended, answerLines(subject, kit.stdout, kit.stdin)]);
  const [output, errors, [code]] = await ended;
  const report = output + errors;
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

/** The running call. @type {Picker | undefined} */
let running;

/** Replaces a function during calls. @param {any} owner @param {string} name @param {(pick: Picker, ...given: any[]) => unknown} fake */
function control(owner, name, fake) {
  Reflect.set(owner, name, new Proxy(owner[name], {
    apply: (real, self, given) => (running && typeof given.at(-1) !== "function" ? fake(running, ...given) : Reflect.apply(real, self, given)),
  }));
}

/** @param {Picker} pick @param {number} size */
function randomBytes(pick, size) {
  const { seed = [pick.replica, pick.clock, pick.request.tag] } = pick.request;
  return crypto.createHash("shake256", { outputLength: size }).update(`${seed}/${pick.draws++}`).digest();
}

/** @param {Picker} pick @param {any} target @param {number} [size] */
function randomFill(pick, target, offset = 0, size = undefined) {
  const width = target.BYTES_PER_ELEMENT ?? 1;
  const bytes = new Uint8Array(target.buffer ?? target, target.byteOffset, target.byteLength).subarray(offset * width);
  bytes.set(randomBytes(pick, size === undefined ? bytes.length : size * width));
  return target;
}

const random = (/** @type {Picker} */ pick) => randomBytes(pick, 6).readUIntLE(0, 6) / 2 ** 48;
control(Date, "now", (pick) => pick.clock);
control(Math, "random", random);
control(crypto, "randomBytes", randomBytes);
control(crypto, "randomFillSync", randomFill);
control(crypto, "randomInt", (pick, first, end) => (end === undefined ? Math.floor(random(pick) * first) : first + Math.floor(random(pick) * (end - first))));
control(crypto.webcrypto, "getRandomValues", randomFill);
for (const owner of [crypto, crypto.webcrypto]) {
  control(owner, "randomUUID", (pick) => randomBytes(pick, 15).toString("hex").replace(/(.{8})(.{4})(.{3})(.{3})/, "$1-$2-4$3-8$4-"));
}
syncBuiltinESMExports();
const DateOfHistory = new Proxy(Date, {
  construct: (real, given, target) => Reflect.construct(real, given.length > 0 ? given : [Date.now()], target),
});
Reflect.set(Date.prototype, "constructor", DateOfHistory);
Reflect.set(globalThis, "Date", DateOfHistory);

// Rust in WebAssembly prints the message of a panic, and then throws only "unreachable".
let printedPanic = "";
console.error = new Proxy(console.error, {
  apply(print, owner, given) {
    const [text] = given;
    if (running && typeof text === "string" && text.startsWith("panicked at ")) {
      [printedPanic] = text.split("\n\nStack:");
    }
    return Reflect.apply(print, owner, given);
  },
});

/** @param {Adapter} adapter @param {NodeJS.ReadableStream} input @param {NodeJS.WritableStream} output */
async function answerLines(adapter, input, output) {
  /** @type {any[]} */
  const replicas = [];
  const send = (/** @type {Line} */ line) => void output.write(`${JSON.stringify(line)}\n`);
  /** @type {Picker["conditions"]} */
  let conditions = [];
  for await (const line of createInterface({ input })) {
    printedPanic = "";
    const pick = (running = new Picker(JSON.parse(line), send));
    const answer = await call(adapter, replicas, pick).catch((error) => ({ error: describe(error) }));
    // The kit applies a write on records, and then opens the replica with the result.
    if (adapter.delivery !== "records") conditions = pick.conditions;
    // The read saves a round trip. If it fails, the kit asks for it and reports the error.
    const isChange = ["open", "write", "receive", "sync"].includes(pick.request.do) && !("error" in answer);
    const value = isChange ? await readReplica(adapter, replicas[pick.replica], conditions).catch(() => ({})) : {};
    [running, conditions] = [undefined, pick.conditions];
    // Release 0.2.0 sends no seed, and refuses these fields.
    const effects = "seed" in pick.request && pick.request.tag ? { used: pick.inputs.map((it) => it[0]), expected: pick.expected } : {};
    send({ ...answer, ...value, ...effects, ...pick.description() });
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

/** @param {Adapter} adapter @param {any} replica @param {Picker["conditions"]} conditions */
async function readReplica(adapter, replica, conditions = []) {
  const read = await adapter.read?.(replica);
  const value = plain(read);
  let unmet;
  for (const it of conditions) unmet ??= await problemOf(() => it(read), String(it));
  return { value, unmet, problem: await problemOf(() => adapter.check?.(read, replica), "`check` returns false") };
}

/** @param {() => unknown} test @param {string} ifFalse */
async function problemOf(test, ifFalse) {
  try {
    const result = await test();
    return result === false ? ifFalse : (typeof result === "string" && result) || undefined;
  } catch (error) {
    return error instanceof Error ? error.message : String(error);
  }
}

/** @param {any} error @returns {string} */
function describe(error, causes = 4) {
  const frames = String(error?.stack).split("\n").filter((it) => /^ +at /.test(it) && !it.includes(import.meta.url));
  if (printedPanic) return `${error}\n${printedPanic}`;

  // The number of errors in an `AggregateError` depends on the history, so the first one stands for all.
  const cause = error instanceof AggregateError ? error.errors[0] : error?.cause;
  const lines = [titleOf(error), ...frames.slice(0, 3)];
  if (cause && causes > 0) lines.push(`Caused by: ${describe(cause, causes - 1)}`);
  return lines.join("\n");
}

/** Any value can be thrown, but `String` hides the fields of a plain object. @param {any} error */
function titleOf(error) {
  const hasText = typeof error !== "object" || (error?.toString && error.toString !== Object.prototype.toString);
  if (hasText || error === null) return String(error);

  const kind = error.code ?? error.name ?? error.message ?? "Object";
  return `${kind}: ${inspect(error, { breakLength: Infinity })}`;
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
