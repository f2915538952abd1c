// Replicas beyond a quota.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { Meshwork } from '../meshwork.js';
import { LIMIT, TestNode } from './node.js';

test('a replica keeps the changes beyond a quota, and sends them after a deletion', LIMIT, async t => {
  t.mock.method(console, 'warn', () => {});
  const node = await TestNode.start();
  t.after(() => node.stop());
  await node.run('quota', 'set', 'u/{sub}/', '--keys', '2');
  const mesh = await Meshwork.open({ url: node.url, token: node.token, keep: ['u/'] });
  t.after(() => mesh.close());
  const keys = async () => JSON.parse(await node.run('usage', '--json')).usage[0].keys;

  await mesh.put('u/ann/a', '1').saved;
  await mesh.transaction(scope => ['b', 'c'].map(name => scope.put(`u/ann/${name}`, '1')));
  await mesh.synced();
  assert.deepEqual(mesh.current.changes.map(({ error }) => error.code), ['earlier_refused', 'over_quota']);
  assert.equal(await keys(), 1);

  await mesh.delete('u/ann/a').saved;
  await mesh.current.changes[0].retry().saved;
  await mesh.transaction(scope => [scope.put('u/ann/moved', '1'), scope.delete('u/ann/b')]);
  await mesh.synced();
  assert.deepEqual([await keys(), mesh.current.changes], [2, []]);
  await assert.rejects(mesh.put('u/ann/d', '1').saved, { code: 'over_quota', message: /quota of keys/ });
});
