// ---- Documents ----
/** Edits an existing field of an application's document. The page never adds a field. */
function field(value, path, save, at) {
  const [here, name] = [[at, ...path].join('/'), String(path.at(-1) ?? 'document')];
  if (!save || value === null || typeof value === 'object') return toJson(value);
  if (typeof value === 'boolean') return button(String(value), () => save(path, !value), { className: 'plain', name: here, 'aria-label': `${name}: ${value}. Change it` });
  if (typeof value === 'string' && (value.includes('\n') || value.length > 60)) return el('div', { className: 'quiet' }, editor(here, value, (text, typed) => save(path, text, typed)));
  const read = text => { const number = Number(text); if (!text.trim() || Number.isNaN(number)) throw new Error('Write a number.'); return number; };
  return el('div', { className: 'quiet' }, line(here, name, { Save: typeof value === 'string' ? text => text : read }, (one, typed) => save(path, one, typed), String(value)));
}

/** A text is edited from the version on the screen, so that it merges with concurrent edits. */
function showDocument({ value }, _change, at) {
  if (typeof value !== 'string') {
    const save = (path, one, typed) => act(() => client.editDocument(pane.key, { fields: [{ path, value: one }] }), typed);
    return [tree(value, (one, path) => field(one, path, at === 'document' ? save : null, at))];
  }
  const read = el('pre', {}, value);
  if (at !== 'document') return [read];
  const { key, base = pane.told ? null : { text: '' } } = pane;
  const begin = () => client.getDocument(key).then(found => { pane.base = found; showKey(pane.told); }, error => say(error.message, 'bad'));
  if (!base) return [read, el('div', {}, button('Edit', begin, { name: 'edit' }))];
  const save = (text, typed) => act(async () => {
    const answer = await client.editDocument(key, { splices: [splice(base.text, text)], heads: base.heads });
    pane.base = undefined;
    return answer;
  }, typed);
  return [editor(at, base.text, save), el('p', { className: 'muted' }, 'Saving merges your text with concurrent edits.')];
}
/** The one change that turns a text into another, counted in code points. */
function splice(before, after) {
  const [old, now] = [[...before], [...after]];
  const least = Math.min(old.length, now.length);
  let [start, end] = [0, 0];
  while (start < least && old[start] === now[start]) start += 1;
  while (end < least - start && old.at(-1 - end) === now.at(-1 - end)) end += 1;
  return { at: start, delete: old.length - end - start, insert: now.slice(start, now.length - end).join('') };
}
