// Writes a replica with unsent changes, or opens it and delivers them:
//
//   node replicas.mjs fill|deliver browser|replica CLIENT URL
//
// CLIENT is the folder of the JavaScript client. The working folder has `app-token` and the store:
// `browser.json` for Chromium, or `replica` for Node.js.

import assert from 'node:assert/strict';
import { readFileSync, writeFileSync } from 'node:fs';
import { test } from 'node:test';
import { pathToFileURL } from 'node:url';
import { Profile, serve } from '../../server/js/test/chromium.js';
import { cable } from '../../server/js/test/node.js';
import * as steps from './replica-steps.mjs';

const [task, store, client, url] = process.argv.slice(2);
const isBrowser = store === 'browser';

const EXPECTED = {
  tasks: [{ id: 'roof', title: 'roof', done: true }],
  visits: 13,
  note: 'Hello, world',
  report: 'final',
  hasDraft: false,
  hasPhoto: true,
};

/** Returns a function that runs a step in a page. */
async function inChromium(t) {
  const code = readFileSync(new URL('replica-steps.mjs', import.meta.url));
  const site = await serve(t, client, { '/steps.js': code });
  const page = await new Profile(t).tab(`${site.url}/blank`);

  const run = async ([step, argument]) => (await import('/steps.js'))[step](argument);
  return (...call) => page.evaluate(run, call);
}

async function assertUnsent(run) {
  assert.deepEqual(await run('read'), EXPECTED);
  assert.deepEqual(await run('changes'), Array(6).fill('stored'));
}

async function fill(run, link, options) {
  await run('open', options);
  await run('synced');
  await run('writeOnline');
  await run('synced');

  link.cut();
  await run('writeOffline');
  await assertUnsent(run);

  await run('close');
  if (isBrowser) writeFileSync('browser.json', await run('exportDatabases'));
}

async function deliver(run, link, options) {
  link.cut();
  if (isBrowser) await run('importDatabases', readFileSync('browser.json', 'utf8'));
  await run('open', options);
  await assertUnsent(run);

  link.isCut = false;
  await run('synced');
  assert.deepEqual(await run('changes'), []);
  assert.deepEqual(await run('read'), EXPECTED);
}

test(`${task} ${store}`, { timeout: 240_000 }, async t => {
  const run = isBrowser ? await inChromium(t) : (step, argument) => steps[step](argument);
  // An open replica would keep the process alive.
  if (!isBrowser) t.after(steps.close);

  const link = await cable(t, { url });
  await { fill, deliver }[task](run, link, {
    client: isBrowser ? '/meshwork.js' : pathToFileURL(`${client}/meshwork.js`).href,
    folder: isBrowser ? undefined : store,
    url: link.url,
    token: readFileSync('app-token', 'utf8').trim(),
    user: 'ann',
    keep: [`${store}/`],
    backoff: { minMs: 20, maxMs: 200 },
  });
});
