// The runners of the JavaScript client and of its replica. `processes.rs` describes the protocol.

import { once } from 'node:events';
import { Meshwork, MeshworkError, bytesOf, fromJson, toJson } from '../../../server/js/meshwork.js';

const [client, url, token] = process.argv.slice(2);
const mesh = client === 'js' ? new Meshwork({ url, token }) : await Meshwork.open({ url, token, keep: process.env.KEEP.split(' ') });

/** @type {(code: string) => never} */
const refuse = code => { throw new MeshworkError(code, ''); };
/** @type {(key: string) => Promise<any[]>} */
const values = async key => (await mesh.get(key) ?? refuse('not_found')).values;
/** @type {(key: string, kind: string) => Promise<any>} */
const read = async (key, kind) => ((await values(key)).find(it => it.kind === kind) ?? refuse('wrong_kind')).value;

/** @type {Record<string, (key: string, ...words: Buffer[]) => any>} */
const calls = {
  put: (key, value) => mesh.put(key, value),
  delete: key => mesh.delete(key),
  apply: (key, json) => mesh.apply(key, fromJson(`${json}`)),
  apply_json: (key, json) => calls.apply(key, json),
  counter_add: (key, amount) => mesh.apply(key, { op: 'add', amount: BigInt(amount) }),
  set_add: (key, element) => mesh.apply(key, { op: 'insert', element }),
  set_remove: (key, element) => mesh.apply(key, { op: 'remove', element }),
  list_push: async (key, value) => mesh.apply(key, { op: 'insert_after', after: (await mesh.get(key))?.value.at?.(-1).element, value }),
  flag_set: (key, on) => mesh.apply(key, { op: `${on}` === 'true' ? 'enable' : 'disable' }),
  map_put: (key, name, value) => mesh.apply(key, { op: 'field', name, kind: 'register', then: { op: 'put', value } }), // oxlint-disable-line no-thenable
  highest: (key, digit) => mesh.custom(key, 1, Math.max).merge(Number(digit)),
  get_highest: async key => {
    const highest = mesh.custom(key, 1, Math.max);
    return String((client === 'js' ? await highest.get() : highest.current) ?? refuse('not_found'));
  },
  get: key => read(key, 'register'),
  get_counter: key => read(key, 'counter').then(String),
  get_flag: key => read(key, 'flag').then(String),
  get_set: key => read(key, 'set'),
  get_list: async key => (await read(key, 'sequence')).map(it => it.value),
  get_field: async (key, name) => (await read(key, 'map'))[name]?.value ?? refuse('not_found'),
  get_values: async key => (await values(key)).map(toJson),
  async get_keys(prefix) {
    const keys = [];
    for await (const { key } of await mesh.list(prefix)) keys.push(key);
    return keys;
  },
  ...client === 'js' ? {
    put_string: (key, text) => mesh.putJson(key, `${text}`),
    get_string: key => mesh.getJson(key),
    update: (key, json) => mesh.updateJson(key, fromJson(`${json}`)),
    merge: (key, json) => mesh.updateJson(key, fromJson(`${json}`), { merge: true }),
    list_take: key => mesh.apply(key, { op: 'take' }),
    text_append: async (key, text) => mesh.editDocument(key, { splices: [{ at: Array.from((await mesh.getDocument(key))?.text ?? '').length, insert: `${text}` }] }),
    get_text: async key => (await mesh.getDocument(key)).text,
    synced: async prefix => (await mesh.synced(prefix, { timeoutMs: 20_000 })).synced || refuse('timeout'),
  } : {
    update: (key, json) => mesh.collection('replica/').update(key.replace('replica/', ''), fromJson(`${json}`)),
    add_together: (...keys) => mesh.transaction(scope => keys.map(key => scope.counter(`${key}`).add(1))),
    text_append: async (key, text) => mesh.text(key).set(await calls.get_text(key) + text),
    get_text: key => mesh.text(key).ready.then(() => mesh.text(key).current),
    put_file: (key, content) => mesh.putFile(key, new Blob([content])),
    get_file: async key => Buffer.from(await (await mesh.file(key) ?? refuse('not_found')).arrayBuffer()),
    synced: () => mesh.synced(),
  },
};

/** @type {(length: number) => Promise<Buffer>} */
async function take(length) {
  let bytes = length ? null : Buffer.of();
  while (!(bytes ??= process.stdin.read(length))) await once(process.stdin, 'readable');
  return bytes;
}

/** @returns {Promise<Buffer[]>} */
async function receive() {
  let line = '';
  while (!line.endsWith('\n')) line += await take(1);
  return line === '-1\n' ? [] : [await take(Number(line)), ...await receive()];
}

// A lasting listener keeps `once` from reporting the same bytes again.
process.stdin.on('readable', () => {}).on('end', () => process.exit());
for (let answer = []; ;) {
  for (const word of answer.map(bytesOf)) process.stdout.write(Buffer.concat([bytesOf(`${word.length}\n`), word]));
  process.stdout.write('-1\n');
  const [call, key, ...words] = await receive();
  const timer = setTimeout(refuse, 60_000, `${call} ${key} does not end`);
  try {
    const result = await (calls[call] ?? refuse('lacks'))(`${key}`, ...words);
    answer = `${call}`.startsWith('get') ? [result].flat() : [];
  } catch (error) {
    answer = [`!${error.code ?? error.name}`];
  }
  clearTimeout(timer);
}
