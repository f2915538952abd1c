// Records in forms: nested fields, sets, live lists and folding, with replicas in memory.

import assert from 'node:assert/strict';
import { after, before, test } from 'node:test';
import { setTimeout as pause } from 'node:timers/promises';
import { setFlagsFromString } from 'node:v8';
import { runInNewContext } from 'node:vm';
import { Meshwork } from '../meshwork.js';
import { LIMIT, MemoryStorage, Network, TestNode, cable, until } from './node.js';

let node;
before(async () => { node = await TestNode.start(); });
after(() => node.stop());

/** Opens a replica that is offline except in `meet`. */
async function device(t, prefix, options) {
  const link = await cable(t, node);
  link.cut();
  const mesh = await Meshwork.open({ url: link.url, token: node.token, keep: [prefix], backoff: { minMs: 10, maxMs: 50 }, ...options });
  t.after(() => mesh.close());
  return { mesh, link, items: mesh.collection(prefix, { sets: ['tags', 'roof.tags'] }) };
}

async function meet(...devices) {
  for (const { mesh, link } of [...devices, ...devices]) {
    link.isCut = false;
    await mesh.synced();
  }
  for (const { mesh, link } of devices) {
    link.cut();
    await until(() => mesh.current.connection === 'offline');
  }
}

/** Returns two devices that have the record `a`. */
async function pair(t, prefix, record) {
  const devices = [await device(t, prefix), await device(t, prefix)];
  devices[0].items.set('a', record);
  await meet(...devices);
  return devices;
}

async function edit({ items }, change) {
  const record = await items.get('a');
  change(record);
  await items.set('a', record);
}

const resultOf = change => change.then(() => 'stored', ({ code }) => code);
const numbered = (length, value) => Object.fromEntries(Array.from({ length }, (_, at) => [`n${at}`, value]));
const nested = depth => Array.from({ length: depth }).reduce(inner => ({ inner }), 1);
const TOO_LONG = 'x'.repeat(300_000);

test('nested fields and declared sets merge, and other arrays stay whole', LIMIT, async t => {
  const [ann, bob] = await pair(t, 'nested/', { roof: { tiles: false, gutter: false, vent: false }, tags: ['new', 'old'], at: [0, 0] });
  await edit(ann, job => { [job.roof.tiles, job.cellar, job.tags, job.at[0]] = [true, { damp: true }, ['new', 'urgent'], 1]; });
  await edit(bob, job => { [job.roof.vent, job.cellar, job.tags[2], job.at[1]] = [true, { dark: true }, 'mould', 1]; });
  await meet(ann, bob);
  await edit(bob, job => { job.roof.gutter = true; });
  await meet(bob, ann);
  const { roof, cellar, tags } = await ann.items.get('a');
  assert.deepEqual([roof, cellar, tags.sort()], [{ tiles: true, gutter: true, vent: true }, { damp: true, dark: true }, ['mould', 'new', 'urgent']]);
  assert.deepEqual(Object.values(ann.items.conflicts('a')).flat().sort(), [[0, 1], [1, 0]]);
});

test('an update replaces whole fields, except for the sets in them', LIMIT, async t => {
  const [ann, bob] = await pair(t, 'updates/', { roof: { old: 1, tags: [] }, cellar: { old: 1 }, tags: [{ a: 1, b: 2 }] });
  const fields = { roof: { tags: ['ann'] }, cellar: { damp: true }, tags: [{ b: 2, a: 1 }, 'ann'] };
  const change = ann.items.update('a', fields);
  assert.deepEqual([change.fields, await change.then(() => change.fields)], [fields, fields]);
  bob.items.update('a', { roof: { tags: ['bob'] }, tags: [] });
  await meet(ann, bob);
  const record = await bob.items.get('a');
  record.roof.tags.sort();
  assert.deepEqual([record, bob.items.conflicts('a')], [{ id: 'a', roof: { tags: ['ann', 'bob'] }, cellar: { damp: true }, tags: ['ann'] }, {}]);
});

test('a form writes only its own edits, and leaves no fragment of a deleted record', LIMIT, async t => {
  const { items } = await device(t, 'forms/');
  const [base, live] = [{ id: 'a', title: 'roof', owner: 'ann', tags: ['old'] }, items.live()];
  const form = { ...base, title: 'tiles' };
  items.set('a', base);
  items.update('a', { owner: 'bob', tags: ['new'] }, { create: false });
  items.set('a', form, { base });
  assert.deepEqual(await items.get('a'), { ...form, owner: 'bob', tags: ['new'] });
  items.delete('a');
  const late = items.update('a', { owner: 'eve' }, { create: false });
  assert.deepEqual([live.current, await resultOf(late), await resultOf(late.retry()), await items.list()], [[], 'not_found', 'not_found', []]);
  items.set('a', form, { base });
  assert.deepEqual([live.current, await items.list()], [[form], [form]]);
});

test('a set is complete even if the pending write before it is refused', LIMIT, async t => {
  const { items } = await device(t, 'after/');
  for (const title of ['created', 'changed']) {
    items.set('a', { title, text: TOO_LONG });
    items.set('a', { title, text: '' });
    assert.deepEqual(await items.get('a'), { id: 'a', title, text: '' });
  }
});

for (const isSubscribed of [true, false]) {
  test(`a live list ${isSubscribed ? 'with' : 'without'} subscribers shows writes at once, and takes back refused ones`, LIMIT, async t => {
    const { mesh, items } = await device(t, 'live/');
    await Promise.all([...'abc'].map((id, due) => items.set(id, { due })));
    const [live, keys] = [items.live({ where: ({ done }) => !done, orderBy: 'due', limit: 2 }), mesh.live('live/raw')];
    let heard;
    if (isSubscribed) live.subscribe(all => { heard = all; });
    const [ids, [, unchanged]] = [() => (heard ?? live.current).map(({ id }) => id).join(), live.current];
    items.update('a', { done: true });
    assert.deepEqual([ids(), items.stateOf('a')], ['b,c', 'pending']);
    const { id } = items.add({ due: 0 });
    assert.equal(ids(), `${id},b`);
    items.delete(id);
    const refused = items.update('c', { due: 0, text: TOO_LONG });
    assert.deepEqual([ids(), await resultOf(refused), ids()], ['c,b', 'too_large', 'b,c']);
    await pause(5);
    mesh.put('live/raw', 'text');
    assert.equal(live.current[0], unchanged);
    assert.equal(keys.current[0].value, 'text');
    mesh.delete('live/raw');
    assert.deepEqual(keys.current, []);
    await items.list();
    // A replica that may still connect would deliver its changes first.
    await until(() => mesh.current.connection === 'offline');
    const closing = mesh.close();
    items.delete('b');
    assert.deepEqual([ids(), await closing.then(ids)], ['c', 'b,c']);
  });
}

test('a listener that writes is not called again before it returns', LIMIT, async t => {
  const { items } = await device(t, 'listener/');
  for (const id of 'abc') items.set(id, {});
  const marked = [];
  items.live({ where: ({ place }) => !place }).subscribe(all => all.forEach(({ id }) => items.update(id, { place: marked.push(id) })));
  await items.list();
  assert.deepEqual(marked, [...'abc']);
});

test('a live list predicts the record that the core stores', LIMIT, async t => {
  const { mesh, link, items } = await device(t, 'predicted/');
  let state = 1;
  const pick = all => all[((state = Math.imul(state, 1664525) + 1013904223) >>> 8) % all.length];
  const some = make => Array.from({ length: pick([0, 1, 2, 3]) }, make);
  const leaves = [null, 1, 0.5, 2n ** 60n, '', '{', 'é"', { b: 1, a: [] }];
  const object = depth => Object.fromEntries(some(() => [pick(['roof', 'roof', 'tags', 'tags', '__proto__', '', '#a/"']), value(depth)]));
  const value = depth => pick([() => pick(leaves), () => [...new Set(some(() => pick(leaves)))], () => depth ? object(depth - 1) : {}])();
  const writes = [id => items.set(id, object(2)), id => items.set(id, object(2), { base: object(2) }), id => items.update(id, object(2))];
  const live = items.live();
  for (let round = 0; round < 1000; round += 1) {
    const key = `${round >> 3}`;
    const changes = some(() => pick([...writes, ...writes, id => items.delete(id)])(key));
    const predicted = live.current.find(({ id }) => id === key);
    await Promise.all(changes);
    assert.deepEqual(await items.get(key), predicted);
  }
  const [expected, other] = [await items.list(), await device(t, 'predicted/')];
  await meet({ mesh, link }, other);
  assert.deepEqual(await other.items.list(), expected);
});

test('thousands of writes in one turn take linear work, and a list never goes back', LIMIT, async t => {
  const { items } = await device(t, 'bulk/');
  let [filtered, calls, latest] = [0, 0, 0];
  const live = items.live({ where: () => filtered += 1, orderBy: 'count', descending: true });
  live.subscribe(([{ count } = { count: 0 }]) => {
    assert.ok(count >= latest);
    [latest, calls] = [count, calls + 1];
  });
  await Promise.all(Array.from({ length: 10_000 }, (_, id) => items.set(id, { count: 0 })));
  assert.ok(calls < 200, `${calls} calls`);
  for (let count = 1; count <= 2000; count += 1) {
    items.update('7', { count });
    assert.equal(live.current[0].count, count);
  }
  assert.deepEqual([(await items.get('7')).count, latest], [2000, 2000]);
  assert.ok(filtered < 25_000, `${filtered} calls of the filter`);
});

test('3,000 offline keystrokes in a note of 20 kB upload less than 200 kB', { timeout: 4 * LIMIT.timeout }, async t => {
  let text = 'x'.repeat(20_000);
  const [ann] = await pair(t, 'autosave/', { text });
  const type = () => ann.items.update('a', { text: text += 'y' });
  const [first, second, states] = [type(), type(), []];
  const [{ saved }, dropped] = [second, new WeakRef(type())];
  second.subscribe(({ state }) => states.push(state));
  while (text.length < 23_000) await type();
  assert.deepEqual([first.state, ann.mesh.current.changes.length], ['stored', 1]);
  await pause();
  setFlagsFromString('--expose-gc');
  runInNewContext('gc')();
  assert.equal(dropped.deref(), undefined);

  ann.link.bytes = 0;
  await Promise.all([meet(ann), saved, first.saved]);
  t.diagnostic(`${ann.link.bytes} bytes in both directions`);
  assert.ok(ann.link.bytes < 200_000);
  assert.deepEqual([first.state, states, await node.client(t).getJson('autosave/a')], ['saved', ['pending', 'stored', 'saved'], { text }]);
});

test('folded changes are refused, retried and dismissed as one', LIMIT, async t => {
  let token = await node.run('token', 'create', 'reader', '--read', 'folded/');
  const ann = await device(t, 'folded/', { user: 'ann', token: () => token });
  const [retried, dismissed] = [...'ab'].map(id => ann.items.update(id, { first: 1 }));
  const synced = ann.mesh.synced().then(() => retried.state);
  const [absorber] = [...'ab'].map(id => ann.items.update(id, { second: 2 }));
  await meet(ann);
  await assert.rejects(retried.saved, { code: 'not_granted' });
  assert.deepEqual([await synced, absorber.fields, await ann.items.list()], ['refused', { first: 1, second: 2 }, []]);
  token = node.token;
  ann.mesh.reconnect();
  await meet(ann);
  assert.equal(retried.retry(), absorber.retry());
  await dismissed.dismiss();
  await meet(ann);
  assert.deepEqual([await ann.items.list(), ann.mesh.current.changes], [[{ id: 'a', first: 1, second: 2 }], []]);
});

test('a write beyond a limit is refused with a code, and changes nothing', LIMIT, async t => {
  const { items } = await device(t, 'limits/');
  const live = items.live();
  await items.set('a', { kept: true });
  for (const write of ['set', 'update']) {
    for (const fields of [nested(120), numbered(499, 1), { text: TOO_LONG }]) assert.equal(await resultOf(items[write]('a', fields)), 'too_large');
    assert.throws(() => items[write]('a', nested(100_000)), { code: 'too_large' });
  }
  assert.deepEqual(live.current, [{ id: 'a', kept: true }]);
  for (const record of [nested(99), { wide: numbered(10_000, 1) }, { wide: numbered(10_000, 2) }, { wide: { ['n'.repeat(5000)]: 1, '\ud800': 1 } }]) {
    await items.set('a', record);
    assert.deepEqual(await items.get('a'), { ...record, id: 'a' });
  }
});

test('the HTTP client updates fields, also after a reload', LIMIT, async t => {
  const [storage, { fetch }] = [new MemoryStorage(), Object.assign(new Network(), { isCut: true })];
  const offline = node.client(t, { storage, fetch });
  offline.updateJson('http/a', { op: 'put', roof: { tiles: 1, vent: 1 }, cellar: { damp: 1 } });
  offline.close();
  const http = node.client(t, { storage });
  await http.updateJson('http/a', { roof: { gutter: 1, vent: null } }, { merge: true });
  await http.updateJson('http/a', { cellar: { dark: null } }, { create: false });
  assert.deepEqual(await http.getJson('http/a'), { op: 'put', roof: { tiles: 1, gutter: 1 }, cellar: { dark: null } });
  assert.equal(await resultOf(http.updateJson('http/b', { done: true }, { create: false })), 'not_found');
});

test('a save removes no field that its author has not removed', LIMIT, async t => {
  const { mesh, items } = await device(t, 'kept/');
  const stored = async () => JSON.parse((await mesh.get('kept/a')).value);
  await mesh.put('kept/a', '{"id":42,"roof":{"tiles":1,"vent":1}}');
  const base = await items.get('a');
  await items.set('a', { id: 'a' });
  assert.deepEqual(await stored(), { id: 42 });
  await items.set('a', { roof: { tiles: 2, vent: 1 } }, { base });
  for (const call of ['set', 'update']) assert.throws(() => items[call]('a', { roof: {} }, { merge: true }), /base: {}/);
  await items.set('a', { roof: numbered(300, 1) }, { base: {} });
  assert.deepEqual(await stored(), { id: 42, roof: { tiles: 2, vent: 1, ...numbered(300, 1) } });
});

test('a partial write keeps a record that has not arrived, and an update ends the conflict of a set', LIMIT, async t => {
  const [ann, bob] = [await device(t, 'apart/'), await device(t, 'apart/')];
  await Promise.all([ann.items.set('a', { title: 'Roof', roof: { tiles: 1 } }), ann.items.set('b', { tags: ['ann'] })]);
  await until((written => () => Date.now() > written)(Date.now()));
  await Promise.all([bob.items.set('a', { roof: { vent: 1 } }, { base: {} }), bob.items.set('b', { tags: ['bob'] })]);
  await meet(ann, bob);
  assert.deepEqual(await ann.items.get('a'), { id: 'a', title: 'Roof', roof: { tiles: 1, vent: 1 } });
  await ann.items.update('b', { tags: ['bob'] });
  assert.deepEqual([await ann.items.get('b'), ann.items.conflicts('b')], [{ id: 'b', tags: ['bob'] }, {}]);
});

test('odd records of one writer make no call of another throw', LIMIT, async t => {
  const reported = t.mock.method(console, 'error', () => {});
  const [writer, ann] = [node.client(t), await device(t, 'odd/')];
  const deep = `${'['.repeat(40_000)}12345678901234567890${']'.repeat(40_000)}`;
  const titles = { a: '{"toString":1}', b: '"tea"', c: '[{"toString":1}]', d: '"milk"', e: '{"valueOf":1}', f: `{"x":${deep}}` };
  const live = ann.items.live({ orderBy: 'title' });
  t.after(live.subscribe(() => {}));
  for (const [id, title] of Object.entries(titles)) await writer.put(`odd/${id}`, `{"title":${title}}`);
  await meet(ann);
  const ids = items => items.map(({ id }) => id).join('');
  assert.equal(ids(live.current), 'dbacef');
  assert.equal(ids(await ann.items.list({ orderBy: ({ title }) => title.toLowerCase() })), 'dbacef');
  assert.equal(ids(await ann.items.list({ where: ({ title }) => title.startsWith('t') })), 'b');
  assert.ok(reported.mock.calls.some(call => call.arguments.includes('"odd/a"')));
  assert.deepEqual(ann.items.conflicts('f'), {});
  await ann.items.update('f', { done: true });
  await ann.items.update('f', { title: 'bread' });
  await meet(ann);
  assert.deepEqual(live.current[0], { id: 'f', title: 'bread', done: true });
});
