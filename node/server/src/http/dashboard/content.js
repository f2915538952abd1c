// ---- Bytes, images, texts and JSON ----
const IMAGES = [['png', /^\x89PNG\r\n\x1a\n/], ['jpeg', /^\xff\xd8\xff/], ['gif', /^GIF8[79]a/], ['webp', /^RIFF....WEBP/s], ['avif', /^....ftypavif/s], ['bmp', /^BM.{4}\0{4}/s]];

const typeOf = data => IMAGES.find(([, magic]) => magic.test(atob(data.base64.slice(0, 32))))?.[0];
const describe = data => isFile(data) ? describeFile(data) : `${typeOf(data)?.toUpperCase().concat(' image') ?? 'binary data'}, ${size(Math.floor(data.base64.length * 3 / 4))}`;

/** A value to read: an image, the fields of a JSON text, or the text itself. */
function content(value) {
  if (typeof value === 'string') {
    const found = parsed(value);
    return found === undefined ? el('pre', {}, value.length > 5000 ? `${value.slice(0, 5000)}…` : value) : tree(found);
  }
  if (isFile(value)) return showFile(value);
  const type = typeOf(value);
  const data = `data:${type ? `image/${type}` : 'application/octet-stream'};base64,${value.base64}`;
  const save = el('a', { href: data, download: `${nameOf(pane.key ?? 'a/value').split('/').at(-1)}` }, 'Save as a file');
  return el('div', { className: 'kind' }, type ? el('img', { src: data, alt: `An image in ${nameOf(pane.key ?? 'a/value')}` }) : el('pre', {}, oneLine(value)), el('small', {}, `${describe(value)} · `, save));
}

/** The object or list that a text holds as JSON, if it does. */
function parsed(text) {
  if (!/^\s*[[{]/.test(text) || text.length > 200000) return undefined;
  try { return fromJson(text); } catch { return undefined; }
}

/** A JSON value whose objects and lists open and close. `leaf` shows the others, to edit them for example. */
function tree(value, leaf = one => toJson(one), path = []) {
  if (value === null || typeof value !== 'object') return el('span', {}, leaf(value, path));
  const inner = Array.isArray(value) ? value.map((one, place) => [place, one]) : Object.entries(value);
  const branch = ([step, one]) => one !== null && typeof one === 'object'
    ? el('li', {}, el('details', { open: path.length < 2 && inner.length < 50 }, el('summary', {}, `${oneLine(String(step))} `, el('i', {}, Array.isArray(one) ? `[${one.length}]` : `{${Object.keys(one).length}}`)), tree(one, leaf, [...path, step])))
    : el('li', {}, el('i', {}, `${oneLine(String(step))}: `), leaf(one, [...path, step]));
  const items = el('ul', {}, inner.slice(0, MOST).map(branch), rest(inner));
  return path.length ? items : el('div', { className: 'tree' }, items);
}

/** A text to edit. Binary and very long values are shown instead. */
function editor(at, value, save) {
  if (typeof value !== 'string') return content(value);
  if (value.length > 200000) return el('pre', {}, `${value.slice(0, 5000)}…\n(${count(value.length)} characters: the command line edits it)`);
  const text = value.replace(/\r\n?/g, '\n');
  const area = el('textarea', { name: at, 'aria-label': 'Value', spellcheck: false, rows: Math.min(16, text.split('\n').length + Math.floor(text.length / 80)), defaultValue: text });
  const submit = event => { event.preventDefault(); save(value.includes('\r\n') ? area.value.replace(/\n/g, '\r\n') : area.value, { name: at, text: area.value }); };
  return el('form', { className: 'line', submit }, area, el('button', { className: 'main', name: `${at} save` }, 'Save'));
}
