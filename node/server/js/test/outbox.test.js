// The outbox keeps each change until it is saved or dismissed, and keeps the order of a key.

import assert from 'node:assert/strict';
import { after, before, test } from 'node:test';
import { LIMIT, MemoryStorage, Network, TestNode, until } from './node.js';

let node;
before(async () => { node = await TestNode.start(); });
after(() => node.stop());

const ONE = { op: 'add', amount: 1 };
const QUICK = { minMs: 1, maxMs: 2 };
const valuesOf = async (mesh, ...keys) => (await mesh.getMany(keys)).map(({ value }) => value);
const refused = (change, code) => assert.rejects(async () => change, { code });
const states = mesh => mesh.current.changes.map(({ state, error }) => `${state} ${error?.code}`);
const idle = mesh => until(() => mesh.current.changes.every(({ state }) => state !== 'pending'));
const failure = (status, code) => Response.json({ error: { code, message: code } }, { status });
const page = status => new Response('<h1>Sorry</h1>', { status });
/** Returns a `fetch` that asks the node unless `answer` returns a response. */
const unless = answer => async (url, request) => answer(url, request) || fetch(url, request);

function offline(t, storage) {
  const network = Object.assign(new Network(), { isCut: true });
  return [node.client(t, { storage, fetch: network.fetch }), network];
}

/** Makes changes with a token that the node refuses, and returns their storage. */
async function withRefused(t, make) {
  const storage = new MemoryStorage();
  const mesh = node.client(t, { storage, token: 'expired' });
  make(mesh);
  await idle(mesh);
  mesh.close();
  return storage;
}

test('any number of refused changes stays until the application retries them', LIMIT, async t => {
  const storage = await withRefused(t, mesh => Array.from({ length: 110 }, () => mesh.apply('many/count', ONE, { undo: false })));
  const mesh = node.client(t, { storage });
  await Promise.all(mesh.current.changes.map(change => change.retry()));
  assert.deepEqual([await valuesOf(mesh, 'many/count'), storage.length], [[110], 0]);
});

test('an outage of a node, proxy or provider refuses no change and keeps their order', LIMIT, async t => {
  const outages = [
    ...[200, 401, 403, 404, 429, 500, 503, 511, 522].map(status => () => page(status)),
    () => failure(503, 'identity_provider'),
    () => failure(502, 'BadGateway'),
    () => Object.defineProperties(Response.json({}), { redirected: { value: true }, url: { value: 'http://portal.example/' } }),
  ];
  await Promise.all(outages.map(async (outage, n) => {
    let left = 0;
    const mesh = node.client(t, { backoff: QUICK, fetch: unless(() => left-- > 0 && outage()) });
    await mesh.get('outage/none');
    left = 25;
    const [keys, saved] = [[`outage/${n}a`, `outage/${n}b`], []];
    await Promise.all(keys.map(key => mesh.put(key, 'x').then(() => saved.push(key))));
    assert.deepEqual([saved, await valuesOf(mesh, ...keys)], [keys, ['x', 'x']]);
  }));
});

test('a change that waits for its replicas holds up only its own key', LIMIT, async t => {
  for (const [status, code] of [[503, 'unavailable'], [503, 'record_unreachable'], [507, 'store_full']]) {
    let isDown = true;
    const mesh = node.client(t, { backoff: QUICK, fetch: unless(url => isDown && url.includes('level=all') && failure(status, code)) });
    const changes = [mesh.put('waits/a', 'old', { level: 'all' }), mesh.batch([{ key: 'waits/a', put: code }])];
    await mesh.put('waits/b', 'x');
    assert.deepEqual(states(mesh), [`pending ${code}`, 'pending undefined']);
    isDown = false;
    await Promise.all(changes);
    assert.deepEqual(await valuesOf(mesh, 'waits/a'), [code]);
  }
});

test('a change that a proxy never passes is kept, and frees its key', LIMIT, async t => {
  const hidden = () => { throw new TypeError('fetch failed'); };
  for (const [answer, state] of [[hidden, 'unknown undeliverable'], [() => page(502), 'unknown undeliverable'], [() => page(403), 'refused http']]) {
    const mesh = node.client(t, { backoff: QUICK, fetch: unless((_url, { body }) => body?.length > 1000 && answer()) });
    const large = mesh.put('never/a', 'x'.repeat(100_000));
    await mesh.put('never/a', 'small');
    assert.deepEqual([states(mesh), large.request.body.length], [[state], 100_000]);
  }
});

test('a retry goes before newer changes, and overwrites them only on request', LIMIT, async t => {
  const storage = await withRefused(t, mesh => {
    mesh.put('retry/queued', 'old');
    mesh.apply('retry/count', ONE);
    mesh.put('retry/saved', 'old');
  });
  const [mesh, tab] = [node.client(t, { storage }), node.client(t, { storage })];
  const [queued, count, saved] = mesh.current.changes;
  await Promise.all([mesh.put('retry/queued', 'new'), queued.retry()]);
  await refused(tab.current.changes[0].retry(), 'superseded');
  await tab.batch([{ key: 'retry/saved', put: 'new' }, { key: 'retry/count', ops: [ONE] }]);
  await count.retry();
  await refused(saved.retry(), 'superseded');
  assert.deepEqual(await valuesOf(mesh, 'retry/queued', 'retry/count', 'retry/saved'), ['new', 2, 'new']);
  const live = mesh.liveKeys('retry/');
  assert.equal(await until(() => live.stateOf('retry/saved')), 'saved');
  await saved.retry({ overwrite: true });
  assert.deepEqual(await valuesOf(mesh, 'retry/saved'), ['old']);
});

test('a tab first sends the older changes that another tab has for its key', LIMIT, async t => {
  const storage = new MemoryStorage();
  const [[slow, network], quick] = [offline(t, storage), node.client(t, { storage })];
  const older = [slow.put('order/a', 'old'), slow.batch([{ key: 'order/a', delete: true }, { key: 'order/count', ops: [ONE] }])];
  await quick.put('order/a', 'new');
  network.isCut = false;
  await Promise.all(older);
  assert.deepEqual([await valuesOf(slow, 'order/a', 'order/count'), storage.length], [['new', 1], 0]);
});

test('a tab does not repeat a change that another tab has sent with another token', LIMIT, async t => {
  const storage = new MemoryStorage();
  const [slow, network] = offline(t, storage);
  const older = slow.put('handled/a', 'old');
  await node.client(t, { storage, token: (await node.tokenFor('handled/')).token }).put('handled/a', 'new');
  network.isCut = false;
  await refused(older, 'outcome_unknown');
  assert.deepEqual(await valuesOf(slow, 'handled/a'), ['new']);
});

test('tabs that lose requests and answers make each change once, and in order', LIMIT, async t => {
  let seed = 1;
  const random = below => (seed = seed * 48271 % 2147483647) % below;
  const lossy = async (url, request) => {
    const response = random(8) && await fetch(url, request);
    if (response && random(8)) return response;
    throw new TypeError('fetch failed');
  };
  const storage = new MemoryStorage();
  const tabs = [1, 2, 3].map(() => node.client(t, { storage, fetch: lossy, backoff: QUICK }));
  const changes = [];
  for (let n = 1; n <= 12; n += 1) {
    changes.push(tabs[random(3)].batch([{ key: 'lossy/a', delete: true }, { key: 'lossy/count', ops: [ONE] }]));
    changes.push(tabs[random(3)].put('lossy/a', `${n}`));
    if (!random(3)) await changes.at(-2);
  }
  await Promise.all([...changes, ...tabs.map(idle)]);
  assert.deepEqual([await valuesOf(node.client(t), 'lossy/a', 'lossy/count'), tabs.flatMap(states), storage.length], [['12', 12], [], 0]);
});

test('a batch with a refused part removes nothing, and its rest survives a reload', LIMIT, async t => {
  const storage = new MemoryStorage();
  const mesh = node.client(t, { storage, token: (await node.tokenFor('move/')).token });
  await Promise.all([mesh.put('move/a', 'plan'), mesh.apply('move/set', { op: 'insert', element: 'a' })]);
  const parts = [
    { key: 'move/a', delete: true },
    { key: 'move/set', ops: [{ op: 'remove', element: 'a' }] },
    { key: 'shared/a', put: 'plan' },
    { key: 'move/count', ops: [ONE] },
  ];
  const { answers } = await mesh.batch(parts);
  assert.deepEqual(answers.map(({ error }) => error?.code), ['withheld', 'withheld', 'not_granted', undefined]);
  const later = node.client(t, { storage });
  assert.deepEqual([states(later), await valuesOf(later, 'move/a', 'move/set')], [['refused not_granted'], ['plan', ['a']]]);
  await later.current.changes[0].retry();
  assert.deepEqual(await valuesOf(later, 'move/a', 'shared/a', 'move/count'), [undefined, 'plan', 1]);
});

test('a batch repeats parts that failed in passing, and stops if its answer is lost', LIMIT, async t => {
  const answers = [failure(409, 'answer_not_kept'), Response.json({ answers: [{ key: 'parts/b', error: { code: 'unavailable', message: '' } }] })];
  const mesh = node.client(t, { fetch: unless(url => url.endsWith('/changes') && answers.shift()) });
  await mesh.put('parts/a', 'x');
  const move = mesh.batch([{ key: 'parts/b', put: 'x' }, { key: 'parts/a', delete: true }]);
  await refused(move, 'answer_not_kept');
  assert.deepEqual([move.state, await valuesOf(mesh, 'parts/a')], ['unknown', ['x']]);
  await move.retry();
  assert.deepEqual(await valuesOf(mesh, 'parts/a', 'parts/b'), [undefined, 'x']);
});

test('a storage has each value once, and merges the puts of a key when it is full', LIMIT, async t => {
  const storage = Object.assign(new MemoryStorage(), { quota: 35_000 });
  const [mesh, network] = offline(t, storage);
  const puts = Array.from({ length: 19 }, (_, n) => mesh.put('merged/a', `${n}`.padEnd(10_000)));
  puts.pop().undo();
  puts.push(mesh.put('merged/b', 'x'.repeat(20_000)));
  assert.equal(mesh.current.storageFull, false);
  const huge = mesh.put('merged/a', 'x'.repeat(40_000));
  assert.deepEqual([huge.stored, mesh.current.storageFull], [false, true]);
  huge.undo();
  const [reloaded] = offline(t, storage);
  assert.deepEqual(reloaded.current.changes.map(({ operations }) => operations[0].value.slice(0, 2)), ['17', 'xx']);
  network.isCut = false;
  await Promise.all(puts);
  assert.deepEqual([(await mesh.get('merged/a')).value.trim(), storage.length, states(mesh)], ['17', 0, []]);
});

test('a full storage keeps a change through its refusal and its retry', LIMIT, async t => {
  const storage = new MemoryStorage();
  const mesh = node.client(t, { storage, token: (await node.tokenFor('elsewhere/')).token });
  const change = mesh.put('full/a', 'x');
  storage.quota = storage.used;
  await refused(change, 'not_granted');
  const [later] = offline(t, storage);
  assert.deepEqual(states(later), ['refused not_granted']);
  assert.equal(later.current.changes[0].retry().stored, true);
});

test('records of the first release are sent, and unreadable ones are reported and kept', LIMIT, async t => {
  const [storage, prefix] = [new MemoryStorage(), `meshwork ${node.url}  `];
  const changes = [{ key: 'first/count', ops: [ONE] }, { key: 'first/b', delete: true }];
  await node.client(t).call('POST', 'changes', { changes }, { headers: { 'Idempotency-Key': 'sent', 'Meshwork-Once': 'node' } });
  const by = Buffer.from(node.token).reduce((hash, byte) => Math.imul(hash ^ byte, 16777619), 0x811c9dc5);
  for (const record of [
    { id: 'sent', order: 1, request: { method: 'POST', path: 'changes', body: JSON.stringify({ changes }), type: 'application/json' }, sent: { at: Date.now(), by } },
    { id: 'put', order: 2, request: { method: 'PUT', path: 'keys/first/a', body: 'x' }, key: 'first/a', ops: [{ op: 'put', value: 'x' }], undoable: true },
    { id: 'strange', order: 3 },
  ]) storage.setItem(prefix + record.id, JSON.stringify(record));
  storage.setItem(`${prefix}cut`, '{"id":');
  const mesh = node.client(t, { storage });
  await idle(mesh);
  assert.deepEqual([states(mesh), await valuesOf(mesh, 'first/a', 'first/count')], [['unknown unreadable', 'unknown unreadable'], ['x', 1]]);
  mesh.current.changes[0].dismiss();
  mesh.current.changes[0].retry();
  assert.deepEqual([...storage.items.values()], ['{"id":']);
});
