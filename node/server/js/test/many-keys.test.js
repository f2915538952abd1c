// A replica with more keys than it can sync.

import assert from 'node:assert/strict';
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { test } from 'node:test';
import { Meshwork } from '../meshwork.js';
import { TestNode } from './node.js';

test('a replica names its limit of keys, delivers, and recovers', { timeout: 900_000 }, async t => {
  const node = await TestNode.start();
  t.after(() => node.stop());
  const file = join(node.folder, 'keys.jsonl');
  writeFileSync(file, Array.from({ length: 200_001 }, (_, id) => `{"id":${id}}`).join('\n'));
  await node.run('put', 'many/', '--from', file, '--key', 'id');

  const warn = t.mock.method(console, 'warn', () => {});
  const mesh = await Meshwork.open({ url: node.url, token: node.token, keep: ['many/', 'notes/'] });
  t.after(() => mesh.close());
  const change = mesh.put('notes/a', 'sent');
  await assert.rejects(mesh.synced(), { code: 'too_many_keys' });
  assert.deepEqual([change.state, mesh.current.error.code], ['saved', 'too_many_keys']);
  assert.match(warn.mock.calls[0].arguments[0], /more than 200000 keys/);

  await mesh.forget('many/');
  await mesh.synced();
  assert.deepEqual([mesh.current.upToDate, mesh.current.error], [true, undefined]);
});
