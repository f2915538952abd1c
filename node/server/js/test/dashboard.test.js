// The dashboard. Its tables and marks are tested in Chromium.

import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { readFileSync } from 'node:fs';
import { test } from 'node:test';
import { runInNewContext } from 'node:vm';
import { IN_BROWSER, Profile } from './chromium.js';
import { TestNode, until } from './node.js';

test('a shell passes the name in a copied command on unchanged', { skip: process.platform === 'win32' }, () => {
  const shellWord = runInNewContext(`${readFileSync(new URL('../../src/http/dashboard/elements.js', import.meta.url))}; shellWord`);
  for (const name of ["a/'$(echo ran)'", 'a/`echo ran`', "a/\\';echo ran\n\u009bä"]) {
    assert.equal(String(execFileSync('bash', ['-c', `printf %s ${shellWord(name, false)}`])), name);
    assert.equal(shellWord(name, true), 'NAME');
  }
});

const SCHEMA = {
  type: 'object',
  required: ['site'],
  properties: {
    site: { type: 'string', maxLength: 80 },
    tiles: { type: 'integer', minimum: 0 },
    state: { $ref: '#/$defs/State' },
    approved: { type: 'boolean', default: false, 'x-role': 'owner' },
  },
  $defs: { State: { enum: ['open', 'done'] } },
};

async function openDashboard(t, node, token = node.token) {
  const page = await new Profile(t).tab(`${node.url}/#token=${token}`);
  await page.locator('#find').waitFor();
  return page;
}

const rowsOf = page => page.locator('#records tbody tr')
  .evaluateAll(rows => rows.map(row => [...row.children].map(cell => cell.textContent).join()));

test('a folder of records is a live table with the columns of its schema', IN_BROWSER, async t => {
  const node = await TestNode.start();
  t.after(() => node.stop());
  const client = node.client(t);
  await client.put('visits/a', '{"tiles":9007199254740993,"site":"<b>Roof</b>","old":[1]}');
  await client.put('visits/note', 'no record');
  await client.put('visits/photos/1', '{}');
  await client.call('PUT', `schemas?pattern=visits/`, SCHEMA);

  const page = await openDashboard(t, node);
  await page.fill('#find', 'visits/');
  await page.getByText('Schema of').waitFor();
  await page.getByText('not in the schema').waitFor();
  const titles = await page.locator('#records thead th').allInnerTexts();
  assert.deepEqual(titles.map(title => title.trim()).sort(), [
    'approved\nboolean, default false, x-role owner',
    'key',
    'old\nnot in the schema',
    'site\nstring, required, maxLength 80',
    'state\n"open" | "done"',
    'tiles\ninteger, minimum 0',
  ]);
  assert.match((await rowsOf(page))[0], /^a,.*<b>Roof<\/b>,.*9007199254740993,.*\[1\]$/);
  assert.deepEqual(await page.locator('#names span').allInnerTexts(), ['note', 'photos/']);

  await client.put('visits/b', '{"site":"Shed"}');
  await until(async () => (await rowsOf(page))[1]?.includes('Shed'));
  await client.put('visits/b', '{"site":"Barn"}');
  await client.delete('visits/a');
  await until(async () => /^b,.*Barn/.test((await rowsOf(page))[0]));

  await page.locator('#records button').click();
  await page.locator('#value h3').waitFor();
  assert.equal(await page.locator('#records').isVisible(), false);

  const limited = await openDashboard(t, node, (await node.tokenFor('visits/')).token);
  await limited.fill('#find', 'visits/');
  await until(async () => (await rowsOf(limited)).join() === 'b,Barn');
});

test('an account over its quota is marked, although many others are larger', IN_BROWSER, async t => {
  const node = await TestNode.start();
  t.after(() => node.stop());
  const client = node.client(t);
  for (let at = 0; at < 10; at += 1) await client.put(`users/large${at}/a`, 'x'.repeat(5000));
  for (const name of ['ann/a', 'ann/b', 'ann/c', 'bob/a', 'bob/b']) await client.put(`users/${name}`, '1');
  await node.run('quota', 'set', 'users/{sub}/', '--keys', '2');
  await until(async () => (await client.call('GET', 'usage')).usage.length === 12);

  const page = await openDashboard(t, node);
  await page.getByRole('link', { name: '1 over quota' }).click();
  const names = await page.locator('#largest b').allInnerTexts();
  assert.deepEqual([...names.slice(0, 2), names.length], ['users/ann/', 'users/bob/', 10]);
  const marks = await page.locator('#largest .chip').allInnerTexts();
  assert.deepEqual(marks, ['over quota: keys', 'full: keys']);
});
