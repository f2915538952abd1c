// Measures a replica beside PouchDB in Chromium: `node bench.js RECORDS...`. The README names its needs.

import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { fileURLToPath } from 'node:url';
import { Profile, modules, serve } from './test/chromium.js';
import { TestNode } from './test/node.js';

const COUCHDB = process.env.COUCHDB && new URL(process.env.COUCHDB);
const idOf = at => String(at).padStart(7, '0');
const recordOf = at => ({ title: `Task ${at}: call the roofer about the gutter`, done: at % 3 === 0, due: at * 7919 % 10_000, owner: 'ann', tags: ['house', 'urgent'] });
const median = times => times.sort((a, b) => a - b)[times.length >> 1];

async function couch(method, path, body) {
  if (!COUCHDB) return;
  const Authorization = `Basic ${btoa(`${COUCHDB.username}:${COUCHDB.password}`)}`;
  const response = await fetch(`${COUCHDB.origin}/${path}`, { method, body: JSON.stringify(body), headers: { Authorization, 'Content-Type': 'application/json' } });
  assert.ok(response.ok, await response.text());
}

/** Each of these runs in the page, loads its library, and defines the same four functions. */
const SIDES = {
  async Meshwork({ url, token }) {
    let isOnline = false;
    const { Meshwork } = await import('/meshwork.js');
    const mesh = await Meshwork.open({ url, token: () => isOnline ? token : undefined, user: 'ann', keep: ['tasks/'] });
    const tasks = mesh.collection('tasks/');
    return {
      sync: () => (isOnline = true, mesh.synced()),
      follow: () => tasks.live({ orderBy: 'due' }).subscribe(all => { document.body.textContent = all.length; }),
      disconnect: () => (isOnline = false, mesh.reconnect()),
      list: () => tasks.list({ where: task => !task.done, orderBy: 'due' }),
      write: (id, record) => tasks.set(id, record),
      /** Returns the times until a live list of all records has shown each write, and until the write is stored. */
      async liveWrites() {
        const [list, shown, stored] = [tasks.live({ orderBy: 'due' }), [], []];
        list.subscribe(all => { document.body.textContent = all[0].due; });
        for (let n = 1; n <= 200; n += 1) {
          await new Promise(requestAnimationFrame);
          const [begun, change] = [performance.now(), tasks.update(list.current.at(-1).id, { due: -n })];
          if (document.body.innerText !== String(-n)) throw new Error('The list has not shown the write.');
          shown.push(performance.now() - begun);
          await change;
          stored.push(performance.now() - begun);
        }
        return { shown, stored };
      },
    };
  },
  async PouchDB({ remote }) {
    // Chromium does not flush the transactions of PouchDB by default.
    const { transaction } = IDBDatabase.prototype;
    IDBDatabase.prototype.transaction = function (stores, mode) { return transaction.call(this, stores, mode, { durability: window.durability }); };
    await import('/pouchdb.js');
    const db = new PouchDB('tasks');
    return {
      sync: () => db.replicate.from(remote, { batch_size: 1000 }),
      disconnect() {},
      list: async () => (await db.allDocs({ include_docs: true })).rows.map(({ doc }) => doc).filter(task => !task.done).sort((a, b) => a.due - b.due),
      write: (_id, record) => db.put({ _id, ...record }),
    };
  },
};

async function measure(scope, site, start, insert, count) {
  const [profile, starts, catchUps] = [new Profile(scope), [], []];
  const timed = code => page.evaluate(`(async begun => { ${code}; return performance.now() - begun; })(performance.now())`);
  for (let at = 0; at < count; at += 1000) await insert(at, Math.min(1000, count - at));
  let page = await profile.tab(`${site.url}/blank`);
  const firstSync = await timed(`${start}; await side.sync()`);
  for (let round = 0; round < 5; round += 1) {
    await page.close();
    page = await profile.tab(`${site.url}/blank`);
    starts.push(await timed(`${start}; await side.list()`));
    await insert(count + 10 * round, 10);
    catchUps.push(await timed('await side.sync(); side.disconnect()'));
  }
  assert.equal(await page.evaluate('side.list().then(all => all.length)'), Math.floor((count + 50) * 2 / 3));
  const writes = async durability => await timed(`window.durability = '${durability}';
    for (let n = 0; n < 200; n += 1) await side.write(durability + n, ${JSON.stringify(recordOf(1))})`) / 200;
  const times = {
    'first sync': firstSync,
    'offline start and list': median(starts),
    'catching up on 10': median(catchUps),
    'flushed write': await writes('strict'),
    'write, PouchDB unflushed': await writes('default'),
  };
  for (const [name, all] of Object.entries(await page.evaluate('side.liveWrites?.() ?? {}'))) {
    console.log(`a write under a live list is ${name} after (median, 99th percentile, maximum):`, [median(all), all.at(-3), all.at(-1)].map(ms => `${ms.toFixed(1)} ms`).join(', '));
  }
  await profile.close();
  return times;
}

/** Returns the longest task of a page during its first sync under a live list, and the snapshot after it. */
async function longestPause(scope, site, start) {
  const profile = new Profile(scope);
  const [page, events] = [await profile.tab(`${site.url}/blank`), []];
  await page.evaluate(`(async () => { ${start}; side.follow(); })()`);
  page.devtools.on('Tracing.dataCollected', ({ value }) => events.push(value));
  await page.devtools.send('Tracing.start', { categories: '-*,disabled-by-default-devtools.timeline,blink.user_timing' });
  await page.evaluate('performance.mark("sync"), side.sync().then(() => new Promise(resolve => setTimeout(resolve, 3000)))');
  await Promise.all([new Promise(resolve => page.devtools.once('Tracing.tracingComplete', resolve)), page.devtools.send('Tracing.end')]);
  await profile.close();
  const { pid, tid } = events.flat().find(({ name }) => name === 'sync');
  const tasks = events.flat().filter(event => event.name === 'RunTask' && event.pid === pid && event.tid === tid);
  const longest = field => Math.round(tasks.reduce((most, task) => Math.max(most, task[field] ?? 0), 0) / 1000);
  return `${longest('dur')} ms, ${longest('tdur')} ms of processor time`;
}

for (const count of process.argv.slice(2).map(Number)) {
  const [cleanups, node, database] = [[], await TestNode.start('--origin', '*'), `bench-${Date.now()}`];
  const scope = { after: cleanup => cleanups.push(cleanup) };
  const site = await serve(scope, fileURLToPath(new URL('src', import.meta.url)), {
    '/meshwork.js': await (await fetch(`${node.url}/meshwork.js`)).text(),
    '/pouchdb.js': COUCHDB && readFileSync(modules.resolve('pouchdb/dist/pouchdb.min.js')),
  });
  await couch('PUT', database);
  const range = (first, length) => Array.from({ length }, (_, at) => first + at);
  const inserts = {
    Meshwork: (...ends) => node.client(scope).batch(range(...ends).map(at => ({ key: `tasks/${idOf(at)}`, put: JSON.stringify(recordOf(at)) }))),
    PouchDB: (...ends) => couch('POST', `${database}/_bulk_docs`, { docs: range(...ends).map(at => ({ _id: idOf(at), ...recordOf(at) })) }),
  };
  const [settings, times] = [JSON.stringify({ url: node.url, token: node.token, remote: COUCHDB && new URL(database, COUCHDB) }), []];
  for (const [name, side] of Object.entries(SIDES).slice(0, COUCHDB ? 2 : 1)) {
    console.log(`${name}, ${count} records`);
    const start = `window.side = await ({ ${side} }).${name}(${settings})`;
    times.push(await measure(scope, site, start, inserts[name], count));
    if (name !== 'Meshwork') continue;
    console.log('longest pause of a first sync, with IndexedDB:', await longestPause(scope, site, start));
    console.log('longest pause of a first sync, in memory:', await longestPause(scope, site, `delete window.indexedDB; ${start}`));
  }
  console.table(!COUCHDB ? times[0] : Object.entries(times[0]).map(([step, ms]) =>
    ({ step, 'Meshwork, ms': +ms.toFixed(1), 'PouchDB, ms': +times[1][step].toFixed(1), 'times as fast': +(times[1][step] / ms).toFixed(2) })));
  await Promise.all([couch('DELETE', database), node.stop(), ...cleanups.map(cleanup => cleanup())]);
}
