// Replicas in Chromium: tabs, failing storage, and random histories.
//
// MESHWORK_BROWSER_SEEDS  the seeds of the random test, with commas between them

import assert from 'node:assert/strict';
import { execFileSync, spawn, spawnSync } from 'node:child_process';
import { once } from 'node:events';
import { cpSync, readFileSync, readdirSync, writeFileSync } from 'node:fs';
import { after, before, test } from 'node:test';
import { fileURLToPath } from 'node:url';
import { IN_BROWSER, Profile, scratch, serve } from './chromium.js';
import { TestNode, cable, until } from './node.js';

const path = relative => fileURLToPath(new URL(relative, import.meta.url));
const cleanups = [];
let nodes, shared;
before(async () => {
  if (IN_BROWSER.skip) return;
  nodes = [await TestNode.start('--origin', '*')];
  nodes.push(await nodes[0].join('two'));
  shared = new Profile({ after: cleanup => cleanups.push(cleanup) });
});
after(() => Promise.all([...cleanups.map(cleanup => cleanup()), ...nodes?.map(node => node.stop()) ?? []]));

/** Returns a cut cable, and a function that opens a tab with `mesh`, its `items` and their `ids`. */
async function app(t, prefix, texts) {
  const [site, link] = [await serve(t, path('..'), texts), await cable(t, nodes[0])];
  link.cut();
  const open = async ({ profile = shared, prepare = () => {}, ...more } = {}) => {
    const page = await profile.tab(`${site.url}/blank`);
    t.after(() => page.close());
    await page.evaluate(prepare);
    await page.evaluate(async options => {
      // Not all browsers have these.
      delete window.SharedWorker;
      delete Navigator.prototype.locks;
      delete StorageManager.prototype.getDirectory;
      const { Meshwork } = await import(options.client ?? '/meshwork.js');
      window.mesh = await Meshwork.open({ ...options, token: options.token ?? (() => undefined) });
      window.items = mesh.collection(options.keep[0]);
      items.live().subscribe(all => { window.ids = all.map(({ id }) => id).join(); });
      window.write = (id, fields = {}) => items.update(id, fields).then(() => 'stored', ({ code }) => code);
      window.add = amount => mesh.apply(`${options.keep[0]}sum`, { op: 'add', amount });
    }, { url: link.url, token: nodes[0].token, keep: [prefix], backoff: { minMs: 20, maxMs: 200 }, ...more });
    return page;
  };
  return { site, link, open };
}

const holds = (page, condition) => page.waitForFunction(condition, null, { polling: 20 });
const is = async (page, code, expected) => assert.deepEqual(await page.evaluate(code), expected);
const entrySizes = page => page.evaluate(async () => {
  const result = request => new Promise(resolve => { request.onsuccess = () => resolve(request.result); });
  const database = await result(indexedDB.open((await indexedDB.databases())[0].name));
  return (await result(database.transaction('log').objectStore('log').getAll())).map(({ records }) => new Blob(records).size);
});
const read = async (t, key) => (await nodes[0].client(t).get(key, { level: 'all' }))?.value;

test('tabs share a store, and a frozen or killed tab blocks and loses nothing', IN_BROWSER, async t => {
  const { link, open } = await app(t, 'tabs/');
  const [frozen, killed, last] = [await open(), await open(), await open()];
  await is(last, '[crossOriginIsolated, typeof SharedArrayBuffer]', [false, 'undefined']);
  await Promise.all([frozen, killed, last].map(page => page.evaluate(async () => { for (let n = 0; n < 20; n += 1) await add(1); })));
  await killed.evaluate('write("killed")');
  await Promise.all([killed.waitForEvent('crash'), void killed.devtools.send('Page.crash').catch(() => {})]);
  // This tab stops with an open transaction, and sleeps through a snapshot.
  await frozen.devtools.send('Debugger.enable');
  const paused = new Promise(resolve => frozen.devtools.once('Debugger.paused', resolve));
  const late = frozen.evaluate(async () => {
    const { commit } = IDBTransaction.prototype;
    IDBTransaction.prototype.commit = function () {
      commit.call(this);
      if (this.mode === 'readwrite') { IDBTransaction.prototype.commit = commit; debugger; }
    };
    await add(100);
    await add(1000);
  });
  await paused;
  await last.evaluate(async () => { for (let n = 0; n < 3; n += 1) await write('long', { text: 'x'.repeat(100_000) }); });
  await until(async () => (await entrySizes(last)).length === 1);
  link.isCut = false;
  await last.evaluate('mesh.synced()');
  await frozen.devtools.send('Debugger.resume');
  await late;
  await frozen.evaluate('mesh.synced()');
  await is(frozen, '[ids, mesh.current.changes.length]', ['killed,long', 0]);
  assert.equal(await read(t, 'tabs/sum'), 1160);
});

test('the transactions of tabs lose no update, also if a tab freezes or dies within one', IN_BROWSER, async t => {
  const { open } = await app(t, 'till/');
  const tabs = [await open(), await open(), await open(), await open()];
  for (const page of tabs) await page.evaluate(() => {
    window.sell = pause => mesh.transaction(async scope => {
      const sold = Number((await scope.get('till/sold'))?.value ?? 0);
      await pause?.(sold);
      scope.put('till/sold', String(sold + 1));
      return sold;
    });
  });
  const [frozen, killed, ...others] = tabs;
  await killed.evaluate('void sell(() => new Promise(() => {}))');
  await Promise.all([killed.waitForEvent('crash'), void killed.devtools.send('Page.crash').catch(() => {})]);
  await frozen.devtools.send('Debugger.enable');
  const paused = new Promise(resolve => frozen.devtools.once('Debugger.paused', resolve));
  const late = frozen.evaluate('sell(sold => { if (!sold) debugger; })');
  await paused;
  const counts = await Promise.all(others.map(page => page.evaluate('Promise.all(Array.from({ length: 20 }, () => sell()))')));
  await frozen.devtools.send('Debugger.resume');
  assert.deepEqual([new Set(counts.flat()).size, await late], [40, 40]);
});

test('long entries, which Chromium keeps as files, reach other tabs and leave with their prefix', IN_BROWSER, async t => {
  const { link, open } = await app(t, 'long/');
  const [writer, other] = [await open(), await open()];
  await writer.evaluate(() => Promise.all([...'abc'].map(id => write(id, { noise: crypto.getRandomValues(new Uint8Array(50_000)) }))));
  for (const page of [other, await open()]) await holds(page, 'ids === "a,b,c"');
  await until(async () => (await entrySizes(writer)).length === 1);
  link.isCut = false;
  await writer.evaluate('mesh.synced().then(() => mesh.forget("long/"))');
  await until(async () => (await entrySizes(writer)).every(bytes => bytes < 1000));
});

test('a write is flushed, and outlasts a lost connection to IndexedDB', IN_BROWSER, async t => {
  const { open } = await app(t, 'lost/');
  await is(await open(), async () => {
    const [{ add: original }, modes] = [IDBObjectStore.prototype, []];
    IDBObjectStore.prototype.add = function (entry) {
      original.call(this, entry);
      if (modes.push(this.transaction.durability) === 1) this.transaction.abort();
      this.transaction.db.close();
    };
    await Promise.all([add(1), add(2)]);
    return modes;
  }, ['strict', 'strict', 'strict']);
  await is(await open(), 'mesh.get("lost/sum").then(it => it.value)', 3);
});

test('a full storage is a typed error, and the queue still reaches the mesh', IN_BROWSER, async t => {
  const { site, link, open } = await app(t, 'full/');
  const { devtools } = await shared.tab(`${site.url}/blank`);
  await devtools.send('Storage.overrideQuotaForOrigin', { origin: site.url, quotaSize: 300_000 });
  const page = await open();
  await is(page, async () => {
    await add(1);
    for (let n = 0; n < 100 && !mesh.current.storageError; n += 1) await write('long', { text: crypto.getRandomValues(new Uint8Array(30_000)) });
    return mesh.current.changes.at(-1).error.code;
  }, 'storage_full');
  link.isCut = false;
  await page.evaluate('mesh.synced()');
  assert.equal(await read(t, 'full/sum'), 1);
  await devtools.send('Storage.overrideQuotaForOrigin', { origin: site.url });
  await is(page, 'mesh.current.changes[0].retry().saved.then(() => [mesh.current.changes, mesh.current.storageError])', [[], undefined]);
});

test('an application can postpone the question for persistent storage', IN_BROWSER, async t => {
  const page = await (await app(t, 'asked/')).open({ prepare: () => { navigator.storage.persist = async () => true; } });
  assert.deepEqual(await page.evaluate(async () => {
    const later = await mesh.remote.constructor.open({ user: 'later', token: () => undefined, keep: ['asked/'], persist: false });
    await later.put('asked/a', 'tea');
    return [later.current.storage, await later.persist(), later.current.storage];
  }), ['evictable', true, 'persistent']);
});

test('an eviction is visible, and an open tab restores its unsent changes', IN_BROWSER, async t => {
  const { site, open } = await app(t, 'evicted/');
  const evict = page => page.devtools.send('Storage.clearDataForOrigin', { origin: site.url, storageTypes: 'indexeddb' });
  const first = await open({ prepare: () => { navigator.storage.persist = async () => true; } });
  await first.evaluate('write("a")');
  await evict(first);
  await is(first, 'write("b").then(() => mesh.close()).then(() => [mesh.current.evicted, mesh.current.storage])', [true, 'persistent']);
  await is(await open(), 'mesh.close().then(() => [ids, mesh.current.changes.length])', ['a,b', 2]);
  await evict(first);
  await is(await open(), '[ids, mesh.current.evicted, mesh.current.hasSynced]', ['', true, false]);
});

test('tabs keep every stored change through evictions in the middle of their work', IN_BROWSER, async t => {
  const { site, link, open } = await app(t, 'cleared/');
  const pages = [await open(), await open()];
  for (let round = 0; round < 8; round += 1) {
    link.isCut = round < 4;
    await pages[round % 2].evaluate('add(1).then(() => {})');
    await pages[0].devtools.send('Storage.clearDataForOrigin', { origin: site.url, storageTypes: 'all' });
    for (const page of pages) await until(async () => await page.evaluate('mesh.get("cleared/sum").then(it => it?.value)') === round + 1);
  }
  await pages[0].evaluate('add(1).then(() => {})');
  for (const page of pages) await page.close();
  await (await open()).evaluate('mesh.synced()');
  assert.equal(await read(t, 'cleared/sum'), 9);
});

test('a write while the tab closes reaches the other tabs', IN_BROWSER, async t => {
  const { open } = await app(t, 'closing/');
  const [other, closing] = [await open(), await open()];
  await closing.evaluate(() => { document.onvisibilitychange = () => write('draft'); });
  await closing.goto('about:blank');
  await holds(other, 'ids === "draft"');
});

test('without IndexedDB a replica says that it is in memory', IN_BROWSER, async t => {
  const { open } = await app(t, 'private/');
  const page = await open({ prepare: () => { indexedDB.open = () => { throw new DOMException('', 'SecurityError'); }; } });
  await is(page, 'write("a").then(() => [ids, mesh.current.storage])', ['a', 'memory']);
});

test('users stay apart, and a sign-out warns and then reaches all tabs', IN_BROWSER, async t => {
  const { open } = await app(t, 'users/');
  const [bob, ann] = [await open({ token: 'another' }), await open()];
  await Promise.all([bob.evaluate('write("bob")'), ann.evaluate('write("ann")')]);
  const withoutToken = await open({ token: undefined });
  await is(withoutToken, 'ids', 'ann');
  await is(ann, 'mesh.signOut().catch(error => error.code)', 'unsent_changes');
  await ann.evaluate('mesh.signOut({ discard: true })');
  await holds(withoutToken, 'mesh.current.connection === "closed" && ids === ""');
  await assert.rejects(open({ token: undefined }), /No user is signed in/);
  await is(await open(), '[ids, mesh.current.evicted]', ['', false]);
  await is(await open({ token: 'another' }), 'ids', 'bob');
});

test('two tabs retry a refused change once', IN_BROWSER, async t => {
  const { link, open } = await app(t, 'retry/');
  const reader = await open({ user: 'ann', token: await nodes[0].run('token', 'create', 'reader', '--read', 'retry/') });
  await reader.evaluate('add(1).then(() => {})');
  link.isCut = false;
  await is(reader, 'mesh.synced().then(() => mesh.get("retry/sum")).finally(() => mesh.close())', undefined);
  const pages = [await open({ user: 'ann' }), await open({ user: 'ann' })];
  for (const page of pages) await page.evaluate('mesh.synced().then(() => { window.refused = mesh.current.changes[0]; })');
  const results = await Promise.all(pages.map(page => page.evaluate('refused.retry().saved.then(() => "saved", error => error.code)')));
  assert.deepEqual([results.sort(), await read(t, 'retry/sum')], [['saved', 'withdrawn'], 1]);
});

test('an old tab makes way for a later release', IN_BROWSER, async t => {
  const { open } = await app(t, 'old/');
  await is(await open(), async () => {
    const [{ name }] = await indexedDB.databases();
    await new Promise(resolve => { indexedDB.open(name, 2).onsuccess = resolve; });
    return mesh.current.error.code;
  }, 'outdated');
  await assert.rejects(open(), /reload the page/);
});

test('a copied profile neither loses nor doubles a change', IN_BROWSER, async t => {
  const { link, open } = await app(t, 'clones/');
  const profiles = [new Profile(t), new Profile(t)];
  await (await open({ profile: profiles[0] })).evaluate('add(1).then(() => {})');
  await profiles[0].close();
  cpSync(profiles[0].folder, profiles[1].folder, { recursive: true });
  const pages = [await open({ profile: profiles[0] }), await open({ profile: profiles[1] })];
  for (const page of pages) await page.evaluate('add(10).then(() => {})');
  link.isCut = false;
  for (const page of [...pages, ...pages]) await page.evaluate('add(100).saved');
  assert.equal(await read(t, 'clones/sum'), 421);
});

test('a change follows the write of another tab that has absorbed it, also across a snapshot', IN_BROWSER, async t => {
  const { link, open } = await app(t, 'absorbed/');
  const deaf = await open({ prepare: () => { delete window.BroadcastChannel; } });
  const other = await open();
  // The changes of other tabs are folded only behind those of many page loads.
  await other.evaluate(async options => {
    const { Meshwork } = await import('/meshwork.js');
    for (let run = 0; run < 15; run += 1) {
      const mesh = await Meshwork.open(options);
      await mesh.collection('absorbed/').update('a', { run });
      await mesh.close();
    }
  }, { url: link.url, token: nodes[0].token, keep: ['absorbed/'] });
  await deaf.evaluate('(window.first = items.update("a", { first: true })).then(() => {})');
  await other.evaluate(async () => {
    await write('a', { first: true, run: 'last' });
    for (const id of 'bcd') await write(id, { text: 'x'.repeat(100_000) });
  });
  await until(async () => (await entrySizes(other)).length === 1);
  await is(deaf, 'write("e").then(() => [first.state, mesh.current.changes.includes(first)])', ['stored', false]);
  link.isCut = false;
  await deaf.evaluate('first.saved.then(() => mesh.synced())');
  assert.deepEqual(JSON.parse(await read(t, 'absorbed/a')), { first: true, run: 'last' });
});

test('a set keeps the unseen edit of another tab, and is whole after its deletion', IN_BROWSER, async t => {
  const { open } = await app(t, 'unseen/');
  const [deaf, other] = [await open({ prepare: () => { delete window.BroadcastChannel; } }), await open()];
  const setBoth = x => Promise.all([...'ab'].map(id => items.set(id, { x, y: 0 }))).then(() => items.list());
  await deaf.evaluate(setBoth, 0);
  await other.evaluate('write("a", { y: 1 }).then(() => items.delete("b"))');
  assert.deepEqual(await deaf.evaluate(setBoth, 1), [{ id: 'a', x: 1, y: 1 }, { id: 'b', x: 1, y: 0 }]);
});

// The fixture is the log of a client that wrote only top-level fields, with its records in hex.
test('a store of the previous release opens with its waiting updates and its conflict', IN_BROWSER, async t => {
  const { site, link, open } = await app(t, 'released/');
  const blank = await shared.tab(`${site.url}/blank`);
  await blank.evaluate(entries => new Promise(resolve => {
    const request = indexedDB.open('meshwork-replica  ann', 1);
    request.onupgradeneeded = () => {
      const store = request.result.createObjectStore('log', { keyPath: 'number' });
      for (const entry of entries) store.add({ ...entry, records: entry.records.map(text => Uint8Array.from(text.match(/../g) ?? [], byte => parseInt(byte, 16))) });
    };
    request.onsuccess = () => resolve(request.result.close());
  }), JSON.parse(readFileSync(path('released-store.json'))));
  await blank.close();
  const page = await open({ user: 'ann' });
  const roof = { title: 'gutter', done: true, checks: { tiles: true, vent: false } };
  await is(page, 'items.list()', [{ id: 'cellar', damp: true }, { id: 'roof', ...roof }]);
  await is(page, 'items.conflicts("roof")', { title: ['gutter', 'tiles'] });
  await is(page, 'mesh.current.changes.map(it => it.fields)', [{ done: true, note: undefined }, { checks: roof.checks }, { damp: true }]);
  roof.checks.vent = true;
  await page.evaluate(record => items.set('roof', record), roof);
  await is(page, 'items.conflicts("roof")', { title: ['gutter', 'tiles'] });
  link.isCut = false;
  // This mesh lacks the writes that the updates of the other record replace.
  await page.evaluate('mesh.synced()');
  assert.equal(await read(t, 'released/cellar'), '{"damp":true}');
});

test('a tab of 0.1.3 shares a store until the first file, transaction or text, even if it is frozen', IN_BROWSER, async t => {
  const [archive, folder] = [spawnSync('git', ['archive', '63929f4b:node/server/js'], { cwd: path('../../../..'), maxBuffer: 2 ** 24 }), scratch()];
  if (archive.status !== 0) return t.skip('the released client needs the history of the repository');
  execFileSync('tar', ['-xC', folder], { input: archive.stdout });
  const names = readdirSync(folder, { recursive: true }).filter(name => name.endsWith('.js'));
  const { open } = await app(t, 'mixed/', Object.fromEntries(names.map(name => [`/old/${name}`, readFileSync(`${folder}/${name}`)])));
  for (const call of ['putFile("mixed/new", new Blob(["x"]))', 'transaction(scope => void scope.put("mixed/new", "x"))', 'text("mixed/new").set("x")']) {
    const openOld = () => open({ user: call, client: '/old/meshwork.js' });
    const old = await openOld();
    await old.evaluate('write("a")');
    const page = await open({ user: call });
    await page.evaluate('write("b")');
    await holds(old, 'ids === "a,b"');
    await old.devtools.send('Debugger.enable');
    const paused = new Promise(resolve => old.devtools.once('Debugger.paused', resolve));
    const signOut = old.evaluate('debugger; mesh.signOut({ discard: true }).catch(({ code }) => code)');
    await paused;
    await page.evaluate(`mesh.${call}.then(() => mesh.close())`);
    await old.devtools.send('Debugger.resume');
    assert.equal(await signOut, 'outdated');
    await assert.rejects(openOld(), /later release/);
    await is(await open({ user: call }), 'mesh.current.changes.map(({ key }) => key)', ['mixed/a', 'mixed/b', 'mixed/new']);
  }
});

for (const seed of (process.env.MESHWORK_BROWSER_SEEDS ?? '1').split(',')) {
  test(`three profiles end with exactly the values that no write has replaced, seed ${seed}`, IN_BROWSER, async t => {
    let state = Number(seed);
    const below = end => ((state = Math.imul(state, 1664525) + 1013904223) >>> 8) % end;
    const { open } = await app(t, `random/${seed}/`);
    const users = await Promise.all([0, 1, 2].map(async () => ({ profile: new Profile(t), links: await Promise.all(nodes.map(node => cable(t, node))), tabs: [] })));
    const tabOf = async ({ profile, links, tabs }, at) => tabs[at] ??= await open({ profile, url: links.map(({ url }) => url) });
    const valuesOf = async ([id, field]) => items.conflicts(id)[field] ?? [(await items.get(id))?.[field] ?? []].flat();
    // The oracle: a value stays unless the author of a later one has seen it. A write while online may also replace values in transit.
    const [places, mayStay, mustStay] = [['a', 'b'].flatMap(id => [...'xyz'].map(field => [id, field])), new Map(), new Set()];
    let sum = 0;
    for (let step = 1; step <= 150; step += 1) {
      const [user, at, action] = [users[below(3)], below(2), below(50)];
      const page = await tabOf(user, at);
      if (action < 1) {
        await user.profile.kill();
        user.tabs = [];
      } else if (action < 3) {
        user.tabs[at] = void await page.close();
      } else if (action < 13) {
        for (const link of user.links) link.cut();
      } else if (action < 21) {
        user.links[below(2)].isCut = false;
        if (below(2)) await page.evaluate('mesh.synced()');
      } else if (action < 30) {
        await Promise.all(user.tabs.map(tab => tab?.evaluate(`add(${step}).then(() => {})`, sum += step)));
      } else {
        const [place, isApart] = [places[below(places.length)], user.links.every(({ isCut }) => isCut)];
        for (const tab of isApart ? [...user.tabs.filter(Boolean), page] : []) {
          await holds(tab, 'mesh.current.connection === "offline"');
          await tab.evaluate('add(0).then(() => {})');
        }
        for (const value of await page.evaluate(valuesOf, place)) mayStay.delete(value);
        for (const [value, where] of mayStay) if (!isApart && where === place) mustStay.delete(value);
        await is(page, `write('${place[0]}', { ${place[1]}: ${step} })`, 'stored');
        mayStay.set(step, place);
        mustStay.add(step);
      }
    }
    for (const { links } of users) links[0].isCut = false;
    for (const user of [...users, ...users]) for (const at of [0, 1]) await (await tabOf(user, at)).evaluate('mesh.synced()');
    assert.equal(await read(t, `random/${seed}/sum`), sum);
    for (const place of places) {
      const [values, ...others] = await Promise.all(users.flatMap(({ tabs }) => tabs.map(tab => tab.evaluate(valuesOf, place))));
      for (const other of others) assert.deepEqual(other, values);
      assert.equal(JSON.parse(await read(t, `random/${seed}/${place[0]}`))[place[1]], values[0]);
      for (const value of values) assert.equal(mayStay.get(value), place, `${value} has returned`);
      for (const value of mustStay) assert.ok(mayStay.get(value) !== place || values.includes(value), `${value} is lost`);
    }
  });
}

test('a missing origin is named in the console', IN_BROWSER, async t => {
  const [closed, site] = [await TestNode.start(), await serve(t, path('..'))];
  t.after(() => closed.stop());
  const page = await shared.tab(`${site.url}/blank`);
  t.after(() => page.close());
  const warned = page.waitForEvent('console', message => message.text().includes(`--origin ${site.url}`));
  await page.evaluate(async options => void await (await import('/meshwork.js')).Meshwork.open(options), { url: closed.url, token: closed.token, keep: ['a/'] });
  await warned;
});

test('the page that `meshwork dev` prints syncs two browsers, also after a restart', IN_BROWSER, async t => {
  const folder = scratch();
  const start = async port => {
    const child = spawn(process.env.MESHWORK_PROGRAM ?? 'meshwork', ['dev', '--port', port, '--dir', `${folder}/dev`]);
    t.after(() => child.kill('SIGKILL'));
    let page = '';
    child.stdout.on('data', text => { page += text; });
    await until(() => page.includes('</script>'));
    return { child, page };
  };
  const { child, page } = await start('0');
  writeFileSync(`${folder}/index.html`, page);
  const [one, two] = [await shared.tab(`file://${folder}/index.html`), await new Profile(t).tab((await serve(t, folder)).url)];
  t.after(() => one.close());
  await holds(one, 'performance.getEntries().some(({ name }) => name.includes("text-wasm"))');
  await one.locator('textarea').fill('tea');
  await holds(two, 'document.querySelector("textarea").value === "tea"');
  child.kill();
  assert.deepEqual(await once(child, 'exit'), [0, null]);
  await two.locator('textarea').fill('green tea');
  assert.equal((await start(page.match(/:(\d+)/)[1])).page, page);
  await holds(one, 'document.querySelector("textarea").value === "green tea"');
});
