// Custom values with a merge function that no node knows.

import assert from 'node:assert/strict';
import { after, before, test } from 'node:test';
import { Meshwork } from '../meshwork.js';
import { LIMIT, MemoryStorage, Network, TestNode, cable, until } from './node.js';

let node;
before(async () => { node = await TestNode.start(); });
after(() => node.stop());

async function open(t, url = node.url) {
  const mesh = await Meshwork.open({ url, token: node.token, keep: ['own/'], backoff: { minMs: 10, maxMs: 50 } });
  t.after(() => mesh.close());
  await mesh.synced();
  return mesh;
}

/** Empties its arguments, and throws unless they are arrays. */
const union = (a, b) => [...new Set([...a.splice(0), ...b.splice(0)])].sort();
const payloads = async (mesh, key) => (await mesh.get(key)).values[0].payloads;

for (const [name, connect] of [['client', t => node.client(t)], ['replica', open]]) {
  test(`a ${name} replaces only the payloads that it has merged, in the order of its changes`, LIMIT, async t => {
    const [mesh, key, warn] = [await connect(t), `own/${name}`, t.mock.method(console, 'warn', () => {})];
    const [value, foreign, last] = [mesh.custom(key, 1, union), ['tea', '', { base64: '/w==' }, '7'], [3]];
    await value.merge([9]);
    value.merge([8]);
    mesh.delete(key);
    mesh.apply(key, foreign.map(payload => ({ op: 'merge', tag: 1, payload })));
    for (let n = 0; n < 30; n += 1) value.merge([n % 3]);
    await value.merge(last);
    for (const wrong of [union, () => {}, async a => a, () => NaN]) assert.throws(() => mesh.custom(key, 1, wrong).merge(5), TypeError);
    assert.deepEqual(await payloads(mesh, key), [...foreign, '[0,1,2,3]']);
    assert.deepEqual([value.current ?? await value.get(), last], [[0, 1, 2, 3], [3]]);
    assert.match(warn.mock.calls[0].arguments[0], /stays unmerged/);
  });
}

test('an offline transaction survives a deletion, and keeps a concurrent payload', LIMIT, async t => {
  const [link, client, key] = [await cable(t, node), node.client(t), 'own/offline'];
  await client.custom(key, 1, union).merge([1]);
  const mesh = await open(t, link.url);
  link.cut();
  await mesh.transaction(scope => [2, 3].map(n => scope.custom(key, 1, union).merge([n])));
  await client.delete(key);
  await client.custom(key, 1, union).merge([4]);
  link.isCut = false;
  await mesh.synced();
  assert.deepEqual((await payloads(client, key)).sort(), ['[1,2,3]', '[4]']);
  await mesh.custom(key, 1, union).merge([]).saved;
  await node.run('view', 'create', 'own');
  assert.deepEqual((await client.query('own', "SELECT value FROM own WHERE value LIKE '%4]'")).rows, [{ value: [1, 2, 3, 4] }]);
});

test('concurrent clients lose nothing', LIMIT, async t => {
  const values = [0, 1, 2].map(() => node.client(t).custom('own/race', 1, union));
  const digits = [...'012345678'];
  await Promise.all(digits.map(n => values[n % 3].merge([n])));
  assert.deepEqual(await values[0].get(), digits);
});

test('a merge with a lost answer is saved after a reload, also if its result did not fit the storage', LIMIT, async t => {
  for (const quota of [Infinity, 1000]) {
    const [key, long, storage] = [`own/${quota}`, 'x'.repeat(2000), Object.assign(new MemoryStorage(), { quota })];
    await node.client(t).custom(key, 1, union).merge([long]);
    const network = Object.assign(new Network(), { answersToLose: 1, staysCut: true });
    const first = node.client(t, { storage, fetch: network.fetch });
    first.custom(key, 1, union).merge(['a']);
    await until(() => network.isCut);
    first.close();
    const second = node.client(t, { storage });
    assert.ok(await second.current.changes[0]);
    assert.deepEqual(await second.custom(key, 1, union).get(), ['a', long]);
  }
});

test('a node that lacks `merge_over` gets a plain merge', LIMIT, async t => {
  const refuses = ({ body }) => body && new TextDecoder().decode(body).includes('merge_over');
  const client = node.client(t, { fetch: (url, request) => fetch(url, refuses(request) ? { ...request, body: '{"op":"later"}' } : request) });
  for (const n of [1, 2]) await client.custom('own/released', 1, union).merge([n]);
  assert.deepEqual(await payloads(client, 'own/released'), ['[1]', '[2]']);
});
