import { Meshwork } from './meshwork.js';

const $ = selector => document.querySelector(selector);
const button = (textContent, onclick) => Object.assign(document.createElement('button'), { textContent, onclick });
const say = text => { $('[role=status]').textContent = text; };

navigator.serviceWorker?.register('worker.js');

let mesh;

async function start({ user, token, nodes }) {
  await mesh?.close();
  mesh = await Meshwork.open({ url: nodes.split(/[ ,]+/), user, token, keep: ['lists/shopping/'] });
  localStorage.shopping = JSON.stringify({ user, token, nodes });
  const items = mesh.collection('lists/shopping/', { sets: ['tags'] });
  $('main').hidden = false;
  for (const [name, value] of Object.entries({ user, nodes })) $(`[name=${name}]`).value = value;

  $('#add').onsubmit = event => {
    event.preventDefault();
    items.add({ title: new FormData(event.target).get('title'), done: false });
    event.target.reset();
  };
  $('#sign-out').onclick = async () => {
    const discard = mesh.current.changes.length > 0;
    if (discard && !confirm('Some changes are only on this device. Discard them?')) return;
    await mesh.signOut({ discard });
  };
  items.live().subscribe(all => showItems(items, all));
  mesh.subscribe(showState);
}

function showItems(items, all) {
  const rows = new Map([...$('#items').children].map(row => [row.dataset.id, row]));
  let before;
  for (const item of all) {
    const { id, title, done } = item;
    const row = rows.get(id) ?? $('template').content.firstElementChild.cloneNode(true);
    const [box, text, tags, choices, state, remove] = row.children;
    // Rows stay in place, so that an input keeps its focus and its text.
    if (!rows.delete(id)) $('#items').insertBefore(row, before ? before.nextSibling : $('#items').firstChild);
    if (text.value === text.defaultValue) text.value = title;
    [before, row.dataset.id, box.checked, text.defaultValue] = [row, id, done, title];
    box.onchange = () => items.update(id, { done: box.checked }, { create: false });
    text.onchange = () => items.update(id, { title: text.value }, { create: false });
    showTags(items, item, tags);
    remove.onclick = () => items.delete(id);
    choices.replaceChildren(...(items.conflicts(id).title ?? []).map(title => button(`Keep “${title}”`, () => items.update(id, { title }))));
    state.textContent = { pending: '', stored: 'on this device', saved: '', refused: 'refused' }[items.stateOf(id)];
  }
  for (const row of rows.values()) row.remove();
}

function showTags(items, item, input) {
  const withTags = text => ({ ...item, tags: text.split(',').map(tag => tag.trim()).filter(Boolean) });
  if (input.value === input.defaultValue) input.value = input.defaultValue = [item.tags ?? []].flat().join(', ');
  input.onchange = () => {
    // The base is the text before this edit, so tags that have arrived during the typing stay.
    const base = withTags(input.defaultValue);
    input.defaultValue = input.value;
    items.set(item.id, withTags(input.value), { base });
  };
}

function showState({ connection, error, upToDate, changes, storageError }) {
  if (error?.code === 'signed_out') {
    delete localStorage.shopping;
    location.reload();
  }
  // A new token for the same name sends the changes that wait.
  $('#sign-in').hidden = connection !== 'unauthorized';
  const waiting = changes.filter(({ state }) => state === 'stored').length;
  const problem = storageError ?? (connection === 'offline' ? undefined : error);
  say(problem?.message ?? (upToDate && !waiting ? 'Up to date' : `${connection === 'offline' ? 'Offline' : 'Syncing'}; changes to send: ${waiting}`));
  $('#refused').replaceChildren(...changes.filter(({ state }) => state === 'refused').map(change => {
    const row = document.createElement('li');
    row.append(`Not saved: ${change.error.message}`, button('Retry', () => change.retry()), button('Discard', () => change.dismiss()));
    return row;
  }));
}

$('#sign-in').onsubmit = event => {
  event.preventDefault();
  start(Object.fromEntries(new FormData(event.target))).catch(error => say(error.message));
};
if (localStorage.shopping) start(JSON.parse(localStorage.shopping)).catch(error => say(error.message));
else $('#sign-in').hidden = false;
