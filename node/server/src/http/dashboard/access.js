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
