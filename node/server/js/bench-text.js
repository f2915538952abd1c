// Measures a shared text beside Yjs in Chromium: `node bench-text.js HISTORY.json.gz`. The README names its needs.

import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { fileURLToPath } from 'node:url';
import { gunzipSync } from 'node:zlib';
import { Profile, modules, serve } from './test/chromium.js';
import { TestNode } from './test/node.js';

/** @typedef {{ read: () => string, edit: (splices: [number, number, string][]) => unknown, stored: () => unknown, synced?: () => unknown }} Editor */

/** @type {Record<string, (library: any, options: object) => Promise<Editor>>} Each of these runs in the page. */
const SIDES = {
  meshwork: async ({ Meshwork }, options) => {
    const mesh = await Meshwork.open({ ...options, keep: ['p/'] });
    const note = mesh.text('p/note');
    await note.ready;
    return { read: () => note.current, edit: splices => splices.forEach(splice => note.splice(...splice)), stored: () => note.splice(0, 0), synced: () => mesh.synced() };
  },
  yjs: async ({ Doc, IndexeddbPersistence }) => {
    const text = new Doc().getText();
    const store = await new IndexeddbPersistence('note', text.doc).whenSynced;
    return {
      read: () => text.toString(),
      edit: splices => text.doc.transact(() => splices.map(([at, remove, insert]) => [text.delete(at, remove), text.insert(at, insert)])),
      stored: () => new Promise(resolve => { store.db.transaction('updates').objectStore('updates').getKey(0).onsuccess = resolve; }),
    };
  },
};

/** Makes all edits of the history, and stores each 100 as one change. */
const replay = async (/** @type {Editor} */ editor) => {
  const { txns, endContent } = await (await fetch('/history.json')).json();
  const begun = performance.now();
  for (let at = 0; at < txns.length; at += 100) {
    editor.edit(txns.slice(at, at + 100).flatMap((/** @type {any} */ { patches }) => patches));
    await editor.stored();
  }
  return editor.read() === endContent && performance.now() - begun;
};

/** Returns the times until single keystrokes are in the text. */
const type = async (/** @type {Editor} */ editor) => {
  const times = [];
  for (let count = 0; count < 500; count += 1) {
    const begun = performance.now();
    editor.edit([[20_000 + count, 0, 'x']]);
    editor.read();
    times.push(performance.now() - begun);
    await editor.stored();
  }
  return times.sort((a, b) => a - b);
};

/** @type {(() => unknown)[]} */
const cleanups = [];
const scope = { after: (/** @type {() => unknown} */ cleanup) => cleanups.push(cleanup) };
const stdin = { contents: 'export * from "yjs"; export * from "y-indexeddb";', resolveDir: process.env.MESHWORK_BROWSER_MODULES };
const site = await serve(scope, fileURLToPath(new URL('.', import.meta.url)), {
  '/yjs.js': modules('esbuild').buildSync({ stdin, bundle: true, format: 'esm', write: false }).outputFiles[0].text,
  '/history.json': gunzipSync(readFileSync(process.argv[2] ?? '')).toString(),
});
/** @type {any} */
const node = await TestNode.start('--origin', '*');
for (const [name, open] of Object.entries(SIDES)) {
  const page = await new Profile(scope).tab(`${site.url}/blank`);
  const start = async () => {
    await page.reload();
    return page.evaluate(`(async begun => {
      window.editor = await (${open})(await import('/${name}.js'), ${JSON.stringify({ url: node.url, token: node.token })});
      return editor.read(), performance.now() - begun;
    })(performance.now())`);
  };
  await start();
  const replayMs = await page.evaluate(`(${replay})(editor)`);
  assert.ok(replayMs, 'the text differs from the end of the history');
  // Both sides compact their storage when they are idle.
  await page.evaluate('editor.synced?.()');
  await page.waitForTimeout(8_000);
  const [, openMs] = [await start(), await start(), await start()].sort((a, b) => a - b);
  const times = await page.evaluate(`(${type})(editor)`);
  console.log(name, { replayMs, openMs, keystrokeMs: times[250], slowestKeystrokeMs: times.at(-1) });
  await page.close();
}
await Promise.all([node.stop(), ...cleanups.map(cleanup => cleanup())]);
