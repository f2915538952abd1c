// Replicas of Node.js in a folder: killed and concurrent processes, and failing disks.

import assert from 'node:assert/strict';
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { readFileSync, readdirSync, rmSync, writeFileSync } from 'node:fs';
import { open as openFile } from 'node:fs/promises';
import { join } from 'node:path';
import { after, before, test } from 'node:test';
import { Meshwork } from '../meshwork.js';
import { MODULE_TOOLS } from '../src/engine.js';
import { folderLogClass } from '../src/folder-log.js';
import { scratch } from './chromium.js';
import { LIMIT, TestNode, cable, until } from './node.js';

let node;
before(async () => { node = await TestNode.start(); });
after(() => node.stop());

async function offline(t, prefix) {
  const [link, folder] = [await cable(t, node), join(scratch(), 'my data', 'größe')];
  link.cut();
  const options = { url: link.url, token: node.token, keep: [prefix], folder, backoff: { minMs: 50, maxMs: 200 } };
  const open = async more => {
    const mesh = await Meshwork.open({ ...options, ...more });
    t.after(() => mesh.close());
    return mesh;
  };
  const files = () => readdirSync(folder, { recursive: true }).filter(name => name.includes('/')).map(name => join(folder, name));
  return { link, options, open, files };
}

test('a script that writes and closes delivers its change, or reports it', LIMIT, async t => {
  const { link, open } = await offline(t, 'closing/');
  const warn = t.mock.method(console, 'warn', () => {});
  const first = await open();
  await first.put('closing/a', '1');
  assert.equal(await first.close(), false);
  assert.match(warn.mock.calls.at(-1).arguments[0], /1 unsent changes/);

  link.isCut = false;
  const second = await open();
  second.put('closing/b', '2');
  assert.equal(await second.close(), true);

  const client = new Meshwork({ url: link.url, token: node.token });
  t.after(() => client.close());
  assert.ok(await client.get('closing/a') && await client.get('closing/b'));
});

test('each stored change of killed processes with one folder takes effect once', LIMIT, async t => {
  const { link, options, open, files } = await offline(t, 'killed/');
  const stored = [0, 0, 0];
  const children = stored.map((_, number) => {
    const child = spawn(process.execPath, ['--no-warnings', '--input-type=module', '-e', `
      const { Meshwork } = await import(${JSON.stringify(new URL('../meshwork.js', import.meta.url))});
      const mesh = await Meshwork.open(${JSON.stringify(options)});
      // The long value makes a snapshot due, and the growing pauses let it win on a slow machine.
      await mesh.put('killed/long${number}', 'x'.repeat(100_000));
      for (let count = 0; count < 5000; count += 1) {
        await mesh.apply('killed/${number}', { op: 'add', amount: 1 });
        process.stdout.write('.');
        await new Promise(resolve => setTimeout(resolve, count > 20 ? 10 * count : 30));
      }
      process.exit();`]);
    t.after(() => child.kill());
    child.stdout.on('data', dots => { stored[number] += dots.length; });
    child.stderr.on('data', text => t.diagnostic(text));
    return child;
  });
  for (const count of [0, 10, 20]) await until(() => Math.min(...stored) > count);
  // A snapshot has replaced the first entry.
  await until(() => !files().some(path => path.endsWith('/1')));
  await Promise.all(children.map(child => child.kill('SIGKILL') && once(child, 'close')));
  link.isCut = false;
  const mesh = await open();
  await mesh.synced();
  assert.equal(mesh.current.storage, 'persistent');
  for (const [number, count] of stored.entries()) assert.ok([0, 1].includes(await node.run('get', `killed/${number}`) - count), `${stored}`);
});

test('users are apart, a deleted folder is written again, and a sign-out leaves no data', LIMIT, async t => {
  const { options, open, files } = await offline(t, 'users/');
  const ann = await open();
  await ann.put('users/a', 'secret');
  rmSync(options.folder, { recursive: true });
  ann.text('users/note').set('secret note');
  await ann.close();
  const [again, bob] = [await open(), await open({ user: 'bob' })];
  await again.text('users/note').ready;
  assert.deepEqual([(await again.get('users/a')).value, again.text('users/note').current, await bob.get('users/a')], ['secret', 'secret note', undefined]);
  await again.signOut({ discard: true });
  assert.ok(files().every(path => !readFileSync(path).includes('secret')));
});

test('a full disk refuses a change, and damage fails the start without deleting a file', LIMIT, async t => {
  const { open, files } = await offline(t, 'disk/');
  const [mesh, handle] = [await open(), await openFile(process.execPath)];
  await handle.close();
  const full = t.mock.method(Object.getPrototypeOf(handle), 'sync', () => Promise.reject(Object.assign(new Error('no space'), { code: 'ENOSPC' })));
  const change = mesh.put('disk/a', 'tea');
  await assert.rejects(async () => await change, { code: 'storage_full' });
  full.mock.restore();
  await change.retry();
  await mesh.close();
  const all = files();
  await assert.rejects(open({ folder: all[0] }), { code: 'storage' });
  writeFileSync(all[1], readFileSync(all[1]).subarray(0, -1));
  await assert.rejects(open(), { code: 'damaged' });
  assert.deepEqual(files(), all);
});

test('closing stores all of a long removal from before the editor has loaded', LIMIT, async t => {
  const { open } = await offline(t, 'long/');
  const long = 'x'.repeat(50_000);
  for (const [base, text] of [['', long], [long, 'short']]) {
    const mesh = await open();
    mesh.text('long/note').set(text, { base });
    await mesh.close();
  }
  const note = (await open()).text('long/note');
  await note.ready;
  assert.equal(note.current.slice(0, 9), 'short');
});

test('a text opens after the earlier writes of its key', LIMIT, async t => {
  const mesh = await (await offline(t, 'again/')).open();
  const note = () => mesh.text('again/note');
  await note().ready;
  note().set('tea');
  note().close();
  await note().set('tea pot');
  assert.equal(note().current, 'tea pot');
  note().close();
  mesh.delete('again/note');
  await note().set('tea cup');
  assert.equal(note().current, 'tea cup');
  mesh.put('again/other', 'in the same transaction');
  await mesh.text('again/new').set('tea');
});

test('a long edit fails if the disk refuses its first part, and retries complete it', LIMIT, async t => {
  const [mesh, handle] = [await (await offline(t, 'part/')).open(), await openFile(process.execPath)];
  const note = mesh.text('part/note');
  await Promise.all([handle.close(), note.ready, mesh.get('part/note')]);
  t.mock.method(Object.getPrototypeOf(handle), 'sync', () => Promise.reject(Object.assign(new Error('no space'), { code: 'ENOSPC' })), { times: 1 });
  await assert.rejects(async () => await note.set('x'.repeat(50_000)), { code: 'storage_full' });
  await Promise.all(mesh.current.changes.filter(({ state }) => state === 'refused').map(change => change.retry()));
  assert.equal(note.current.length, 50_000);
});

test('a process does not append to another replica that has replaced its folder', LIMIT, async t => {
  const { link, options, open } = await offline(t, 'replaced/');
  const old = await open();
  await old.put('replaced/a', 'old');
  rmSync(options.folder, { recursive: true });
  const fresh = await open();
  await fresh.put('replaced/b', 'new');
  await fresh.close();
  await Promise.allSettled([old.put('replaced/c', 'late')]);
  link.isCut = false;
  for (const mesh of [old, await open()]) await mesh.synced();
  assert.deepEqual([await node.run('get', 'replaced/a'), await node.run('get', 'replaced/b'), old.current.evicted], ['old', 'new', true]);
});

test('a disk may lack the flush of folders, but may not fail it', { ...LIMIT, skip: process.platform === 'win32' }, async t => {
  const [log, handle] = [new (folderLogClass(MODULE_TOOLS))(scratch(), 'share', () => {}), await openFile(process.execPath)];
  await handle.close();
  let code = 'EINVAL';
  t.mock.method(Object.getPrototypeOf(handle), 'sync', () => Promise.reject(Object.assign(new Error(code), { code })));
  await log.inFolder((system, path, flush) => flush());
  code = 'EIO';
  await assert.rejects(log.inFolder((system, path, flush) => flush()), { code: 'storage' });
});

test('a link that reports an error counts if it was made, also behind a snapshot', LIMIT, async () => {
  const [folder, entry, lost] = [scratch(), { records: [], facts: {} }, []];
  const [log, other] = [1, 2].map(() => new (folderLogClass(MODULE_TOOLS))(folder, 'share', ({ code }) => lost.push(code)));
  const system = await log.inFolder(async system => system);
  const [{ link }, fail] = [system, code => Promise.reject(Object.assign(new Error(code), { code }))];
  const append = async (code, effect) => {
    system.link = (...paths) => effect(...paths).then(() => fail(code));
    await log.read();
    return log.append(entry).catch(error => error.code);
  };
  const overtake = start => other.read().then(() => other.append({ ...entry, start }));
  for (const code of ['EEXIST', 'EIO']) assert.equal(await append(code, link), true);
  assert.equal(await append('EIO', async () => {}), 'storage');
  assert.equal(await append('EEXIST', () => overtake()), false);
  assert.equal(await append('EEXIST', () => overtake().then(() => overtake('compacted'))), false);
  assert.equal(await append('EEXIST', (...paths) => link(...paths).then(() => overtake('compacted'))), true);
  assert.deepEqual([await append('EIO', async () => { system.open = () => fail('EIO'); }), lost], ['outcome_unknown', ['outcome_unknown']]);
});

test('a read lists the folder once', LIMIT, async t => {
  const log = new (folderLogClass(MODULE_TOOLS))(scratch(), 'listed', () => {});
  const readdir = await log.inFolder(async system => t.mock.method(system, 'readdir'));
  await log.read();
  assert.equal(readdir.mock.callCount(), 1);
});

test('a closed text shows nothing after a sign-out', LIMIT, async t => {
  const mesh = await (await offline(t, 'closed/')).open();
  const note = mesh.text('closed/note');
  await note.set('secret');
  note.close();
  await mesh.signOut({ discard: true });
  assert.equal(note.current, '');
});

test('a circular element refuses only its own change', LIMIT, async t => {
  const [mesh, circle] = [await (await offline(t, 'circle/')).open(), {}];
  circle.next = circle;
  const changes = [mesh.put('circle/a', 'tea'), mesh.set('circle/set').insert(circle), mesh.counter('circle/sum').add(1)];
  await Promise.allSettled(changes);
  assert.deepEqual(changes.map(({ state }) => state), ['stored', 'refused', 'stored']);
});
