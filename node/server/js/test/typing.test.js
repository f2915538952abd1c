// An edit of a shared text applies to the text that its author saw, and undo leaves others alone.

import assert from 'node:assert/strict';
import { after, before, test } from 'node:test';
import { fileURLToPath } from 'node:url';
import { Meshwork } from '../meshwork.js';
import { IN_BROWSER, Profile, serve } from './chromium.js';
import { LIMIT, TestNode, cable, until } from './node.js';

let node;
before(async () => { node = await TestNode.start('--origin', '*'); });
after(() => node.stop());

async function open(t, key, token = node.token) {
  const link = await cable(t, node);
  const mesh = await Meshwork.open({ url: link.url, token, keep: [key], backoff: { minMs: 10, maxMs: 50 } });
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

const randomBelow = seed => end => (seed = seed * 48_271 % 2_147_483_647) % end;

test('typing before the text has loaded is shown, and removes no stored text', LIMIT, async t => {
  const { mesh, note: first } = await open(t, 'p/early');
  await first.set('Gate x');
  first.close();
  const note = mesh.text('p/early');
  for (const letter of 'x y') note.set(note.current + letter);
  const change = note.set(note.current.slice(0, -1));
  assert.equal(note.current, 'x ');
  await change.saved;
  assert.equal(note.current, 'x Gate x');
});

test('an edit of an older copy keeps the later edits', LIMIT, async t => {
  const [{ note }, long] = [await open(t, 'p/base'), 'word '.repeat(3_000)];
  for (const [base, present, edited, merged] of [
    ['green tea', 'a green tea pot', 'black tea', 'a black tea pot'],
    ['tea', 'the tea', '', 'the '],
    ['tea', 'toast', '', 'toast'],
    ['tea', '', 'tea pot', ' pot'],
    ['tea', 'a tea pot', 'tea pots', 'a tea pots'],
    ['😀 😀', '😁 😀', '😀 😂', '😁 😂'],
    ['a b c', `a ${long}c`, 'a b c!', `a ${long}c!`],
  ]) {
    note.set(present);
    note.set(edited, { base });
    assert.equal(note.current, merged);
  }
  let [below, serial] = [randomBelow(3), 100_000];
  const edit = words => words.flatMap(word => [[], [word, `${serial++} `], [`${serial++} `, word]][below(8)] ?? word);
  for (let round = 0; round < 300; round += 1) {
    const base = Array.from({ length: 8 }, () => `${serial++} `);
    const [present, edited] = [edit(base), edit(base)];
    note.set(present.join(''));
    note.set(edited.join(''), { base: base.join('') });
    const expected = [...present.filter(word => edited.includes(word) || !base.includes(word)), ...edited.filter(word => !base.includes(word))];
    assert.deepEqual(note.current.match(/\d{1,6}/g)?.sort() ?? [], expected.map(word => word.trim()).sort());
  }
  await note.set(note.current).saved;
  assert.equal((await open(t, 'p/base')).note.current, note.current);
  assert.throws(() => note.set('tea', { base: 1 }), TypeError);
});

test('undo and redo leave the edits of others', LIMIT, async t => {
  const [ann, bob] = [await open(t, 'p/undo'), await open(t, 'p/undo')];
  const moves = (...names) => names.map(name => ann.note[name]() && ann.note.current);
  for (const letter of 'green tea') ann.note.set(ann.note.current + letter);
  ann.note.splice(0, 5, 'black');
  await meet(ann, bob);
  assert.deepEqual([ann.note.canUndo, ann.note.canRedo, bob.note.canUndo], [true, false, false]);
  bob.note.splice(6, 3, 'toast');
  await meet(bob, ann);
  assert.deepEqual(moves('undo', 'undo', 'undo', 'redo', 'redo', 'undo'), ['green toast', 'toast', 'toast', 'green toast', 'black toast', 'green toast']);
  ann.note.splice(0, 0, '!');
  assert.equal(ann.note.canRedo, false);
  await meet(ann, bob);
  bob.note.splice(0, 1);
  await meet(bob, ann);
  assert.deepEqual(moves('undo'), ['toast']);

  for (let step = 0; step < 250; step += 1) ann.note.splice(0, 0, 'x');
  while (ann.note.canUndo) ann.note.undo();
  assert.equal(ann.note.current, `${'x'.repeat(50)}toast`);
  await ann.mesh.delete('p/undo');
  assert.deepEqual(moves('redo'), ['']);
});

test('undoing all random edits leaves exactly the text of the other user', LIMIT, async t => {
  const [ann, bob, below] = [await open(t, 'p/random'), await open(t, 'p/random'), randomBelow(7)];
  let [serial, ofBob] = [0, []];
  for (let round = 0; round < 60; round += 1) {
    const { note } = round % 2 ? ann : bob;
    for (let count = 0; count < 5; count += 1) {
      const insert = Array.from({ length: below(6) }, () => String.fromCodePoint((below(2) ? 0x4e00 : 0x20000) + serial++));
      const before = note.current;
      note.splice(below(before.length + 1), below(4), insert.join(''));
      if (note === bob.note) ofBob = [...ofBob.filter(letter => note.current.includes(letter) || !before.includes(letter)), ...insert];
      else while (!below(3)) note[below(3) ? 'undo' : 'redo']();
    }
    await meet(ann, bob);
  }
  while (ann.note.canRedo) ann.note.redo();
  const whole = ann.note.current;
  while (ann.note.canUndo) ann.note.undo();
  await meet(ann, bob);
  assert.deepEqual([...bob.note.current].sort(), ofBob.sort());
  while (ann.note.canRedo) ann.note.redo();
  await meet(ann, bob);
  assert.equal(bob.note.current, whole);
});

test('devices that write the same template offline get it once', LIMIT, async t => {
  const [ann, bob, long] = [await open(t, 'p/form'), await open(t, 'p/form'), '🏠 line\n'.repeat(5_000)];
  for (const [at, { mesh, link, note }] of [ann, bob].entries()) {
    link.cut();
    note.initialize('Roof: , gutter: ');
    assert.equal(note.canUndo, false);
    await note.splice(at ? 16 : 6, 0, at ? 'bad' : 'good');
    await mesh.text('p/form/long').initialize(long);
    await mesh.text('p/form/other').initialize('ab'[at]);
  }
  await meet(ann, bob);
  assert.deepEqual([ann.note.current, bob.note.current, await node.run('doc', 'cat', 'p/form')], Array(3).fill('Roof: good, gutter: bad'));
  assert.ok(ann.mesh.text('p/form/long').current === long);
  assert.match(ann.mesh.text('p/form/other').current, /^(ab|ba)$/);
  await ann.note.set('');
  await ann.note.initialize('Walls: ').saved;
  assert.equal(ann.note.current, '');
});

test('a long edit that does not fit beside the deleted passages is refused at the call', LIMIT, async t => {
  const { note } = await open(t, 'p/full');
  note.set('a'.repeat(1e6));
  const change = note.set('tea');
  for (const state of ['pending', 'saved']) {
    assert.throws(() => note.set('b'.repeat(31e6)), { code: 'too_large' }, state);
    await change.saved;
  }
  assert.equal(note.current, 'tea');
});

test('the parts of a long edit behind a refused one are refused together', LIMIT, async t => {
  const { mesh, note } = await open(t, 'p/parts', await node.run('token', 'create', 'reader', '--read', 'p/'));
  const [counts, text] = [new Set(), 'b'.repeat(160_000)];
  mesh.subscribe(({ changes }) => counts.add(changes.length));
  const change = note.set(text);
  await assert.rejects(change.saved, { code: 'not_granted' });
  await mesh.synced();
  assert.deepEqual([...counts], [0, 1, 10]);
  assert.ok(note.current === '' && note.takenBack === text && await change.text() === text);
});

test('a textarea survives resets, scripts and restored forms, and has keys for undo', IN_BROWSER, async t => {
  const site = await serve(t, fileURLToPath(new URL('..', import.meta.url)), {
    '/form': `<!doctype html><form><textarea id=area></textarea><button type=reset>Reset</button></form><script type=module>
      import { Meshwork } from '/meshwork.js';
      (await Meshwork.open(${JSON.stringify({ url: node.url, token: node.token, keep: ['p/area'] })})).text('p/area').bind(area);</script>`,
  });
  const [{ note }, page] = [await open(t, 'p/area'), await new Profile(t).tab(`${site.url}/form`)];
  const bothShow = async text => {
    await until(() => note.current === text);
    await page.waitForFunction(expected => window.area.value === expected, text, { polling: 20 });
  };
  const press = (key, text) => page.keyboard.press(key).then(() => bothShow(text));
  note.set('tea');
  await bothShow('tea');
  await page.click('button');
  await bothShow('tea');
  await page.evaluate('area.focus(), area.form.reset()');
  await press('s', 'teas');
  await page.evaluate('area.value = ""');
  await press('2', '2teas');
  await page.evaluate('area.value = "thanks"');
  await press('Backspace', '2teas');
  await page.evaluate('area.value += "!", area.dispatchEvent(new Event("input"))');
  await bothShow('2teas!');
  note.splice(1, 0, ' hot ');
  await bothShow('2 hot teas!');
  await press('Control+z', '2 hot teas');
  await press('Control+z', ' hot teas');
  await press('Control+y', '2 hot teas');
  assert.equal(await page.evaluate('area.selectionStart'), 1);
  await press('Control+Shift+Z', '2 hot teas!');
  await page.goto(`${site.url}/blank`);
  await note.set('milk').saved;
  await page.goBack();
  await bothShow('milk');
});

test('a save with edits at both ends keeps a concurrent deletion between them', LIMIT, async t => {
  const [ann, bob] = [await open(t, 'p/ends'), await open(t, 'p/ends')];
  ann.note.set('one two secret four');
  await meet(ann, bob);
  ann.link.cut();
  ann.note.set('One two secret four!');
  bob.note.set('one two four');
  await meet(ann, bob);
  assert.deepEqual([ann.note.current, bob.note.current], ['One two four!', 'One two four!']);
});

test('refused typing comes back as one passage, also after a reload', IN_BROWSER, async t => {
  const { note } = await open(t, 'p/refused');
  await note.set('Roof: noon').saved;
  const token = await node.run('token', 'create', 'typist', '--read', 'p/');
  const site = await serve(t, fileURLToPath(new URL('..', import.meta.url)), {
    '/note': `<!doctype html><textarea id=area></textarea><script type=module>
      import { Meshwork } from '/meshwork.js';
      window.mesh = await Meshwork.open(${JSON.stringify({ url: node.url, token, keep: ['p/refused'] })});
      mesh.text('p/refused').bind(area);</script>`,
  });
  const page = await new Profile(t).tab(`${site.url}/note`);
  const shows = text => page.waitForFunction(expected => window.area.value === expected, text, { polling: 20 });
  await shows('Roof: noon');

  await page.evaluate('area.focus(), area.setSelectionRange(6, 6)');
  await page.keyboard.type('at hix', { delay: 100 });
  await page.keyboard.press('Backspace');
  await page.keyboard.type('gh ', { delay: 100 });
  await shows('Roof: noon');
  await page.evaluate('mesh.synced()');

  await page.reload();
  await shows('Roof: noon');
  assert.ok(await page.evaluate('mesh.current.changes.length') <= 3);
  assert.equal(await page.evaluate('mesh.current.changes[0].text()'), 'Roof: at high noon');
});
