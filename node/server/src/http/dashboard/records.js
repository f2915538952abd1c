// ---- A folder of records as a table, with its schema ----
/// <reference path="elements.js" />
/// <reference path="api.js" />
/// <reference path="names.js" />
/// <reference path="key.js" />
/// <reference path="access.js" />
const COLUMNS_MAX = 24;
const CELL_CHARS_MAX = 80;
/** The keywords of a field that its column names, besides the type. */
const SHOWN_RULES = [
  'format', 'minimum', 'maximum', 'minLength', 'maxLength', 'default',
  'x-creator', 'x-immutable', 'x-role',
];

/** @typedef {{ pattern: string, schema: any }} PatternSchema */
/** @typedef {Record<string, unknown>} Fields */

const folderTable = {
  /** @type {Map<string, Fields>} The records of the listed keys, by their identity. */
  records: new Map(),
  /** @type {PatternSchema[]} */
  schemas: [],
};

/** @param {unknown} value */
const isObject = value => typeof value === 'object' && value !== null && !Array.isArray(value);

/**
 * Remembers the value of a listed key if it is a record, which is a register with a JSON object.
 * @param {Name} key
 * @param {{ kind: string, value: unknown }[]} [values]
 */
// oxlint-disable-next-line no-unused-vars -- other scripts of the page call it
function noteRecord(key, values = []) {
  const name = identity(key);
  folderTable.records.delete(name);
  const text = values.find(({ kind }) => kind === 'register')?.value;
  if (typeof text !== 'string' || !shelf.names.some(shown => identity(shown) === name)) return;

  try {
    const record = fromJson(text);
    if (isObject(record)) folderTable.records.set(name, record);
  } catch {
    // Other values stay in the list of names.
  }
}

/** Reads the schemas, which only administrators may see. The table also works without them. */
// oxlint-disable-next-line no-unused-vars -- other scripts of the page call it
async function readSchemas() {
  if (!may('admin') || !shelf.find.includes('/')) return;
  const answer = await call('GET', 'schemas').catch(() => null);
  folderTable.schemas = answer?.schemas ?? [];
  showNames();
}

/** @param {string} pattern @param {string} key */
function patternCovers(pattern, key) {
  const texts = pattern.split(/\*|\{[^}]*\}/);
  const escaped = texts.map(text => text.replace(/[\\^$.+?()[\]{}|]/g, '\\$&'));
  return new RegExp(`^${escaped.join('[^/]*')}`).test(key);
}

/**
 * Returns a part of a schema together with the definition that it refers to.
 * @param {any} part
 * @param {any} root
 */
function resolved(part, root) {
  if (!isObject(part)) return {};
  if (typeof part.$ref !== 'string') return part;

  /** @type {string[]} */
  const steps = part.$ref.split('/').slice(1);
  const target = steps.reduce((found, step) => found?.[step], root);
  return { ...target, ...part };
}

/**
 * Names the type of a field. The depth is limited, because a definition may refer to itself.
 * @param {any} part
 * @param {any} root
 * @returns {string}
 */
function typeName(part, root, depth = 3) {
  const field = resolved(part, root);
  /** @type {unknown[] | undefined} */
  const choices = field.anyOf ?? field.oneOf;
  if ('const' in field) return toJson(field.const);
  if (field.enum) return Array.from(field.enum, value => toJson(value)).join(' | ');
  if (depth && choices) return choices.map(one => typeName(one, root, depth - 1)).join(' | ');
  if (depth && field.type === 'array') return `list of ${typeName(field.items, root, depth - 1)}`;
  return [field.type ?? 'any'].flat().join(' | ');
}

/**
 * Returns the columns with a note on each: first the fields of the schemas, then all others.
 * @param {PatternSchema[]} schemas
 * @param {Fields[]} records
 * @returns {Map<string, string>}
 */
function columnsOf(schemas, records) {
  const columns = new Map();
  for (const { schema } of schemas) {
    const { properties = {}, required = [] } = resolved(schema, schema);
    // The node sorts the fields by their names, and the required ones usually name a record.
    const fields = Object.entries(properties)
      .sort(([a], [b]) => Number(required.includes(b)) - Number(required.includes(a)));
    for (const [name, part] of fields) {
      const field = resolved(part, schema);
      const rules = SHOWN_RULES.filter(rule => rule in field)
        .map(rule => ruleText(rule, field[rule]));
      const notes = [typeName(part, schema), required.includes(name) && 'required', ...rules];
      columns.set(name, [columns.get(name), ...notes].filter(Boolean).join(', '));
    }
  }

  for (const name of records.flatMap(Object.keys)) {
    if (!columns.has(name)) columns.set(name, schemas.length ? 'not in the schema' : '');
  }
  return columns;
}

/** @param {string} rule @param {unknown} value */
function ruleText(rule, value) {
  if (rule === 'default') return `default ${cellText(value)}`;
  return value === true ? rule : `${rule} ${[value].flat().map(cellText).join(' or ')}`;
}

/** @param {unknown} value */
function cellText(value) {
  const text = typeof value === 'string' && value ? oneLine(value) : toJson(value);
  return shorten(text, CELL_CHARS_MAX);
}

/**
 * Shows the records among the listed keys, and returns their identities. An open key needs the
 * room of the table.
 * @returns {Set<string>}
 */
// oxlint-disable-next-line no-unused-vars -- other scripts of the page call it
function showRecords() {
  const recordOf = (/** @type {Name} */ key) => folderTable.records.get(identity(key)) ?? {};
  /** @type {Name[]} */
  const names = pane.key === null ? shelf.names : [];
  const keys = names.filter(key => folderTable.records.has(identity(key)));
  const folder = folderOf(shelf.find);
  const paths = [folder, ...keys.map(textPart)];
  const schemas = folderTable.schemas.filter(({ pattern }) =>
    pane.key === null && paths.some(path => patternCovers(pattern, path)));
  showSchemas(schemas);

  const all = [...columnsOf(schemas, keys.map(recordOf))];
  const columns = all.slice(0, COLUMNS_MAX);
  const table = /** @type {HTMLTableElement} */ ($('records'));
  const [head, body] = table.children;
  table.parentElement?.toggleAttribute('hidden', !keys.length);
  setText($('records-said'), keys.length && all.length > columns.length
    ? `The table shows ${columns.length} of ${count(all.length)} fields. Open a key to see all.`
    : '');

  showTitles(head, [['key', ''], ...columns]);

  /** @param {Name} key */
  const make = key => el('tr', {}, recordTitle(key, folder));
  /** @param {HTMLElement} row @param {Name} key */
  const fill = (row, key) => fillRecord(row, recordOf(key), columns.map(([name]) => name));
  keep(body, keys, identity, make, fill);
  return new Set(keys.map(identity));
}

/** @param {Element} head @param {[name: string, note: string][]} titles */
function showTitles(head, titles) {
  const make = () => el('th', { scope: 'col' }, el('span'), el('small'));
  /** @param {HTMLElement} title @param {number} at */
  const fill = (title, at) => {
    const [name, note] = titles[at];
    setText(title.firstChild, shorten(oneLine(name), CELL_CHARS_MAX));
    setText(title.lastChild, shorten(note, 2 * CELL_CHARS_MAX));
  };
  keep(head.firstChild, [...titles.keys()], Number, make, fill);
}

/** @param {Name} key @param {string} folder */
function recordTitle(key, folder) {
  const name = oneLine(key).slice(oneLine(folder).length) || '.';
  const open = async () => {
    await openKey(key);
    // The table gives way to the value, and would take the focus with it.
    $('value')?.querySelector('h3')?.focus();
  };
  return el('th', { scope: 'row' }, button(name, open, { className: 'plain', title: name }));
}

/** @param {HTMLElement} row @param {Fields} record @param {string[]} fields */
function fillRecord(row, record, fields) {
  while (row.children.length > fields.length + 1) row.lastChild?.remove();

  fields.forEach((field, at) => {
    const cell = row.children[at + 1] ?? row.appendChild(el('td'));
    const value = Object.hasOwn(record, field) ? record[field] : undefined;
    setText(cell, value === undefined ? '' : cellText(value));
  });
}

/** @param {PatternSchema[]} schemas */
function showSchemas(schemas) {
  /** @param {PatternSchema} shown */
  const make = ({ pattern }) => el('details', {},
    el('summary', {}, 'Schema of ', el('span', { className: 'name' }, oneLine(pattern))),
    el('pre', { tabIndex: 0 }));
  /** @param {HTMLElement} item @param {PatternSchema} shown */
  const fill = (item, { schema }) => {
    /** @param {string} _ @param {unknown} value */
    const plain = (_, value) => typeof value === 'bigint' ? Number(value) : value;
    setText(item.lastChild, JSON.stringify(schema, plain, 2));
  };
  keep($('schemas'), schemas, (/** @type {PatternSchema} */ { pattern }) => pattern, make, fill);
}
