// The basics of a replica in Firefox. The page runs its own steps, and reports through a key.

import assert from 'node:assert/strict';
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { existsSync, writeFileSync } from 'node:fs';
import { delimiter, join } from 'node:path';
import { test } from 'node:test';
import { setTimeout as pause } from 'node:timers/promises';
import { fileURLToPath } from 'node:url';
import { scratch, serve } from './chromium.js';
import { TestNode } from './node.js';

const FIREFOX = process.env.PATH.split(delimiter).map(folder => join(folder, 'firefox-esr')).find(existsSync);

/** Writes offline, reloads, syncs, and returns the views of this replica and of another one. */
async function steps(Meshwork, { url, token }) {
  let isOnline = false;
  const open = user => Meshwork.open({ url, user, token: () => isOnline ? token : undefined, keep: ['fox/'] });
  const view = async mesh => {
    await mesh.text('fox/note').ready;
    return [await mesh.collection('fox/items/').list(), mesh.counter('fox/sum').current, mesh.text('fox/note').current, (await (await mesh.file('fox/photo')).text()).trim()];
  };
  const ann = await open('ann');
  if (!sessionStorage.hasWritten) {
    const twin = await open('ann');
    await Promise.all([
      ...[ann, twin].flatMap((mesh, at) => [mesh.counter('fox/sum').add(1), mesh.collection('fox/items/').update('a', { [at]: true })]),
      ann.text('fox/note').set('🍵 tea'),
      twin.putFile('fox/photo', new Blob(['roof'.padEnd(200_000)])),
    ]);
    sessionStorage.hasWritten = true;
    return new Promise(() => location.reload());
  }
  const results = [await view(ann), await ann.signOut().catch(({ code }) => code)];
  isOnline = true;
  await ann.synced();
  await ann.signOut();
  const bob = await open('bob');
  await bob.synced();
  return [...results, await view(bob)];
}

test('records, texts and files outlast a reload in Firefox, and sync', { timeout: 300_000, skip: !FIREFOX && 'this test needs `firefox-esr`' }, async t => {
  const [node, profile] = [await TestNode.start('--origin', '*'), scratch()];
  t.after(() => node.stop());
  const site = await serve(t, fileURLToPath(new URL('..', import.meta.url)), {
    '/': `<!doctype html><meta charset="utf-8"><script type="module">import { Meshwork } from '/meshwork.js';
      const options = ${JSON.stringify({ url: node.url, token: node.token })};
      new Meshwork(options).putJson('test/result', await (${steps})(Meshwork, options).catch(error => error + error.stack));</script>`,
  });
  // Without DNS, the browser reaches only the addresses of this test.
  const settings = { 'network.dns.disabled': true, 'network.proxy.type': 0, 'network.trr.mode': 5, 'network.connectivity-service.enabled': false };
  writeFileSync(join(profile, 'user.js'), Object.entries(settings).map(([name, value]) => `user_pref("${name}", ${value});\n`).join(''));
  const firefox = spawn(FIREFOX, ['--headless', '--no-remote', '--profile', profile, site.url], { env: { ...process.env, HOME: profile }, stdio: 'ignore' });
  t.after(() => firefox.kill('SIGKILL') && once(firefox, 'exit'));
  let result;
  for (const client = node.client(t); !(result = await client.getJson('test/result')); await pause(200)) assert.equal(firefox.exitCode ?? firefox.signalCode, null);
  const view = [[{ id: 'a', 0: true, 1: true }], 2, '🍵 tea', 'roof'];
  assert.deepEqual(result, [view, 'unsent_changes', view]);
});
