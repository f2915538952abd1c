// Failures, and which of them pass.

import { jsonOr } from './data.js';

/** A refusal by the node, or a failure to reach it. */
export class MeshworkError extends Error {
  /**
   * @param {string} code
   * @param {string} message
   * @param {{ status?: number, retryAfterMs?: number, answer?: any, cause?: unknown }} [details]
   */
  constructor(code, message, { status = 0, retryAfterMs = 0, answer, cause } = {}) {
    super(message, cause === undefined ? {} : { cause });
    this.name = 'MeshworkError';
    /** The stable code of the node, such as `not_granted`, or of the client, such as `unreachable`. */
    this.code = code;
    /** The HTTP status, or 0 without an answer. */
    this.status = status;
    /** The pause that the node asks for before a retry. */
    this.retryAfterMs = retryAfterMs;
    /** The whole answer. After a `timeout` it contains the `answers` of the operations. */
    this.answer = answer;
    /** @type {string | undefined} For the codes `schema` and `unknown_fields`, the path of the field. */
    this.field = answer?.error?.field;
    /** @type {string | undefined} For the code `schema`, the keyword of the broken rule. */
    this.rule = answer?.error?.rule;
  }
}

/** @param {unknown} [cause] */
export const unreachable = cause => new MeshworkError('unreachable', 'The node did not answer.', { cause });
export const closed = () => new MeshworkError('closed', 'The client is closed.');

/** @param {unknown} error */
export const asFailure = error =>
  error instanceof MeshworkError ? error : new MeshworkError('client', String(error), { cause: error });

/**
 * @param {Response} response
 * @param {string} text
 */
export function refusalOf({ status, headers }, text) {
  const answer = jsonOr(text, undefined);
  const retryAfterMs = 1000 * Number(headers.get('Retry-After')) || 0;
  // An answer without a code comes from a proxy.
  const { code, message } = typeof answer?.error?.code === 'string' ? answer.error
    : { code: [502, 503, 504].includes(status) ? 'unreachable' : 'http', message: `A proxy has answered with status ${status} in the place of the node: see the log of the proxy.` };
  return new MeshworkError(code, message, { status, retryAfterMs, answer });
}

/** The passing failures of the connection, the sign-in or the whole node. */
export const PASSING = new Set([
  'unreachable', 'signed_out', 'busy', 'under_way', 'slow_body', 'stopping', 'stopped', 'identity_provider',
]);
/** The passing failures that may affect only some keys. The parts of a batch have no status to tell by. */
const PASSING_FOR_KEY = new Set([
  'unavailable', 'not_here', 'behind', 'leaving', 'no_clock', 'no_majority', 'strong_unavailable', 'content_unreachable',
  'store_full', 'store_stalled', 'disk_full', 'outbox_full',
]);
/** The codes of an unknown outcome. Programs rely on each spelling, so all stay. */
export const UNKNOWN = ['store_unknown', 'unknown_outcome', 'outcome_unknown'];
/** The failures after which a part of a batch may have been made. */
export const DOUBTFUL = new Set([
  'timeout', 'store_late', ...UNKNOWN, 'internal', 'damaged', 'store_broken', 'stopping', 'stopped',
]);

/**
 * Whether the same request may succeed later.
 * @param {{ code: string, status?: number }} error
 */
export function isPassing({ code, status = 0 }) {
  // Captive portals, and proxies during a deployment, answer with any status.
  if (code === 'http') return ![413, 414, 431].includes(status);
  return PASSING.has(code) || PASSING_FOR_KEY.has(code) || ([429, 502, 503].includes(status) && code !== 'no_strong_group');
}

/**
 * Whether a read has failed for lack of a network, which also keeps a token from being renewed.
 * @param {MeshworkError} error
 */
export const isOffline = ({ code, cause }) => code === 'unreachable' || (code === 'signed_out' && cause !== undefined);
