// Renders the components of `docs/browser-react.md` on a server, and hydrates them in Chromium.

import assert from 'node:assert/strict';
import { execFile } from 'node:child_process';
import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { test } from 'node:test';
import { fileURLToPath } from 'node:url';
import { promisify } from 'node:util';
import { Meshwork } from '../meshwork.js';
import { IN_BROWSER, Profile, scratch, serve } from './chromium.js';
import { TestNode, cable, until } from './node.js';

const GUIDE = readFileSync(new URL('../../../../docs/browser-react.md', import.meta.url), 'utf8');
const PIXEL = Buffer.from('R0lGODlhAQABAIAAAAAAAP///yH5BAEAAAAALAAAAAABAAEAAAIBRAA7', 'base64');

test('a hydrated form keeps its note after an action, and follows its photo', IN_BROWSER, async t => {
  const [root, node] = [scratch(), await TestNode.start('--origin', '*')];
  const [options, link] = [{ url: node.url, token: node.token, keep: ['p/'], backoff: { minMs: 10, maxMs: 50 } }, await cable(t, node)];
  const bob = await Meshwork.open(options);
  t.after(() => bob.close().then(() => node.stop()));
  await bob.text('p/note').set('tea').saved;
  const run = async (program, ...words) => (await promisify(execFile)(program, words, { cwd: root })).stdout.trim();
  const files = {
    'package.json': '{ "type": "module" }',
    'app.jsx': `${GUIDE.match(/^```jsx\n(.*?)^```/ms)[1]}
      export const App = ({ mesh }) => <form action={() => {}}>
        <Note mesh={mesh} name="p/note" /><Photo mesh={mesh} name="p/photo" /><button>Done</button></form>;`,
    'server.jsx': `import { renderToString } from 'react-dom/server';
      import { App } from './app.jsx';
      console.log(renderToString(<App />));`,
    'main.jsx': `import { Meshwork } from 'meshwork';
      import { StrictMode } from 'react';
      import { hydrateRoot } from 'react-dom/client';
      import { App } from './app.jsx';
      const mesh = window.mesh = await Meshwork.open(${JSON.stringify({ ...options, url: link.url })});
      await Promise.all([mesh.synced(), mesh.text('p/note').ready]);
      window.errors = [];
      hydrateRoot(document.querySelector('main'), <StrictMode><App mesh={mesh} /></StrictMode>, { onRecoverableError: error => errors.push(error.message) });`,
  };
  for (const [name, text] of Object.entries(files)) writeFileSync(join(root, name), text);
  const tarball = await run('npm', 'pack', '--silent', fileURLToPath(new URL('..', import.meta.url)));
  await run('npm', 'install', '--no-audit', '--no-fund', '--ignore-scripts', `./${tarball}`, 'esbuild@0.25.12', 'react@19.3.1', 'react-dom@19.3.1');
  const bundle = (...words) => run('node_modules/.bin/esbuild', ...words, '--bundle', '--format=esm', '--jsx=automatic', '--outdir=.');
  await Promise.all([bundle('main.jsx'), bundle('server.jsx', '--packages=external')]);
  const site = await serve(t, root, { '/': `<!doctype html><main>${await run('node', 'server.js')}</main><script type=module src=main.js></script>` });

  const page = await new Profile(t).tab(site.url);
  for (const text of ['3 letters', 'No photo']) await page.getByText(text).waitFor();
  assert.deepEqual(await page.evaluate('errors'), []);
  await page.evaluate('addEventListener("reset", () => { window.wasReset = true; })');
  await page.click('button');
  await page.waitForFunction('window.wasReset');
  assert.equal(await page.inputValue('textarea'), 'tea');
  await page.press('textarea', 's');
  await until(() => bob.text('p/note').current === 'teas');

  link.cut();
  await page.setInputFiles('input', { name: 'roof.gif', mimeType: 'image/gif', buffer: PIXEL });
  await page.waitForFunction('document.images[0]?.naturalWidth === 1');
  const first = await page.getAttribute('img', 'src');
  const typeOf = url => page.evaluate(src => fetch(src).then(({ headers }) => headers.get('content-type'), () => 'revoked'), url);
  link.isCut = false;
  await page.evaluate('mesh.synced()');
  await bob.synced();
  await bob.putFile('p/photo', new Blob(['<svg/>'], { type: 'image/svg+xml' })).saved;
  await until(async () => await typeOf(await page.getAttribute('img', 'src')) === 'application/octet-stream');
  assert.equal(await typeOf(first), 'revoked');
  await page.evaluate('mesh.signOut()');
  await page.locator('img').waitFor({ state: 'detached' });
});
