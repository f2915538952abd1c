// ---- Elements. Names and values of the mesh become text nodes, never markup. ----
const $ = id => document.getElementById(id);
const DRAWN = new Set(['svg', 'path', 'circle', 'g', 'text', 'tspan', 'title']);
/** Makes an element; a function among its properties listens to the event of that name. */
function el(tag, properties = {}, ...children) {
  const drawn = DRAWN.has(tag);
  const node = drawn ? document.createElementNS('http://www.w3.org/2000/svg', tag) : document.createElement(tag);
  for (const [name, value] of Object.entries(properties)) {
    if (typeof value === 'function') node.addEventListener(name, value);
    else if (name in node && !drawn) node[name] = value;
    else node.setAttribute(name, value);
  }
  node.append(...children.flat().filter(child => child !== null && child !== undefined));
  return node;
}

const button = (label, click, properties = {}) => el('button', { type: 'button', click, ...properties }, label);
const setText = (node, text) => { if (node.textContent !== text) node.textContent = text; };
/** Lets a key wrap after its slashes. @param {string} key */
const breakable = key => key.split(/(?<=\/)/).flatMap(part => [part, el('wbr')]);
/** Gives each item its child of `parent`. Children that exist already stay, and with them focus and selection. */
function keep(parent, items, nameOf, make, fill) {
  const old = new Map([...parent.children].map(child => [child.dataset.of, child]));
  items.forEach((item, at) => {
    const name = String(nameOf(item, at));
    const child = old.get(name) ?? make(item);
    old.delete(name);
    child.dataset.of = name;
    fill(child, item);
    if (parent.children[at] !== child) parent.insertBefore(child, parent.children[at] ?? null);
  });
  old.forEach(child => child.remove());
}

/** Returns a button that asks for confirmation, for actions that cannot be undone. */
function sureButton(label, question, act, properties = {}) {
  const calm = target => Object.assign(target, { className: '', textContent: label });
  return button(label, ({ target }) => {
    if (!target.className) return Object.assign(target, { className: 'sure', textContent: question });
    calm(target);
    return act();
  }, { ...properties, blur: ({ target }) => calm(target) });
}

/** Quotes a name for the shell of the browser's machine, by the same rules as the program. */
function shellWord(name, isWindows = navigator.userAgent.includes('Windows')) {
  if (typeof name !== 'string') return 'NAME';
  if (/^[\w/.+:-]+$/.test(name)) return name;
  if (isWindows) return /[\p{Cc}$`%!"“”„]|\\$/u.test(name) ? 'NAME' : `"${name}"`;
  const escaped = char => /['\\]/.test(char) ? `\\${char}` : `$'${encodeURIComponent(char).replaceAll('%', '\\x')}'`;
  return `'${name.replace(/[\p{Cc}'\\]/gu, char => `'${escaped(char)}'`)}'`;
}

/** A command or token to copy. */
function copyable(text) {
  const copy = async ({ target }) => {
    const copied = await navigator.clipboard?.writeText(text).then(() => true, () => false);
    if (!copied) getSelection().selectAllChildren(target.previousSibling);
    setText(target, copied ? 'Copied' : 'Selected');
    setTimeout(() => setText(target, 'Copy'), 2000);
  };
  return el('span', { className: 'command' }, el('code', {}, text), button('Copy', copy, { className: 'plain' }));
}

const count = number => number.toLocaleString('en');
const many = (number, one, more = `${one}s`) => `${count(number)} ${number === 1 ? one : more}`;
const clock = at => new Date(at).toLocaleTimeString('en-GB');
const shorten = (text, most) => text.length > most ? `${text.slice(0, most)}…` : text;
const listed = names => names.length < 2 ? names.join('') : `${names.slice(0, -1).join(', ')} and ${names.at(-1)}`;

function size(bytes) {
  const step = Math.min(4, Math.floor(Math.log10(Math.max(1, bytes)) / 3));
  const scaled = bytes / 1000 ** step;
  return `${step && scaled < 10 ? scaled.toFixed(1) : Math.round(scaled)} ${['bytes', 'kB', 'MB', 'GB', 'TB'][step]}`;
}
function span(seconds) {
  const [unit, length] = [['days', 86400], ['h', 3600], ['min', 60], ['s', 1]].find(([, length]) => seconds >= 2 * length) ?? ['s', 1];
  return `${Math.floor(seconds / length)} ${unit}`;
}
const ago = at => Date.now() - at < 5000 ? 'just now' : `${span((Date.now() - at) / 1000)} ago`;
