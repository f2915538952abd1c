// Each list is a project with the keys `items/ID`, `photos/ID` and `note`.

import { Meshwork } from './meshwork.js';

/** The first version of this app has stored `bought` as `done`, and still edits the same field. */
const ITEMS = { sets: ['tags'], renamed: { bought: 'done' }, defaults: { bought: false, tags: [] } };
const ROLES = { writer: 'Can edit', reader: 'Can view' };
const $ = (selector, parent = document) => parent.querySelector(selector);
const element = (tag, properties) => Object.assign(document.createElement(tag), properties);
const button = (textContent, action) => element('button', { textContent, onclick: () => attempt(action) });
const inAddress = name => new URLSearchParams(location.hash.slice(1)).get(name);
const addressOf = list => `#${new URLSearchParams({ list })}`;

let mesh, projects;
/** The list on the screen, with the functions that end its subscriptions. */
let shown;

function line(textContent, ...controls) {
  const row = element('li', { className: 'line' });
  row.append(element('span', { textContent }), ...controls);
  return row;
}

/** Runs an action, and shows its failure. Refused changes have a list of their own. */
async function attempt(action) {
  $('#failed').replaceChildren();
  try {
    await action();
  } catch ({ code, message }) {
    $('dialog[open]')?.close();
    $('#failed').replaceChildren(line(code === 'unreachable' ? 'Sharing needs a connection.' : message, button('Close', () => {})));
  }
}

function onSubmit(selector, action) {
  $(selector).onsubmit = event => {
    event.preventDefault();
    attempt(() => action(Object.fromEntries(new FormData(event.target)), event.target));
  };
}

/** Keeps one child for each id. The child with the focus never moves, because it would lose the focus. */
function arrange(parent, ids, create) {
  const known = new Map([...parent.children].map(child => [child.dataset.id, child]));
  for (const [id, child] of known) if (!ids.includes(id)) child.remove();
  return ids.map((id, at) => {
    const child = known.get(id) ?? create(id);
    child.dataset.id = id;
    while (parent.children[at] !== child) {
      if (child.contains(document.activeElement)) child.after(parent.children[at]);
      else parent.insertBefore(child, parent.children[at] ?? null);
    }
    return child;
  });
}

/** Shows a value unless the user is editing it. `save` gets the texts after and before an edit. */
function showField(input, value, save) {
  if (input.value === input.defaultValue) input.value = input.defaultValue = value ?? '';
  input.readOnly = shown.role === 'reader';
  input.onchange = () => {
    const before = input.defaultValue;
    if (input.value !== before) save(input.defaultValue = input.value, before);
  };
  // Names are text areas only so that they wrap: Enter saves them.
  input.onkeydown = event => {
    if (event.key !== 'Enter' || event.isComposing) return;
    event.preventDefault();
    input.onchange();
  };
}

// ---- Lists ----

async function start({ token, nodes }) {
  mesh = await Meshwork.open({ url: nodes.trim().split(/[ ,]+/), token, keep: ['lists/'] });
  projects = await mesh.projects('lists/');
  $('[name=nodes]').value = nodes;
  $('#app').hidden = $('#sign-out').hidden = false;
  mesh.subscribe(showState);
  projects.subscribe(showLists);
  onhashchange = () => attempt(followAddress);
  await followAddress();
}

async function followAddress() {
  if (inAddress('join')) location.replace(addressOf((await projects.join(inAddress('join'))).prefix));
  showLists(projects.current);
}

function showLists(lists) {
  const list = lists.find(({ prefix }) => prefix === inAddress('list')) ?? lists[0];
  arrange($('#lists'), lists.map(({ prefix }) => prefix), prefix => element('a', { href: addressOf(prefix) }))
    .forEach((link, at) => Object.assign(link, { textContent: lists[at].record.title || 'Untitled', ariaCurrent: lists[at] === list }));
  [$('main').hidden, $('#welcome').hidden] = [!list, Boolean(list)];
  if (list?.prefix !== shown?.prefix || list?.role !== shown?.role) {
    for (const end of shown?.ends ?? []) end();
    $('dialog[open]')?.close();
    $('#items').replaceChildren();
    shown = undefined;
    if (list) openList(list);
  }
  if (list) showField($('#title'), list.record.title, title => mesh.collection(list.prefix).update('project', { title }));
}

function openList({ prefix, role, owner }) {
  const [items, note] = [mesh.collection(`${prefix}items/`, ITEMS), mesh.text(`${prefix}note`)];
  shown = { prefix, role, owner, items, live: items.live({ orderBy: 'rank' }), photos: new Map() };
  document.body.className = role;
  $('#share').textContent = role === 'owner' ? 'Share' : 'Members';
  $('#role').textContent = ROLES[role] ?? '';
  $('#text').readOnly = role === 'reader';
  [$('#undo').onclick, $('#redo').onclick] = [() => note.undo(), () => note.redo()];
  shown.ends = [
    note.subscribe(() => { [$('#undo').disabled, $('#redo').disabled] = [!note.canUndo, !note.canRedo]; }),
    shown.live.subscribe(showItems),
    mesh.live(`${prefix}photos/`).subscribe(showPhotos),
    role === 'reader' ? note.subscribe(text => { $('#text').value = text; }) : note.bind($('#text')),
    () => note.close(),
    () => shown.photos.forEach(({ url }) => URL.revokeObjectURL(url)),
  ];
}

onSubmit('#create', ({ title }, form) => {
  location.hash = addressOf(projects.create({ title }));
  showLists(projects.current);
  form.reset();
  $('#add input').focus();
});

// ---- Items ----

const edit = (id, fields) => void shown.items.update(id, fields, { create: false });

function showItems(all) {
  const [{ items, role }, bought] = [shown, all.filter(item => item.bought).length];
  arrange($('#items'), all.map(({ id }) => id), createRow).forEach((row, at) => {
    const { id, title, tags } = all[at];
    const withTags = text => ({ ...all[at], tags: text.split(',').map(tag => tag.trim()).filter(Boolean) });
    Object.assign($('[type=checkbox]', row), { checked: all[at].bought, disabled: role === 'reader' });
    showField($('[name=title]', row), title, text => edit(id, { title: text }));
    // The base is the text before this edit, so tags that have arrived during the typing stay.
    showField($('[name=tags]', row), [tags].flat().join(', '), (text, before) => items.set(id, withTags(text), { base: withTags(before) }));
    arrange($('.choices', row), role !== 'reader' && items.conflicts(id).title || [], text => button(`Keep “${text}”`, () => edit(id, { title: text })));
    $('.unsent', row).hidden = items.stateOf(id) !== 'stored';
  });
  $('#count').textContent = all.length ? `${bought} of ${all.length} bought` : 'This list is empty.';
  $('#clear').hidden = !bought;
}

function createRow(id) {
  const row = $('template').content.firstElementChild.cloneNode(true);
  $('[type=checkbox]', row).onchange = ({ target }) => edit(id, { bought: target.checked });
  $('.photo', row).onclick = () => shown.photos.has(id) ? enlargePhoto(id, $('[name=title]', row).value) : choosePhoto(id);
  $('.delete', row).onclick = () => {
    $('input', row.nextElementSibling ?? $('#add')).focus();
    deleteItem(id);
  };
  makeMovable(row, id);
  showPhoto(row, id);
  return row;
}

/** An item and its photo are deleted together or not at all. */
function deleteItem(id) {
  mesh.transaction(scope => {
    for (const kind of ['items', 'photos']) scope.collection(`${shown.prefix}${kind}/`).delete(id);
  });
}

/** The random part keeps the concurrent insertions of two users apart. */
function rankAt(items, at) {
  const low = items[at - 1]?.rank ?? (items[at]?.rank ?? items.length) - 1;
  return low + ((items[at]?.rank ?? low + 1) - low) * (0.4 + Math.random() / 5);
}

function makeMovable(row, id) {
  const grip = $('.grip', row);
  const move = steps => {
    const all = shown.live.current;
    const to = Math.max(0, Math.min(all.length - 1, all.findIndex(item => item.id === id) + steps));
    if (all[to].id !== id) edit(id, { rank: rankAt(all.filter(item => item.id !== id), to) });
  };
  grip.onkeydown = event => {
    const steps = { ArrowUp: -1, ArrowDown: 1 }[event.key];
    if (!steps) return;
    event.preventDefault();
    move(steps);
  };
  grip.onpointerdown = ({ pointerId, pageY: start }) => {
    grip.setPointerCapture(pointerId);
    row.className = 'dragged';
    grip.onpointermove = ({ pageY }) => { row.style.top = `${pageY - start}px`; };
    grip.onpointerup = grip.onpointercancel = ({ type, pageY }) => {
      grip.onpointermove = grip.onpointerup = null;
      row.className = row.style.top = '';
      if (type === 'pointerup') move(Math.round((pageY - start) / row.offsetHeight));
    };
  };
}

onSubmit('#add', ({ title }, form) => {
  shown.items.add({ title, rank: rankAt(shown.live.current, shown.live.current.length) });
  form.reset();
});
$('#clear').onclick = () => {
  for (const { id, bought } of shown.live.current) if (bought) deleteItem(id);
};

// ---- Photos ----

const photoKey = id => `${shown.prefix}photos/${id}`;

function showPhotos() {
  for (const row of $('#items').children) showPhoto(row, row.dataset.id);
}

async function showPhoto(row, id) {
  // A failed download is repeated when the replica is online again.
  const reading = row.reading = mesh.file(photoKey(id)).catch(() => null);
  const [{ photos }, file] = [shown, await reading];
  if (file === null || row.reading !== reading || !row.isConnected) return;
  if (photos.get(id)?.time !== file?.lastModified) {
    URL.revokeObjectURL(photos.get(id)?.url);
    // In a tab of its own, an SVG or HTML file of another user could run scripts in this origin.
    if (file) photos.set(id, { time: file.lastModified, url: URL.createObjectURL(new Blob([file], { type: 'image/jpeg' })) });
    else photos.delete(id);
  }
  if (file) $('img', row).src = photos.get(id).url;
  else $('img', row).removeAttribute('src');
}

function choosePhoto(id) {
  const [input, key] = [$('[type=file]'), photoKey(id)];
  input.value = '';
  input.onchange = () => mesh.putFile(key, input.files[0]);
  input.click();
}

function enlargePhoto(id, title) {
  Object.assign($('#photo img'), { src: shown.photos.get(id).url, alt: title });
  $('#photo h2').textContent = title;
  $('#replace').onclick = () => choosePhoto(id);
  $('#remove').onclick = () => mesh.delete(photoKey(id));
  $('#photo').showModal();
}

// ---- Sharing ----

async function showMembers() {
  const [{ prefix, owner }, isOwner] = [shown, shown.role === 'owner'];
  const { members, invitations = [] } = await projects.members(prefix);
  const row = (name, textContent, label, action) =>
    line(name, element('small', { textContent }), isOwner && label ? button(label, () => action().then(showMembers)) : '');
  $('#members').replaceChildren(
    row(isOwner ? 'You' : owner, 'Owner'),
    ...members.map(({ user, name, role }) => row(name, ROLES[role], 'Remove', () => projects.remove(prefix, user))),
    ...invitations.map(({ id, role }) => row('Invitation', ROLES[role], 'Withdraw', () => projects.withdraw(prefix, id))));
  [$('#invite').hidden, $('#leave').hidden, $('#link').hidden] = [!isOwner, isOwner, true];
}

$('#share').onclick = () => attempt(() => showMembers().then(() => $('#sharing').showModal()));
$('#copy').onclick = () => attempt(() => navigator.clipboard.writeText($('#link input').value));
$('#leave').onclick = () => attempt(() => projects.leave(shown.prefix));
onSubmit('#invite', async ({ role }) => {
  const { code } = await projects.invite(shown.prefix, role);
  await showMembers();
  $('#link').hidden = false;
  Object.assign($('#link input'), { value: new URL(`#join=${code}`, location) }).select();
});

// ---- The state of the replica ----

let lastConnection;

function showState({ connection, error, blocked, upToDate, changes, storageError }) {
  if (error?.code === 'signed_out') {
    delete localStorage.shopping;
    location.replace('./');
  }
  if (connection === 'online' && lastConnection !== 'online') showPhotos();
  lastConnection = connection;
  // A new token of the same user sends the changes that wait.
  $('#sign-in').hidden = connection !== 'unauthorized';
  const waiting = changes.filter(({ state }) => state === 'stored').length;
  const problem = storageError ?? blocked ?? (connection === 'offline' ? undefined : error);
  const isSynced = $('[role=status]').classList.toggle('synced', upToDate && !waiting && !problem);
  $('[role=status]').textContent = problem?.message
    ?? (isSynced ? 'Up to date' : `${connection === 'offline' ? 'Offline' : 'Syncing'}${waiting ? `, ${waiting} unsent` : ''}`);
  const reasons = { conflict: 'another member has changed this photo.', not_granted: 'you may no longer edit this list.' };
  $('#refused').replaceChildren(...changes.filter(({ state }) => state === 'refused').map(change =>
    line(`Not saved: ${reasons[change.error.code] ?? change.error.message}`, button('Retry', () => change.retry()), button('Discard', () => change.dismiss()))));
}

$('#sign-out').onclick = () => attempt(async () => {
  const discard = mesh.current.changes.length > 0;
  if (!discard || confirm('Some changes are only on this device. Discard them?')) await mesh.signOut({ discard });
});
onSubmit('#sign-in', account => {
  localStorage.shopping = JSON.stringify(account);
  return mesh ? location.reload() : start(account);
});

navigator.serviceWorker?.register('worker.js');
if (localStorage.shopping) await attempt(() => start(JSON.parse(localStorage.shopping)));
if (!projects) $('#sign-in').hidden = false;
