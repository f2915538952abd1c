// Replicas in memory, with real nodes. `browser.test.js` has those with IndexedDB.

import assert from 'node:assert/strict';
import { generateKeyPairSync, randomBytes, sign } from 'node:crypto';
import { once } from 'node:events';
import { readFileSync } from 'node:fs';
import { createServer } from 'node:http';
import { join } from 'node:path';
import { after, before, test } from 'node:test';
import { deflateSync } from 'node:zlib';
import { Meshwork } from '../meshwork.js';
import { unpacker } from '../src/socket.js';
import { scratch } from './chromium.js';
import { LIMIT, TestNode, cable, until } from './node.js';

let node;
before(async () => { node = await TestNode.start(); });
after(() => node.stop());

async function open(t, prefix, options) {
  const mesh = await Meshwork.open({ url: node.url, token: node.token, keep: [prefix], backoff: { minMs: 10, maxMs: 50 }, ...options });
  t.after(() => mesh.close());
  await mesh.synced();
  return [mesh, mesh.collection(prefix)];
}

for (const page of ['README.md', 'docs/browser.md']) {
  test(`the first example of ${page} runs`, LIMIT, async t => {
    const [, code] = readFileSync(new URL(`../../../../${page}`, import.meta.url), 'utf8').match(/^```js\n(.*?)^```/ms);
    await node.client(t).batch([['a', 2], ['b', 1], ['roof', 0]].map(([id, due]) => ({ key: `users/ann/tasks/${id}`, put: `{"due":${due}}` })));
    let shown;
    const run = (async () => {}).constructor('Meshwork', 'url', 'token', 'render', `${code}return mesh`);
    const mesh = await run(Meshwork, node.url, node.token, tasks => { shown = tasks; });
    t.after(() => mesh.close());
    await mesh.synced();
    assert.deepEqual(shown, [{ id: 'b', due: 1 }, { id: 'a', due: 2 }]);
  });
}

test('records merge by field, and are plain JSON everywhere', LIMIT, async t => {
  const [link, http] = [await cable(t, node), node.client(t)];
  await node.run('put', 'tasks/roof', '{"title": "roof", "done": false, "note": "x"}');
  const [[ann, anns], [bob, bobs]] = [await open(t, 'tasks/', { url: link.url }), await open(t, 'tasks/')];
  link.cut();
  const change = anns.update('roof', { done: true, title: 'tiles', note: undefined });
  await change;
  assert.deepEqual([change.state, anns.stateOf('roof')], ['stored', 'stored']);
  await bobs.set('roof', { ...await bobs.get('roof'), title: 'gutter', due: 5 }).saved;
  await http.call('PATCH', 'keys/tasks/roof', { owner: null });
  link.isCut = false;
  await change.saved;
  await Promise.all([ann.synced(), bob.synced()]);

  const { id, ...merged } = await anns.get('roof');
  assert.deepEqual(merged, { done: true, due: 5, owner: null, title: anns.conflicts(id).title[0] });
  assert.deepEqual(Object.values(bobs.conflicts(id)).flat().sort(), ['gutter', 'tiles']);
  assert.deepEqual(await http.call('GET', 'keys/tasks/roof?raw=1'), merged);
  assert.deepEqual(JSON.parse(await node.run('get', 'tasks/roof')), merged);
  await node.run('view', 'create', 'tasks');
  assert.deepEqual((await http.query('tasks', "SELECT value->>'due' AS due FROM tasks WHERE value->>'done'")).rows, [{ due: 5 }]);
  await node.run('backup', join(node.folder, 'backup.json'), 'tasks/');
  for (const restore of [['undelete', 'tasks/roof'], ['restore', join(node.folder, 'backup.json')]]) {
    await http.delete('tasks/roof');
    await node.run(...restore);
    assert.deepEqual(await http.getJson('tasks/roof'), merged);
  }
  await ann.synced();
  assert.equal(anns.conflicts(id).title.length, 2);
  await anns.update(id, { title: 'both' });
  assert.deepEqual(anns.conflicts(id), {});
});

test('every kind has the same value as in the HTTP API', LIMIT, async t => {
  const [mesh] = await open(t, 'kinds/');
  const field = (kind, then) => ({ op: 'field', name: 'f', kind, then });
  const changes = [
    { op: 'enable' }, { op: 'switch', on: false }, { op: 'add', amount: -(2n ** 60n) }, { op: 'increase', amount: 2 },
    { op: 'max', number: 1 }, { op: 'min', number: 1 }, { op: 'put_fenced', token: 1, value: 'a' }, { op: 'merge', tag: 1, payload: 'a' },
    ...['', '\ufeffa', 'a\0"', new Uint8Array([255])].map(value => ({ op: 'put', value })),
    ...['insert', 'gather', 'admit'].map(op => [...'cab'].map(element => ({ op, element }))),
    [{ op: 'deposit', amount: 3 }, { op: 'withdraw', amount: 3 }], [...'ab'].map(value => ({ op: 'insert_after', value })),
    [field('flag', { op: 'enable' }), field('map', field('counter', { op: 'add', amount: 1 }))],
  ];
  for (const [at, operations] of changes.entries()) {
    await mesh.apply(`kinds/${at}`, operations).saved;
    assert.deepEqual((await mesh.get(`kinds/${at}`)).values, (await mesh.remote.get(`kinds/${at}`)).values);
  }
  assert.equal((await mesh.list('kinds/')).length, changes.length);
});

test('a wrong change is a typed error, and holds up no other', LIMIT, async t => {
  const [mesh, items] = await open(t, 'wrong/');
  assert.throws(() => mesh.put('other/a', ''), { code: 'not_kept' });
  assert.throws(() => items.update('x'.repeat(2000), {}), { code: 'bad_key' });
  for (const fields of [{ a: NaN }, { a: new Date('') }, { a: [new Set()] }, { id: 'b' }, [1]]) assert.throws(() => items.update('a', fields), TypeError);
  const odd = JSON.parse('{"__proto__": {"a": 1}, "": "\\ud800", "code": 1}');
  const changes = [mesh.put('wrong/text', 'x'), items.update('text', {}), mesh.put('wrong/a', 'x'.repeat(300_000)), mesh.apply('wrong/b', { op: 'take' }), items.set('c', odd)];
  await mesh.synced();
  assert.deepEqual(changes.map(({ state, error }) => error?.code ?? state), ['saved', 'wrong_kind', 'too_large', 'bad_json', 'saved']);
  assert.deepEqual(await items.list(), [{ ...odd, id: 'c' }]);
});

test('catching up costs the difference, also at another node', LIMIT, async t => {
  const first = await TestNode.start();
  const second = await first.join('two');
  t.after(() => Promise.all([first.stop(), second.stop()]));
  const [http, links] = [first.client(t), [await cable(t, first), await cable(t, second)]];
  await http.batch(Array.from({ length: 1000 }, (_, at) => ({ key: `many/${at}`, put: '{}' })), { level: 'all', timeoutMs: 30_000 });
  const [mesh, items] = await open(t, 'many/', { url: links.map(({ url }) => url), token: first.token });
  for (const [at, link] of links.entries()) {
    for (const each of links) each.cut();
    await http.batch([{ key: `many/${at}`, delete: true }, { key: 'many/9', put: `{"at":${at}}` }], { level: 'all' });
    Object.assign(link, { bytes: 0, isCut: false });
    await mesh.synced();
    assert.deepEqual([(await items.list()).length, (await items.get('9')).at], [999 - at, at]);
    assert.ok(link.bytes < 5000, `${link.bytes} bytes`);
  }
});

async function nodeWithSignIn(t) {
  const { privateKey, publicKey } = generateKeyPairSync('ec', { namedCurve: 'P-256' });
  const keys = [{ ...publicKey.export({ format: 'jwk' }), kid: 'key', alg: 'ES256' }];
  const provider = createServer((_, response) => response.end(JSON.stringify({ issuer, jwks_uri: `${issuer}/keys`, keys })));
  await once(provider.listen(0, '127.0.0.1'), 'listening');
  const issuer = `http://127.0.0.1:${provider.address().port}`;
  const own = await TestNode.start('--sign-in-with', issuer, '--audience', 'app', '--grant', 'write lists/{lists}/');
  t.after(() => own.stop(provider.close().closeAllConnections()));
  const claims = { iss: issuer, aud: 'app', sub: 'ann', lists: ['a'], exp: Math.round(Date.now() / 1000) + 600 };
  const token = () => {
    const signed = [{ alg: 'ES256', kid: 'key' }, claims].map(part => Buffer.from(JSON.stringify(part)).toString('base64url')).join('.');
    return `${signed}.${sign('sha256', Buffer.from(signed), { key: privateKey, dsaEncoding: 'ieee-p1363' }).toString('base64url')}`;
  };
  return { own, claims, token };
}

test('a replica beyond the quota of its user reads, and keeps its changes', LIMIT, async t => {
  const { own, claims, token } = await nodeWithSignIn(t);
  const another = () => open(t, 'lists/', { url: own.url, token });
  const [, known] = await another();
  await known.set('a/0', {}).saved;
  for (let at = 1; at < 100; at += 1) {
    const [mesh, items] = await another();
    await items.set(`a/${at}`, {}).saved;
    await mesh.close();
  }
  let shown = token();
  const [mesh, items] = await open(t, 'lists/', { url: own.url, token: () => shown });
  const [live, change] = [items.live(), items.set('a/late', {})];
  await until(() => mesh.current.error?.code === 'busy');
  await known.set('a/news', {}).saved;
  await until(() => live.current.some(({ id }) => id === 'a/news'));
  assert.deepEqual([change.state, mesh.current.connection], ['stored', 'online']);
  claims.sub = 'bob';
  await (await another())[1].set('a/bob', {}).saved;
  shown = own.token;
  mesh.reconnect();
  await change.saved;
  assert.equal(mesh.current.error, undefined);
});

test('tokens for all keys open a limited number of namespaces', LIMIT, async t => {
  const own = await TestNode.start();
  t.after(() => own.stop());
  const options = { url: own.url, token: own.token };
  for (const name of 'abcd') await open(t, `${name}0/`, { ...options, keep: Array.from({ length: 64 }, (_, at) => `${name}${at}/`) });
  const mesh = await Meshwork.open({ ...options, keep: ['more/'] });
  t.after(() => mesh.close());
  const change = mesh.collection('more/').add({});
  await until(() => mesh.current.error?.code === 'too_many');
  await open(t, 'a0/', options);
  await open(t, 'more/', { ...options, token: (await own.tokenFor('more/')).token });
  mesh.reconnect();
  await change.saved;
});

test('keys follow the grants of a sign-in, and a refused change is kept', LIMIT, async t => {
  const { own, claims, token } = await nodeWithSignIn(t);
  await own.client(t).batch([...'abc'].map(list => ({ key: `lists/${list}/1`, put: '{}' })));
  const link = await cable(t, own);
  const [mesh, items] = await open(t, 'lists/', { url: link.url, token });
  const live = items.live();
  const idsWith = async lists => {
    [claims.lists, link.isCut] = [lists, false];
    mesh.reconnect();
    await mesh.synced();
    return live.current.map(({ id }) => id);
  };
  link.cut();
  const change = items.update('a/1', { late: true });
  await change;
  assert.deepEqual(await idsWith(['b']), ['b/1']);
  assert.deepEqual([change.error.code, change.fields, mesh.current.changes.length], ['not_granted', { late: true }, 1]);
  assert.deepEqual(await idsWith(['a', 'b']), ['a/1', 'b/1']);
  await change.retry().saved;
  assert.deepEqual([live.current[0].late, mesh.current.changes], [true, []]);
  claims.sub = 'bob';
  mesh.reconnect();
  await until(() => mesh.current.error?.code === 'other_user');
});

test('a revoked token ends the sync, and garbage only its own socket', LIMIT, async t => {
  const { token, id } = await node.tokenFor('revoked/');
  const [mesh, items] = await open(t, 'revoked/', { token });
  for (const messages of [['{'], [JSON.stringify({ secret: Array(32).fill(0), keep: ['revoked/'] }), new Uint8Array([9, 9])]]) {
    const socket = new WebSocket(`${node.url.replace('http', 'ws')}/replica?token=${token}`);
    socket.onopen = () => messages.forEach(message => socket.send(message));
    await once(socket, 'close');
  }
  await items.add({}).saved;
  await node.run('token', 'revoke', id);
  await until(() => mesh.current.connection === 'unauthorized');
  await items.add({});
  assert.deepEqual(mesh.current.changes.map(({ state }) => state), ['stored']);
});

test('the first sync with a distant node takes one request, and arrives compressed in short pieces', LIMIT, async t => {
  const [link, Socket, long] = [await cable(t, node), WebSocket, randomBytes(50_000).toString('hex')];
  const texts = [long, ...Array(150).fill('tea '.repeat(1500))];
  await node.client(t).batch(texts.map((text, at) => ({ key: `far/${at}`, put: JSON.stringify({ text }) })));
  let [sent, longest] = [0, 0];
  t.after(() => { globalThis.WebSocket = Socket; });
  globalThis.WebSocket = class extends Socket {
    constructor(url) {
      super(url.replace('far.invalid', new URL(link.url).host));
      this.addEventListener('message', ({ data }) => { longest = Math.max(longest, data.byteLength ?? data.length); });
    }
    send(message) { sent += 1; super.send(message); }
  };
  const [, items] = await open(t, 'far/', { url: 'http://far.invalid' });
  assert.deepEqual([(await items.get('0')).text, (await items.get('99')).text], [long, texts[99]]);
  // The hello and the check of `synced` count, too.
  assert.ok(sent <= 3 && longest < 17_000 && link.bytes < 100_000, `${[sent, longest, link.bytes]}`);
  for (const length of [[8, 0, 0, 0], [10, 0, 0, 0], [0, 0, 0, 1]]) {
    await assert.rejects(unpacker()(new Uint8Array([127, ...length, ...deflateSync('123456789')])));
  }
});

test('counters, sets and lists merge through their handles', LIMIT, async t => {
  const link = await cable(t, node);
  const [[ann], [bob]] = [await open(t, 'handles/', { url: link.url }), await open(t, 'handles/')];
  const [list, sums] = [ann.sequence('handles/l'), []];
  ann.counter('handles/n').subscribe(sum => sums.push(sum));
  await Promise.all(['a', { b: 1 }, '3'].map(item => list.push(item).saved));
  await bob.synced();
  link.cut();
  const [a, b, c] = list.current.map(({ id }) => id);
  for (const [mesh, name] of [[ann, 'ann'], [bob, 'bob']]) await Promise.all([mesh.counter('handles/n').add(2), mesh.set('handles/names').insert(name)]);
  await Promise.all([list.moveAfter(b, null), list.insertAfter(c, 4), bob.sequence('handles/l').set(b, { b: 2 }), bob.sequence('handles/l').remove(a)]);
  await bob.set('handles/names').remove('bob').saved;
  link.isCut = false;
  await ann.synced();
  assert.deepEqual([list.current.map(({ value }) => value), [...new Set(sums)], ann.set('handles/names').current], [[{ b: 2 }, '3', 4], [0, 2, 4], ['ann']]);
  assert.throws(() => list.push(NaN), TypeError);
  assert.throws(() => ann.set('handles/a', 'tea'), TypeError);
});

test('a missing grant is named in the console, once', LIMIT, async t => {
  const { mock } = t.mock.method(console, 'warn', () => {});
  const named = text => mock.calls.filter(({ arguments: [message] }) => message.includes(text)).length;
  const [mesh] = await open(t, 'warned/', { token: await node.run('token', 'create', 'warned', '--read', 'warned/'), keep: ['warned/', 'unlisted/'] });
  await Promise.allSettled([mesh.put('warned/a', '1'), mesh.put('warned/b', '1'), mesh.synced()]);
  assert.deepEqual([named('--write unlisted/'), named('warned/ was refused'), mock.callCount()], [1, 1, 2]);
});

test('a reconnect replaces a token that is still on its way', LIMIT, async t => {
  let { token } = await node.tokenFor('turn/a/');
  const [[mesh], next] = [await open(t, 'turn/', { user: 'ann', token: () => token }), await node.tokenFor('turn/b/')];
  const earlier = token;
  const arrive = await new Promise(asked => mesh.reconnect(token = { then: asked }));
  token = next.token;
  mesh.reconnect();
  arrive(earlier);
  await mesh.synced();
  assert.deepEqual(mesh.current.grants, [{ prefix: 'turn/b/', write: true }]);
});

test('an offline replica hides expired keys, and a wrong clock loses none', LIMIT, async t => {
  const [link, folder, now] = [await cable(t, node), scratch(), Date.now];
  await node.run('namespace', 'set', 'brief', '--expires', '1h');
  for (const [id, expiresMs] of [['a', 3_600_000], ['b', 'never']]) await node.client(t).put(`brief/${id}`, '{}', { expiresMs });
  const [mesh, records] = await open(t, 'brief/', { url: link.url, folder });
  const text = mesh.text('brief/text');
  await text.initialize('draft').saved;
  await mesh.synced();
  let shown;
  records.live().subscribe(all => { shown = all.map(({ id }) => id).join(''); });
  assert.equal(shown, 'ab');
  link.cut();
  t.mock.method(Date, 'now', () => now() + 7_200_000);
  await until(() => shown === 'b');
  assert.deepEqual([await mesh.get('brief/a'), await records.list(), text.current], [undefined, [{ id: 'b' }], '']);
  await assert.rejects(records.update('a', { n: 1 }, { create: false }).saved, { code: 'not_found' });

  link.isCut = false;
  await mesh.synced();
  assert.deepEqual([shown, text.current], ['ab', 'draft']);
  await mesh.close();
  link.cut();
  const reloaded = await Meshwork.open({ url: link.url, token: node.token, keep: ['brief/'], folder });
  t.after(() => reloaded.close());
  assert.equal((await reloaded.get('brief/a'))?.value, '{}');
});

test('a replica warns when a refused write will not survive a reload', LIMIT, async t => {
  const [[mesh], { mock }] = [await open(t, 'refused/'), t.mock.method(console, 'warn', () => {})];
  const refuse = count => Promise.allSettled(Array.from({ length: count }, (_, at) => mesh.collection('refused/').update(`${at}`, { at }, { create: false })));
  await assert.rejects(mesh.put('refused/long', 'x'.repeat(1_000_000)).saved, { code: 'too_large' });
  for (const [count, warnings] of [[100, 1], [1, 2], [1, 2]]) assert.equal(await refuse(count).then(() => mock.callCount()), warnings);
  assert.match(mock.calls[1].arguments[0], /retry or dismiss/);
});
