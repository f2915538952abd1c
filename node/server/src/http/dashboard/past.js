// ---- Earlier values, and deleted keys ----
const restore = (key, options) => act(() => client.restore(key, options)).then(done => { list(); return done; });
const missing = silent => silent.length ? ` ${listed(silent.map(({ name }) => name))} did not answer, and may have more.` : '';

async function showPast() {
  const { key } = pane;
  if (!$('past').open || key === null) return;
  const [place, said] = [$('past').children[1], $('past').lastChild];
  setText(said, 'Asking the replicas…');
  const [copies, past] = await Promise.all([call('GET', `where/${address(key)}`), client.history(key)].map(answer => answer.catch(error => error)));
  if (key !== pane.key) return;
  const held = (copies.replicas ?? []).map(({ name, copy }) => `${name}${copy === 'whole' ? '' : copy === 'behind' ? ' (behind)' : ' (no answer)'}`);
  const also = (copies.keepers ?? []).map(({ name }) => `${name} (mirror)`);
  const versions = past.versions ?? [];
  const item = version => el('li', {}, el('time', {}, new Date(version.until_ms).toLocaleString('en-GB')), el('span', { className: 'name' }, shorten(brief(version.values ? version : { bytes: version.bytes }), 200)),
    button('Restore', () => restore(key, { version: version.version, replace: true }).then(showPast)));
  const purge = () => call('DELETE', `versions/${address(key)}`).then(({ purged, silent }) => setText(said, `${many(purged, 'earlier value')} deleted.${missing(silent)}`), error => setText(said, error.message)).then(() => place.querySelector('ul').remove());
  place.replaceChildren(...held.length ? [el('p', {}, `Stored on ${listed([...held, ...also])}.`)] : [], el('ul', {}, versions.map(item), versions.length ? el('li', {}, sureButton('Purge these values', 'Purge them on all members?', purge)) : null));
  setText(said, past instanceof Error ? past.message : `${versions.length ? '' : 'No earlier values are kept.'}${missing(past.silent)}`);
}

async function showDeleted() {
  if (!$('deleted').open) return;
  const [items, said] = [$('deleted').children[1], $('deleted').lastChild];
  const { find } = shelf;
  setText(said, 'Asking all members…');
  try {
    const { deleted, next, silent } = await client.deleted(find);
    if (find !== shelf.find) return;
    items.replaceChildren(...deleted.map(({ key, at_ms: at }) => el('li', {}, el('span', { className: 'name', title: new Date(at).toLocaleString('en-GB') }, nameOf(key)),
      button('Restore', () => openKey(key).then(() => restore(key)).then(showDeleted), { 'aria-label': `Restore ${nameOf(key)}` }))));
    setText(said, `${deleted.length ? next ? 'There are more: type the first part of the name.' : '' : 'No deleted keys are kept here.'}${missing(silent)}`);
  } catch (error) {
    items.replaceChildren();
    setText(said, error.message);
  }
}
