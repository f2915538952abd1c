// The files of `meshwork dev --new`, and the parts of the package that its app relies on.

import assert from 'node:assert/strict';
import { spawn, spawnSync } from 'node:child_process';
import { once } from 'node:events';
import { mkdirSync, readFileSync, readdirSync, statSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { test } from 'node:test';
import { fileURLToPath } from 'node:url';
import * as exported from '../meshwork.js';
import { scratch } from './chromium.js';
import { LIMIT, until } from './node.js';

const { Meshwork, userPrefix } = exported;
const PROGRAM = process.env.MESHWORK_PROGRAM ?? 'meshwork';
const PACKAGE = fileURLToPath(new URL('..', import.meta.url));
const STARTER = fileURLToPath(new URL('../../../starter', import.meta.url));

const writeApp = folder => spawnSync(PROGRAM, ['dev', '--new', folder], { encoding: 'utf8' });
const jwt = claims => `e30.${Buffer.from(JSON.stringify(claims)).toString('base64url')}.x`;
const filesBelow = folder => readdirSync(folder, { recursive: true })
  .filter(path => statSync(join(folder, path)).isFile());

test('a new app has each file of the starter and of the package', () => {
  const app = join(scratch(), 'apps', 'visits');
  assert.match(writeApp(app).stdout, /npm install/);

  const own = filesBelow(app).filter(path => !path.startsWith('vendor'));
  assert.deepEqual(own.map(path => path.replace(/^\./, '')).sort(), filesBelow(STARTER).sort());

  const { files } = JSON.parse(readFileSync(join(PACKAGE, 'package.json')));
  const modules = readdirSync(join(PACKAGE, 'src')).map(name => join('src', name));
  const packed = ['package.json', ...files.filter(name => name !== 'src'), ...modules];
  assert.deepEqual(filesBelow(join(app, 'vendor/meshwork')).sort(), packed.sort());
});

test('a new app replaces no file, but fits into a new Git repository', () => {
  const app = scratch();
  mkdirSync(join(app, '.git'));
  for (const name of ['README.md', 'LICENSE', '.gitignore']) writeFileSync(join(app, name), 'mine');
  assert.equal(writeApp(app).status, 0);
  assert.equal(readFileSync(join(app, 'README.md'), 'utf8'), 'mine');
  assert.match(readFileSync(join(app, '.gitignore'), 'utf8'), /^mine\n.node_modules/);

  const page = join(app, 'index.html');
  writeFileSync(page, 'mine');
  const again = writeApp(app);
  assert.equal(again.status, 6);
  assert.match(again.stderr, /is not empty/);
  assert.notEqual(writeApp(page).status, 0);
  assert.equal(readFileSync(page, 'utf8'), 'mine');
});

test('the prefix of a user is the one that the node grants', LIMIT, async t => {
  const ascii = String.fromCharCode(...Array.from({ length: 95 }, (_, at) => 32 + at));
  const users = ['auth0|17', 'ann@visits.example', 'a/b', '%7C', 'Zoë 😀', `a${ascii}`];
  const grant = 'write users/{sub}/';
  const words = ['dev', '--port', '0', '--dir', scratch(), '--grant', grant];
  const node = spawn(PROGRAM, [...words, ...users.flatMap(user => ['--user', user])]);
  t.after(() => node.kill('SIGKILL') && once(node, 'exit'));

  let notes = '';
  node.stderr.setEncoding('utf8').on('data', text => { notes += text; });
  const [, url] = await until(() => notes.match(/runs at (\S+) /));

  for (const user of users) {
    const [token] = notes.split(`# ${user}: `)[1].split('\n');
    const home = userPrefix('users/{sub}/', token);
    const mesh = await Meshwork.open({ url, token, keep: [home] });
    try {
      await mesh.collection(`${home}visits/`).add({ title: 'Roof' }).saved;
      await mesh.putFile(`${home}photo`, new Blob([new Uint8Array(100_000)])).saved;
      assert.deepEqual(mesh.current.grants, [{ prefix: home, write: true }]);
    } finally {
      await mesh.close();
    }
  }
});

test('a prefix takes nested claims, and refuses those that name no single folder', () => {
  const token = jwt({
    'https://ex.com/meta': { team: 'a b' },
    one: ['x'],
    two: ['x', 'y'],
    empty: '',
    verified: true,
  });
  assert.equal(userPrefix('t/{https://ex.com/meta.team}/{one}/', token), 't/a%20b/x/');

  for (const claim of ['sub', 'two', 'empty', 'verified', 'one.0', 'constructor.name']) {
    assert.throws(() => userPrefix(`t/{${claim}}/`, token), { code: 'sign_in' }, claim);
  }
  assert.throws(() => userPrefix('users/{sub}/', 'mwt_abc'), { code: 'sign_in' });
  assert.throws(() => userPrefix('users/*/', token), TypeError);
});

test('Vue wraps no class of the package in a proxy', () => {
  const classes = Object.values(exported).filter(it => String(it).startsWith('class '));
  const wrapped = classes.filter(({ prototype }) => !prototype.__v_skip);

  // Vue wraps no errors.
  assert.deepEqual(wrapped, [exported.MeshworkError]);
});
