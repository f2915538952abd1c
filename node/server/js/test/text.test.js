// Shared texts: in Node.js with real nodes, and bound to a textarea in Chromium.

import assert from 'node:assert/strict';
import { randomBytes } from 'node:crypto';
import { after, before, test } from 'node:test';
import { fileURLToPath } from 'node:url';
import { Meshwork } from '../meshwork.js';
import { IN_BROWSER, Profile, scratch, serve } from './chromium.js';
import { LIMIT, TestNode, cable, until } from './node.js';

const backoff = { minMs: 10, maxMs: 50 };
let node;
before(async () => { node = await TestNode.start('--origin', '*'); });
after(() => node.stop());

async function open(t, key, options) {
  const link = await cable(t, node);
  const mesh = await Meshwork.open({ url: link.url, token: node.token, keep: [key], backoff, ...options });
  t.after(() => mesh.close());
  await mesh.synced();
  await mesh.text(key).ready;
  return { mesh, link, note: mesh.text(key) };
}

async function meet(...users) {
  for (const { link, mesh } of [...users, ...users]) {
    link.isCut = false;
    await mesh.synced();
  }
}

const onNode = async (t, key) => (await node.client(t).call('GET', `docs/${key}`)).text;

test('edits of replicas and of the program merge by character', LIMIT, async t => {
  const [ann, bob] = [await open(t, 'p/merge'), await open(t, 'p/merge')];
  await ann.note.set('🍵 green tea').saved;
  await until(() => bob.note.current === '🍵 green tea');
  ann.link.cut();
  const shown = [];
  ann.note.subscribe(text => shown.push(text));
  ann.note.splice(3, 5, 'black');
  assert.deepEqual(shown, ['🍵 green tea', '🍵 black tea']);
  await bob.note.set('🍶 green tea').saved;
  await node.run('doc', 'edit', 'p/merge', '--append', ', hot');
  await meet(ann, bob);
  assert.deepEqual([ann.note.current.trim(), bob.note.current.trim(), await node.run('doc', 'cat', 'p/merge')], Array(3).fill('🍶 black tea, hot'));
  await ann.note.set(ann.note.current).saved;
  assert.throws(() => ann.note.splice(-1, 0), RangeError);
});

test('random edits with halves of emoji converge, and their chunks are packed', LIMIT, async t => {
  const users = [await open(t, 'p/random'), await open(t, 'p/random')];
  let seed = 1;
  const below = end => (seed = seed * 48_271 % 2_147_483_647) % end;
  for (let step = 0; step < 1_000; step += 1) {
    const { note, link } = users[below(2)];
    const change = note.splice(below(note.current.length + 2), below(3), ['a', 'ß€', '😀', '\ud83d', '\r\n', '\ufeff\0', ''][below(7)]);
    if (below(3)) await change;
    if (!below(50)) link.cut();
    if (!below(100)) await meet(...users);
  }
  await meet(...users);
  const late = await open(t, 'p/random');
  assert.ok(late.note.current.length > 100 && late.link.bytes < 60_000, `${late.link.bytes} bytes`);
  assert.deepEqual([...users, late].map(({ note }) => note.current), Array(3).fill(await onNode(t, 'p/random')));
});

test('a text of several megabytes is written before its editor has loaded, and arrives in pages', LIMIT, async t => {
  const [{ mesh }, text] = [await open(t, 'p/long'), randomBytes(1_200_000).toString('hex')];
  const change = mesh.text('p/long/1').set(text);
  mesh.text('p/long/1').close();
  await change.saved;
  const { note } = await open(t, 'p/long/1');
  assert.ok(note.current === text);
  await note.set('short').saved;
  assert.equal(await onNode(t, 'p/long/1'), 'short');
});

test('edits before the editor has loaded are not saved while offline, and precede those of listeners', LIMIT, async t => {
  const { mesh, link, note: first } = await open(t, 'p/early');
  await first.set('tea');
  first.close();
  link.cut();
  const note = mesh.text('p/early');
  const changes = [note.set('green tea'), note.splice(0, 0, 'a ')];
  let calls = 0;
  note.subscribe(text => text && (calls += 1) === 1 && note.splice(text.length, 0, '!'));
  await Promise.all(changes);
  assert.deepEqual([...changes.map(({ state }) => state), note.current], ['stored', 'stored', 'a green tea!']);
});

test('an edit directly after a deletion leaves a text that converges', LIMIT, async t => {
  const { mesh, note } = await open(t, 'p/deleted');
  await note.set('old').saved;
  mesh.delete('p/deleted');
  await note.splice(3, 0, ' tea');
  assert.deepEqual([note.current, note.takenBack, note.error], ['', 'old tea', undefined]);
  for (let count = 0; count < 80; count += 1) await note.splice(0, 0, 'a');
  await mesh.synced();
  assert.deepEqual([note.current, (await open(t, 'p/deleted')).note.current, await onNode(t, 'p/deleted')], Array(3).fill('a'.repeat(80)));
});

test('an edit wins over a deletion that has not seen it, and a pack is no deletion', LIMIT, async t => {
  const [ann, bob] = [await open(t, 'p/unseen'), await open(t, 'p/unseen')];
  await bob.note.set('tea').saved;
  await meet(ann);
  let most = 0;
  bob.mesh.subscribe(({ changes }) => { most = Math.max(most, changes.length); });
  for (let count = 0; count < 140; count += 1) {
    await ann.note.splice(3, count % 2, count % 2 ? '' : '!');
    if (count === 100) await meet(ann, bob);
  }
  await meet(ann, bob);
  assert.equal(most, 0);

  bob.link.cut();
  await bob.note.splice(3, 0, ' pot');
  bob.note.close();
  await ann.mesh.delete('p/unseen').saved;
  await meet(bob, ann);
  assert.deepEqual([ann.note.current, await onNode(t, 'p/unseen')], ['tea pot', 'tea pot']);
  await ann.mesh.delete('p/unseen').saved;
  await meet(bob, ann);
  assert.equal(await bob.mesh.get('p/unseen'), undefined);

  await ann.note.set('cup').saved;
  await meet(bob);
  bob.link.cut();
  await bob.mesh.text('p/unseen').splice(3, 0, 'board');
  await ann.mesh.delete('p/unseen');
  for (let count = 0; count < 140; count += 1) await ann.note.set(count % 2 ? '' : '!');
  await meet(ann, bob, ann);
  assert.equal(ann.note.current, 'cupboard');
});

test('an edit of a deleted history that is too large to write again is refused, with its text', LIMIT, async t => {
  const [text, folder] = [randomBytes(300_000).toString('hex'), scratch()];
  await node.client(t).editDocument('p/large', { splices: [{ at: 0, insert: text }] });
  const ann = await open(t, 'p/large', { folder });
  ann.link.cut();
  await ann.note.splice(0, 0, 'mine ');
  await node.run('del', 'p/large');
  await meet(ann);
  await ann.mesh.close();
  const { mesh, note } = await open(t, 'p/large', { folder });
  assert.deepEqual([note.current, mesh.current.changes.map(({ error }) => error.code)], ['', ['too_large']]);
  const [refused] = mesh.current.changes;
  await assert.rejects(refused.retry().saved, { code: 'too_large' });
  await note.set(await refused.text()).saved;
  await refused.dismiss();
  assert.ok((await open(t, 'p/large')).note.current === `mine ${text}` && !mesh.current.changes.length);
});

test('a refused edit stays readable after a deletion, and a retry restores the text', LIMIT, async t => {
  const bob = await open(t, 'p/kept');
  await bob.note.set('tea').saved;
  let token = node.token;
  const ann = await open(t, 'p/kept', { token: () => token, user: 'ann' });
  ann.link.cut();
  await ann.note.splice(3, 0, ' pot');
  token = await node.run('token', 'create', 'demoted', '--read', 'p/');
  await meet(ann);
  await bob.mesh.delete('p/kept').saved;
  await meet(ann);
  const { changes } = ann.mesh.current;
  assert.deepEqual(changes.map(({ error }) => error.code), ['not_granted', 'earlier_refused']);
  assert.equal(await changes[0].text(), 'tea pot');
  token = node.token;
  ann.link.cut();
  await meet(ann);
  for (const change of changes) await change.retry().saved;
  assert.deepEqual([ann.note.current, await onNode(t, 'p/kept')], ['tea pot', 'tea pot']);
});

test('a refused edit is taken back, and a retry makes it again', LIMIT, async t => {
  const writer = await open(t, 'p/rights');
  await writer.note.set('tea').saved;
  const reading = await node.run('token', 'create', 'reader', '--read', 'p/');
  let token = node.token;
  const ann = await open(t, 'p/rights', { token: () => token, user: 'ann' });
  ann.link.cut();
  const stored = ann.note.splice(3, 0, ' pot');
  await stored;
  token = reading;
  await meet(ann);
  assert.deepEqual([stored.error.code, ann.note.current, ann.note.takenBack], ['not_granted', 'tea', 'tea pot']);
  await assert.rejects(async () => await ann.note.splice(0, 0, 'no '), { code: 'not_granted' });
  assert.equal(ann.note.current, 'tea');
  token = node.token;
  ann.link.cut();
  await meet(ann);
  await stored.retry().saved;
  await ann.note.splice(0, 0, 'a ').saved;
  assert.equal(await onNode(t, 'p/rights'), 'a tea pot');
});

test('a node forgets a deleted commit that it has written and never read', LIMIT, async t => {
  await node.run('doc', 'edit', 'p/unread', '--append', 'old');
  await node.run('del', 'p/unread');
  const { note } = await open(t, 'p/unread');
  await note.set('new').saved;
  assert.equal(await node.run('doc', 'cat', 'p/unread'), 'new');
});

test('a deleted text begins anew, other content is named, and a sign-out hides the text', LIMIT, async t => {
  const { mesh, note } = await open(t, 'p/other');
  note.set('old');
  await mesh.delete('p/other');
  assert.equal(note.current, '');
  await note.set('new').saved;
  assert.equal(await onNode(t, 'p/other'), 'new');
  mesh.put('p/other/plain', 'x');
  await assert.rejects(async () => await mesh.text('p/other/plain').set('y'), { code: 'wrong_kind' });
  await node.client(t).call('PATCH', 'docs/p/other', { title: 'x' });
  await until(() => note.error);
  assert.throws(() => note.set(''), { code: 'not_plain_text' });
  await mesh.signOut({ discard: true });
  assert.equal(note.current, '');
});

test('a textarea keeps its caret, its composition, and its edits in a killed browser, but no text after a sign-out', IN_BROWSER, async t => {
  const [site, link, profile] = [await serve(t, fileURLToPath(new URL('..', import.meta.url))), await cable(t, node), new Profile(t)];
  const bob = await open(t, 'p/area');
  await bob.note.set('😀 one\r\ntwo').saved;
  const tab = async () => {
    const page = await profile.tab(`${site.url}/blank`);
    await page.evaluate(async options => {
      window.mesh = await (await import('/meshwork.js')).Meshwork.open(options);
      window.area = document.body.appendChild(document.createElement('textarea'));
      window.mesh.text('p/area').bind(window.area);
    }, { url: link.url, token: node.token, keep: ['p/area'], backoff });
    return Object.assign(page, { shows: text => page.waitForFunction(expected => window.area.value === expected, text, { polling: 20 }) });
  };
  const [other, page] = [await tab(), await tab()];
  await page.shows('😀 one\ntwo');
  await page.evaluate('area.focus(), area.setSelectionRange(8, 8)');
  bob.note.splice(0, 0, '🍵');
  bob.note.splice(99, 0, '!');
  await page.shows('🍵😀 one\ntwo!');
  await page.keyboard.type('tt');
  await page.devtools.send('Input.imeSetComposition', { text: 'に', selectionStart: 1, selectionEnd: 1 });
  await bob.note.splice(0, 4, '>').saved;
  await page.evaluate('mesh.synced()');
  await page.devtools.send('Input.imeSetComposition', { text: 'にほん', selectionStart: 3, selectionEnd: 3 });
  await page.keyboard.insertText('日本');
  await page.shows('> one\nttt日本wo!');
  link.cut();
  await page.keyboard.type('.');
  await other.shows('> one\nttt日本.wo!');
  await profile.kill();
  const last = await tab();
  await last.shows('> one\nttt日本.wo!');
  link.isCut = false;
  await until(() => bob.note.current === '> one\r\nttt日本.wo!');
  await last.evaluate('mesh.text("p/area").close()');
  assert.equal(await last.evaluate('mesh.signOut({ discard: true }).then(() => area.value)'), '');
});

test('an edit beyond the limit of a text is refused at the call', LIMIT, async t => {
  const { note } = await open(t, 'p/endless');
  note.set('tea');
  for (const long of ['x'.repeat(40e6), '茶'.repeat(11e6)]) assert.throws(() => note.splice(3, 0, long), { code: 'too_large' });
  await note.splice(3, 0, 'pot').saved;
  assert.equal(await onNode(t, 'p/endless'), 'teapot');
});
