// ---- Rights of this page's own token ----
let rights = [];
/** The first parts of the keys that a limited token may read. */
let grants = [];
const may = need => rights.some(right => right === 'do everything' || need === 'read' && /^(read|write) everything$/.test(right));

async function learnRights() {
  const { name, may: granted } = await call('GET', 'token');
  rights = granted;
  grants = [...new Set(granted.flatMap(right => right.match(/^(?:read|write) (.+)$/)?.[1] ?? []))].filter(within => !/^(everything$|queues\/|sagas\/)/.test(within)).sort();
  document.querySelectorAll('[data-needs]').forEach(part => { part.hidden = !may(part.dataset.needs); });
  document.querySelector('main').classList.toggle('limited', !may('read'));
  $('rights').hidden = may('admin');
  setText($('rights'), `The token “${name}” may ${listed(granted) || 'do nothing'}. ${may('read') ? 'Tokens and invitations' : 'Members, health and jobs'} need a token with more rights.`);
}

// ---- Applications and their tokens ----
function showTokens({ tokens }) {
  const inOrder = tokens.toSorted((a, b) => (b.open ?? 0) - (a.open ?? 0) || (b.used_ms ?? 0) - (a.used_ms ?? 0) || a.name.localeCompare(b.name));
  keep($('tokens'), inOrder.length ? inOrder : [{ id: '' }], ({ id }) => id, tokenItem, fillToken);
}

const tokenItem = ({ id, name }) => !id ? el('li', { className: 'empty' }, 'No application has a token yet.')
  : el('li', {}, el('span', {}, el('b', { className: 'state' }), el('small')), sureButton('Revoke', `Revoke ${shorten(name, 20)}?`, () => revoke(id), { 'aria-label': `Revoke ${name}` }));

function fillToken(item, { id, name, may: granted, open, used_ms: used, expires_ms: expires }) {
  if (!id) return;
  const [title, facts] = item.firstChild.children;
  setText(title, name);
  title.className = `state${open ? ' alive' : ''}`;
  const activity = open ? many(open, 'open connection') : used ? `last request ${ago(used)}` : 'not connected to this node';
  const end = expires === null ? '' : expires < Date.now() ? ' · expired' : ` · expires in ${span((expires - Date.now()) / 1000)}`;
  setText(facts, `${granted.join(', ')} · ${activity}${end}`);
}

async function revoke(id) {
  await call('DELETE', `tokens/${encodeURIComponent(id)}`).catch(error => setText($('made'), error.message));
  await poll('tokens');
}

async function createToken(event) {
  event.preventDefault();
  const { name, keys, right, days } = Object.fromEntries(new FormData(event.target));
  const within = keys.split(/[\s,]+/).filter(Boolean);
  const wanted = { name, valid_ms: days ? days * 86400000 : null, ...right === 'admin' ? { admin: true } : { [right]: within } };
  try {
    const { token: made } = await call('POST', 'tokens', wanted);
    $('made').replaceChildren(el('p', {}, `Token of ${name}. It is shown only now:`), copyable(made));
    event.target.reset();
    $('make').open = false;
  } catch (error) {
    setText($('made'), error.message);
  }
  await poll('tokens');
}

// ---- Signed-in users ----
function readUsers() {
  return call('GET', `users?limit=8&find=${encodeURIComponent($('user-find').value.trim())}`);
}

/** @param {{ users: object[], total: number }} answer */
function showUsers({ users, total }) {
  const find = $('user-find').value;
  $('signed-in').hidden = $('to-users').hidden = !total && !find;
  setText($('users-said'), `${users.length < total ? `${users.length} of ` : ''}${many(total, find ? 'matching user' : 'recent user')} of this node`);
  keep($('people'), users, ({ user }) => user, userItem, fillUser);
}

const userItem = () => el('li', {}, el('details', {}, el('summary', {}, el('b'), ' ', el('span', { className: 'why' }), el('small')),
  el('ul', { 'aria-label': 'Replicas', className: 'muted' }), el('ol', { 'aria-label': 'Refused writes' })));
/** Users choose their names, so the subject is always shown. @param {{ user: string, name: ?string }} user */
const userTitle = ({ user, name }) => oneLine(name && name !== user ? `${name} (${user})` : user);

/** @param {HTMLElement} item @param {object} user an element of `GET /v1/users` */
function fillUser(item, user) {
  const [summary, replicas, refusals] = item.firstChild.children;
  const [title, refused, facts] = summary.children;
  const connected = user.replicas.filter(({ open }) => open).length;
  setText(title, userTitle(user));
  title.className = `state${connected ? ' alive' : ''}`;
  setText(refused, user.refused ? many(user.refused, 'refused write') : '');
  setText(facts, `${connected ? `${many(connected, 'replica')} connected · ` : ''}last active ${ago(user.seen_ms)}`);
  const lines = user.replicas.map(({ id, open, since_ms: since }) => `Replica ${id.slice(0, 8)} ${open ? 'connected' : 'disconnected'} ${ago(since)}`);
  keep(replicas, lines.length ? lines : ['No replica has connected.'], (_, at) => at, () => el('li'), setText);
  keep(refusals, user.refusals, ({ key, reason }) => toJson([key, reason]),
    ({ key, reason }) => el('li', {}, el('p', { className: 'name' }, breakable(oneLine(key))), el('p', { className: 'why' }, reason), el('small')),
    (row, { via, at_ms: at }) => setText(row.lastChild, `${ago(at)} · ${via.slice(0, 16)}`));
}
