// Executes `docs/production.md` with Vite, an identity provider and Chromium.

import assert from 'node:assert/strict';
import { exec, spawn } from 'node:child_process';
import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { test } from 'node:test';
import { fileURLToPath } from 'node:url';
import { promisify } from 'node:util';
import { IN_BROWSER, Profile, scratch, serve } from './chromium.js';
import { TestNode, until } from './node.js';
import { startProvider } from './provider.js';

const GUIDE = readFileSync(new URL('../../../../docs/production.md', import.meta.url), 'utf8');
const PROGRAM = process.env.MESHWORK_PROGRAM ?? 'meshwork';
const wordsOf = command => command.replace(/#.*|\\/g, '').match(/'.*?'|\S+/g).slice(1).map(word => word.replaceAll("'", ''));

async function add(page, site, price) {
  await page.getByLabel('Site').fill(site);
  await page.getByLabel('Price').fill(String(price));
  await page.getByText('Add').click();
}

async function signIn(page) {
  for (const name of ['login', 'password']) await page.locator(`[name=${name}]`).fill('ann');
  for (const name of ['Sign-in', 'Continue']) await page.getByRole('button', { name }).click();
  await page.getByLabel('Site').waitFor();
  await page.evaluate('navigator.serviceWorker.ready.then(() => {})');
  return page;
}

const skip = IN_BROWSER.skip || (!process.env.MESHWORK_SIGN_IN_MODULES && 'MESHWORK_SIGN_IN_MODULES is not set');

test('the guide leads from a laptop to two versions in production', { ...IN_BROWSER, skip }, async t => {
  const [root, node] = [scratch(), await TestNode.start()];
  t.after(() => node.stop());
  const site = await serve(t, join(root, 'dist'));
  const places = {
    'https://visits.example': site.url,
    'https://accounts.example': await startProvider(t, 'visits', `${site.url}/`),
    'https://db.example:7119': node.url.replace('http', 'https'),
    '--apps 0.0.0.0:7119': '',
    'cert.pem key.pem': `${root}/cert.pem ${root}/key.pem`,
  };
  const blocks = [...GUIDE.matchAll(/^```\w*\n(.*?)^```/gms)].map(([, code]) => code);
  const next = () => Object.entries(places).reduce((code, [from, to]) => code.replaceAll(from, to), blocks.shift());
  const save = code => writeFileSync(join(root, code.match(/ (\S+)/)[1]), code);
  const shell = script => promisify(exec)(`set -e; meshwork() { command "$PROGRAM" "$@"; }\n${script}`, { cwd: root, env: { ...process.env, PROGRAM, MESHWORK_DIR: node.folder } });
  writeFileSync(join(root, 'package.json'), '{ "type": "module" }');
  await shell(`npm install --no-audit --no-fund --ignore-scripts --install-links '${fileURLToPath(new URL('..', import.meta.url))}' vite@8.4.6
    openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout key.pem -out cert.pem -subj /CN=127.0.0.1`);

  const dev = spawn(PROGRAM, [...wordsOf(next()), '--port', '0', '--dir', join(root, 'dev')]);
  t.after(() => dev.kill('SIGKILL'));
  let printed = '';
  for (const stream of [dev.stdout, dev.stderr]) stream.on('data', text => { printed += text; });
  places.TOKEN = (await until(() => printed.match(/# ann: (\S+)\n/)))[1];
  places['localhost:7119'] = `127.0.0.1:${(await until(() => printed.match(/:(\d+)\/meshwork.js/)))[1]}`;
  for (let file = 0; file < 4; file += 1) save(next());
  await shell('NODE_ENV=development npx vite build');
  const [developer, phone, laptop] = [0, 1, 2].map(() => new Profile(t, { ignoreHTTPSErrors: true }));
  await add(await developer.tab(site.url), 'Trial', 1);
  await until(() => shell('meshwork --dir dev ls users/').then(({ stdout }) => stdout.includes('ann/visits/'), () => false));
  await developer.close();

  await node.stop();
  node.options = wordsOf(next()).slice(1);
  await node.up();
  save(next());
  const rules = next();
  await shell(rules);
  save(next());
  await shell('npx vite build');
  let [old, updated] = [await signIn(await phone.tab(site.url)), await signIn(await laptop.tab(site.url))];
  await add(old, 'Roof', 5);
  await updated.getByText('Roof: 5').waitFor();
  assert.match(await node.run('usage'), /users\/ann\//);
  await assert.rejects(node.run('update', 'users/ann/visits/a', '{"title":"Wall","price":-1}'), /price/);

  site.isCut = true;
  await node.stop();
  old = await phone.tab(site.url);
  await add(old, 'Wall', -1);
  await old.getByRole('alert').getByText('price').waitFor();
  await add(old, 'Wall', 7);
  await old.getByText('Wall: 7').waitFor();

  for (const patch of next().split(/^--- /m).slice(1)) {
    const before = readFileSync(join(root, patch.split('\n')[0]), 'utf8');
    save([...patch.matchAll(/^-(.*)\n\+(.*)/gm)].reduce((code, [, from, to]) => code.replace(from, () => to), before));
  }
  await node.up();
  await shell(`${rules}npx vite build`);
  site.isCut = false;
  await updated.evaluate('navigator.serviceWorker.ready.then(it => it.update()).then(it => { window.worker = it; })');
  await updated.waitForFunction('!worker.installing');
  await laptop.close();
  updated = await laptop.tab(site.url);
  await updated.getByText('Wall: 7 EUR').waitFor();
  await add(updated, 'Door', 9);
  await old.getByText('Door').waitFor();
  assert.equal(await old.locator('pre').textContent(), 'Roof: 5\nWall: 7\nDoor: 9');
  assert.deepEqual(blocks, []);
});
