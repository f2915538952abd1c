// A client with a storage shows its last data offline, and replaces only the values that it has seen.

import assert from 'node:assert/strict';
import { after, before, test } from 'node:test';
import { LIMIT, MemoryStorage, Network, TestNode, until } from './node.js';

let node;
before(async () => { node = await TestNode.start(); });
after(() => node.stop());

const siblings = async (mesh, key) => (await mesh.get(key))?.values[0].siblings.sort();

test('a reload without a network shows the last data and the pending changes', LIMIT, async t => {
  const [storage, network] = [new MemoryStorage(), new Network()];
  const open = more => node.client(t, { storage, fetch: network.fetch, ...more });
  const first = open();
  await first.batch(['a', 'b'].map(name => ({ key: `last/${name}`, put: name })));
  const online = first.liveKeys('last/');
  await until(() => online.current.ready);
  network.isCut = true;
  first.delete('last/b');
  first.put('last/c', 'c');
  first.close();

  const mesh = open();
  const [live, listed] = [mesh.liveKeys('last/'), []];
  await until(() => live.current.ready);
  for await (const { value, stale } of mesh.list('last/')) listed.push([value, stale]);
  assert.deepEqual([...live.current.entries.values()].map(({ value, state }) => [value, state]), [['a', 'saved'], ['c', 'pending']]);
  assert.deepEqual(listed, [['a', true], ['c', true]]);
  assert.deepEqual([(await mesh.get('last/a')).value, await mesh.get('last/b')], ['a', undefined]);
  for (const read of [() => mesh.get('other/a'), () => mesh.get('last/a', { level: 'quorum' }), () => open({ token: 'another' }).get('last/a')]) {
    await assert.rejects(read, { code: 'unreachable' });
  }
});

test('an old edit neither replaces nor deletes a newer one', LIMIT, async t => {
  const [network, other, keys] = [new Network(), node.client(t), ['late/put', 'late/deleted', 'late/alone']];
  const mesh = node.client(t, { storage: new MemoryStorage(), fetch: network.fetch });
  await other.batch(keys.map(key => ({ key, put: 'first' })));
  await mesh.getMany(keys);
  network.isCut = true;
  const changes = [mesh.put(keys[0], 'old'), mesh.delete(keys[1]), ...[...'0123456789'].map(text => mesh.put(keys[2], text))];
  const madeAt = Date.now();
  await until(() => Date.now() > madeAt + 2);
  await other.batch(keys.slice(0, 2).map(key => ({ key, put: 'new' })));
  network.isCut = false;
  await Promise.all(changes);
  assert.deepEqual(await Promise.all(keys.map(key => siblings(other, key))), [['new', 'old'], ['new'], ['9']]);
  assert.equal((await mesh.get(keys[0])).value, 'new');
  await mesh.put(keys[0], 'both');
  assert.deepEqual(await siblings(other, keys[0]), ['both']);
  await mesh.delete(keys[1]);
  assert.equal(await other.get(keys[1]), undefined);
});

test('the last data give way to a change, which an earlier release accepts too', LIMIT, async t => {
  const storage = new MemoryStorage();
  const mesh = node.client(t, { storage, fetch: (url, request) => fetch(url.replace('seen=', 'unknown='), request) });
  await mesh.put('room/a', 'x'.repeat(1000));
  await mesh.get('room/a');
  storage.quota = await until(() => storage.used);
  const change = mesh.put('room/a', 'y');
  assert.ok(change.stored);
  await change;
  assert.deepEqual(await siblings(mesh, 'room/a'), ['y']);
});
