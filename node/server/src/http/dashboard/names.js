// ---- Namespaces, folders and keys, page by page ----
const PAGE = 100;
const shelf = { find: '', listed: null, afters: [null], names: [], next: null, turn: 0, previews: new Map() };
/** @typedef {string | { base64: string }} Name */
/** Returns a key up to its first byte that is not UTF-8. @param {Name} key */
const textPart = key => typeof key === 'string' ? key : new TextDecoder().decode(bytesOf(key)).split('\ufffd')[0];
/** @param {Name} key */
const folderOf = key => textPart(key).replace(/[^/]*$/, '');
/** A key can end with a slash, too. It is listed within the folder of the same name. @param {Name} name */
const isFolder = name => typeof name === 'string' && name.endsWith('/') && name !== shelf.find;
/** Returns the name under which the present listing shows a key: its folder, itself, or null. @param {Name} key */
function entryOf(key) {
  const text = textPart(key);
  return text.startsWith(shelf.find) ? text.slice(0, text.indexOf('/', shelf.find.length) + 1) || key : null;
}

/** Returns up to a page of names. `next` is set if there are more. */
async function fetchNames(find, after) {
  const inside = find.includes('/');
  // A token for a few keys cannot list the namespaces, so the page shows the namespaces in its grants.
  if (!inside && !may('read')) return { names: grants.filter(within => within.startsWith(find)), next: undefined };
  // Names of namespaces have no character after `~`, so this text sorts directly before all that begin with `find`.
  const before = find && !inside ? `${find.slice(0, -1)}${String.fromCharCode(find.charCodeAt(find.length - 1) - 1)}~` : null;
  const names = [];
  let next = after ?? before;
  // One more namespace shows whether another page follows. For folders, the node looks ahead itself.
  const wanted = inside ? PAGE : PAGE + 1;
  for (let asked = 0; asked < 20 && names.length < wanted; asked += 1) {
    const query = `limit=${wanted - names.length}${inside ? `&folders=1&prefix=${encodeURIComponent(find)}` : ''}${next ? `&after=${encoded(next)}` : ''}`;
    const answer = await call('GET', `names?${query}`);
    const fitting = answer.names.filter(name => inside || name.startsWith(find));
    names.push(...fitting);
    next = fitting.length < answer.names.length ? undefined : answer.next;
    if (!next) break;
  }
  return { names: names.slice(0, PAGE), next: names.length > PAGE ? names[PAGE - 1] : next };
}

async function list() {
  const turn = ++shelf.turn;
  try {
    const found = await fetchNames(shelf.find, shelf.afters.at(-1));
    if (turn !== shelf.turn) return;
    Object.assign(shelf, found, { listed: shelf.find });
    refuse(parts.names, null);
    showNames();
    showProject(turn);
    readSchemas();
    if (pane.key === null) await preview(turn);
  } catch (error) {
    if (turn === shelf.turn) refuse(parts.names, error);
  }
}

function forgetPreviews() {
  shelf.previews = new Map();
  folderTable.records = new Map();
}

/** Reads the listed values of a namespace, or the first keys of each namespace, to show them beside the names. Live changes keep them current. */
async function preview(turn) {
  const inside = shelf.find.includes('/');
  const names = shelf.names.filter(name => !isFolder(name) && !shelf.previews.has(identity(name)));
  if (!names.length || !inside && !may('read')) return;

  const entries = inside ? await client.getMany(names) : [];
  const found = inside
    ? entries.map(one => one.error && !one.values ? '' : brief(one))
    : await Promise.all(names.slice(0, 16).map(space => call('GET', `names?limit=6&folders=1&prefix=${space}/`).then(inner => inner.names.map(nameOf).join(', '))));
  if (turn !== shelf.turn) return;

  names.forEach((name, at) => {
    // A live change that has arrived meanwhile is newer than this answer.
    if (shelf.previews.has(identity(name))) return;
    shelf.previews.set(identity(name), shorten(found[at] ?? '', 120));
    noteRecord(name, entries[at]?.values);
  });
  showNames();
}

/** Names the owner and the members of the project that contains the listed folder. @param {number} turn */
async function showProject(turn) {
  const [project] = may('admin') && shelf.find.match(/^[^@]+\/@[^/]+\/[\w-]{1,64}\//) || [];
  const text = project && await call('GET', `projects/members?project=${encodeURIComponent(project)}`).then(
    ({ owner, members }) => members.length && `Owned by ${oneLine(owner)}. Shared with ${
      listed(members.map(member => `${userTitle(member)} as ${member.role}`))}.`,
    error => `The members of this project are unknown: ${error.message}`);
  if (turn === shelf.turn) setText($('project'), text || '');
}

/** Shows a button for each folder on the way to the listed one. */
function showTrail() {
  const steps = folderOf(shelf.find).split('/').slice(0, -1).flatMap((part, at, all) => {
    const folder = `${all.slice(0, at + 1).join('/')}/`;
    const mayList = may('read') || grants.some(grant => folder.startsWith(grant));
    return [' / ', mayList ? button(oneLine(part) || '""', () => close() && browse(folder), { className: 'plain' }) : oneLine(part)];
  });
  $('trail').replaceChildren(...steps.length ? [button('All', () => browse(''), { className: 'plain' }), ...steps] : ['Namespaces']);
}

function showNames() {
  // The names of the previous folder stay as they are until the new ones arrive.
  if (shelf.listed !== shelf.find) return;
  const inside = shelf.find.includes('/');
  const focused = $('names').contains(document.activeElement);
  $('names').setAttribute('aria-label', inside ? `Keys that begin with ${shelf.find}` : 'Namespaces');
  const open = name => inside && !isFolder(name) ? openKey(name).then(() => innerWidth < 700 && $('value').scrollIntoView({ block: 'start' })) : browse(name.includes('/') ? name : `${name}/`);
  const inTable = showRecords();
  const others = shelf.names.filter(name => !inTable.has(identity(name)));
  keep($('names'), others, name => `${inside}${identity(name)}`, name => el('li', {}, el('button', { type: 'button', click: () => open(name), className: 'plain', tabIndex: -1 }, el('span'), el('small'))), (item, name) => {
    const isKey = inside && !isFolder(name);
    const folder = folderOf(shelf.find);
    const rest = typeof name === 'string' ? name.slice(folder.length) : { base64: btoa(atob(name.base64).slice(bytesOf(folder).length)) };
    item.title = inside ? oneLine(rest) || '.' : name.includes('/') ? name : `${name}/`;
    item.className = isKey ? '' : 'folder';
    setText(item.firstChild.firstChild, item.title);
    setText(item.firstChild.lastChild, shelf.previews.get(identity(name)) ?? '');
    item.firstChild.setAttribute('aria-current', identity(name) === identity(pane.key));
  });
  // The Tab key moves the focus to one name, and the arrow keys move it to the others.
  const first = $('names').querySelector('[aria-current=true]') ?? $('names').querySelector('button');
  if (first) first.tabIndex = 0;
  if (focused && !$('names').contains(document.activeElement)) (first ?? $('find')).focus();
  const paged = shelf.next || shelf.afters.length > 1;
  $('back').hidden = $('on').hidden = !paged;
  $('back').disabled = shelf.afters.length < 2;
  $('on').disabled = !shelf.next;
  const folders = inside ? shelf.names.filter(isFolder).length : 0;
  const counts = [[folders, 'folder'], [shelf.names.length - folders, inside ? 'key' : 'namespace']].filter(([number]) => number);
  const here = paged ? `page ${shelf.afters.length}` : listed(counts.map(pair => many(...pair)));
  setText($('page'), shelf.names.length ? here : /\/$/.test(shelf.find) ? 'No keys.' : shelf.find ? 'No key begins with this text. To create the key, press Open.' : 'No data yet. Type a key, such as notes/today, and open it.');
  if ($('deleted').hidden === inside) $('deleted').open = false;
  $('deleted').hidden = !inside || isStrong(shelf.find);
}

/** Lists the names that begin with a text. `afters` contains the last name before each page, up to the present page. */
function browse(find, afters = [null]) {
  if ($('find').value !== find) $('find').value = find;
  Object.assign(shelf, { find, afters });
  showTrail();
  $('deleted').open = false;
  forgetPreviews();
  remember();
  const [, space = stream.space] = find.match(/^([\w.-]{1,64})\//) ?? [];
  if (pane.key !== null && namespaceOf(pane.key) !== space && !drafts().length) changeKey(null);
  if (pane.key === null) follow(space);
  list().then(() => { $('names').scrollTop = 0; });
}

function walkNames(event) {
  const all = [...$('names').querySelectorAll('button')];
  const at = all.indexOf(document.activeElement);
  const to = all[{ ArrowDown: at + 1, ArrowUp: at - 1, Home: 0, End: all.length - 1 }[event.key]];
  if (!to) return;
  event.preventDefault();
  all[at].tabIndex = -1;
  to.tabIndex = 0;
  to.focus();
}
