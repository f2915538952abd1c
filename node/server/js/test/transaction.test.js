// Transactions of replicas.

import assert from 'node:assert/strict';
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { after, before, test } from 'node:test';
import { Meshwork } from '../meshwork.js';
import { LIMIT, TestNode, cable, until } from './node.js';

let node;
before(async () => { node = await TestNode.start(); });
after(() => node.stop());

async function open(t, keep, options) {
  const mesh = await Meshwork.open({ url: node.url, token: node.token, keep, backoff: { minMs: 10, maxMs: 50 }, ...options });
  t.after(() => mesh.close());
  return mesh;
}

const keysOf = async (mesh, prefix) => (await mesh.list(prefix)).map(({ key }) => key);

test('the writes of a transaction build on each other, and lists show its records at once', LIMIT, async t => {
  const mesh = await open(t, ['visit/']);
  const lengths = new Set();
  mesh.collection('visit/lines/').live().subscribe(lines => lengths.add(lines.length));
  const id = await mesh.transaction(async scope => {
    const lines = scope.collection('visit/lines/');
    const first = await lines.add({ part: 'roof' });
    lines.update(first.id, { done: true });
    assert.deepEqual(await lines.get(first.id), { id: first.id, part: 'roof', done: true });
    for (let n = 0; n < 40; n += 1) lines.add({ n });
    for (const step of ['a', 'b', 'c']) scope.sequence('visit/steps').push(step);
    scope.counter('visit/count').add((await lines.list()).length);
    return first.id;
  });
  assert.deepEqual([...lengths], [0, 41]);
  await mesh.synced();
  const other = await open(t, ['visit/']);
  await other.synced();
  assert.deepEqual(await other.collection('visit/lines/').get(id), { id, part: 'roof', done: true });
  assert.deepEqual(other.sequence('visit/steps').current.map(({ value }) => value), ['a', 'b', 'c']);
  assert.equal(other.counter('visit/count').current, 41);
});

test('a transaction that fails has changed nothing', LIMIT, async t => {
  const mesh = await open(t, ['fail/']);
  await mesh.put('fail/kept', 'tea');
  const live = mesh.live('fail/');
  live.subscribe(() => {});
  let escaped;
  for (const [fail, error] of [
    [() => { throw new RangeError(); }, RangeError],
    [async () => { throw new RangeError(); }, RangeError],
    [() => mesh.put('fail/outside', ''), /through its scope/],
    [async scope => await scope.put('fail/early', '').saved, /outside it/],
    [scope => scope.counter('fail/new').add(1), { code: 'wrong_kind' }],
    [scope => scope.collection('fail/').update('kept', { a: 1 }, { create: false }), { code: 'not_found' }],
    [scope => { for (let n = 0; n < 254; n += 1) scope.put(`fail/${n}`, ''); }, { code: 'too_large' }],
    [scope => { for (let n = 0; n < 6; n += 1) scope.put(`fail/${n}`, 'x'.repeat(200_000)); }, { code: 'too_large' }],
  ]) {
    await assert.rejects(mesh.transaction(scope => {
      scope.delete('fail/kept');
      scope.put('fail/new', 'tea');
      return fail(escaped = scope);
    }), error);
    assert.deepEqual(live.current.map(({ key }) => key), ['fail/kept']);
  }
  assert.throws(() => escaped.put('fail/late', ''), /has ended/);
  await mesh.synced();
  assert.deepEqual([await keysOf(mesh, 'fail/'), mesh.current.changes], [['fail/kept'], []]);
});

test('a refused move keeps its original, and is retried and dismissed only as a whole', LIMIT, async t => {
  t.mock.method(console, 'warn', () => {});
  const folder = mkdtempSync(join(tmpdir(), 'meshwork-'));
  const device = options => open(t, ['from/', 'to/'], { folder, user: 'ann', ...options });
  const link = await cable(t, node);
  link.cut();
  let mesh = await device({ url: link.url });
  for (const name of ['a', 'b']) {
    mesh.put(`from/${name}`, 'tea');
    await mesh.transaction(scope => [scope.delete(`from/${name}`), ...['tea', 'pot'].map(word => scope.sequence(`to/${name}`).push(word))]);
  }
  await mesh.close();

  mesh = await device({ token: (await node.run('token', 'create', 'half', '--write', 'from/')).trim() });
  await mesh.synced();
  assert.deepEqual(mesh.current.changes.map(({ error }) => error.code), Array(2).fill(['earlier_refused', 'not_granted', 'not_granted']).flat());
  await assert.rejects(Promise.resolve(mesh.current.changes[0].retry()), { code: 'not_granted' });
  assert.deepEqual(await keysOf(mesh, 'from/'), ['from/a', 'from/b']);
  await mesh.close();

  mesh = await device();
  await mesh.synced();
  const [deletion, put, , other] = mesh.current.changes;
  await Promise.all([deletion.retry().saved, put.retry().saved, other.dismiss()]);
  await mesh.synced();
  assert.deepEqual([await keysOf(mesh, 'from/'), await keysOf(mesh, 'to/'), mesh.current.changes], [['from/b'], ['to/a'], []]);
  assert.deepEqual(mesh.sequence('to/a').current.map(({ value }) => value), ['tea', 'pot']);
  await mesh.close();
  rmSync(folder, { recursive: true });
});

test('an unsent file is withdrawn only by a transaction that is saved', LIMIT, async t => {
  t.mock.method(console, 'warn', () => {});
  const link = await cable(t, node);
  link.cut();
  const token = (await node.run('token', 'create', 'photos', '--write', 'photo/')).trim();
  const mesh = await open(t, ['photo/', 'closed/'], { url: link.url, token });
  const texts = () => Promise.all(['photo/a', 'photo/b'].map(async key => (await mesh.file(key))?.text()));
  for (const [key, other] of [['photo/a', 'closed/count'], ['photo/b', 'photo/count']]) {
    mesh.putFile(key, new Blob(['roof']));
    await mesh.transaction(scope => [scope.delete(key), scope.counter(other).add(1)]);
  }
  await mesh.transaction(scope => [scope.delete('photo/b'), scope.put('closed/b', '')]);
  assert.deepEqual(await texts(), [undefined, undefined]);
  link.isCut = false;
  await mesh.synced();
  assert.deepEqual([await texts(), await keysOf(mesh, 'photo/')], [['roof', undefined], ['photo/a', 'photo/count']]);
  await assert.rejects(mesh.transaction(async scope => scope.put('photo/c', (await scope.get('photo/a')).value)), /cannot copy or move a file/);
});

/** Counts a sale in a record and by a new key, and returns the count that it has read. */
const sell = (mesh, prefix, pause) => mesh.transaction(async scope => {
  const { sold = 0 } = await scope.collection(prefix).get('shelf') ?? {};
  await pause?.();
  scope.collection(prefix).update('shelf', { sold: sold + 1 });
  scope.collection(`${prefix}sales/`).add({});
  return sold;
});

test('the transactions of a tab run once each, in turn, and before it closes', LIMIT, async t => {
  const [mesh, runs] = [await open(t, ['tap/']), t.mock.fn()];
  const failing = assert.rejects(sell(mesh, 'tap/', () => Promise.reject(new RangeError())), RangeError);
  const sales = [1, 2, 3].map(() => sell(mesh, 'tap/', runs));
  mesh.transaction(scope => void scope.counter('tap/count').add(5));
  const count = mesh.transaction(scope => scope.counter('tap/count').current);
  await Promise.all([failing, mesh.close()]);
  assert.deepEqual([await Promise.all(sales), runs.mock.callCount(), await count], [[0, 1, 2], 3, 5]);
});

test('no result and no error of a transaction rests on an earlier one that was not stored yet', LIMIT, async t => {
  const mesh = await open(t, ['early/']);
  const refused = assert.rejects(mesh.transaction(scope => {
    scope.collection('early/').set('shelf', { sold: 100 });
    scope.counter('early/shelf').add(1);
  }), { code: 'wrong_kind' });
  assert.equal(await sell(mesh, 'early/'), 0);
  assert.equal((await mesh.collection('early/').get('shelf')).sold, 1);
  await refused;
  mesh.transaction(scope => void scope.counter('early/stock').add(1));
  await mesh.transaction(scope => assert.equal(scope.counter('early/stock').current, 1));
});

test('replicas that share a folder lose no update, and a stopped one blocks nothing', LIMIT, async t => {
  const folder = mkdtempSync(join(tmpdir(), 'meshwork-'));
  const tab = () => open(t, ['till/'], { folder, user: 'ann', token: () => undefined });
  const [stopped, ...others] = [await tab(), await tab(), await tab()];
  const sales = Promise.all([...others, ...others, ...others].map(mesh => sell(mesh, 'till/')));
  assert.equal(await sell(stopped, 'till/', () => sales), 6);
  assert.deepEqual((await sales).sort(), [0, 1, 2, 3, 4, 5]);
  // A new key outdates a listing.
  await Promise.all(others.map(mesh => mesh.transaction(async scope => scope.put(`till/bills/${(await scope.list('till/bills/')).length}`, ''))));
  assert.deepEqual(await stopped.transaction(scope => keysOf(scope, 'till/bills/')), ['till/bills/0', 'till/bills/1']);
  assert.equal((await keysOf(stopped, 'till/sales/')).length, 7);
  assert.ok(stopped.current.changes.every(({ state }) => state === 'stored'));
  await Promise.all([stopped, ...others].map(mesh => mesh.close()));
  rmSync(folder, { recursive: true });
});

test('a nested or endless function is overtaken, and fails only if its reads are outdated', LIMIT, async t => {
  const [same, apart, endless] = await Promise.all(['same/', 'apart/', 'endless/'].map(prefix => open(t, [prefix])));
  sell(endless, 'endless/', () => new Promise(() => {}));
  await Promise.all([
    assert.rejects(sell(same, 'same/', () => sell(same, 'same/')), { code: 'conflict' }),
    sell(apart, 'apart/a/', () => sell(apart, 'apart/b/')),
    sell(endless, 'endless/'),
  ]);
  assert.deepEqual([(await keysOf(same, 'same/')).length, (await keysOf(apart, 'apart/')).length], [2, 4]);
});

test('replicas at any member show a transaction whole, as far as they keep its keys', LIMIT, async t => {
  const first = await TestNode.start();
  const second = await first.join('two');
  t.after(() => Promise.all([first.stop(), second.stop()]));
  const at = ({ url, token }, keep = ['lines/', 'sums/']) => open(t, keep, { url, token });
  const [ann, bob, near, far, narrow] = await Promise.all([at(first), at(second), at(first), at(second), at(second, ['lines/'])]);
  await Promise.all([ann, bob, near, far, narrow].map(mesh => mesh.synced()));
  const parts = [];
  const watch = mesh => {
    const [lines, sum] = [mesh.live('lines/'), mesh === narrow ? undefined : mesh.counter('sums/lines')];
    for (const store of [lines, sum]) store?.subscribe(() => {
      const { length } = lines.current;
      if (length % 60 || length !== (sum?.current ?? length)) parts.push([length, sum?.current]);
    });
    return lines;
  };
  const lists = [near, far, narrow].map(watch);
  for (let round = 1; round <= 4; round += 1) {
    for (const mesh of [ann, bob]) await mesh.transaction(scope => {
      for (let n = 0; n < 60; n += 1) scope.collection('lines/').add({ text: 'x'.repeat(30 * n) });
      scope.counter('sums/lines').add(60);
    });
    // This replica connects while the members write.
    const late = await at(round % 2 ? first : second);
    await late.synced();
    lists.push(watch(late));
    await until(() => lists.every(({ current }) => current.length === 120 * round));
  }
  assert.deepEqual(parts, []);
});
