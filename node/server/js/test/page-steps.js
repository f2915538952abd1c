// For browsers without a driver: the page runs its own steps, and reports through a key.

import assert from 'node:assert/strict';
import { once } from 'node:events';
import { existsSync } from 'node:fs';
import { delimiter, join } from 'node:path';
import { setTimeout as pause } from 'node:timers/promises';
import { fileURLToPath } from 'node:url';
import { serve } from './chromium.js';
import { TestNode } from './node.js';

export const programNamed = name => process.env.PATH.split(delimiter).map(folder => join(folder, name)).find(existsSync);

/** Returns the result of a function in a page. `launch` starts a browser at an address. */
export async function runInPage(t, steps, launch) {
  const node = await TestNode.start('--origin', '*');
  t.after(() => node.stop());
  const site = await serve(t, fileURLToPath(new URL('..', import.meta.url)), {
    '/': `<!doctype html><meta charset="utf-8"><script type="module">import { Meshwork } from '/meshwork.js';
      const options = ${JSON.stringify({ url: node.url, token: node.token })};
      new Meshwork(options).putJson('test/result', await (${steps})(Meshwork, options).catch(error => error + error.stack));</script>`,
  });
  const browser = launch(site.url);
  t.after(() => browser.kill('SIGKILL') && once(browser, 'exit'));
  let result;
  for (const client = node.client(t); !(result = await client.getJson('test/result')); await pause(200)) assert.equal(browser.exitCode ?? browser.signalCode, null);
  return result;
}

/** Writes offline, reloads, syncs, and returns the views of this replica and of another one. */
async function basics(Meshwork, { url, token }) {
  let isOnline = false;
  const open = user => Meshwork.open({ url, user, token: () => isOnline ? token : undefined, keep: ['app/'] });
  const view = async mesh => {
    await mesh.text('app/note').ready;
    return [await mesh.collection('app/items/').list(), mesh.counter('app/sum').current, mesh.text('app/note').current, (await (await mesh.file('app/photo')).text()).trim()];
  };
  const ann = await open('ann');
  if (!sessionStorage.hasWritten) {
    const twin = await open('ann');
    await Promise.all([
      ...[ann, twin].flatMap((mesh, at) => [mesh.counter('app/sum').add(1), mesh.collection('app/items/').update('a', { [at]: true })]),
      ann.text('app/note').set('🍵 tea'),
      twin.putFile('app/photo', new Blob(['roof'.padEnd(200_000)])),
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

export async function checkBasics(t, launch) {
  const view = [[{ id: 'a', 0: true, 1: true }], 2, '🍵 tea', 'roof'];
  assert.deepEqual(await runInPage(t, basics, launch), [view, 'unsent_changes', view]);
}
