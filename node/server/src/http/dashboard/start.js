// ---- Signing in, and the state that this tab remembers ----
// If the browser stores nothing, the page works without remembering its state.
const tab = (() => { try { return sessionStorage; } catch { return {}; } })();
const remember = () => { tab.place = toJson({ find: shelf.find, key: pane.key }); };

function showSignIn(hidden) {
  $('sign-in').hidden = hidden;
  document.querySelectorAll('[data-open]').forEach(part => { part.hidden = !hidden; });
}
function askForToken(why) {
  token = null;
  tab.token = '';
  client?.close();
  stream.watch?.close();
  showSignIn(false);
  setText($('token-said'), why);
  $('token').focus();
}

async function open(shown) {
  if (!/^[!-~]+$/.test(shown)) return askForToken('A token consists of letters, digits and underscores.');
  token = shown;
  tab.token = token;
  stream.watch?.close();
  connect();
  $('sign-in').reset();
  setText($('token-said'), '');
  while (token === shown) {
    try {
      await learnRights();
      break;
    } catch (error) {
      if (error.status) return token === shown && askForToken(error.message);
      await new Promise(again => setTimeout(again, 2000));
    }
  }
  if (token !== shown) return;
  showSignIn(true);
  resume();
  const { find = '', key = null } = JSON.parse(tab.place ?? '{}');
  browse(find);
  if (key) openKey(key);
}
/** Removes the token from the address, so that no history and no bookmark contains it. */
function takeToken() {
  const [, shown] = location.hash.match(/^#token=(.*)$/) ?? [];
  if (shown === undefined) return false;
  history.replaceState(null, '', location.pathname + location.search);
  shown.startsWith('mwd_') ? exchange(shown) : open(shown);
  return true;
}
/** Replaces the token of `meshwork open`, so that its address works only once. */
async function exchange(shown) {
  const answer = await fetch('/v1/dashboard', { method: 'POST', headers: { Authorization: `Bearer ${shown}` } }).catch(() => null);
  if (answer?.ok) return open((await answer.json()).token);
  tab.token ? open(tab.token) : askForToken('This address has been used, or has expired. Run “meshwork open” again.');
}

function start() {
  const on = (id, event, listener) => $(id).addEventListener(event, listener);
  $('kinds').append(...Object.entries(KINDS).flatMap(([kind, { about }]) => [el('dt', {}, kind), el('dd', {}, about)]));
  on('sign-in', 'submit', event => { event.preventDefault(); open($('token').value.trim()); });
  // A new page contains no data of the old one.
  on('forget', 'click', () => { Object.assign(tab, { place: '{}', token: '' }); location.reload(); });
  on('invite', 'click', invite);
  on('partitions', 'toggle', () => grid.placement && $('partitions').open && draw());
  on('chosen', 'change', draw);
  ['pointermove', 'pointerdown'].forEach(event => on('grid', event, pointAt));
  on('grid', 'focus', () => { $('cell').hidden = false; if (grid.placement) point(grid.at); });
  on('grid', 'keydown', walkGrid);
  on('lock-form', 'submit', lookUpLock);
  on('token-form', 'submit', createToken);
  on('leaf-id', 'input', () => poll('leaves'));
  on('user-find', 'input', () => poll('users'));
  on('queries', 'toggle', proposeQuery);
  on('query-form', 'submit', runQuery);
  on('past', 'toggle', showPast);
  on('deleted', 'toggle', showDeleted);
  let typing;
  on('find', 'input', () => { clearTimeout(typing); typing = setTimeout(() => browse($('find').value), 250); });
  on('find-form', 'submit', event => {
    event.preventDefault();
    clearTimeout(typing);
    const find = $('find').value;
    /\/.*[^/]$/.test(find) ? openKey(find) : browse(find.replace(/[^/]$/, '$&/'));
  });
  on('back', 'click', () => browse(shelf.find, shelf.afters.slice(0, -1)));
  on('on', 'click', () => browse(shelf.find, [...shelf.afters, shelf.next]));
  on('names', 'keydown', walkNames);
  document.addEventListener('visibilitychange', () => document.hidden ? stream.watch?.close() : token && resume());
  window.addEventListener('hashchange', takeToken);
  let width = 0;
  new ResizeObserver(([{ contentRect }]) => {
    if (contentRect.width !== width) requestAnimationFrame(showMap);
    width = contentRect.width;
  }).observe($('map'));
  const redraw = () => grid.placement && $('partitions').open && draw();
  window.addEventListener('resize', redraw);
  matchMedia('(prefers-color-scheme: dark)').addEventListener('change', redraw);
  if (!takeToken()) tab.token ? open(tab.token) : askForToken('');
}

import('/meshwork.js').then(module => {
  ({ Meshwork, fromJson, toJson, bytesOf, percentEncoded: encoded, keyPath: address } = module);
  start();
}, () => setText($('lost'), 'The node has not sent all of this page. Load it again.'));
