// ---- The open key ----
const pane = { key: null, told: null, base: undefined, kind: null, raw: false, drawn: null, busy: 0, leaving: undefined, turn: 0 };
const drafts = () => [...$('value').querySelectorAll('input:not([type=file]), textarea')].filter(field => field.value !== field.defaultValue);
const isStrong = key => strongSpaces.has(namespaceOf(key));

function say(text, className = '', ...acts) {
  $('said').className = className;
  $('said').replaceChildren(text, ...acts);
}

/** Whether the open key can be left; typed text is dropped at the second try. */
function canLeave(key) {
  if (!drafts().length || pane.busy || pane.leaving === identity(key)) return true;
  pane.leaving = identity(key);
  say('Your changes are not saved. Try again to drop them.', 'bad');
  return false;
}
function close() {
  if (!canLeave(null)) return false;
  changeKey(null);
  return true;
}

async function openKey(key) {
  try { address(key); } catch (error) { return say(error.message, 'bad'); }
  if (!canLeave(key)) return;
  changeKey(key);
  if (!shelf.find.includes('/') || identity(entryOf(key)) !== identity(key)) browse(folderOf(key));
  remember();
  showNames();
  follow(namespaceOf(key));
  await reread();
}

/** Leaves the open key for another one, or for none. */
function changeKey(key) {
  $('value').replaceChildren();
  Object.assign(pane, { key, told: null, base: undefined, kind: null, raw: false, leaving: undefined, drawn: null });
  $('past').open = false;
  $('past').hidden = key === null || isStrong(key);
  document.querySelector('.browser').classList.toggle('open', key !== null);
  say('');
}

async function reread() {
  const { key } = pane;
  const turn = ++pane.turn;
  if (key === null) return;
  try {
    const now = await client.get(key) ?? null;
    if (turn === pane.turn) showKey(now);
  } catch (error) {
    if (turn === pane.turn && !pane.told) say(error.message, 'bad');
  }
}

/** Shows the value of the open key. Typed text stays, with a message if the value below it changed. */
function showKey(now) {
  const typed = drafts().map(({ name, value, defaultValue, selectionStart }) => ({ name, value, defaultValue, selectionStart }));
  const focused = $('value').contains(document.activeElement) ? document.activeElement.name ?? '' : null;
  const changed = toJson(pane.told?.values) !== toJson(now?.values);
  if (!now) Object.assign(pane, { base: undefined, kind: pane.kind ?? pane.told?.values[0].kind ?? 'register' });
  pane.told = now;
  // The value is drawn again only after a change, because a button may be waiting for its second click.
  const drawn = toJson([now?.values, now?.expires_at_ms, now?.stale, pane.kind, pane.base?.heads]);
  if (drawn === pane.drawn) return;
  pane.drawn = drawn;
  const change = (op, typing) => act(() => write(pane.key, op, pane.told), typing);
  const facts = [
    now?.expires_at_ms && `Expires at ${new Date(now.expires_at_ms).toLocaleString('en-GB')}, unless it is written again.`,
    now?.stale && 'No complete replica could be reached: this value may be outdated.',
    now?.values.length > 1 && 'This key holds values of several kinds, which were created at the same time.'].filter(Boolean);
  const values = now?.values ?? [{ kind: pane.kind, value: KINDS[pane.kind]?.empty }];
  const kind = now && el('span', { className: 'chip', title: (KINDS[values[0].kind] ?? OTHER).about }, values[0].kind);
  $('value').replaceChildren(
    el('div', { className: 'title' }, el('h3', { className: 'name', tabIndex: -1 }, breakable(oneLine(pane.key))), kind ?? '', now ? sureButton('Delete', 'Delete it on all members?', remove, { name: 'delete' }) : beginning(),
      button('×', () => close() && browse(shelf.find), { name: 'close', 'aria-label': 'Close this key', className: 'plain' })),
    ...facts.map(fact => el('p', { className: 'muted' }, fact)), ...values.map(value => showValue(value, change, value.kind)));
  const controls = [...$('value').querySelectorAll('[name]')];
  for (const draft of typed) {
    const control = controls.find(control => control.name === draft.name);
    if (control) control.value = draft.value;
    if (!changed || control?.defaultValue === draft.defaultValue) continue;
    const news = now ? `Another client changed this key while you were typing, to: ${shorten(brief(now), 200)}. Saving replaces that.` : 'Another client deleted this key while you were typing. Saving creates it again.';
    say(control ? news : `${news} Your text was: ${draft.value}`, 'bad');
  }
  if (focused === null) return;
  const again = controls.find(control => control.name === focused && !control.disabled) ?? $('value').querySelector('h3');
  again.focus({ preventScroll: true });
  const draft = typed.find(draft => draft.name === again.name);
  if (draft) again.setSelectionRange(draft.selectionStart, draft.selectionStart);
}

/** Chooses the kind of a new value. */
function beginning() {
  const kinds = isStrong(pane.key) ? ['register'] : Object.keys(KINDS).filter(kind => 'empty' in KINDS[kind]);
  const choose = event => { pane.kind = event.target.value; showKey(null); };
  return el('label', {}, 'This key has no value. Create a ', el('select', { name: 'kind', change: choose }, kinds.map(kind => el('option', { selected: kind === pane.kind }, kind))));
}

/** Changes the open key, and reports the result. Typed text stays if that failed. */
async function act(run, typing) {
  pane.busy += 1;
  let done = false;
  try {
    const { acknowledged, revision } = await run();
    const sent = drafts().find(({ name, value }) => name === typing?.name && value === typing.text);
    if (sent) sent.defaultValue = sent.value;
    done = true;
    say(revision ? `Saved by a majority of the voters, at revision ${count(revision)}.`
      : acknowledged ? `Saved on ${many(acknowledged, 'replica')}.`
        : acknowledged === 0 ? 'Saved on this node. Other members get it as soon as one is online.' : 'There was nothing to change.');
  } catch (error) {
    say(error.code === 'unreachable' ? 'The node did not answer, so it is unknown whether the change was saved.' : error.message, 'bad');
  }
  pane.busy -= 1;
  if (!pane.busy) await reread();
  return done;
}

async function remove() {
  const { key } = pane;
  const deletion = client.delete(key, { undo: !isStrong(key) });
  const undo = () => act(() => deletion.undo()).then(list);
  if (await act(() => deletion) && deletion.canUndo) say('Deleted. ', '', button('Undo', undo, { className: 'plain' }));
}

/** Carries out an operation. A register is replaced only if it still holds the value on the screen. */
async function write(key, op, told) {
  const value = told?.values.find(value => value.kind === 'register')?.value ?? null;
  if (!isStrong(key)) return client.apply(key, op.op === 'put' ? [{ op: 'expect', value }, op] : op);
  const answer = await client.change('POST', 'strong/txn', { if: [{ key, value }], then: [{ put: key, value: op.value }] });
  if (!answer.succeeded) throw new Error('Nothing was saved, because another client changed the key first.');
  return answer;
}
