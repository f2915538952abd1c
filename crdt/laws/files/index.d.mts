// The types of the npm package. `.ci/installed` compares them with those in meshwork-laws.mjs.

/**
 * Connects a merge function or a CRDT to the kit. Each function may be asynchronous.
 *
 * States are `any`, because a first state such as `[]` does not show the type of the later ones.
 * Annotate the parameters to have them checked.
 */
export interface Adapter {
  /** The operations by name. */
  writes: Record<string, (state: any, pick: Picker) => unknown>;
  /** For `merge`: the first state, or a function that returns it. */
  initial?: any;
  /** `merge(a, b)` or `merge(base, a, b)`. */
  merge?: (...states: any[]) => any;
  /** The form of messages, and the order in which they may arrive. */
  delivery?: "any" | "once" | "causal" | "state" | "three-way" | "records";
  /** The hazards that the subject need not survive, such as `"bad-clock"`. */
  without?: string[];
  /** Returns a replica. `saved` is the result of `save` after a restart, or else undefined. */
  open?: (id: number, saved: any) => any;
  /** Runs `edit`, and returns the message. Without it, each operation returns its message. */
  transact?: (replica: any, edit: (target: any) => unknown, pick: Picker) => unknown;
  /** Applies a message. */
  receive?: (replica: any, message: any, pick: Picker) => unknown;
  /** Returns the value that the application sees. */
  read?: (replica: any) => unknown;
  /** The invariant. It fails by returning false or a text, or by throwing. */
  check?: (value: any, replica: any) => unknown;
  /** Returns the state for a restart. */
  save?: (replica: any, pick: Picker) => unknown;
  /** Brings all writes of `from` to `replica`. */
  sync?: (replica: any, from: any, pick: Picker) => unknown;
  /** Returns one message for several. */
  combine?: (messages: any[], pick: Picker) => unknown;
  /** Whether an error of a write is a refusal. */
  refuses?: (error: any) => boolean;
}

/** The source of all random values and times in an adapter. The kit shrinks and replays them. */
export class Picker {
  private constructor();
  /** The number of the replica, from 0. */
  readonly replica: number;
  /** Milliseconds since 1970, as in `Date.now()`. They can stall and go back. */
  readonly clock: number;
  /** Returns a number below `bound`. Refuses the write if there is none. */
  int(bound: number): number;
  /** Returns a number from `least` to `most`, with both. */
  between(least: number, most: number): number;
  /** Returns one of these values. Refuses the write if there is none. */
  of<T = any>(values: Iterable<T>): T;
  /** Returns a unique value, which must stay until a write that saw it removes it. */
  tag(): string;
  /** Returns the text of this write, which is sometimes empty, long or not ASCII. */
  text(): string;
  /** Names the step, in place of the values that were picked so far. */
  name(name: string): void;
  /** Tests the writer's read after this write, like the adapter's `check`. */
  expect(test: (read: any) => unknown): void;
  /** States the writer's read after this write, or its part at a JSON Pointer. */
  expect(value: unknown, at?: string): void;
  /** Ends the write by an exception. It must leave the replica unchanged. */
  refuse(): never;
}

export interface CheckOptions {
  /** Selects other histories. */
  seed?: number;
  /** The number of histories. The default is 2,000, unless `time` is given. */
  histories?: number;
  /** The duration of the search, such as `"5s"`. */
  time?: string;
  /** The time after which a call counts as a hang. */
  timeout?: string;
  /** The path of a replay file, which runs instead of a search. */
  replay?: string;
}

/**
 * Checks an adapter inside a test. Resolves to the report, or rejects with it.
 * A file that calls `serve` gets its own process, so it may crash or hang.
 */
export function check(adapter: Adapter | string | URL, options?: CheckOptions): Promise<string>;

/** Answers `meshwork-laws check -- node FILE`. */
export function serve(adapter: Adapter): Promise<void>;
