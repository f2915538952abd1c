import assert from 'node:assert/strict';
import { EventEmitter } from 'node:events';
import { readFileSync, readdirSync } from 'node:fs';
import { after, before, test } from 'node:test';
import { Meshwork, MeshworkError, bytesOf, fromJson, toJson } from '../meshwork.js';
import { LIMIT, MemoryStorage, Network, TestNode, until } from './node.js';

let node;
before(async () => { node = await TestNode.start(); });
after(() => node.stop());

const ONE = { op: 'add', amount: 1 };
const valueOf = async (mesh, key) => (await mesh.get(key))?.value;
const shown = live => Object.fromEntries([...live.current.entries].map(([key, { value, state }]) => [key, `${toJson(value)} ${state}`]));
const shows = (live, wanted) => until(() => toJson(Object.entries(shown(live)).sort()) === toJson(Object.entries(wanted).sort()));
const refused = (change, code) => assert.rejects(async () => change, { name: 'MeshworkError', code });

test('JSON keeps long integers, and leaves strings and fractions alone', () => {
  const text = '{"a\\"12345678901234567890":[9007199254740991,-9007199254740993,"\\\\",18446744073709551615,0.12345678901234568,1e+300]}';
  const value = { 'a"12345678901234567890': [2 ** 53 - 1, -(2n ** 53n) - 1n, '\\', 2n ** 64n - 1n, 0.12345678901234568, 1e300] };
  assert.deepEqual(fromJson(text), value);
  assert.equal(toJson(value), text);
  assert.equal(toJson([Buffer.from([255])]), '[{"base64":"/w=="}]');
  assert.throws(() => fromJson('{12345678901234567890:1}'), SyntaxError);
});

test('an update refuses values that would erase a field', LIMIT, async t => {
  const mesh = node.client(t);
  const record = { due: '2027-01-02', price: 5, tags: ['a'] };
  await mesh.putJson('erased/roof', record);
  for (const fields of [{ due: new Date('') }, { price: NaN }, { tags: new Set(['b']) }]) {
    assert.throws(() => mesh.updateJson('erased/roof', fields, { merge: true }), TypeError);
  }
  await mesh.updateJson('erased/roof', { due: new Date(0), price: null }, { merge: true });
  assert.deepEqual(await mesh.getJson('erased/roof'), { due: '1970-01-01T00:00:00.000Z', tags: ['a'] });
});

test('the node serves the client without a token', LIMIT, async () => {
  const response = await fetch(`${node.url}/meshwork.js`);
  assert.match(response.headers.get('Content-Type'), /^text\/javascript/);
  const served = await response.text();
  const module = await import(`data:text/javascript;base64,${Buffer.from(served).toString('base64')}`);
  assert.deepEqual(Object.keys(module), Object.keys(await import('../meshwork.js')));
  for (const name of readdirSync(new URL('../src', import.meta.url)).filter(name => !name.endsWith('-wasm.js'))) {
    const source = readFileSync(new URL(`../src/${name}`, import.meta.url), 'utf8');
    assert.ok(served.includes(source.replace(/^import .*\n|^.*\} = await import\('\.\/.*\n|^export /gm, '').trim()), `the program has another ${name}`);
  }
});

test('keys hold text, bytes, JSON and long integers', LIMIT, async t => {
  const mesh = node.client(t);
  const [odd, binary] = ['keys/Größe #1?/../100% & more', Uint8Array.of(...bytesOf('keys/'), 255, 47)];
  assert.deepEqual(await mesh.put(odd, '\ufeffsüß'), { acknowledged: 1 });
  await mesh.put(binary, Uint8Array.of(255, 0));
  await mesh.putJson('keys/json', { id: 2n ** 60n + 1n });
  const { answers } = await mesh.apply('keys/count', [{ op: 'add', amount: 2n ** 53n }, ONE]);
  assert.equal(answers[1], 2n ** 53n + 1n);
  assert.equal(await valueOf(mesh, odd), '\ufeffsüß');
  assert.deepEqual(bytesOf(await valueOf(mesh, binary)), Uint8Array.of(255, 0));
  assert.deepEqual(await mesh.getJson('keys/json'), { id: 2n ** 60n + 1n });
  const many = await mesh.getMany([...Array(200).fill('keys/none'), 'keys/count']);
  assert.deepEqual([many[0].deleted, many[200].value], [true, 2n ** 53n + 1n]);
  await mesh.delete(binary);
  assert.equal(await mesh.get(binary), undefined);
  await mesh.put('keys/brief', '', { expiresMs: 60_000, level: 'all' });
  assert.ok((await mesh.get('keys/brief')).expires_at_ms > Date.now());
  const unawaited = [1, 2, 3, 4, 5].map(number => mesh.put(`keys/é ${number}`, ''));
  assert.equal((await mesh.synced('keys/')).synced, true);
  assert.ok(unawaited.every(({ state }) => state === 'saved'));
  for (const key of ['keys', 'keys/', 'a b/c', 'keys/..', '../a']) assert.throws(() => mesh.put(key, ''), { code: 'bad_key' });
  assert.throws(() => mesh.put('keys/a', { no: 'text' }), TypeError);
});

test('a listing follows its pages', LIMIT, async t => {
  const mesh = node.client(t, { fetch: (url, request) => fetch(url.includes('/names') ? `${url}&limit=2` : url, request) });
  const keys = [...'abcde'].map(name => `list/${name}`);
  await Promise.all(keys.map(key => mesh.put(key, key)));
  const found = [];
  for await (const { value } of mesh.list('list/')) found.push(value);
  for await (const { key } of mesh.list('list/', { values: false, after: 'list/c' })) found.push(key);
  assert.deepEqual(found, [...keys, 'list/d', 'list/e']);
});

test('a refusal has the code and message of the node, and does not hold up later changes', LIMIT, async t => {
  const storage = new MemoryStorage();
  const { token } = await node.tokenFor('own/');
  const mesh = node.client(t, { token, storage });
  const [bad, good] = [mesh.put('other/a', 'x'), mesh.put('own/a', 'x')];
  const states = [];
  bad.subscribe(({ state }) => states.push(state));
  await good;
  assert.deepEqual(states, ['pending', 'refused']);
  assert.ok(bad.error instanceof MeshworkError);
  assert.deepEqual([bad.error.code, bad.error.status], ['not_granted', 403]);
  assert.match(bad.error.message, /own\//);
  assert.deepEqual(mesh.current.changes, [bad]);

  const [restored] = node.client(t, { storage }).current.changes;
  assert.deepEqual([restored.state, restored.key, restored.error.code], ['refused', 'other/a', 'not_granted']);
  await restored.retry();
  assert.equal(storage.length, 0);

  await refused(mesh.apply('own/a', ONE), 'wrong_kind');
  await mesh.put('own/a', 'y');
  assert.deepEqual(mesh.current.changes.map(({ key, superseded }) => [key, superseded]), [['other/a', false], ['own/a', true]]);
});

test('a change is made once although its answers get lost', LIMIT, async t => {
  const network = Object.assign(new Network(), { answersToLose: 3 });
  const mesh = node.client(t, { fetch: network.fetch });
  await mesh.apply('once/count', ONE);
  assert.equal(await valueOf(mesh, 'once/count'), 1);
  assert.equal(network.changes.length, 4);
  assert.equal(new Set(network.changes.map(({ headers }) => headers.get('Idempotency-Key'))).size, 1);
  assert.ok(network.sent.every(({ url }) => !url.includes(node.token)));
});

/** Returns a storage with one addition that the node has made, and one that was not sent. */
async function interrupted(t, key) {
  const [storage, network] = [new MemoryStorage(), Object.assign(new Network(), { answersToLose: 1, staysCut: true })];
  const mesh = node.client(t, { storage, fetch: network.fetch });
  const changes = [mesh.apply(key, ONE), mesh.apply(key, { op: 'add', amount: 10 })];
  await until(() => mesh.current.connection === 'offline');
  mesh.close();
  await refused(changes[1], 'closed');
  return storage;
}

test('two tabs send the stored changes of a closed one, and each is made once', LIMIT, async t => {
  const storage = await interrupted(t, 'tabs/count');
  assert.deepEqual(node.client(t, { storage, user: 'another' }).current.changes, []);
  const tabs = [node.client(t, { storage }), node.client(t, { storage })];
  assert.deepEqual(tabs.map(tab => tab.current.changes.length), [2, 2]);
  await until(() => tabs.every(tab => !tab.current.changes.length));
  assert.equal(await valueOf(tabs[0], 'tabs/count'), 11);
  assert.equal(storage.length, 0);
});

test('a change becomes unknown if the node would not recognize its retry', LIMIT, async t => {
  const [old, foreign] = [await interrupted(t, 'doubt/old'), await interrupted(t, 'doubt/foreign')];
  for (const [name, text] of old.items) old.setItem(name, text.replace(/"at":\d+/, `"at":${Date.now() - 24 * 3_600_000}`));
  const { token } = await node.tokenFor('doubt/');
  for (const options of [{ storage: old }, { storage: foreign, token }]) {
    const mesh = node.client(t, options);
    const [sent, unsent] = mesh.current.changes;
    await unsent;
    assert.deepEqual([sent.state, sent.error.code], ['unknown', 'outcome_unknown']);
    assert.equal(await valueOf(mesh, sent.key), 11);
  }
});

test('a change with a time limit ends as unknown if it was sent, and as refused if not', LIMIT, async t => {
  const network = new Network();
  const mesh = node.client(t, { fetch: network.fetch, undo: false, patienceMs: 200 });
  await mesh.get('limit/a');
  network.isCut = true;
  const changes = [mesh.put('limit/a', 'x'), mesh.put('limit/b', 'x')];
  await Promise.allSettled(changes);
  assert.deepEqual(changes.map(({ state, error }) => `${state} ${error.code}`), ['unknown unreachable', 'refused unreachable']);
});

test('pages of proxies and a busy node cause retries, and a full storage loses no change', LIMIT, async t => {
  const answers = [
    new Response('Bad Gateway', { status: 502 }),
    new Response('<h1>Sign in to this Wi-Fi</h1>'),
    Response.json({ error: { code: 'busy', message: 'busy' } }, { status: 429 }),
  ];
  const storage = Object.assign(new MemoryStorage(), { setItem() { throw new Error('full'); } });
  const mesh = node.client(t, { storage, fetch: (url, request) => request.method === 'PUT' && answers.pop() || fetch(url, request) });
  const change = mesh.put('proxy/a', 'x');
  assert.equal(change.stored, false);
  await change;
  assert.deepEqual([answers.length, await valueOf(mesh, 'proxy/a')], [0, 'x']);
});

test('the session is carried along, and an invalid one is replaced', LIMIT, async t => {
  const network = new Network();
  const mesh = node.client(t, { fetch: network.fetch, session: 'altered' });
  await mesh.put('session/a', 'x');
  const { session } = mesh;
  assert.ok(!['new', 'altered'].includes(session));
  await mesh.get('session/a');
  assert.equal(network.sent.at(-1).headers.get('Meshwork-Session'), session);
});

if (process.env.MESHWORK_NGINX) {
  test('nginx passes the session of 320 keys', LIMIT, async t => {
    const mesh = node.client(t, { undo: false, patienceMs: 20_000 });
    for (let n = 0; n < 320; n += 1) await mesh.put(`many/${n}`, 'x');
    assert.equal(await valueOf(mesh, 'many/0'), 'x');
  });

  test('a body that is too large for nginx does not hold up later changes', LIMIT, async t => {
    const mesh = node.client(t);
    const large = mesh.put('large/a', 'x'.repeat(1_100_000));
    await mesh.put('large/a', 'small');
    assert.deepEqual(mesh.current.changes, [large]);
  });
}

test('undo takes back writes, deletions and operations', LIMIT, async t => {
  const mesh = node.client(t);
  // The history keeps only the first four values of this burst.
  const writes = [...'abcdefg'].map(text => mesh.put('undo/text', text));
  await Promise.all(writes);
  for (const [at, write] of [...writes.entries()].reverse()) {
    await write.undo();
    assert.equal(await valueOf(mesh, 'undo/text'), 'abcdefg'[at - 1]);
  }
  const insert = element => ({ op: 'insert', element });
  await mesh.apply('undo/set', [insert('a'), insert('b')]);
  await mesh.put('undo/bytes', Uint8Array.of(255));
  await mesh.put('undo/long', 'x'.repeat(20_000));
  await mesh.apply('undo/count', ONE);
  await mesh.apply('undo/flag', { op: 'enable' });
  for (const make of [
    () => mesh.delete('undo/set'),
    () => mesh.apply('undo/set', [insert('a'), insert('c'), { op: 'remove', element: 'b' }]),
    () => mesh.put('undo/bytes', 'text'),
    () => mesh.delete('undo/long'),
    () => mesh.apply('undo/count', { op: 'add', amount: 5n }),
    () => mesh.apply('undo/flag', { op: 'disable' }),
    () => mesh.delete('undo/text'),
  ]) {
    const change = make();
    await change;
    assert.equal(change.undo(), change.undo());
    await change.undo();
  }
  const values = (await mesh.getMany(['set', 'bytes', 'long', 'count', 'flag', 'text'].map(name => `undo/${name}`))).map(({ value }) => value);
  assert.deepEqual(values, [['a', 'b'], { base64: '/w==' }, 'x'.repeat(20_000), 1, true, undefined]);
});

test('undo leaves a later write alone, and withdraws an unsent change', LIMIT, async t => {
  const network = new Network();
  const [mesh, other] = [node.client(t, { fetch: network.fetch }), node.client(t)];
  await mesh.put('later/a', 'first');
  const [write, deletion] = [mesh.put('later/a', 'mine'), mesh.delete('later/a')];
  await deletion;
  await other.put('later/a', 'theirs');
  await refused(write.undo(), 'not_as_expected');
  await refused(deletion.undo(), 'has_value');
  const final = mesh.put('later/b', 'x', { undo: false });
  await final;
  assert.throws(() => final.undo(), { code: 'no_undo' });

  network.isCut = true;
  const unsent = mesh.delete('later/a');
  await until(() => unsent.error);
  await unsent.undo();
  network.isCut = false;
  await mesh.put('later/b', 'y');
  assert.deepEqual([unsent.state, await valueOf(mesh, 'later/a')], ['withdrawn', 'theirs']);
});

test('the undo of an unanswered change survives a reload', LIMIT, async t => {
  await node.client(t).put('reload/a', 'kept');
  const [storage, network] = [new MemoryStorage(), Object.assign(new Network(), { answersToLose: 1, staysCut: true })];
  const first = node.client(t, { storage, fetch: network.fetch });
  const deletion = first.delete('reload/a');
  await until(() => deletion.error);
  deletion.undo();
  first.close();
  const second = node.client(t, { storage });
  assert.equal((await Promise.all(second.current.changes)).length, 2);
  assert.equal(await valueOf(second, 'reload/a'), 'kept');
});

test('the history lists and restores values', LIMIT, async t => {
  const mesh = node.client(t);
  await Promise.all([mesh.put('past/a', 'one'), mesh.put('past/a', 'two'), mesh.delete('past/a')]);
  assert.deepEqual((await mesh.deleted('past/')).deleted.map(({ key }) => key), ['past/a']);
  const { versions } = await mesh.history('past/a');
  await mesh.restore('past/a');
  assert.equal(await valueOf(mesh, 'past/a'), 'two');
  await mesh.restore('past/a', { version: versions.at(-1).version, replace: true });
  assert.equal(await valueOf(mesh, 'past/a'), 'one');
});

test('live keys show a change at once, and its state until it is saved', LIMIT, async t => {
  const [mesh, other] = [node.client(t), node.client(t)];
  await other.putJson('live/a', { n: 1 });
  await other.apply('live/count', ONE);
  const live = mesh.liveKeys('live/', { json: true });
  await until(() => live.current.ready);
  const seen = [];
  live.subscribe(() => seen.at(-1) === shown(live)['live/a'] || seen.push(shown(live)['live/a']));
  mesh.putJson('live/a', { n: 2 });
  mesh.put('elsewhere/a', 'x');
  const wrong = mesh.put('live/count', 'x');
  assert.deepEqual(shown(live), { 'live/a': '{"n":2} pending', 'live/count': '"x" pending' });
  await shows(live, { 'live/a': '{"n":2} saved', 'live/count': '1 refused' });
  assert.equal(live.current.entries.get('live/count').change.error.code, 'wrong_kind');
  wrong.dismiss();
  await other.delete('live/a');
  await shows(live, { 'live/count': '1 saved' });
  assert.deepEqual(seen, ['{"n":1} saved', '{"n":2} pending', '{"n":2} saved', undefined]);
  const deletion = mesh.delete('live/count');
  assert.deepEqual([shown(live), live.stateOf('live/a'), live.stateOf('live/count')], [{}, 'deleted', 'pending']);
  await deletion;
  await deletion.undo();
  await shows(live, { 'live/count': '1 saved' });
  live.close();
  assert.equal(live.current.state, 'closed');
});

test('events are parsed wherever the network splits them', LIMIT, async t => {
  const text = ': comment\r\n\r\nevent: changed\r\nid: 7\r\ndata: {"key":\r\ndata:"a/ü\u2028"}\r\n\r\nevent: changed\ndata: {"key":"a/cut"}\n';
  const bytewise = async () => new Response(ReadableStream.from([...bytesOf(text)].map(byte => Uint8Array.of(byte))));
  const events = [];
  const watch = node.client(t, { fetch: bytewise, backoff: { minMs: 60_000, maxMs: 60_000 } }).watch('a/', event => events.push(event));
  await until(() => events.length && watch.current.state === 'connecting');
  assert.deepEqual([events, watch.cursor], [[{ type: 'changed', key: 'a/ü\u2028' }], '7']);
});

test('a watch and a link of automerge-repo show that their node is frozen', LIMIT, async t => {
  let isFrozen = false;
  const mesh = node.client(t, {
    async fetch(_url, request) {
      const aborted = new Promise((_resolve, reject) => { request.signal.onabort = () => reject(request.signal.reason); });
      return isFrozen ? aborted : new Response(new ReadableStream({ pull: () => aborted }));
    },
  });
  class WebSocketClientAdapter extends EventEmitter {
    connect() {}
    disconnect() {}
    receiveMessage() {}
  }
  t.mock.timers.enable({ apis: ['setTimeout', 'setInterval'] });

  const link = mesh.automerge({ WebSocketClientAdapter });
  link.adapter.emit('peer-candidate', { peerMetadata: {} });
  const watch = mesh.watch('frozen/', () => {});
  while (watch.current.state !== 'open') await new Promise(setImmediate);

  isFrozen = true;
  for (let seconds = 0; seconds < 60; seconds += 1) await new Promise(resolve => setImmediate(resolve, t.mock.timers.tick(1_000)));
  assert.deepEqual([watch.current.state, watch.current.error.code, link.current.connected], ['connecting', 'unreachable', false]);
});

test('a node that stays silent counts as unreachable', LIMIT, async t => {
  const silent = (_url, { signal }) => new Promise((_resolve, reject) => { signal.onabort = () => reject(signal.reason); });
  const mesh = node.client(t, { fetch: silent });
  await assert.rejects(mesh.get('a/b', { signal: AbortSignal.timeout(1) }), { name: 'TimeoutError' });
  assert.equal(mesh.current.connection, 'connecting');
  await refused(mesh.call('GET', 'status', undefined, { silenceMs: 1 }), 'unreachable');
  assert.equal(mesh.current.connection, 'offline');
});

test('a request waits while its node answers probes', LIMIT, async t => {
  t.mock.timers.enable({ apis: ['setTimeout', 'setInterval'] });
  let [now, failedAt] = [0, 0];
  const mesh = node.client(t, { fetch: (url, { signal }) => new Promise((resolve, reject) => {
    signal.onabort = () => reject(signal.reason);
    if (url.endsWith('/token') && now < 100) resolve(new Response('{}'));
  }) });
  mesh.get('a/b').catch(() => { failedAt = now; });
  for (; now < 130; now += 1) t.mock.timers.tick(await new Promise(resolve => setImmediate(resolve, 1000)));
  assert.ok(failedAt > 100, `${failedAt}`);
});

test('the node serves its files compressed, and only once', LIMIT, async () => {
  for (const path of ['/', '/meshwork.js', '/meshwork-wasm.js', '/meshwork-text-wasm.js']) {
    const load = headers => fetch(node.url + path, { headers });
    const [packed, plain] = [await load({ 'Accept-Encoding': 'br, gzip;q=0.5' }), await load({ 'Accept-Encoding': 'gzip; q=0' })];
    assert.equal(await packed.text(), await plain.text());
    assert.deepEqual([packed, plain].map(({ headers }) => headers.get('Content-Encoding')), ['gzip', null]);
    const known = await load({ 'If-None-Match': `"old", ${packed.headers.get('ETag')}` });
    assert.deepEqual([known.status, known.headers.get('Vary')], [304, 'accept-encoding, origin']);
  }
});

test('a watch of a strong namespace reports its keys', LIMIT, async t => {
  const mesh = node.client(t);
  await until(async () => (await mesh.call('GET', 'strong/status')).leader);
  await mesh.change('POST', 'strong/namespaces', { name: 'bank' });
  const events = [];
  await until(async () => (await mesh.call('GET', 'namespaces/bank')).strong);
  const watch = mesh.watch('bank/', event => events.push(event));
  await until(() => events.length);
  await mesh.put('bank/a', '1');
  await until(() => events.length > 1);
  assert.deepEqual([watch.strong, events[1]], [true, { type: 'changed', key: 'bank/a' }]);
});

test('the first claim wins, and its key refuses changes', LIMIT, async t => {
  const mesh = node.client(t);
  await mesh.change('POST', 'claims', { name: 'handles' });
  const value = { base64: '/w==' };
  assert.deepEqual(await mesh.claim('handles/a b', new Uint8Array([255])), { won: true, value });
  assert.deepEqual(await mesh.claim('handles/a b', 'late'), { won: false, value });
  await assert.rejects(async () => mesh.delete('handles/a b'), { code: 'written_once' });
});

test('documents, files and messages', LIMIT, async t => {
  const mesh = node.client(t);
  assert.equal(await mesh.getDocument('more/paper'), undefined);
  const { heads } = await mesh.editDocument('more/paper', { splices: [{ at: 0, insert: 'tea' }] });
  await mesh.editDocument('more/paper', { heads, splices: [{ at: 0, insert: 'green ' }] });
  assert.equal((await mesh.getDocument('more/paper')).text, 'green tea');
  await mesh.request('PUT', 'files/more/file', { body: new Blob(['content']) });
  assert.equal(await (await mesh.request('GET', 'files/more/file')).text(), 'content');
  const messages = [];
  const stream = mesh.listen('more/', ({ topic, message }) => messages.push([topic, message]));
  await until(() => stream.current.state === 'open');
  await mesh.publish('more/here', 'Ann');
  assert.deepEqual(await until(() => messages[0]), ['more/here', 'Ann']);
});

test('a request uploads a stream, and its download ends with the signal or the client', LIMIT, async t => {
  const mesh = node.client(t);
  await mesh.request('PUT', 'files/flow/file', { body: new Blob(['content']).stream() });
  assert.equal(await (await mesh.request('GET', 'files/flow/file')).text(), 'content');
  const control = new AbortController();
  for (const [options, stop] of [[{ signal: control.signal }, () => control.abort()], [{}, () => mesh.close()]]) {
    const endless = (await mesh.request('GET', 'watch?prefix=flow/', options)).text();
    stop();
    await assert.rejects(endless, { name: 'AbortError' });
  }
});

test('queries ask for typed values only on request', LIMIT, async t => {
  const asked = [];
  const mesh = node.client(t, {
    async fetch(url, { body }) {
      asked.push(body ? JSON.parse(body).typed : new URL(url).searchParams.get('typed'));
      return Response.json({ error: { code: 'bad_sql', message: '' } }, { status: 400 });
    },
  });
  for (const options of [undefined, { typed: false }, { typed: true }]) {
    await refused(mesh.query('a', '', [], options), 'bad_sql');
    const live = mesh.liveQuery('a', '', [], options);
    await until(() => live.current.error);
  }
  assert.deepEqual(asked, [undefined, null, undefined, null, true, 'true']);
});

test('a stream outlasts the error pages of a proxy', LIMIT, async t => {
  const pages = [200, 404, 403].map(status => new Response('', { status }));
  const live = node.client(t, { fetch: async (url, request) => pages.shift() ?? fetch(url, request) }).liveKeys('outlasts/');
  await until(() => live.current.ready || live.current.state === 'failed');
  assert.equal(live.current.state, 'open');
});

test('patches change the fields of a document', LIMIT, async t => {
  const mesh = node.client(t);
  await mesh.editDocument('patched/form', { splices: [{ at: 0, insert: 'tea' }] });
  await mesh.patchDocument('patched/form', { sizes: [5, 6], draft: true });
  await mesh.patchDocument('patched/form', { draft: null, owner: 'ann' });
  await mesh.patchDocument('patched/form', [{ op: 'remove', path: '/sizes/0' }]);
  assert.deepEqual(await mesh.getField('patched/form', ''), { owner: 'ann', sizes: [6], text: 'tea' });
  assert.equal(await mesh.getField('patched/form', '/sizes/0'), 6);
});

test('a batch has an answer for each change', LIMIT, async t => {
  const mesh = node.client(t);
  const { answers } = await mesh.batch([{ key: 'batch/a', put: 'tea' }, { key: 'batch/a', ops: [{ op: 'add', amount: 1 }] }]);
  assert.deepEqual(answers.map(({ key, error }) => [key, error?.code]), [['batch/a', undefined], ['batch/a', 'wrong_kind']]);
});

test('a log is read page by page', LIMIT, async t => {
  const mesh = node.client(t);
  for (const paid of [1, 2, 3]) await mesh.append('logged/7', { paid });
  const first = await mesh.readLog('logged/7', { limit: 2 });
  const second = await mesh.readLog('logged/7', { from: first.cursor });
  const pages = [first, second].map(({ entries, more }) => [entries.map(({ value }) => value.paid), more]);
  assert.deepEqual(pages, [[[1, 2], true], [[3], undefined]]);
});

test('a revoked token ends streams and refuses changes, unless a callback has another', LIMIT, async t => {
  const [first, second] = [await node.tokenFor('revoked/'), await node.tokenFor('revoked/a')];
  let current = first.token;
  const fixed = node.client(t, { token: first.token });
  const renewing = node.client(t, { token: ({ rejected }) => rejected === current ? current = undefined : current });
  const [ending, lasting] = [fixed.liveKeys('revoked/a'), renewing.liveKeys('revoked/a')];
  await until(() => ending.current.ready && lasting.current.ready);
  await node.admin(admin => admin.call('DELETE', `tokens/${first.id}`));
  await refused(fixed.put('revoked/a', 'x'), 'token');
  const waiting = renewing.put('revoked/a', 'y');
  await until(() => ending.current.state === 'failed' && lasting.current.state === 'connecting' && waiting.error);
  assert.equal(ending.current.error.code, 'token');
  assert.deepEqual([fixed.current.connection, renewing.current.connection, waiting.state], ['unauthorized', 'unauthorized', 'pending']);
  current = second.token;
  await shows(lasting, { 'revoked/a': '"y" saved' });
  await until(() => lasting.current.state === 'open');
});

test('changes, watches and live queries continue after the node was killed or stopped', LIMIT, async t => {
  const mesh = node.client(t);
  await mesh.call('PUT', 'views/todo', {});
  await Promise.all([mesh.putJson('todo/a', { n: 2n ** 53n + 1n }), mesh.putJson('todo/b', { n: 2 }), mesh.putJson('todo/c', { n: 3 })]);
  const sql = "SELECT name, value->>'$.n' AS n FROM todo WHERE name >= ? ORDER BY name";
  assert.deepEqual((await mesh.query('todo', sql, ['c'])).rows, [{ name: 'c', n: 3 }]);
  const wrong = mesh.liveQuery('todo', 'SELECT wrong');
  assert.equal((await until(() => wrong.current.error)).code, 'bad_sql');
  assert.equal(wrong.current.state, 'failed');

  const query = mesh.liveQuery('todo', sql, ['a']);
  const hasRows = names => until(() => query.current.rows.map(({ name }) => name).join('') === names);
  await hasRows('abc');
  const earlier = query.current.rows;
  await mesh.delete('todo/b');
  await hasRows('ac');
  assert.deepEqual([earlier.length, earlier[0].n], [3, 2n ** 53n + 1n]);
  assert.equal(query.current.rows[0], earlier[0]);

  // This reader misses the deletion of `todo/a`, and learns of it only from the snapshot.
  const network = new Network();
  const reader = node.client(t, { fetch: network.fetch });
  const [live, events, brief] = [reader.liveKeys('todo/'), [], []];
  reader.watch('todo/', ({ type, key }) => events.push(key ?? type));
  reader.watch('todo/', ({ type, key }) => brief.push(key ?? type), { snapshots: false });
  await until(() => live.current.ready && events.length && brief.length);
  network.isCut = true;
  await node.stop('SIGKILL');
  await refused(mesh.get('todo/a'), 'unreachable');
  const changes = [mesh.put('todo/d', 'early'), mesh.delete('todo/a'), mesh.put('todo/d', 'late')];
  await until(() => changes[0].error && query.current.state === 'connecting');
  assert.deepEqual([mesh.current.connection, ...changes.map(({ state }) => state)], ['offline', 'pending', 'pending', 'pending']);
  await node.up();
  await Promise.all(changes);
  await hasRows('cd');
  network.isCut = false;
  await shows(live, { 'todo/c': '"{\\"n\\":3}" saved', 'todo/d': '"late" saved' });
  await until(() => events.length === 5 && brief.length === 3);
  assert.deepEqual(events.splice(0).sort(), ['snapshot', 'todo/c', 'todo/d', 'up_to_date', 'up_to_date']);
  assert.deepEqual(brief, ['up_to_date', 'missed', 'up_to_date']);

  network.isCut = true;
  await node.stop('SIGTERM');
  await node.up();
  await mesh.put('todo/e', 'x');
  network.isCut = false;
  await until(() => events.includes('up_to_date'));
  assert.deepEqual(events, ['todo/e', 'up_to_date'], 'the cursor outlasts an orderly stop');
});

test('a client needs an address and a token', () => {
  assert.throws(() => new Meshwork({ token: 'x' }), /url/);
  assert.throws(() => new Meshwork({ url: 'http://127.0.0.1:7119' }), /token/);
});

test('a proxy that normalizes paths writes no other key', LIMIT, async t => {
  const normalizing = (url, request) => fetch(url.replace(/(%2f)+/gi, '/'), request);
  const [direct, proxied] = [node.client(t), node.client(t, { fetch: normalizing })];
  await proxied.put('paths/a/b', 'kept');
  for (const key of ['paths/a//b', 'paths/a/x/../b', 'paths/./a/b']) {
    await assert.rejects(async () => proxied.put(key, 'other'), { code: 'bad_key' });
    await direct.put(key, 'other');
  }
  assert.equal((await direct.get('paths/a/b')).value, 'kept');
});

test('a live query has the typed rows of the present user', LIMIT, async t => {
  const [admin, tokens] = [node.client(t), []];
  await admin.call('PUT', 'views/own', { indexes: [['done']] });
  for (const name of ['ann', 'ben']) {
    await admin.putJson(`own/${name}/a`, { done: name === 'ann' });
    tokens.push((await admin.call('POST', 'tokens', { name, read: [`own/${name}/`], valid_ms: null })).token);
  }
  const mesh = node.client(t, { token: () => tokens[0] });
  const query = mesh.liveQuery('own', 'SELECT done FROM own', [], { typed: true });
  await until(() => query.current.rows[0]?.done === true);
  tokens.shift();
  mesh.reconnect();
  await until(() => query.current.rows[0]?.done === false);
});
