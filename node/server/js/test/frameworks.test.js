// Builds each component of `docs/frameworks.md`, and uses it in Chromium.
//
// MESHWORK_FRAMEWORK_MODULES  the folder with the frameworks, as `.ci/checks` installs them

import assert from 'node:assert/strict';
import { execFile } from 'node:child_process';
import { cpSync, mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { dirname, join, resolve } from 'node:path';
import { after, before, test } from 'node:test';
import { fileURLToPath } from 'node:url';
import { promisify } from 'node:util';
import { Meshwork } from '../meshwork.js';
import { IN_BROWSER, Profile, serve } from './chromium.js';
import { TestNode, until } from './node.js';

const GUIDE = readFileSync(new URL('../../../../docs/frameworks.md', import.meta.url), 'utf8');
const PACKAGE = fileURLToPath(new URL('..', import.meta.url));
const MODULES = process.env.MESHWORK_FRAMEWORK_MODULES;
const skip = IN_BROWSER.skip || (!MODULES && 'MESHWORK_FRAMEWORK_MODULES is not set');
const OPTIONS = { ...IN_BROWSER, skip };

/** The code blocks of the guide, by the file names in their first lines. */
const SNIPPETS = Object.fromEntries([...GUIDE.matchAll(/^```\w+\n(\S+ (\S+).*?)^```/gms)]
  .map(([, code, name]) => [name, code]));
const fileCall = framework => GUIDE.match(new RegExp(`^\\| ${framework} \\| \`(.*?)\``, 'm'))[1];

/** Makes each kind of call through `state`, which the framework has made deeply reactive. */
const CALLS = `export async function callThrough(state) {
  const { mesh } = state;
  state.tasks = mesh.collection('app/held/');
  state.list = state.tasks.live();
  state.counter = mesh.counter('app/count');
  state.text = mesh.text('app/note');
  state.record = { title: 'Held', tags: ['a'] };

  state.change = state.tasks.add(state.record);
  await state.change.saved;
  await state.counter.add(2);
  await state.text.set('tea');
  await mesh.transaction(scope => scope.collection('app/held/').set('b', state.record));

  await state.tasks.update('missing', state.record, { create: false }).catch(() => {});
  state.current = mesh.current;
  await state.current.changes.find(change => change.state === 'refused').dismiss();
  await mesh.synced();

  return [
    state.list.current.length,
    state.counter.current,
    state.text.current,
    state.change.state,
    mesh.current.changes.length,
  ];
}`;

let node;
before(async () => { node = skip ? undefined : await TestNode.start('--origin', '*'); });
after(() => node?.stop());

/** Writes an app below the installed frameworks, with keys in a namespace of its own. */
function writeApp(t, space, files) {
  const root = mkdtempSync(join(resolve(MODULES), 'app-'));
  t.after(() => rmSync(root, { recursive: true, force: true }));
  cpSync(PACKAGE, join(root, 'node_modules/meshwork'), { recursive: true });

  for (const [name, text] of Object.entries({ 'package.json': '{"type":"module"}', ...files })) {
    const local = text.replace('"URL"', `"${node.url}"`).replace('"TOKEN"', `"${node.token}"`);
    mkdirSync(dirname(join(root, name)), { recursive: true });
    writeFileSync(join(root, name), local.replace(/(?<=['"])app\//g, `${space}/`));
  }
  return root;
}

function build(root, tool) {
  const program = join(resolve(MODULES), 'node_modules/.bin', tool);
  const env = { ...process.env, NEXT_TELEMETRY_DISABLED: '1' };
  return promisify(execFile)(program, ['build'], { cwd: root, env });
}

async function openWithVite(t, space, main, files) {
  const root = writeApp(t, space, {
    'index.html': `<!doctype html><main></main><script type="module" src="${main}"></script>`,
    'mesh.js': SNIPPETS['mesh.js'],
    'calls.js': CALLS,
    ...files,
  });
  await build(root, 'vite');
  return new Profile(t).tab((await serve(t, join(root, 'dist'))).url);
}

const showsTitles = (page, titles) => page.waitForFunction(
  `[...document.querySelectorAll('input')].map(input => input.value).join() === '${titles}'`,
);

/** Checks that the component and another replica see each other's changes. */
async function checkTasks(t, page, space) {
  const bob = await Meshwork.open({ url: node.url, token: node.token, keep: [`${space}/`] });
  t.after(() => bob.close());
  const tasks = bob.collection(`${space}/tasks/`);

  await page.getByText('Up to date').waitFor();
  await page.getByText('Add').click();
  // The caret jumps to the end if a framework renders an outdated title between two keys.
  await page.locator('input').press('Home');
  await page.keyboard.type('Red ');
  await until(async () => (await tasks.list())[0]?.title === 'Red Roof');

  tasks.add({ title: 'Gate', done: true });
  tasks.add({ title: 'Wall', done: false });
  await showsTitles(page, 'Red Roof,Wall');
  return bob;
}

/** Checks that the list and the file follow their props, and that unmounting ends them. */
async function checkProps(page, bob, space) {
  const showsFile = async text => {
    const content = `fetch(document.querySelector('a').href).then(it => it.text(), () => {})`;
    await until(async () => await page.evaluate(content) === text);
    return page.getAttribute('a', 'href');
  };
  for (const name of ['false', 'true']) bob.putFile(`${space}/${name}`, new Blob([name]));
  const first = await showsFile('false');

  await page.evaluate('showDone()');
  await showsTitles(page, 'Gate');
  const second = await showsFile('true');

  await page.evaluate('unmount()');
  for (const url of [first, second]) {
    await until(() => page.evaluate(`fetch('${url}').then(() => false, () => true)`));
  }
}

test('React follows a replica', OPTIONS, async t => {
  const page = await openWithVite(t, 'react', 'main.jsx', {
    'Tasks.jsx': SNIPPETS['Tasks.jsx'],
    'main.jsx': `import { useFile } from 'meshwork/react';
      import { createRoot } from 'react-dom/client';
      import Tasks from './Tasks.jsx';
      import { mesh } from './mesh.js';
      function App({ done }) {
        const key = 'app/' + done;
        return <><Tasks done={done} /><a href={${fileCall('React')}.url} /></>;
      }
      const root = createRoot(document.querySelector('main'));
      root.render(<App done={false} />);
      window.showDone = () => root.render(<App done />);
      window.unmount = () => root.unmount();`,
  });

  await checkProps(page, await checkTasks(t, page, 'react'), 'react');
});

test('Vue follows a replica, and calls it through a ref', OPTIONS, async t => {
  const page = await openWithVite(t, 'vue', 'main.js', {
    'vite.config.js': `import vue from '@vitejs/plugin-vue';
      export default { plugins: [vue()] };`,
    'Tasks.vue': SNIPPETS['Tasks.vue'],
    'Photo.vue': `<script setup>
      import { useFile } from 'meshwork/vue';
      import { mesh } from './mesh.js';
      const props = defineProps(['name']);
      const photo = ${fileCall('Vue')};
      </script><template><a :href="photo.url" /></template>`,
    'main.js': `import { createApp, h, ref } from 'vue';
      import Photo from './Photo.vue';
      import Tasks from './Tasks.vue';
      import { callThrough } from './calls.js';
      import { mesh } from './mesh.js';
      const done = ref(false);
      const app = createApp(() =>
        [h(Tasks, { done: done.value }), h(Photo, { name: 'app/' + done.value })]);
      app.mount('main');
      window.showDone = () => { done.value = true; };
      window.unmount = () => app.unmount();
      window.call = () => callThrough(ref({ mesh }).value);`,
  });

  const bob = await checkTasks(t, page, 'vue');
  assert.deepEqual(await page.evaluate('call()'), [2, 2, 'tea', 'saved', 0]);
  await checkProps(page, bob, 'vue');
});

test('Svelte follows a replica, and calls it through $state', OPTIONS, async t => {
  const page = await openWithVite(t, 'svelte', 'main.js', {
    'vite.config.js': `import { svelte } from '@sveltejs/vite-plugin-svelte';
      export default { plugins: [svelte()] };`,
    'Tasks.svelte': SNIPPETS['Tasks.svelte'],
    'App.svelte': `<script>
      import { liveFile } from 'meshwork';
      import Tasks from './Tasks.svelte';
      import { callThrough } from './calls.js';
      import { mesh } from './mesh.js';
      let done = $state(false);
      const held = $state({ mesh });
      const key = $derived('app/' + done);
      ${fileCall('Svelte')};
      window.showDone = () => { done = true; };
      window.call = () => callThrough(held);
      </script><Tasks {done} /><a href={$photo.url}>Photo</a>`,
    'main.js': `import { mount, unmount } from 'svelte';
      import App from './App.svelte';
      const app = mount(App, { target: document.querySelector('main') });
      window.unmount = () => unmount(app);`,
  });

  const bob = await checkTasks(t, page, 'svelte');
  assert.deepEqual(await page.evaluate('call()'), [2, 2, 'tea', 'saved', 0]);
  await checkProps(page, bob, 'svelte');
});

test('Next.js renders the page on a server, and the replica in the browser', OPTIONS, async t => {
  const config = { output: 'export', turbopack: { root: resolve(MODULES) } };
  const root = writeApp(t, 'next', {
    'next.config.js': `export default ${JSON.stringify(config)};`,
    'app/layout.jsx': `export default function Layout({ children }) {
      return <html><body>{children}</body></html>;
    }`,
    'app/page.jsx': SNIPPETS['app/page.jsx'],
    'app/Tasks.jsx': SNIPPETS['Tasks.jsx'],
    'app/mesh.js': SNIPPETS['mesh.js'],
  });
  await build(root, 'next');
  assert.match(readFileSync(join(root, 'out/index.html'), 'utf8'), /<p>Loading<\/p>/);

  const site = await serve(t, join(root, 'out'));
  await checkTasks(t, await new Profile(t).tab(site.url), 'next');
});

test('each snippet has a test', () => {
  const tested = ['mesh.js', 'Tasks.jsx', 'Tasks.vue', 'Tasks.svelte', 'app/page.jsx'];
  assert.deepEqual(Object.keys(SNIPPETS), tested);
});
