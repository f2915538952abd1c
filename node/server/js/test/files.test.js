// The files of a replica: in memory, in a folder, and in Chromium.

import assert from 'node:assert/strict';
import { randomBytes } from 'node:crypto';
import { readdirSync, rmSync } from 'node:fs';
import { join } from 'node:path';
import { after, before, test } from 'node:test';
import { fileURLToPath } from 'node:url';
import { Meshwork } from '../meshwork.js';
import { deferred } from '../src/store.js';
import { IN_BROWSER, Profile, scratch, serve } from './chromium.js';
import { LIMIT, TestNode, cable, until } from './node.js';

const backoff = { minMs: 10, maxMs: 100 };
const realFetch = fetch;
let node;
before(async () => { node = await TestNode.start('--origin', '*'); });
after(() => node.stop());

async function open(t, prefix, options, link) {
  link ??= await cable(t, node);
  const mesh = await Meshwork.open({ url: link.url, token: node.token, keep: [prefix], backoff, ...options });
  t.after(() => mesh.close());
  if (!link.isCut) await mesh.synced();
  const meet = () => {
    link.isCut = false;
    return mesh.synced();
  };
  return Object.assign(mesh, { link, meet });
}

/** A content that is too long to be part of its key. */
const photo = text => new Blob([text.padEnd(100_000)], { type: 'image/png' });
const textIn = async file => (await (await file)?.text())?.trim();
const onNode = (key, method, body) => realFetch(`${node.url}/v1/files/${key}`, { method, body, headers: { Authorization: `Bearer ${node.token}` } })
  .then(response => response.ok ? textIn(response) : response.status);
const contents = folder => readdirSync(folder, { recursive: true }).filter(name => name.endsWith('.blob'));

/** Lets a function handle the next upload, and returns the addresses of all uploads. */
function intercept(t, handle) {
  const urls = [];
  globalThis.fetch = (url, request) => request.method === 'PUT' && urls.push(url) === 1 ? handle(url, request) : realFetch(url, request);
  t.after(() => { globalThis.fetch = realFetch; });
  return urls;
}

test('files of any length are shown offline, and reach another replica', LIMIT, async t => {
  const [ann, bob] = [await open(t, 'sizes/'), await open(t, 'sizes/')];
  const all = [0, 1, 65_536, 65_537, 262_144, 700_001].map(size => [`sizes/ä ?${size}`, randomBytes(size)]);
  const check = async mesh => {
    for (const [key, bytes] of all) {
      const file = await mesh.file(key);
      assert.deepEqual([file.name, file.type, bytes.equals(Buffer.from(await file.arrayBuffer()))], [key.slice(6), 'image/png', true]);
    }
  };
  ann.link.cut();
  for (const [key, bytes] of all) ann.putFile(key, new Blob([bytes], { type: 'image/png' }));
  await check(ann);
  assert.deepEqual([ann.current.changes.length, ann.stateOf(all[0][0]), await ann.file('sizes/none')], [6, 'stored', undefined]);
  await assert.rejects(ann.signOut(), { code: 'unsent_changes' });
  for (const mesh of [ann, bob]) await mesh.meet();
  await check(bob);
  for (const mesh of [ann, bob]) await check(mesh, mesh.link.cut());
  assert.deepEqual(ann.current.changes, []);
});

test('listings show a file while it waits for its upload, unless it is deleted or refused', LIMIT, async t => {
  const folder = scratch();
  const first = await open(t, 'listed/', { folder });
  first.link.cut();
  await until(() => first.current.connection === 'offline');
  await first.put('listed/e', 'text');
  for (const name of 'bcde') await first.putFile(`listed/${name}`, photo(name));
  await first.close();
  const [mesh, shown] = [await open(t, 'listed/', { folder }, first.link), []];
  const view = entries => entries.map(({ key, unsent }) => key.slice(7) + (unsent ? '*' : '')).join('');
  mesh.live('listed/').subscribe(entries => shown.at(-1) === view(entries) || shown.push(view(entries)));
  await mesh.putFile('listed/a', photo('a'));
  const entry = { key: 'listed/a', unsent: { size: 100_000, type: 'image/png', modified: (await mesh.file('listed/a')).lastModified } };
  const read = async scope => [await scope.get('listed/a'), ...await scope.list('listed/a')];
  assert.deepEqual([...await read(mesh), ...await mesh.transaction(read)], Array(4).fill(entry));
  assert.deepEqual(await mesh.collection('listed/').list(), []);
  await mesh.delete('listed/b');
  await mesh.transaction(async scope => {
    for (const name of 'cd') scope.delete(`listed/${name}`);
    assert.equal(await scope.get('listed/c'), undefined);
  });
  await mesh.meet();
  assert.deepEqual(shown, ['b*c*d*e', 'a*b*c*d*e', 'a*c*d*e', 'a*e', 'ae']);
  intercept(t, async () => new Response('', { status: 413 }));
  await assert.rejects(mesh.putFile('listed/f', photo('f')).saved);
  assert.deepEqual(shown.slice(5), ['aef*', 'ae']);
});

test('mistakes are typed errors, and a file replaces no record', LIMIT, async t => {
  const mesh = await open(t, 'wrong/');
  assert.throws(() => mesh.putFile('wrong/a', 'text'), TypeError);
  assert.throws(() => mesh.putFile('other/a', photo('a')), { code: 'not_kept' });
  mesh.put('wrong/a', 'text');
  await assert.rejects(mesh.putFile('wrong/a', photo('a')).saved, { code: 'not_a_file' });
  await assert.rejects(mesh.file('wrong/a'), { code: 'not_a_file' });
  await mesh.current.changes[0].dismiss();
  assert.deepEqual(mesh.current.changes, []);
});

test('a file replaces only a version that its replica has seen, and a refused one outlasts a restart', LIMIT, async t => {
  const folder = scratch();
  let mesh = await open(t, 'newer/', { folder });
  for (const text of ['first', 'second']) await mesh.putFile('newer/a', new Blob([text])).saved;
  mesh.link.cut();
  await mesh.putFile('newer/a', photo('mine'));
  await onNode('newer/a', 'PUT', 'theirs');
  for (let restarts = 0; restarts < 2; restarts += 1) mesh = await mesh.close().then(() => open(t, 'newer/', { folder }));
  const [change] = mesh.current.changes;
  assert.deepEqual([change.error.code, await textIn(change.file()), await textIn(mesh.file('newer/a'))], ['conflict', 'mine', 'theirs']);
  await change.retry().saved;
  assert.deepEqual([await onNode('newer/a'), mesh.current.changes], ['mine', []]);
  await mesh.signOut();
  assert.deepEqual(contents(folder), []);
});

test('files and deletions of one key keep their order, and only the last content travels', LIMIT, async t => {
  for (const key of ['order/a', 'order/b']) await onNode(key, 'PUT', 'old');
  const [mesh, uploads] = [await open(t, 'order/'), intercept(t, realFetch)];
  mesh.link.cut();
  await until(() => mesh.current.connection === 'offline');
  const changes = [...'abc'].flatMap(name => [mesh.putFile(`order/${name}`, photo('draft')), mesh.delete(`order/${name}`)]);
  changes.push(mesh.putFile('order/a', photo('next')), mesh.putFile('order/a', photo('last')));
  assert.deepEqual([await textIn(mesh.file('order/a')), await mesh.file('order/b'), await mesh.file('order/c')], ['last', undefined, undefined]);
  await mesh.meet();
  await Promise.all(changes.map(({ saved }) => saved));
  assert.deepEqual([await onNode('order/a'), await onNode('order/b'), await onNode('order/c'), new Set(uploads).size], ['last', 404, 404, 1]);
});

for (const [method, expected] of [['GET', 'mine'], ['PUT', 'theirs'], ['DELETE', 404]]) {
  test(`an upload without an answer is not repeated after a ${method} of another user`, LIMIT, async t => {
    const [mesh, key] = [await open(t, `lost/${method}/`, { token: (await node.tokenFor(`lost/${method}/`)).token }), `lost/${method}/a`];
    intercept(t, async (url, request) => {
      await realFetch(url, request);
      await onNode(key, method, method === 'PUT' ? 'theirs' : undefined);
      throw new TypeError('fetch failed');
    });
    await mesh.putFile(key, photo('mine').slice(0, 60_000)).saved;
    assert.equal(await onNode(key), expected);
  });
}

for (const state of ['stored', 'saved']) {
  test(`the deletion of a ${state} file wins over the upload that another process has under way`, LIMIT, async t => {
    const [folder, held, key, link] = [scratch(), deferred(), `late/${state}`, await cable(t, node)];
    const [slow, uploads] = [await open(t, 'late/', { folder }), intercept(t, (url, request) => held.promise.then(() => realFetch(url, request)))];
    slow.putFile(key, photo('mistake'));
    await until(() => uploads.length);
    link.isCut = state === 'stored';
    const other = await open(t, 'late/', { folder }, link);
    await other.delete(key);
    await other.meet();
    await other.close();
    held.resolve();
    await slow.putFile(`${key}-next`, photo('next')).saved;
    await until(async () => await onNode(key) === 404);
  });
}

test('an interrupted upload continues behind the bytes that the node has', LIMIT, async t => {
  const [folder, text, broken] = [scratch(), randomBytes(1_500_000).toString('hex'), deferred()];
  const mesh = await open(t, 'resumed/', { folder });
  const uploads = intercept(t, (url, request) => {
    const body = new ReadableStream({ start: stream => stream.enqueue(Buffer.from(text.slice(0, 2_000_000))) });
    broken.resolve(url.replace(/.*\/files/, 'uploads'));
    return realFetch(url, { ...request, body, duplex: 'half' });
  });
  mesh.putFile('resumed/a', new Blob([text]));
  await until(() => mesh.link.bytes > 2_000_000);
  await mesh.close();
  const [client, path] = [node.client(t), await broken.promise];
  await until(() => client.call('GET', path).then(({ bytes }) => bytes, () => 0));
  await open(t, 'resumed/', { folder });
  assert.match(uploads.at(-1), /from=[1-9]/);
  assert.ok(await onNode('resumed/a') === text);
});

test('the cache keeps its budget and leaves with its grant, while an unsent file stays', LIMIT, async t => {
  for (const name of 'abc') await onNode(`cache/p/${name}`, 'PUT', photo(name));
  let { token } = await node.tokenFor('cache/p/');
  const folder = scratch();
  const mesh = await open(t, 'cache/', { folder, user: 'ann', token: () => token, fileCacheBytes: 250_000 });
  for (const name of 'abac') await mesh.file(`cache/p/${name}`).then(() => new Promise(resolve => setTimeout(resolve, 20)));
  mesh.link.cut();
  await until(() => mesh.current.connection === 'offline');
  const unsent = mesh.putFile('cache/p/d', new Blob(['d'.padEnd(300_000)]));
  assert.deepEqual(await Promise.all([...'abcd'].map(name => textIn(mesh.file(`cache/p/${name}`)).catch(({ code }) => code))), ['a', 'unreachable', 'c', 'd']);
  ({ token } = await node.tokenFor('cache/q/'));
  mesh.reconnect();
  await mesh.meet();
  await until(() => contents(folder).length === 1);
  assert.deepEqual([await mesh.file('cache/p/a'), unsent.error.code, await textIn(unsent.file())], [undefined, 'not_granted', 'd']);
});

test('a content that has vanished from the storage is a refused change', LIMIT, async t => {
  const folder = scratch();
  const mesh = await open(t, 'vanished/', { folder });
  mesh.link.cut();
  await until(() => mesh.current.connection === 'offline');
  await mesh.putFile('vanished/a', photo('a'));
  rmSync(join(folder, contents(folder)[0]));
  await mesh.meet();
  assert.equal(mesh.current.changes[0].error.code, 'evicted');
});

test('tabs send the file of a killed tab, and a full quota evicts only the cache', IN_BROWSER, async t => {
  const [site, link, profile] = [await serve(t, fileURLToPath(new URL('..', import.meta.url))), await cable(t, node), new Profile(t)];
  const { devtools } = await profile.tab(`${site.url}/blank`);
  await devtools.send('Storage.overrideQuotaForOrigin', { origin: site.url, quotaSize: 3_000_000 });
  const tab = async () => {
    const page = await profile.tab(`${site.url}/blank`);
    await page.evaluate(async options => {
      window.mesh = await (await import('/meshwork.js')).Meshwork.open(options);
      window.put = (name, size) => mesh.putFile(`tabs/${name}`, new Blob([name.padEnd(size)])).then(() => 'stored', ({ code }) => code);
      window.size = name => mesh.file(`tabs/${name}`).then(({ size }) => size, ({ code }) => code);
    }, { url: link.url, token: node.token, keep: ['tabs/'], backoff });
    return page;
  };
  await onNode('tabs/cached', 'PUT', photo('cached'));
  const [killed, other] = [await tab(), await tab()];
  await killed.evaluate('mesh.synced().then(() => size("cached"))');
  link.cut();
  assert.deepEqual(await killed.evaluate('Promise.all([size("cached"), put("a", 200_000)])'), [100_000, 'stored']);
  await Promise.all([killed.waitForEvent('crash'), void killed.devtools.send('Page.crash').catch(() => {})]);
  const last = await tab();
  assert.deepEqual(await last.evaluate('Promise.all([put("b", 4_000_000), size("cached"), size("a")])'), ['storage_full', 'unreachable', 200_000]);
  assert.equal(await other.evaluate('mesh.signOut().catch(error => error.code)'), 'unsent_changes');
  await devtools.send('Storage.overrideQuotaForOrigin', { origin: site.url });
  await last.evaluate('mesh.current.changes.at(-1).retry().then(() => {})');
  link.isCut = false;
  for (const page of [other, last]) assert.equal(await page.evaluate('mesh.synced().then(() => mesh.current.changes.length)'), 0);
  assert.deepEqual([await onNode('tabs/a'), await onNode('tabs/b')], ['a', 'b']);
  await last.evaluate('mesh.signOut()');
  await until(() => last.evaluate(async () => {
    const { name } = (await indexedDB.databases()).find(database => database.name.includes('files'));
    return !(await new (await import('/src/blobs.js')).DatabaseBlobs(indexedDB, name, await import('/src/log.js')).list()).length;
  }));
});

test('an upload on a stuck connection is repeated, while other connections answer', { timeout: 90_000 }, async t => {
  const mesh = await open(t, 'stuck/');
  let attempts = 0;
  t.mock.method(globalThis, 'fetch', (url, request) => {
    if (request.method !== 'PUT' || (attempts += 1) > 1) return realFetch(url, request);
    return new Promise((_, reject) => request.signal.addEventListener('abort', reject));
  });

  await mesh.putFile('stuck/photo', new Blob([randomBytes(300_000)])).saved;
  assert.equal(attempts, 2);
});
