// Installs the package from its tarball, and uses it as applications do.

import assert from 'node:assert/strict';
import { execFile } from 'node:child_process';
import { readFileSync, readdirSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { test } from 'node:test';
import { fileURLToPath, pathToFileURL } from 'node:url';
import { promisify } from 'node:util';
import { gzipSync } from 'node:zlib';
import { IN_BROWSER, Profile, scratch, serve } from './chromium.js';
import { TestNode } from './node.js';

test('the package works in Node.js, on a server, in a plain page, and in Vite with React', IN_BROWSER, async t => {
  const [root, node, profile] = [scratch(), await TestNode.start('--origin', '*'), new Profile(t)];
  t.after(() => node.stop());
  const run = async (program, ...words) => (await promisify(execFile)(program, words, { cwd: root })).stdout.trim();
  const files = {
    'package.json': '{ "type": "module" }',
    'notes.js': `import { Meshwork } from 'meshwork';
      export const open = () => Meshwork.open(${JSON.stringify({ url: node.url, token: node.token, keep: ['notes/'] })});`,
    'script.js': `import { open } from './notes.js';
      const mesh = await open();
      await mesh.collection('notes/').add({ title: 'green tea' }).saved;
      await mesh.close();`,
    'plain.html': `<script type="importmap">{ "imports": { "meshwork": "/node_modules/meshwork/meshwork.js" } }</script>
      <script type="module">import { open } from './notes.js';
      (await open()).collection('notes/').live().subscribe(notes => { document.body.textContent = notes[0]?.title; });</script>`,
    'index.html': '<main></main><script type="module" src="main.jsx"></script>',
    'main.jsx': `import { StrictMode } from 'react';
      import { useLive } from 'meshwork/react';
      import { createRoot } from 'react-dom/client';
      import { open } from './notes.js';
      const mesh = await open();
      await mesh.file('notes/photo');
      const notes = window.notes = mesh.collection('notes/');
      const Text = () => <label>{useLive(() => mesh.text('notes/text')).length} letters<textarea ref={mesh.text('notes/text').bind} /></label>;
      const Notes = () => useLive(() => notes.live()).map(({ id, title }) =>
        <p key={id}>{title}<input value={title} onChange={event => notes.update(id, { title: event.target.value })} /></p>);
      createRoot(document.querySelector('main')).render(<StrictMode><Notes /><Text /></StrictMode>);`,
    'size.html': '<script type="module">import { open } from "./notes.js"; await (await open()).collection("notes/").add({}); document.body.append("added");</script>',
  };
  for (const [name, text] of Object.entries(files)) writeFileSync(join(root, name), text);
  const tarball = await run('npm', 'pack', '--silent', fileURLToPath(new URL('..', import.meta.url)));
  await run('npm', 'install', '--no-audit', '--no-fund', '--ignore-scripts', `./${tarball}`, 'vite@8.4.6', 'react@19.3.1', 'react-dom@19.3.1');
  await run('node', 'script.js');

  const [vite, config] = [await import(pathToFileURL(join(root, 'node_modules/vite/dist/node/index.js'))), { root, logLevel: 'error' }];
  const server = await (await vite.createServer({ ...config, server: { host: '127.0.0.1', port: 0, watch: null }, ssr: { noExternal: true } })).listen();
  t.after(() => server.close());
  assert.ok((await server.ssrLoadModule('/notes.js')).open);
  await vite.build(config);
  for (const url of [server.resolvedUrls.local[0], (await serve(t, join(root, 'dist'))).url, `${(await serve(t, root)).url}/plain.html`]) {
    await (await profile.tab(url)).getByText('green tea').waitFor();
  }

  // React resets a controlled input, and moves its caret, unless the list has the text when the event ends.
  const page = await profile.tab(server.resolvedUrls.local[0]);
  await page.locator('input').press('Home');
  await page.keyboard.type('a large pot of ');
  assert.equal(await page.evaluate('notes.list().then(([note]) => note.title)'), 'a large pot of green tea');
  await page.locator('textarea').fill('milk');
  await page.getByText('4 letters').waitFor();

  await vite.build({ ...config, build: { rollupOptions: { input: join(root, 'size.html') } } });
  await page.goto(`${(await serve(t, join(root, 'dist'))).url}/size.html`);
  await page.getByText('added').waitFor();
  const [assets, loaded] = [join(root, 'dist/assets'), await page.evaluate('performance.getEntriesByType("resource").map(({ name }) => name).join()')];
  const [bytes, textBytes] = [name => loaded.includes(name), name => name.includes('text-wasm')].map(counts => readdirSync(assets).filter(counts)
    .reduce((sum, name) => sum + gzipSync(readFileSync(join(assets, name))).length, 0));
  t.diagnostic(`${bytes} bytes with gzip, and ${textBytes} more for texts`);
  assert.ok(textBytes <= 150_000, `the editor has grown to ${textBytes} bytes`);
  assert.ok(bytes <= 300_000, `the client has grown to ${bytes} bytes`);
});
