// ---- JSON, bytes and keys ----
// `start.js` imports these from `/meshwork.js`.
let Meshwork, bytesOf, encoded, address;
let /** @type {(text: string) => any} */ fromJson, /** @type {(value: unknown) => string} */ toJson;

// Names and values are strings, or `{base64}` where the bytes are not UTF-8.
const hex = byte => byte.toString(16).padStart(2, '0');
const identity = data => typeof data === 'string' ? `t${data}` : `b${data?.base64}`;
/** Returns a text on one line, with escapes for invisible characters and for bytes that are not UTF-8. */
function oneLine(data) {
  if (typeof data === 'string') return data.replace(/[\0-\x1f\x7f-\x9f]/g, char => char === '\n' ? '⏎' : `\\x${hex(char.charCodeAt(0))}`);
  return [...bytesOf(data).subarray(0, 256)].map(byte => byte > 31 && byte < 127 ? String.fromCharCode(byte) : `\\x${hex(byte)}`).join('');
}

const namespaceOf = key => oneLine(key).split('/')[0];
const nameOf = key => oneLine(key).slice(namespaceOf(key).length + 1);

// ---- Requests to the node ----
let token = null;
let client = null;
let lostAt = null;

/** Creates the client for the present token. A change fails after 15 s, because the user waits for its result. */
function connect() {
  client?.close();
  client = new Meshwork({ token, session: false, undo: false, patienceMs: 15000, backoff: { minMs: 1000, maxMs: 4000 } });
  client.subscribe(({ connection }) => {
    if (connection === 'offline') unreached();
    if (connection === 'unauthorized') askForToken('The node does not accept this token. It may have expired.');
    if (connection === 'online' || connection === 'unauthorized') reached();
  });
}
/** Sends one request. A refusal is thrown with its `status` and `code`; without an answer, the status is 0. */
const call = (method, path, body) => client.call(method, path, body);

function unreached() {
  lostAt ??= Date.now();
  setText($('lost'), `The node has not answered since ${clock(lostAt)}. This page shows the state of that moment, and tries again by itself.`);
}
function reached() {
  if (lostAt === null) return;
  lostAt = null;
  setText($('lost'), '');
  tell('this node answers again');
  if (token) resume();
}

// ---- Sections that are refreshed while the page is visible ----
const parts = {
  'status': { every: 2000, within: 'health', read: () => call('GET', 'status?room=1'), show: showStatus },
  'placement': { every: 30000, within: 'partitions', show: showPlacement },
  'strong/status': { every: 6000, within: 'strong', show: showStrong },
  'history': { every: 30000, within: 'usage', show: showHistory },
  'work': { every: 5000, within: 'work', read: readWork, show: showWork },
  'tokens': { every: 10000, within: 'access', show: showTokens, needs: 'admin' },
  'leaves': { every: 10000, within: 'fleet', read: readLeaves, show: showLeaves, needs: 'admin' },
  'usage': { every: 30000, within: 'users', read: readAccounts, show: showLargest, needs: 'admin' },
  'users': { every: 5000, within: 'signed-in', read: readUsers, show: showUsers, needs: 'admin' },
  'names': { within: 'data' },
};

async function poll(path) {
  const part = parts[path];
  clearTimeout(part.timer);
  if (document.hidden || !token || part.busy || !may(part.needs ?? 'read')) return;
  part.busy = true;
  try {
    part.show(await (part.read ? part.read() : call('GET', path)));
    refuse(part, null);
  } catch (error) {
    refuse(part, error);
  } finally {
    part.busy = false;
    part.timer = setTimeout(poll, part.every, path);
  }
}

/** Shows within a section the reason for which it cannot be refreshed. The section keeps its last content. */
function refuse(part, error) {
  if (error?.status === 0) return;
  if (error && !error.status) throw error;
  if (!part.box) {
    part.box = el('p', { className: 'refusal' });
    ($(part.within).querySelector('.body') ?? $(part.within).firstElementChild).before(part.box);
  }
  part.box.hidden = !error;
  setText(part.box, error?.message ?? '');
}

function resume() {
  Object.keys(parts).filter(path => parts[path].every).forEach(poll);
  list();
  follow(stream.space);
}
