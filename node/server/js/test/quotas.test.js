// Replicas beyond a quota, and the retries of refused changes.

import assert from 'node:assert/strict';
import { randomBytes } from 'node:crypto';
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { after, before, test } from 'node:test';
import { Meshwork } from '../meshwork.js';
import { scratch } from './chromium.js';
import { LIMIT, TestNode, cable, until } from './node.js';

let node;
before(async () => { node = await TestNode.start(); });
after(() => node.stop());

async function open(t, prefix, options) {
  t.mock.method(console, 'warn', () => {});
  const link = await cable(t, node);
  const backoff = { minMs: 10, maxMs: 50 };
  const mesh = await Meshwork.open({ url: link.url, token: node.token, keep: [prefix], backoff, ...options });
  t.after(() => mesh.close());
  await mesh.synced();
  return Object.assign(mesh, { link, records: mesh.collection(prefix) });
}

const usage = async prefix => JSON.parse(await node.run('usage', prefix, '--json')).usage[0];
const states = mesh => mesh.current.changes.map(({ state, error }) => `${state} ${error?.code}`);
const photo = bytes => new Blob([randomBytes(bytes)]);

test('changes beyond a quota wait, and arrive by themselves after a deletion', LIMIT, async t => {
  await node.run('quota', 'set', 'u/*/', '--keys', '2');
  const mesh = await open(t, 'u/');
  await mesh.put('u/ann/a', '1').saved;
  await mesh.transaction(scope => ['b', 'c'].map(name => scope.put(`u/ann/${name}`, '1')));
  await assert.rejects(mesh.put('u/ann/b', '2').saved, { code: 'over_quota', message: /quota of keys/ });

  await mesh.put('u/bob/a', 'another account').saved;
  await mesh.synced();
  assert.deepEqual(states(mesh), Array(3).fill('stored over_quota'));
  const { blocked, upToDate, caughtUp } = mesh.current;
  assert.deepEqual([blocked.code, upToDate, caughtUp], ['over_quota', false, true]);
  assert.equal((await mesh.get('u/ann/b')).value, '2');
  assert.equal((await usage('u/ann/')).keys, 1);

  const [waiting] = mesh.current.changes;
  await assert.rejects(waiting.retry().saved, { code: 'over_quota' });
  await mesh.delete('u/ann/a').saved;
  await until(() => mesh.current.upToDate && !mesh.current.changes.length);
  await waiting.saved;
  assert.deepEqual([mesh.current.blocked, (await mesh.remote.get('u/ann/b')).value], [undefined, '2']);
});

test('blocked changes outlast restarts and many passing changes, and count once', LIMIT, async t => {
  await node.run('quota', 'set', 'long/full/', '--bytes', '1');
  const folder = scratch();
  for (let run = 0; run < 30; run += 1) {
    const mesh = await open(t, 'long/', { folder });
    mesh.counter('long/full/n').add(1);
    for (const _ of [1, 2]) await mesh.counter('long/free').add(1).saved;
    await mesh.close();
  }

  const mesh = await open(t, 'long/', { folder });
  assert.deepEqual(states(mesh), Array(30).fill('stored over_quota'));
  await node.run('quota', 'remove', 'long/full/');
  await until(() => !mesh.current.changes.length);
  assert.equal((await mesh.remote.get('long/full/n')).value, 30);
});

test('the deletion of a key passes its blocked changes', LIMIT, async t => {
  await node.run('quota', 'set', 'big/', '--bytes', '100K');
  const mesh = await open(t, 'big/');
  await mesh.put('big/a', 'a'.repeat(90_000)).saved;
  await assert.rejects(mesh.put('big/a', 'b'.repeat(200_000)).saved, { code: 'over_quota' });
  await mesh.delete('big/a').saved;
  await until(() => mesh.current.upToDate);
  assert.deepEqual([await mesh.get('big/a'), (await usage('big/')).keys, states(mesh)], [undefined, 0, []]);
});

test('typing in a full account stays readable, and reaches the other users', LIMIT, async t => {
  const [ann, bob] = [await open(t, 'note/'), await open(t, 'note/')];
  const note = ann.text('note/a');
  await note.set('Roof: noon').saved;
  await node.run('quota', 'set', 'note/', '--bytes', '1');
  for (const [at, letter] of [...'at high '].entries()) {
    await assert.rejects(note.splice(6 + at, 0, letter).saved, { code: 'over_quota' });
  }
  assert.equal(note.current, 'Roof: at high noon');

  await node.run('quota', 'remove', 'note/');
  await ann.synced();
  await until(() => bob.text('note/a').current === 'Roof: at high noon');
});

test('a file waits for room, and deleted files yield to it', LIMIT, async t => {
  await node.run('quota', 'set', 'album/', '--bytes', '1M');
  const mesh = await open(t, 'album/');
  await mesh.putFile('album/0', photo(700_000)).saved;
  for (let number = 1; number < 5; number += 1) {
    const change = mesh.putFile(`album/${number}`, photo(700_000));
    await assert.rejects(change.saved, { code: 'over_quota' });
    await mesh.putFile('album/icon', photo(100)).saved;
    assert.deepEqual([change.state, mesh.current.upToDate], ['stored', false]);
    assert.equal((await mesh.file(`album/${number}`)).size, 700_000);

    await mesh.delete(`album/${number - 1}`).saved;
    await mesh.synced();
    assert.deepEqual([change.state, mesh.current.upToDate], ['saved', true]);
  }

  const { deleted } = await mesh.remote.call('GET', 'deleted?prefix=album/');
  assert.deepEqual(deleted.map(({ key }) => key), ['album/3']);
});

test('a file that waits for room can be dismissed, and the earlier version stays', LIMIT, async t => {
  await node.run('quota', 'set', 'films/', '--bytes', '1M');
  const mesh = await open(t, 'films/');
  await mesh.putFile('films/a', photo(100_000)).saved;
  const change = mesh.putFile('films/a', photo(2_000_000));
  await assert.rejects(change.saved, { code: 'over_quota' });

  await change.dismiss();
  await assert.rejects(change.saved, { code: 'withdrawn' });
  await until(() => mesh.current.upToDate);
  assert.deepEqual([states(mesh), (await mesh.file('films/a')).size], [[], 100_000]);
});

async function requirePositive(t, prefix) {
  const file = join(scratch(), 'schema.json');
  writeFileSync(file, JSON.stringify({ type: 'object', properties: { price: { type: 'number', minimum: 0 } } }));
  await node.run('schema', 'set', prefix, file);
}

for (const place of ['call', 'node']) {
  test(`the retry of a write that was refused at the ${place} replaces no newer value`, LIMIT, async t => {
    const [prefix, folder] = [`retry/${place}/`, scratch()];
    let [ann, bob] = [await open(t, prefix, { folder }), await open(t, prefix)];
    await ann.records.set('roof', { title: 'Roof', price: 1, note: 'old' }).saved;
    if (place === 'node') ann.link.cut();
    await requirePositive(t, prefix);
    if (place === 'call') await until(() => ann.reconnect() ?? ann.synced().then(() => true));
    await ann.records.update('roof', { title: 'Tiles', note: 'ann', price: -1 }).catch(() => {});
    ann.link.isCut = false;
    await ann.synced();
    assert.deepEqual(states(ann), ['refused schema']);

    await bob.synced();
    await bob.records.update('roof', { title: 'Gutter', size: 9 }).saved;
    await ann.close();
    ann = await open(t, prefix, { folder });
    await ann.current.changes[0].retry({ without: ['price'] }).saved;

    for (const mesh of [ann, bob]) {
      await mesh.synced();
      assert.deepEqual(await mesh.records.get('roof'), { id: 'roof', title: 'Gutter', price: 1, note: 'ann', size: 9 });
      assert.deepEqual(mesh.records.conflicts('roof'), { title: ['Gutter', 'Tiles'] });
    }
  });
}

test('successive retries replace each other, but not a later write of their author', LIMIT, async t => {
  const mesh = await open(t, 'own/');
  await mesh.records.set('a', { title: 'first', note: 'first' }).saved;
  await requirePositive(t, 'own/');
  for (const text of ['b', 'c']) {
    await assert.rejects(mesh.records.update('a', { title: text, note: text, price: -1 }).saved, { code: 'schema' });
  }
  await mesh.records.update('a', { note: 'latest' }).saved;

  for (const change of mesh.current.changes) await change.retry({ without: ['price'] }).saved;
  assert.deepEqual(await mesh.records.get('a'), { id: 'a', title: 'c', note: 'latest' });
  assert.deepEqual(mesh.records.conflicts('a'), { note: ['latest', 'c'] });
});

test('a refused creation has fields, and can be retried without some', LIMIT, async t => {
  const mesh = await open(t, 'new/');
  await requirePositive(t, 'new/');
  const change = mesh.records.add({ title: 'Roof', price: -1 });
  await assert.rejects(change.saved, { code: 'schema' });
  assert.deepEqual(change.fields, { title: 'Roof', price: -1 });

  await change.retry({ without: ['price'] }).saved;
  assert.deepEqual(await mesh.records.list(), [{ id: change.id, title: 'Roof' }]);
});

test('a notice counts the refused writes that a reload has discarded', LIMIT, async t => {
  const folder = scratch();
  const mesh = await open(t, 'many/', { folder });
  for (let at = 0; at < 103; at += 1) await mesh.records.update(`${at}`, { at }, { create: false }).catch(() => {});
  await mesh.close();

  const reloaded = await open(t, 'many/', { folder });
  const [notice, ...kept] = reloaded.current.changes;
  assert.deepEqual([notice.error.code, notice.error.answer.count, kept.length], ['refusals_dropped', 3, 100]);
  await notice.dismiss();
  assert.equal(reloaded.current.changes.length, 100);
});

test('a removed field gives room, and an updated field counts once', LIMIT, async t => {
  await node.run('quota', 'set', 'fields/', '--bytes', '50K');
  const mesh = await open(t, 'fields/');
  await mesh.records.update('a', { text: 'a'.repeat(40_000), count: 1 }).saved;
  await assert.rejects(mesh.records.update('b', { text: 'b'.repeat(20_000) }).saved, { code: 'over_quota' });

  await mesh.records.update('a', { text: undefined }).saved;
  await until(() => mesh.current.upToDate && !mesh.current.changes.length);
  assert.ok((await usage('fields/')).bytes < 22_000);
});
