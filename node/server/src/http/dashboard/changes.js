// ---- Live changes ----
const stream = { space: null, watch: null, fresh: new Map(), touched: null, timer: null, listing: null };
/** Follows a namespace, from the last event that this page received. */
function follow(space) {
  if (space === stream.space && ['connecting', 'open'].includes(stream.watch?.current.state)) return;
  stream.watch?.close();
  if (space !== stream.space) {
    Object.assign(stream, { space, watch: null });
    $('changes').querySelector('ol').replaceChildren();
    setText($('followed'), `${space}/`);
  }
  $('changes').hidden = !space;
  if (!space || !token || document.hidden) return;
  const within = may('read') ? `${space}/` : grants.find(grant => grant.startsWith(`${space}/`)) ?? `${space}/`;
  // The page reads only the part of a namespace that it shows, so it takes no snapshots.
  const watch = stream.watch = client.watch(within, hear, { from: stream.watch?.cursor, snapshots: false });
  let wasOpen = false;
  watch.subscribe(({ state, error }) => {
    if (watch.strong) strongSpaces.add(space);
    wasOpen ||= state === 'open';
    if (state === 'open') setText($('follow-said'), $('changes').querySelector('li') ? '' : 'No changes yet.');
    else if (state !== 'closed' && (wasOpen || error)) setText($('follow-said'), error?.status ? error.message : 'Interrupted; missed changes follow.');
    if (state === 'failed') setTimeout(() => follow(stream.space), 10000);
  });
}

function hear({ type, ...one }) {
  if (type === 'missed') {
    forgetPreviews();
    list();
    reread();
  }
  if (type !== 'changed') return;
  const name = identity(one.key);
  stream.fresh.delete(name);
  stream.fresh.set(name, { ...one, at: Date.now() });
  if (stream.fresh.size > 40) stream.fresh.delete(stream.fresh.keys().next().value);
  if (name === identity(pane.key)) stream.touched = one;
  if (one.values || one.deleted) shelf.previews.set(name, shorten(brief(one), 120));
  else shelf.previews.delete(name);
  if (one.values || one.deleted) noteRecord(one.key, one.values);
  const entry = entryOf(one.key);
  const isListed = shelf.names.some(shown => identity(shown) === identity(entry));
  // A key that is not listed yet is read again with the listing, which then notes its record.
  if (!isListed) shelf.previews.delete(name);
  if (entry && Boolean(one.deleted) === isListed) stream.listing ??= setTimeout(() => { stream.listing = null; list(); }, 2000);
  stream.timer ??= setTimeout(showChanges, 200);
}

function showChanges() {
  const log = $('changes').querySelector('ol');
  const { fresh, touched } = stream;
  Object.assign(stream, { timer: null, fresh: new Map(), touched: null });
  setText($('follow-said'), '');
  showNames();
  if (pane.key === null) preview(shelf.turn).catch(() => {});
  for (const change of fresh.values()) {
    const open = button(breakable(nameOf(change.key)), () => openKey(change.key), { className: 'plain' });
    log.prepend(el('li', {}, el('time', {}, clock(change.at)), el('span', { className: 'name' }, open, shorten(brief(change), 120))));
  }
  while (log.children.length > 40) log.lastChild.remove();
  // If this page is changing the key, it reads the key again afterwards.
  if (!touched || identity(touched.key) !== identity(pane.key) || pane.busy) return;
  if (!touched.values && !touched.deleted) return reread();
  pane.turn += 1;
  showKey(touched.deleted ? null : touched);
}

/** The value of a key, in a few words. */
function brief({ deleted, values, bytes, error }) {
  if (deleted) return 'was deleted';
  if (!values) return bytes ? size(bytes) : error?.message ?? 'was written or deleted';
  return values.map(({ kind, value, siblings }) => {
    if (siblings?.length > 1) return `${siblings.length} concurrent values`;
    if (Array.isArray(value)) return `${many(value.length, 'element')}: ${value.slice(0, 8).map(one => oneLine(one.value ?? one)).join(', ')}`;
    if (typeof value === 'boolean') return value ? 'on' : 'off';
    if (value === null || value === undefined) return kind;
    if (typeof value === 'string') return oneLine(value);
    if (typeof value.base64 === 'string' && kind !== 'map') return describe(value);
    return typeof value === 'object' ? `fields ${Object.keys(value).slice(0, 8).map(oneLine).join(', ')}` : count(value);
  }).join(' and ');
}
