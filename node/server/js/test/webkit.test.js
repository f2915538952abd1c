// A replica in WebKitGTK, which has the engine of Safari. Debian's `webkit2gtk-driver` installs it.
// The tests start the browser themselves, because its driver opens only private windows.

import assert from 'node:assert/strict';
import { spawn, spawnSync } from 'node:child_process';
import { once } from 'node:events';
import { test } from 'node:test';
import { scratch } from './chromium.js';
import { checkBasics, programNamed, runInPage } from './page-steps.js';

const MISSING = ['WebKitWebDriver', 'Xvfb'].find(name => !programNamed(name));
const IN_WEBKIT = { timeout: 300_000, skip: MISSING && `this test needs \`${MISSING}\`` };
const CAN_MOUNT = spawnSync('unshare', ['--mount', 'mount', '-t', 'tmpfs', 'none', scratch()]).status === 0;

/** Starts a screen, and returns the function that starts a browser on it. */
async function webkit(t, { flags = [], diskBytes }) {
  const [browser] = spawnSync('sh', ['-c', 'ls /usr/lib/*/webkit*gtk-*/MiniBrowser /usr/lib*/webkit*gtk-*/MiniBrowser'], { encoding: 'utf8' }).stdout.split('\n');
  assert.ok(browser, 'WebKitGTK is installed without its MiniBrowser');
  const [home, screen] = [scratch(), spawn('Xvfb', ['-displayfd', '1', '-nolisten', 'tcp'], { stdio: ['ignore', 'pipe', 'ignore'] })];
  t.after(() => screen.kill() && once(screen, 'exit'));
  const DISPLAY = `:${parseInt(await once(screen.stdout, 'data'))}`;
  const env = { PATH: process.env.PATH, HOME: home, TMPDIR: home, DISPLAY, DBUS_SESSION_BUS_ADDRESS: 'disabled:', WEBKIT_DISABLE_COMPOSITING_MODE: '1' };
  const onDisk = diskBytes ? ['unshare', '--mount', 'sh', '-c', `mount -t tmpfs -o size=${diskBytes} none "$HOME" && exec "$@"`, 'sh'] : [];
  const [program, ...words] = [...onDisk, browser, ...flags];
  return url => spawn(program, [...words, url], { env, stdio: 'ignore' });
}

/** Opens photos before their uploads and after them, and reads them at the end. */
async function uploads(Meshwork, { url, token }) {
  const [mesh, files] = [await Meshwork.open({ url, token, keep: ['app/'] }), []];
  for (let round = 0; round < 8; round += 1) {
    const change = mesh.putFile(`app/${round}`, new Blob(['roof'.padEnd(200_000 + round % 4)]));
    files.push(await mesh.file(change.key));
    await change.saved;
    files.push(await mesh.file(change.key));
  }
  return Promise.all(files.map(file => file.text().then(text => text.trim(), String)));
}

for (const [window, flags] of [['an ordinary', []], ['a private', ['--private']]]) {
  test(`records, texts and files outlast a reload in ${window} window of WebKit, and sync`, IN_WEBKIT, async t => checkBasics(t, await webkit(t, { flags })));

  test(`a file stays readable after its upload in ${window} window of WebKit`, IN_WEBKIT, async t => {
    assert.deepEqual(await runInPage(t, uploads, await webkit(t, { flags })), Array(16).fill('roof'));
  });
}

/** Reads a photo whose stored Blob is unreadable: twice while it is unsent, and always in the cache. */
async function unreadable(Meshwork, { url, token }) {
  let [isOnline, failures] = [false, 2];
  const { get } = Object.getOwnPropertyDescriptor(IDBRequest.prototype, 'result');
  const broken = Object.assign(new Blob(['lost']), { arrayBuffer: () => Promise.reject(new DOMException('', 'NotFoundError')) });
  Object.defineProperty(IDBRequest.prototype, 'result', { get() { return get.call(this)?.blob && failures-- > 0 ? { blob: broken } : get.call(this); } });
  const mesh = await Meshwork.open({ url, user: 'ann', token: () => isOnline ? token : undefined, keep: ['app/'] });
  const read = async () => (await (await mesh.file('app/photo')).text()).trim();
  await mesh.putFile('app/photo', new Blob(['roof'.padEnd(200_000)]));
  const unsent = await read();
  isOnline = true;
  await mesh.synced();
  failures = Infinity;
  return [unsent, await read()];
}

test('an unreadable content is read again, or else downloaded', IN_WEBKIT, async t => {
  assert.deepEqual(await runInPage(t, unreadable, await webkit(t, {})), ['roof', 'roof']);
});

/** Fills the disk offline, and returns the refusals, the keys reported as stored, and those that a second tab delivers. */
async function fullDisk(Meshwork, { url, token }) {
  const open = token => Meshwork.open({ url, token, user: 'ann', keep: ['app/'] });
  const [mesh, stored, refusals] = [await open(() => undefined), [], []];
  for (const write of [key => mesh.putFile(key, new Blob([key.padEnd(3_000_000)])), key => mesh.put(key, key.padEnd(100_000))]) {
    try {
      while (stored.length < 200) stored.push((await write(`app/${100 + stored.length}`)).key);
    } catch (error) {
      refusals.push(error.code);
    }
  }
  await mesh.close();
  const again = await open(token);
  await again.synced();
  const delivered = [];
  for (const key of stored) if (await again.remote.get(key)) delivered.push(key);
  return { refusals, stored, delivered };
}

test('WebKit refuses files and records on a full disk, and loses no stored one', { ...IN_WEBKIT, skip: IN_WEBKIT.skip ?? (!CAN_MOUNT && 'this test needs mount namespaces') }, async t => {
  const result = await runInPage(t, fullDisk, await webkit(t, { diskBytes: 12_000_000 }));
  assert.ok(result.stored?.length, JSON.stringify(result));
  assert.deepEqual([result.refusals, result.delivered], [['storage_full', 'storage_full'], result.stored]);
});
