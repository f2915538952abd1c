// Executes `docs/production.md` with the starter app, an identity provider and Chromium.

import assert from 'node:assert/strict';
import { exec, spawn } from 'node:child_process';
import { randomBytes } from 'node:crypto';
import { once } from 'node:events';
import { mkdirSync, readFileSync, writeFileSync } from 'node:fs';
import { createServer } from 'node:net';
import { join } from 'node:path';
import { test } from 'node:test';
import { setTimeout as pause } from 'node:timers/promises';
import { promisify } from 'node:util';
import { IN_BROWSER, Profile, scratch, serve } from './chromium.js';
import { until } from './node.js';
import { startProvider } from './provider.js';

const read = path => readFileSync(new URL(`../../../../${path}`, import.meta.url), 'utf8');
const GUIDE = read('docs/production.md');
const UNIT = read('docs/operate/meshwork.service');
const PROGRAM = process.env.MESHWORK_PROGRAM ?? 'meshwork';

const USER = 'auth0|ann@visits.example';
const HOME = 'users/auth0%7Cann%40visits.example/';
const TOKEN_LIFE_S = 10;
/** A node accepts a token for this long after its expiry. */
const LEEWAY_S = 30;

const PIXEL = Buffer.from('R0lGODlhAQABAIAAAAAAAP///yH5BAEAAAAALAAAAAABAAEAAAIBRAA7', 'base64');
/** A photo of this size is not part of its key, so it needs an upload and a download. */
const photo = () => ({
  name: 'roof.gif',
  mimeType: 'image/gif',
  buffer: Buffer.concat([PIXEL, randomBytes(200_000)]),
});

/** Stands in for the tools that would change the machine or ask a certificate authority. */
const TOOLS = `set -e
  meshwork() { command "$PROGRAM" "$@"; }
  sudo() { if [ "$1" = -u ]; then shift 2; fi; "$@"; }
  apt() { :; }
  systemctl() { :; }
  certbot() {
    mkdir lineage
    openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=127.0.0.1 \\
      -keyout lineage/privkey.pem -out lineage/fullchain.pem
    RENEWED_LINEAGE=lineage sh -c "\${@: -1}"
  }
  ${GUIDE.match(/^mw\(\).*/m)}`;

async function freePort() {
  const server = createServer().listen(0, '127.0.0.1');
  await once(server, 'listening');
  const { port } = server.address();
  await once(server.close(), 'close');
  return port;
}

/** The code blocks of the guide, with the addresses and folders of this test. */
class Reader {
  blocks = [...GUIDE.matchAll(/^```\w*\n(.*?)^```/gms)].map(([, code]) => code);

  constructor(t, root, places) {
    Object.assign(this, { t, places, cwd: root });
    this.env = { ...process.env, PROGRAM, MESHWORK_DIR: join(root, 'dev') };
  }

  #local(code) {
    const local = Object.entries(this.places)
      .reduce((text, [from, to]) => text.replaceAll(from, to), code);
    assert.doesNotMatch(local, /\/var\/lib|\/etc\/|0\.0\.0\.0/);
    return local;
  }

  next() {
    return this.#local(this.blocks.shift());
  }

  async run(script) {
    const options = { cwd: this.cwd, env: this.env, shell: 'bash' };
    return (await promisify(exec)(`${this.#local(TOOLS)}\n${script}`, options)).stdout;
  }

  /** Starts a command that keeps running, and waits until it prints a text. */
  async start(command, ready) {
    const options = { cwd: this.cwd, env: this.env, detached: true };
    const child = spawn('bash', ['-c', `${this.#local(TOOLS)}\n${command}`], options);
    const ended = once(child, 'close');
    let isRunning = true;
    ended.then(() => { isRunning = false; });

    const stop = async () => {
      if (isRunning) process.kill(-child.pid, 'SIGKILL');
      await ended;
    };
    this.t.after(stop);

    let printed = '';
    for (const stream of [child.stdout, child.stderr]) stream.on('data', it => { printed += it; });
    await until(() => !isRunning || printed.includes(ready));
    assert.ok(isRunning, printed);
    return { printed, stop };
  }
}

async function add(page, site, price, file = []) {
  await page.getByLabel('Site').fill(site);
  await page.getByLabel('Price').fill(String(price));
  await page.getByLabel('Photo').setInputFiles(file);
  await click(page, 'Add');
  await page.locator('[name=add]:enabled').waitFor();
}

const click = (page, name) => page.getByRole('button', { name, exact: true }).click();
const shows = (page, text) => page.getByText(text, { exact: true }).waitFor();
const showsPhotos = (page, count) => page.waitForFunction(
  `[...document.images].filter(image => image.naturalWidth).length === ${count}`,
);

async function signIn(page) {
  await click(page, 'Sign in');
  for (const name of ['login', 'password']) await page.locator(`[name=${name}]`).fill(USER);
  for (const name of ['Sign-in', 'Continue']) await click(page, name);

  await shows(page, 'Up to date');
  await page.evaluate('navigator.serviceWorker.ready.then(() => {})');
  return page;
}

async function tryOnOneMachine(t, reader) {
  const [nodeCommand, viteCommand] = reader.next().replace(/ +#.*/g, '').split('\n');
  const nodePort = await freePort();
  const vitePort = await freePort();
  const startNode = () => reader.start(`${nodeCommand} --port ${nodePort}`, 'Ctrl-C');
  const node = await startNode();
  const variable = `VITE_NODE_URL=http://127.0.0.1:${nodePort}`;
  const flags = `--host 127.0.0.1 --port ${vitePort}`;
  const vite = await reader.start(`${variable} ${viteCommand} -- ${flags}`, 'ready in');

  const browser = new Profile(t);
  const first = await browser.tab(`http://127.0.0.1:${vitePort}`);
  await first.getByLabel('Token').fill('a mistake');
  await click(first, 'Sign in');
  await first.getByRole('alert').getByText('not a JWT').waitFor();
  await first.getByLabel('Token').fill(node.printed.match(/# ann: (\S+)/)[1]);
  await click(first, 'Sign in');
  await shows(first, 'Up to date');

  await node.stop();
  await add(first, 'Trial', 1);
  await shows(first, 'Offline (1 unsent)');

  const restarted = await startNode();
  const second = await browser.tab(first.url());
  for (const text of ['Trial: 1', 'Up to date']) await shows(second, text);

  await browser.close();
  await vite.stop();
  await restarted.stop();
}

function applyPatch(app, patch) {
  for (const part of patch.split(/^--- /m).slice(1)) {
    const path = join(app, part.split('\n')[0]);
    let text = readFileSync(path, 'utf8');
    for (const [, from, to] of part.matchAll(/^-(.*)\n\+(.*)/gm)) {
      assert.ok(text.includes(from), `${path} lacks ${from}`);
      text = text.replace(from, () => to);
    }
    writeFileSync(path, text);
  }
}

const skip = IN_BROWSER.skip
  || (!process.env.MESHWORK_SIGN_IN_MODULES && 'MESHWORK_SIGN_IN_MODULES is not set');

test('the guide leads to two versions in production', { ...IN_BROWSER, skip }, async t => {
  const root = scratch();
  const app = join(root, 'visits');
  const data = join(root, 'data');
  const site = await serve(t, join(app, 'dist'));
  const address = `127.0.0.1:${await freePort()}`;
  const issuer = await startProvider(t, 'visits', `${site.url}/`, {
    ttl: { IdToken: TOKEN_LIFE_S },
    // A browser that closes during a renewal would lose a rotated token.
    rotateRefreshToken: false,
  });
  const reader = new Reader(t, root, {
    'https://visits.example': site.url,
    'https://accounts.example': issuer,
    'db.example:7119': address,
    '0.0.0.0:7119': address,
    '/var/lib/meshwork': data,
    '/etc/meshwork': join(root, 'certificates'),
    ' -o meshwork': '',
    ' -g meshwork': '',
    '--server': '--server --listen 127.0.0.1:0 --http 127.0.0.1:0',
    'npm install': 'npm install --no-audit --no-fund --ignore-scripts --save-dev vite@8.4.6',
    '"clientId"': '"parameters": { "prompt": "consent" }, "clientId"',
  });

  // Steps 1 to 4.
  await reader.run(reader.next());
  reader.cwd = app;
  await tryOnOneMachine(t, reader);
  writeFileSync(join(app, '.env.production'), reader.next());
  mkdirSync(join(app, 'public'));
  writeFileSync(join(app, 'public/terms of use.txt'), 'none');
  const build = reader.next();
  await reader.run(build);

  // Steps 5 to 8. The test starts the command of the unit, and keeps the node on this machine.
  await reader.run(reader.next());
  const settings = join(data, 'settings.toml');
  const others = readFileSync(settings, 'utf8').replace(/^(nearby|port_mapping) =.*$/gm, '');
  writeFileSync(settings, `nearby = false\nport_mapping = false\n${others}`);
  const [, words] = UNIT.match(/^ExecStart=\S+ (.*)/m);
  const startService = () => reader.start(`mw ${words}`, 'Ctrl-C');
  let service = await startService();

  const rules = reader.next();
  for (const script of [rules, reader.next(), reader.next()]) await reader.run(script);
  await service.stop();
  service = await startService();

  // The first visits.
  const phone = new Profile(t, { ignoreHTTPSErrors: true });
  const laptop = new Profile(t, { ignoreHTTPSErrors: true });
  await signIn(await phone.tab(site.url));
  await phone.close();
  const refusedAt = Date.now() + 1000 * (TOKEN_LIFE_S + LEEWAY_S + 1);

  const updated = await signIn(await laptop.tab(site.url));
  await updated.reload();
  assert.ok(await updated.evaluate('!!navigator.serviceWorker.controller'));
  await add(updated, 'Roof', 5, photo());
  await until(async () => (await reader.run(`mw ls '${HOME}photos/'`)).includes('photos/'));
  assert.ok((await reader.run('mw usage')).includes(HOME));
  const misfit = reader.run(`mw update '${HOME}visits/a' '{"title":"A","price":-1}'`);
  await assert.rejects(misfit, ({ stderr }) => stderr.includes('price'));

  // The second visit of the phone, with a token that the node no longer accepts.
  await pause(Math.max(0, refusedAt - Date.now()));
  let old = await phone.tab(site.url);
  assert.ok(await old.evaluate('!!navigator.serviceWorker.controller'));
  await shows(old, 'Roof: 5');
  await showsPhotos(old, 1);
  await shows(old, 'Up to date');

  // A start without the site and the node.
  site.isCut = true;
  await service.stop();
  await old.goto(`${site.url}/visits/17`);
  await shows(old, 'Roof: 5');
  await old.close();
  old = await phone.tab(`${site.url}/index.html?from=mail`);
  assert.equal(await old.evaluate('fetch("terms of use.txt").then(it => it.text())'), 'none');
  await add(old, 'Wall', -1);
  await old.getByLabel('Refused changes').getByText('price').waitFor();
  assert.equal(await old.getByLabel('Site').inputValue(), 'Wall');
  await click(old, 'Discard');
  await add(old, 'Wall', 7, photo());
  await shows(old, 'Offline (2 unsent)');

  // The update keeps an unsent change, and reloads the other tabs, unless they have input.
  applyPatch(app, reader.next());
  await reader.run(build);
  await add(updated, 'Gate', 8);
  const other = await laptop.tab(site.url);
  await shows(other, 'Gate: 8');
  const typing = await laptop.tab(site.url);
  await typing.getByLabel('Site').fill('Half a na');
  site.isCut = false;
  await updated.evaluate('document.dispatchEvent(new Event("visibilitychange"))');
  await click(updated, 'Update the app');
  for (const page of [updated, other]) await shows(page, 'Gate: 8 EUR');
  assert.equal(await typing.getByLabel('Site').inputValue(), 'Half a na');
  await click(typing, 'Update the app');
  await shows(typing, 'Gate: 8 EUR');
  await typing.close();
  assert.equal(await updated.evaluate('caches.keys().then(names => names.length)'), 1);

  // Both versions work together.
  service = await startService();
  await reader.run(rules);
  await shows(updated, 'Wall: 7 EUR');
  await showsPhotos(updated, 2);
  await add(updated, 'Door', 9);
  for (const text of ['Gate: 8', 'Door: 9']) await shows(old, text);

  // At a full account, a change waits until there is room.
  await reader.run(`mw quota set 'users/{sub}/' --bytes 1K`);
  await add(updated, 'Shed', 2);
  await updated.getByRole('status').getByText(/quota.*\(1 unsent\)/).waitFor();
  await shows(updated, 'Shed: 2 EUR');
  await reader.run(rules);
  await shows(old, 'Shed: 2');

  await old.getByRole('listitem').filter({ hasText: 'Roof' }).getByRole('button').click();
  await shows(updated, 'Up to date');
  await showsPhotos(updated, 1);
  const beforeSignOut = await updated.evaluate(() => ({ ...localStorage }));
  await click(updated, 'Sign out');
  await shows(updated, 'Sign in');

  // A crash of the browser loses the latest changes of `localStorage`.
  await updated.evaluate(items => {
    localStorage.clear();
    Object.assign(localStorage, items);
  }, beforeSignOut);
  await updated.reload();
  await updated.locator('#sign-in').waitFor();
  await shows(other, 'Closed: reload the page');
  assert.ok(await other.getByText('Sign out').isHidden());

  // The provider still has its session, but the next person needs a password.
  const cookies = await laptop.context.cookies();
  await laptop.close();
  const next = await laptop.tab(site.url);
  await laptop.context.addCookies(cookies);
  await click(next, 'Sign in');
  await next.locator('[name=password]').waitFor();
  assert.deepEqual(reader.blocks, []);
});
