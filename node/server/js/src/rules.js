// The schemas that a replica has from its node, and the refusals that follow from them.

import { entryOfListed, recordOf } from './core.js';
import { fromJson, textOf, toJson } from './data.js';
import { MeshworkError } from './errors.js';
import { listedAfter, writesRegister } from './pending.js';
import { misfitsOfWrite } from './schema.js';
/** @import { Engine } from './engine.js' */
/** @import { ChangeContent } from './local-changes.js' */
/** @import { Data } from './types.js' */

/** The node's reasons that wait for their refusals. An upload has fewer changes. */
const REASONS_MAX = 1024;

/** @type {(error: { message: string, field?: string, rule?: string }) => MeshworkError} */
const schemaError = error => new MeshworkError('schema', error.message, { answer: { error } });

/** @type {(pattern: string) => RegExp} */
const matcherOf = pattern => new RegExp(`^${pattern.replace(/[\\^$.+?()[\]{}|]/g, '\\$&').replaceAll('*', '[^/]*')}`);

export class CachedRules {
  /** The message of the node. The log has it in each snapshot, and in the entry of each change of it. */
  text = '';
  /** @type {{ schemas: { pattern: string, matcher: RegExp, schema: unknown, extended?: unknown }[], user: string | null, admin: boolean, roles: { prefix: string, role: string }[] } | undefined} */
  #parsed;
  /** @type {Map<string, MeshworkError>} */
  #reasons = new Map();
  /** @type {Map<string, object>} The schemas that the application has given to its collections. */
  declared = new Map();

  /** @param {Engine} engine */
  constructor(engine) {
    this.engine = engine;
  }

  /** @param {string} [text] */
  adopt(text = this.text) {
    if (text === this.text) return;
    [this.text, this.#parsed] = [text, text ? fromJson(text) : undefined];
    for (const entry of this.#parsed?.schemas ?? []) {
      entry.matcher = matcherOf(entry.pattern);
      // Replicas of 0.3.0 would misread a schema with newer keywords, so it has a field of its own.
      entry.schema = entry.extended ?? entry.schema;
    }
  }

  /** @param {{ key: Data, message: string }} misfit */
  noteReason(misfit) {
    if (this.#reasons.size >= REASONS_MAX) this.#reasons.clear();
    this.#reasons.set(textOf(misfit.key), schemaError(misfit));
  }

  /**
   * Returns the error of a change that the node has refused. After a reload, the cached schema gives the reason.
   * @type {(key: Data, content: ChangeContent) => MeshworkError | undefined}
   */
  reasonFor(key, content) {
    return this.#reasons.get(textOf(key)) ?? this.refusal(key, content);
  }

  /**
   * Returns the error for a change that the node would refuse, or that would lose fields of another version.
   * @type {(key: Data, content: ChangeContent) => MeshworkError | undefined}
   */
  refusal(key, content) {
    const array = content.lossAt?.[0]?.join('.');
    if (array !== undefined) {
      const message = `The write would lose fields that another version has stored in an element of "${array}". Edit a full copy, as in { ...element, text }. To replace the element, remove it in one write and add the new one in the next.`;
      return new MeshworkError('unknown_fields', message, { answer: { error: { field: array } } });
    }
    if (!this.#parsed || typeof key !== 'string') return undefined;
    const roles = this.#parsed.roles.filter(({ prefix }) => key.startsWith(prefix)).map(({ role }) => role);
    const writer = { ...this.#parsed, roles };
    for (const { schema } of this.#parsed.schemas.filter(({ matcher }) => matcher.test(key))) {
      const stored = this.engine.get(key);
      const [before, after] = [recordOf(stored), writesRegister(content) ? listedAfter(stored, key, content) : undefined];
      if (after && entryOfListed(after).deleted) return undefined;
      const misfits = (/** @type {unknown} */ one) => misfitsOfWrite(one, before, after && recordOf(after), writer);
      for (const { field, rule, need } of misfits(schema)) {
        // A new version of the application can start before the new schema has arrived.
        const own = this.engine.state.current.caughtUp || rule.startsWith('x-') ? undefined : [...this.declared].find(([prefix]) => key.startsWith(prefix));
        if (own && misfits(own[1]).next().done) continue;
        // The rest of the record may not have arrived yet.
        if (!before && !this.engine.facts.hasSynced && /^(required|x-)/.test(rule)) continue;
        const message = `${field ? `the field ${toJson(field)}` : 'the value'} breaks the rule \`${rule}\` of its schema: it must ${need}`;
        return schemaError({ field, rule, message });
      }
    }
    return undefined;
  }
}
