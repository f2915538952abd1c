// Locks, also through restarts of their node.

import assert from 'node:assert/strict';
import { once } from 'node:events';
import { after, before, test } from 'node:test';
import { Meshwork } from '../meshwork.js';
import { LIMIT, TestNode, until } from './node.js';

let node;
before(async () => { node = await TestNode.start(); });
after(() => node.stop());

function connect(t) {
  const mesh = new Meshwork({ url: node.url, token: node.token });
  t.after(() => mesh.close());
  return mesh;
}

const shown = (mesh, name) => mesh.call('GET', `strong/locks/${name}`).catch(() => ({}));

test('a lock has one holder, and is released after a result or an error', LIMIT, async t => {
  const mesh = connect(t);
  const first = await mesh.withLock('jobs/a', async ({ token }) => {
    await assert.rejects(mesh.withLock('jobs/a', assert.fail, { waitMs: 0 }), { code: 'held' });
    await assert.rejects(mesh.withLock('jobs/a', assert.fail, { waitMs: 50 }), { code: 'held' });
    await assert.rejects(mesh.withLock('jobs/a', assert.fail, { signal: AbortSignal.timeout(50) }), { name: 'TimeoutError' });
    return token;
  });
  await assert.rejects(mesh.withLock('jobs/a', () => { throw new RangeError(); }), RangeError);
  assert.ok(await mesh.withLock('jobs/a', ({ token }) => token > first));
});

test('a holder and a waiting client outlast a restart of the node', LIMIT, async t => {
  const mesh = connect(t);
  let next;
  await mesh.withLock('jobs/b', async ({ token, signal }) => {
    next = mesh.withLock('jobs/b', later => later.token > token);
    await until(async () => (await shown(mesh, 'jobs/b')).waiters === 1);
    await node.stop('SIGTERM');
    await node.up();

    // Only a resumed lock outlasts its TTL.
    const lapsed = Date.now() + 9_000;
    await until(async () => Date.now() > lapsed && (await shown(mesh, 'jobs/b')).holders?.[0].token === token);
    assert.equal(signal.aborted, false);
  }, { ttlMs: 8_000 });
  assert.equal(await next, true);
});

test('a function that ends during a restart leaves no lock behind', LIMIT, async t => {
  const mesh = connect(t);
  await mesh.withLock('jobs/d', () => node.stop('SIGTERM'), { ttlMs: 3_600_000 });
  await node.up();
  await until(async () => (await shown(mesh, 'jobs/d')).holders?.length === 0);
});

test('a made-up ticket resumes no lock', LIMIT, async t => {
  const mesh = connect(t);
  await mesh.withLock('jobs/c', async ({ token }) => {
    await assert.rejects(mesh.call('POST', `strong/locks/jobs/c?resume=${token}.15000.7`), { code: 'lock_lost' });
    await assert.rejects(mesh.call('POST', 'strong/locks/jobs/c?resume=7'), { code: 'bad_query' });
  });
});

for (const how of ['SIGTERM', 'SIGKILL']) {
  test(`the function learns that its node is gone after ${how}`, LIMIT, async t => {
    const held = connect(t).withLock(`jobs/${how}`, ({ signal }) => Promise.all([once(signal, 'abort'), node.stop(how)]), { ttlMs: 3_000 });
    await assert.rejects(held, { code: 'lock_lost' });
    await node.up();
  });
}
