// The shopping list of the examples, with two users in Chromium.

import assert from 'node:assert/strict';
import { execFileSync, spawn } from 'node:child_process';
import { readFileSync } from 'node:fs';
import { test } from 'node:test';
import { fileURLToPath } from 'node:url';
import { IN_BROWSER, Profile, scratch, serve } from './chromium.js';
import { cable, until } from './node.js';

const enter = (input, text) => input.fill(text).then(() => input.press('Enter'));
const control = (page, label, at = 0) => page.locator('#items').getByLabel(label, { exact: true }).nth(at);
const press = (page, name) => page.getByRole('button', { name, exact: true }).press('Enter');

/** Waits for the items, each with `!` if bought, its tags and `*` for its photo, and for the note. */
const shows = (page, text) => page.waitForFunction(expected => expected === [...document.querySelectorAll('#items li')].map(row => {
  const [box, title, tags, photo] = row.querySelectorAll('input, textarea, img');
  return `${title.value}${box.checked ? '!' : ''}${tags.value && `(${tags.value.split(', ').sort()})`}${photo.naturalWidth ? '*' : ''}`;
}).concat(document.querySelector('#text').value).join('|'), text, { polling: 50 });

async function startApp(t) {
  const [program, folder] = [process.env.MESHWORK_PROGRAM ?? 'meshwork', `${scratch()}/dev`];
  const child = spawn(program, ['dev', '--port', '0', '--dir', folder, '--user', 'ann', '--user', 'bob', '--grant', 'share lists/']);
  t.after(() => child.kill('SIGKILL'));
  let printed = '';
  for (const stream of [child.stdout, child.stderr]) stream.on('data', text => { printed += text; });
  await until(() => printed.includes('</script>') && /# bob: \S+\n/.test(printed));
  const url = `http://127.0.0.1:${printed.match(/:(\d+)\/meshwork.js/)[1]}`;
  const client = await Promise.all(['/meshwork.js', '/meshwork-wasm.js', '/meshwork-text-wasm.js'].map(async name => [name, await (await fetch(url + name)).text()]));
  const app = fileURLToPath(new URL('../../../../examples/shopping', import.meta.url));
  execFileSync(program, ['--dir', folder, 'schema', 'set', 'lists/*/*/items/', `${app}/item.schema.json`]);
  const site = await serve(t, app, Object.fromEntries(client));
  const firstVersion = readFileSync(`${app}/app.js`, 'utf8').replace("renamed: { bought: 'done' }, ", '').replace(/\bbought\b/g, 'done');
  assert.doesNotMatch(firstVersion, /renamed:/);
  const oldSite = await serve(t, app, { ...Object.fromEntries(client), '/app.js': firstVersion });
  const signIn = async (page, name, nodes = url) => {
    await page.getByLabel('Token').fill(printed.match(`# ${name}: (\\S+)`)[1]);
    await enter(page.getByLabel('Nodes'), nodes);
    await page.evaluate('navigator.serviceWorker.ready.then(() => {})');
    await page.getByText('Up to date').waitFor();
    return page;
  };
  return { site, oldSite, signIn, link: await cable(t, { url }) };
}

test('users of two versions share a list, merge their offline edits across a killed browser, and part', IN_BROWSER, async t => {
  const [{ site, oldSite, signIn, link }, laptop] = [await startApp(t), new Profile(t)];
  let ann = await signIn(await laptop.tab(site.url), 'ann', link.url);
  assert.deepEqual((await ann.devtools.send('Page.getInstallabilityErrors')).installabilityErrors, []);
  await enter(ann.getByLabel('New list'), 'Market');
  for (const item of ['milk', 'tea']) await enter(ann.getByLabel('New item'), item);
  await enter(control(ann, 'Item'), 'milk');
  await enter(control(ann, 'Tags'), 'cheap');
  await ann.getByLabel('Note').fill('at ten');
  for (const name of ['Share', 'Invite']) await press(ann, name);
  await ann.getByLabel('Send this link').waitFor();
  const bob = await signIn(await new Profile(t).tab((await ann.getByLabel('Send this link').inputValue()).replace(site.url, oldSite.url)), 'bob');
  await shows(bob, 'milk(cheap)|tea|at ten');
  await ann.getByText('Up to date').waitFor();
  // Chromium writes the app's `localStorage` only after some seconds, or at its end.
  await laptop.close();

  site.isCut = true;
  link.cut();
  ann = await laptop.tab(site.url);
  await shows(ann, 'milk(cheap)|tea|at ten');
  const chooser = ann.waitForEvent('filechooser');
  await control(ann, 'Bought').press('Space');
  await enter(control(ann, 'Tags'), 'cheap, organic');
  await enter(control(ann, 'Item', 1), 'green tea');
  await enter(ann.getByLabel('New item'), '<b>jam');
  await control(ann, 'Move', 2).press('ArrowUp');
  await ann.keyboard.press('ArrowUp');
  await ann.getByLabel('Note').fill('Meet at ten');
  await control(ann, 'Photo').press('Enter');
  const picture = Buffer.from(await ann.evaluate('document.createElement("canvas").toDataURL().split(",")[1]'), 'base64');
  await (await chooser).setFiles({ name: 'jam.png', mimeType: 'image/png', buffer: Buffer.concat([picture], 100_000) });
  // The photo appears once it is stored, and so are all earlier edits.
  const offline = '<b>jam*|milk!(cheap,organic)|green tea|Meet at ten';
  await shows(ann, offline);
  await laptop.kill();

  for (const [at, text] of ['oat milk', 'black tea'].entries()) await enter(control(bob, 'Item', at), text);
  await enter(control(bob, 'Tags'), 'market');
  await bob.getByLabel('Note').fill('at ten sharp');
  await bob.getByText('Up to date').waitFor();
  ann = await laptop.tab(site.url);
  await shows(ann, offline);
  link.isCut = false;
  await ann.evaluate('dispatchEvent(new Event("online"))');
  await press(bob, 'Keep “green tea”');
  for (const page of [ann, bob]) await shows(page, '<b>jam*|oat milk!(market,organic)|green tea|Meet at ten sharp');
  await press(bob, 'Clear bought');
  await shows(ann, '<b>jam*|green tea|Meet at ten sharp');
  await press(bob, 'Undo');
  await control(bob, 'Bought').press('Space');
  await enter(control(bob, 'Item'), 'jam'.repeat(70));
  await bob.getByText(/Not saved.*title/).waitFor();
  await press(bob, 'Discard');
  await shows(ann, '<b>jam!*|green tea|Meet at ten');

  for (const name of ['Share', 'Remove']) await press(ann, name);
  await bob.getByText('Name a new list').waitFor();
  await press(bob, 'Sign out');
  await bob.getByLabel('Token').waitFor();
});
