// ---- Earlier values, and deleted keys ----
const restore = (key, options) => act(() => client.restore(key, options)).then(done => { list(); return done; });
const missing = silent => silent.length ? ` ${listed(silent.map(({ name }) => name))} did not answer, and may have more.` : '';

/** The number of versions whose values are asked for. A listing omits those of files with 16 to 64 KiB. */
const DESCRIBED_MAX = 50;
const filesIn = ({ values = [] }) => values.map(({ value }) => value).filter(isFile).map(fileFacts);
const dateOf = ms => new Date(ms).toLocaleString('en-GB', { dateStyle: 'medium', timeStyle: 'medium' });

const withValues = (key, versions) => Promise.all(versions.map((version, at) => version.values || version.bytes > 140e3 || at >= DESCRIBED_MAX ? version
  : call('GET', `versions/${address(key)}?version=${version.version}`).then(({ versions: [whole] }) => filesIn(whole).length ? whole : version, () => version)));

/** Saves an earlier version of a file under a name with its date, such as `thesis (2026-12-23 18.05.09).odt`. */
async function downloadVersion(key, { version }, { hash, modified }) {
  const response = await client.request('GET', `files/${address(key)}?version=${version}&hash=${hash}`);
  const date = new Date(modified).toLocaleString('sv-SE').replaceAll(':', '.');
  saveAs(URL.createObjectURL(await response.blob()), nameOf(key).split('/').at(-1).replace(/(?<=.)(\.[^.]+)?$/, ` (${date})$&`));
}

/** The date, the size and the buttons of an earlier value. A file shows when it was saved, as a file manager does. */
function pastItem(key, version, said) {
  const [files, until] = [filesIn(version), dateOf(version.until_ms)];
  const when = files.length ? dateOf(files[0].modified) : until;
  const back = button('Restore', () => restore(key, { version: version.version, replace: true }).then(showPast), files.length ? { 'aria-label': `Restore the version of ${when}` } : {});
  if (!files.length) return el('li', {}, el('time', {}, when), el('span', { className: 'name' }, shorten(brief(version.values ? version : { bytes: version.bytes }), 200)), back);

  const download = file => file.bytes > SAVED_BYTES_MAX ? null
    : button('Download', () => downloadVersion(key, version, file).catch(error => setText(said, error.message)), { 'aria-label': `Download the version of ${dateOf(file.modified)}` });
  const facts = el('span', { className: 'facts' }, `${when} · ${files.map(({ bytes }) => size(bytes)).join(' and ')}`, el('small', { className: 'muted' }, `${version.deleted ? 'deleted' : 'replaced'} ${until}`));
  return el('li', { className: 'version' }, facts, el('span', { className: 'actions' }, files.map(download), back));
}

async function showPast() {
  const { key } = pane;
  if (!$('past').open || key === null) return;
  const [place, said] = [$('past').children[1], $('past').lastChild];
  setText(said, 'Asking the replicas…');
  const [copies, past] = await Promise.all([call('GET', `where/${address(key)}`), client.history(key)].map(answer => answer.catch(error => error)));
  const versions = await withValues(key, past.versions ?? []);
  if (key !== pane.key) return;
  const held = (copies.replicas ?? []).map(({ name, copy }) => `${name}${copy === 'whole' ? '' : copy === 'behind' ? ' (behind)' : ' (no answer)'}`);
  const also = (copies.keepers ?? []).map(({ name }) => `${name} (mirror)`);
  const purge = () => call('DELETE', `versions/${address(key)}`).then(({ purged, silent }) => setText(said, `${many(purged, 'earlier value')} deleted.${missing(silent)}`), error => setText(said, error.message)).then(() => place.querySelector('ul').remove());
  place.replaceChildren(...held.length ? [el('p', {}, `Stored on ${listed([...held, ...also])}.`)] : [], el('ul', {}, versions.map(version => pastItem(key, version, said)), versions.length ? el('li', {}, sureButton('Purge these values', 'Purge them on all members?', purge)) : null));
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
