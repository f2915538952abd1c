// ---- Values by kind. `change` carries out an operation, in the form that `POST /v1/keys` takes. ----
const MOST = 500;
const whole = text => {
  if (!/^\s*[+-]?\d+\s*$/.test(text)) throw new Error('Write a whole number, such as 3.');
  return BigInt(text.trim().replace('+', ''));
};
const rest = all => all.length > MOST ? el('p', { className: 'muted' }, `… and ${count(all.length - MOST)} more`) : null;

const number = (label, acts) => ({ value, rights }, change, at) => [
  el('p', { className: 'big' }, value === null ? '–' : count(value)),
  rights === undefined ? null : el('p', { className: 'muted' }, `This node may take out up to ${count(rights)} without asking another member.`),
  line(at, label, acts, change, label === 'amount' ? '1' : '')];

const elements = (add, remove) => ({ value }, change, at) => [
  el('ul', { className: 'elements' }, value.slice(0, MOST).map(element => el('li', {}, el('span', { className: 'name' }, oneLine(element)),
    remove ? cross(`${at} ${oneLine(element)}`, `Remove ${oneLine(element)}`, () => change({ op: remove, element })) : null))),
  rest(value), line(at, 'element', { Add: element => ({ op: add, element }) }, change)];

const flag = (on, off) => ({ value }, change, at) => [
  el('div', { className: 'line' }, el('span', { className: 'big' }, value ? 'on' : 'off'), button(value ? 'Turn off' : 'Turn on', () => change(value ? off : on), { name: at }))];

const KINDS = {
  'register': { about: 'one value; concurrent writes are all kept until the next write', empty: '', show: showRegister },
  'counter': { about: 'a number; concurrent additions add up', empty: null, show: number('amount', { Add: text => ({ op: 'add', amount: whole(text) }), Subtract: text => ({ op: 'add', amount: -whole(text) }) }) },
  'set': { about: 'elements; an addition wins over a concurrent removal', empty: [], show: elements('insert', 'remove') },
  'sequence': { about: 'a list; its elements can be moved', empty: [], show: showSequence },
  'map': { about: 'named fields, each a value of some kind', empty: {}, show: showFields },
  'document': { about: 'a text or JSON document; concurrent edits merge character by character', empty: '', show: showDocument },
  'flag': { about: 'on or off; on wins', empty: false, show: flag({ op: 'enable' }, { op: 'disable' }) },
  'dw-flag': { about: 'on or off; off wins', empty: false, show: flag({ op: 'switch', on: true }, { op: 'switch', on: false }) },
  'g-counter': { about: 'a number that only grows', empty: null, show: number('amount', { Add: text => ({ op: 'increase', amount: whole(text) }) }) },
  'bounded-counter': { about: 'a number that never falls below zero', empty: null,
    show: number('amount', { 'Put in': text => ({ op: 'deposit', amount: whole(text) }), 'Take out': text => ({ op: 'withdraw', amount: whole(text) }) }) },
  'max': { about: 'the greatest number written', empty: null, show: number('number', { Write: text => ({ op: 'max', number: whole(text) }) }) },
  'min': { about: 'the least number written', empty: null, show: number('number', { Write: text => ({ op: 'min', number: whole(text) }) }) },
  'g-set': { about: 'elements that cannot be removed', empty: [], show: elements('gather', null) },
  'rw-set': { about: 'elements; a removal wins over a concurrent addition', empty: [], show: elements('admit', 'ban') },
  'fenced': { about: 'one value; the write with the greatest fencing token wins',
    show: ({ value, token }) => [content(value ?? ''), el('p', { className: 'muted' }, `written with fencing token ${count(token ?? 0)}`)] },
};
const OTHER = { about: 'a kind of an application, or of a later release', show: ({ value, payloads = [] }) => (value === undefined ? payloads : [value]).map(content) };

function showValue(value, change, at) {
  const { show } = KINDS[value.kind] ?? OTHER;
  return el('div', { className: 'kind' }, at === value.kind ? null : el('small', {}, value.kind), ...show(value, change, at));
}

const cross = (name, label, click) => button('×', click, { name, 'aria-label': label, className: 'plain' });
/** A line to type into, with a button for each thing to do with the typed text. */
function line(at, label, acts, change, value = '') {
  const input = el('input', { name: at, 'aria-label': label, placeholder: label, autocomplete: 'off', defaultValue: value });
  const submit = event => {
    event.preventDefault();
    try {
      change(acts[event.submitter?.value ?? Object.keys(acts)[0]](input.value), { name: at, text: input.value });
    } catch (error) {
      say(error.message, 'bad');
      input.focus();
    }
  };
  return el('form', { className: 'line', submit }, input, Object.keys(acts).map(verb => el('button', { name: `${at} ${verb}`, value: verb }, verb)));
}

// ---- Registers, sequences and maps ----
/** The member and the time of a concurrent write. */
function origin({ replica, at_ms: at }) {
  const writer = [...members.values()].find(member => member.replica === replica);
  return `${writer ? `on ${writer.name}, ` : ''}${new Date(at).toLocaleString('en-GB')}`;
}

function showRegister({ value, siblings = [], written = [] }, change, at) {
  const save = (text, typed) => change({ op: 'put', value: text }, typed);
  if (siblings.length > 1) {
    const choice = (sibling, index) => el('li', {}, written[index] ? el('small', {}, origin(written[index])) : null, el('div', { className: 'kind' }, content(sibling)), button('Keep this one', () => change({ op: 'put', value: sibling }), { name: `${at} keep ${index}` }));
    return [el('div', { className: 'refusal' }, el('p', {}, `${siblings.length} values were written at the same time. Keep one, or write a new one.`), el('ul', { className: 'choices' }, siblings.map(choice))),
      el('details', {}, el('summary', {}, 'Write a new value'), editor(at, typeof value === 'string' ? value : '', save))];
  }
  const found = typeof value === 'string' ? parsed(value) : undefined;
  // An application may read the bytes of this value, so they stay bytes.
  const isBytes = value && !isFile(value);
  const upload = ({ target: { files: [file] } }) => act(() => isBytes ? client.request('PUT', `keys/${address(pane.key)}`, { body: file }).then(answer => answer.json()) : sendFile(file));
  const file = value && typeof value === 'string' || at !== 'register' || isStrong(pane.key) ? null : el('label', {}, value ? 'Replace it with a file ' : 'Or store a file ', el('input', { type: 'file', name: 'file', change: upload }));
  return found === undefined ? [editor(at, value ?? '', save), file] : [tree(found), el('details', { open: pane.raw, toggle: ({ target }) => { pane.raw = target.open; } }, el('summary', {}, 'Edit as text'), editor(at, value, save))];
}

function showSequence({ value }, change, at) {
  const items = value.slice(0, MOST).map(({ element, value: inner }, index) => {
    const up = { op: 'move_after', element, after: value[index - 2]?.element ?? null };
    return el('li', {},
      typeof inner === 'string' && oneLine(inner) === inner ? el('div', { className: 'quiet' }, line(`${at} ${element}`, 'element', { Save: text => ({ op: 'write_element', element, value: text }) }, change, inner)) : el('span', { className: 'name' }, oneLine(inner)),
      button('↑', () => change(up), { name: `${at} up ${element}`, 'aria-label': `Move up ${oneLine(inner)}`, disabled: !index }),
      cross(`${at} remove ${element}`, `Remove ${oneLine(inner)}`, () => change({ op: 'remove_element', element })));
  });
  return [el('ol', { className: 'sequence' }, items), rest(value), line(at, 'element', { Add: text => ({ op: 'insert_after', after: value.at(-1)?.element ?? null, value: text }) }, change)];
}

function showFields({ value, fields_base64: other = {} }, change, at) {
  const named = [...Object.entries(value), ...Object.entries(other).map(([base64, field]) => [{ base64 }, field])];
  const fields = named.flatMap(([name, field]) => [field, ...field.also ?? []].map(one => [name, one]));
  const items = fields.slice(0, MOST).map(([name, field]) => {
    const [kind, here] = [field.kind, `${at}/${oneLine(name)}/${field.kind}`];
    return el('li', {}, el('b', { className: 'name' }, oneLine(name)), showValue(field, (op, typed) => change({ op: 'field', name, kind, then: op }, typed), here),
      cross(`${here} remove`, `Remove the field ${oneLine(name)}`, () => change({ op: 'remove_field', name, kind })));
  });
  const add = text => {
    const [, name, first] = text.match(/^([^=]+)=(.*)$/s) ?? [];
    if (!name) throw new Error('Write the field as name=value.');
    return { op: 'field', name: name.trim(), kind: 'register', then: { op: 'put', value: first } };
  };
  return [el('ul', { className: 'fields' }, items), rest(fields), line(at, 'name=value', { 'Add a field': add }, change)];
}
