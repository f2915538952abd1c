// Uses the dashboard of a running node in Chromium, as a user would. `node dashboard.mjs WORD` runs
// only the checks with this word in their names.
//
// MESHWORK_URL              where the page is, such as http://localhost:7119/; the node runs with `--origin '*'`
// MESHWORK_TOKEN            a token of the node that may do everything
// MESHWORK_USERS            the tokens of the users ann and bob, with a comma; they have the grant `share p/`
// MESHWORK_LINK             an address from `meshwork open --print`
// MESHWORK_SCREENSHOTS      optional: a folder for pictures of the versions of a file
// MESHWORK_BROWSER_MODULES  the folder in which `npm install playwright-core` was run

import assert from 'node:assert/strict';
import { once } from 'node:events';
import { readFile } from 'node:fs/promises';
import { createServer } from 'node:http';
import { close, launch, setting } from './chromium.mjs';
import { MARKUP, PIXEL, meshOf } from './mesh.mjs';

const PATIENCE_MS = 20_000;
const url = new URL(setting('MESHWORK_URL'));
const token = setting('MESHWORK_TOKEN');
const space = `browser-${process.pid}`;

async function api(method, path, body, shown = token) {
  const response = await fetch(new URL(`/v1/${path}`, url), { method, body, headers: { Authorization: `Bearer ${shown}` } });
  const text = await response.text();
  assert.ok(response.ok, `${method} ${path}: ${response.status} ${text}`);
  return JSON.parse(text);
}

const signIn = (page, shown = token) => page.goto(new URL(`#token=${shown}`, url).href);
const shows = (page, selector, text) => page.locator(selector, { hasText: text }).first().waitFor();
/** Waits until the page has sent this number of changes. */
async function hasSent(sent, count) {
  const deadline = Date.now() + PATIENCE_MS;
  while (sent.length < count) {
    assert.ok(Date.now() < deadline, `${sent.length} of ${count} changes were sent`);
    await new Promise(resolve => setTimeout(resolve, 20));
  }
}
async function openKey(page, key) {
  await page.fill('#find', key);
  await page.press('#find', 'Enter');
  await shows(page, '#value h3', key);
}

/** Opens the page with the answers of another mesh. `sent` collects its changes, and answers them. */
async function openMesh(page, size, changes = {}, sent = []) {
  const mesh = meshOf(size, changes);
  await page.route(/\/v1\//, async route => {
    const request = route.request();
    const { pathname, searchParams } = new URL(request.url());
    const path = pathname.slice('/v1/'.length);
    if (path === 'watch') return route.fulfill({ contentType: 'text/event-stream', body: 'event: up_to_date\nid: 1\ndata: {}\n\n' });
    const body = request.postData() ?? '';
    if (request.method() !== 'GET' && path !== 'keys') {
      sent.push({ method: request.method(), path, query: searchParams.toString(), body: body && JSON.parse(body) });
      return route.fulfill({ json: { acknowledged: 2, ticket: 'ticket-1', token: 'mwt_made', purged: 1, silent: [] } });
    }
    const answer = mesh(path, searchParams, body && JSON.parse(body));
    return route.fulfill(answer ? { json: answer } : { status: 404, json: { error: { code: 'not_found', message: 'there is no such key' } } });
  });
  await signIn(page);
  await page.locator('#list > li').nth(size - 1).waitFor({ state: 'attached' });
}

/** Texts that cannot be read well, by the contrast that WCAG asks for. */
const paleTexts = page => page.evaluate(() => {
  const channels = colour => colour.match(/[\d.]+/g).map(Number);
  const light = colour => channels(colour).slice(0, 3).map(part => part / 255).map(part => part <= .04045 ? part / 12.92 : ((part + .055) / 1.055) ** 2.4)
    .reduce((sum, part, at) => sum + part * [.2126, .7152, .0722][at], 0);
  const behind = element => { for (let at = element; at; at = at.parentElement) { const { backgroundColor: colour } = getComputedStyle(at); if (channels(colour)[3] !== 0) return colour; } return 'rgb(255, 255, 255)'; };
  const texts = [...document.querySelectorAll('body *:not(script, style, option)')].filter(element => element.checkVisibility() && [...element.childNodes].some(node => node.nodeType === 3 && node.data.trim()));
  return texts.flatMap(element => {
    const style = getComputedStyle(element);
    const [one, other] = [light(element.closest('svg') ? style.fill : style.color), light(behind(element))].sort((a, b) => b - a);
    return (one + .05) / (other + .05) < 4.5 && !element.disabled ? [`${element.tagName} ${element.textContent.slice(0, 30)}: ${((one + .05) / (other + .05)).toFixed(1)}`] : [];
  });
});

/** Controls without a name for screen readers, and ids that are used twice. */
const namelessParts = page => page.evaluate(() => {
  const controls = [...document.querySelectorAll('button, input, select, textarea, summary, img, [role=img], [role=slider]')].filter(control => control.checkVisibility());
  const nameless = controls.filter(control => !(control.textContent.trim() && !control.matches('select, textarea') || control.ariaLabel || control.alt || control.labels?.length || control.getAttribute('aria-label')));
  const ids = [...document.querySelectorAll('[id]')].map(({ id }) => id);
  return [...nameless.map(control => control.outerHTML.slice(0, 90)), ...ids.filter((id, at) => ids.indexOf(id) !== at)];
});

const checks = {
  async 'the address of `meshwork open` signs in once, and both counts of keys agree'(page) {
    await api('PUT', `keys/opened-${space}/a`, '1');
    await page.goto(setting('MESHWORK_LINK'));
    await page.waitForFunction(() => {
      const chart = document.querySelector('#usage figure:last-child b')?.textContent;
      return document.querySelector('#totals').textContent.includes(` ${chart} key`);
    });
    await Promise.all([page.waitForEvent('load'), page.click('#forget')]);
    await page.goto(setting('MESHWORK_LINK'));
    await shows(page, '#token-said', 'has been used');
  },

  async 'a token signs in, is kept out of the address, and is forgotten'(page) {
    await page.goto(url.href);
    await page.fill('#token', 'wrong');
    await page.press('#token', 'Enter');
    await shows(page, '#token-said', 'does not accept');
    await page.fill('#token', token);
    await page.press('#token', 'Enter');
    const { name, mesh } = await api('GET', 'status');
    await shows(page, '#list li', name);
    await shows(page, '#mesh', mesh);
    assert.ok(!page.url().includes(token));
    await page.reload();
    await shows(page, '#list li', name);
    await page.click('#forget');
    await page.reload();
    await page.locator('#sign-in').waitFor();
    await signIn(page);
    await shows(page, '#list li', name);
    assert.ok(!page.url().includes(token), 'the token stays in the address');
  },

  async 'the versions of a file are found by their times, downloaded and restored'(page) {
    const key = `${space}/thesis.odt`;
    const saves = ['first draft', 'x'.repeat(300_000), 'last good save '.repeat(2000), ''];
    for (const [at, content] of saves.entries()) await api('PUT', `files/${key}?modified_ms=${Date.UTC(2026, 11, 20 + at, 12)}`, content);
    await signIn(page);
    await openKey(page, key);
    await page.click('#past summary');
    await shows(page, '#past .version', /20 Dec 2026.*11 bytes/);
    assert.equal(await page.locator('#past .version').count(), 3);

    for (const [width, colorScheme] of [[390, 'dark'], [1280, 'light']]) {
      await page.setViewportSize({ width, height: 900 });
      await page.emulateMedia({ colorScheme });
      assert.ok(await page.evaluate(() => document.documentElement.scrollWidth <= innerWidth), `${width} pixels scroll sideways`);
      if (process.env.MESHWORK_SCREENSHOTS) await page.locator('#data').screenshot({ path: `${process.env.MESHWORK_SCREENSHOTS}/versions-${width}.png` });
    }
    assert.deepEqual(await namelessParts(page), []);

    for (const day of [21, 22]) {
      const [download] = await Promise.all([page.waitForEvent('download'), page.getByRole('button', { name: `Download the version of ${day} Dec 2026` }).click()]);
      assert.match(download.suggestedFilename(), new RegExp(`^thesis \\(2026-12-${day} .*\\)\\.odt$`));
      assert.equal(await readFile(await download.path(), 'utf8'), saves[day - 20]);
    }

    await page.getByRole('button', { name: 'Restore the version of 22 Dec 2026' }).click();
    await shows(page, '#past .version', /23 Dec 2026.*0 bytes/);
    const restored = await fetch(new URL(`/v1/files/${key}`, url), { headers: { Authorization: `Bearer ${token}` } });
    assert.equal(await restored.text(), saves[2]);
  },

  async 'a key is written, followed, deleted and restored'(page) {
    const key = `${space}/key`;
    await api('PUT', `keys/${key}`, '<b>first</b>');
    await signIn(page);
    await openKey(page, key);
    const value = page.locator('#value textarea');
    assert.equal(await value.inputValue(), '<b>first</b>');
    await value.fill('second');
    await page.click('#value form button');
    await shows(page, '#said', 'Saved');
    assert.equal((await api('GET', `keys/${key}`)).values[0].value, 'second');

    await api('PUT', `keys/${key}`, 'third');
    await shows(page, '#changes li', 'third');
    await page.waitForFunction(() => document.querySelector('#value textarea')?.value === 'third');
    await value.fill('my own text');
    await api('PUT', `keys/${key}`, 'fourth');
    await shows(page, '#said', 'while you were typing, to: fourth');
    assert.equal(await value.inputValue(), 'my own text');
    await page.click('#value form button');
    await shows(page, '#said', 'Saved');

    await page.click('#past summary');
    await shows(page, '#past', 'Stored on');
    await page.locator('#past li', { hasText: 'first' }).getByRole('button', { name: 'Restore' }).click();
    await page.waitForFunction(() => document.querySelector('#value textarea')?.value === '<b>first</b>');

    await page.click('#value [name=delete]');
    await shows(page, '#value [name=delete]', 'on all members?');
    await page.click('#value [name=delete]');
    await shows(page, '#value', 'This key has no value');
    await page.getByRole('button', { name: 'Undo' }).click();
    await page.waitForFunction(() => document.querySelector('#value textarea')?.value === '<b>first</b>');

    await api('DELETE', `keys/${key}`);
    await shows(page, '#value', 'This key has no value');
    await page.click('#value [name=close]');
    await page.click('#deleted summary');
    await page.getByRole('button', { name: 'Restore key' }).click();
    await page.waitForFunction(() => document.querySelector('#value textarea')?.value === '<b>first</b>');
  },

  async 'a page of another origin imports the client, and keeps a change across a reload'(page) {
    const site = createServer((_request, response) => response.setHeader('Content-Type', 'text/html').end()).listen(0, '127.0.0.1').unref();
    await once(site, 'listening');
    const key = `${space}/from-a-page`;
    const connect = () => page.evaluate(async ({ url, token, space }) => {
      const { Meshwork } = await import(new URL('/meshwork.js', url));
      window.mesh = new Meshwork({ url, token, storage: localStorage });
      window.live = mesh.liveKeys(`${space}/`);
    }, { url: url.href, token, space });
    const hasState = state => page.waitForFunction(([key, state]) => live.stateOf(key) === state, [key, state]);
    await page.goto(`http://127.0.0.1:${site.address().port}/`);
    await page.route(/\/v1\//, route => route.abort());
    await connect();
    await page.evaluate(key => { mesh.put(key, 'written offline'); }, key);
    await hasState('pending');
    await page.reload();
    await page.unroute(/\/v1\//);
    await connect();
    await hasState('saved');
    assert.equal((await api('GET', `keys/${key}`)).values[0].value, 'written offline');
    await api('DELETE', `keys/${key}`);
    await hasState('deleted');
  },

  async 'a value of each kind is created and changed'(page) {
    await signIn(page);
    await openKey(page, `${space}/kinds`);
    const kinds = await page.locator('#value select option').allTextContents();
    assert.ok(kinds.length > 12, kinds.join());
    for (const kind of kinds) {
      const key = `${space}/a-${kind}`;
      await openKey(page, key);
      await page.selectOption('#value select', kind);
      const field = page.locator('#value .kind').locator('input, textarea').first();
      const text = /counter|max|min/.test(kind) ? '5' : kind === 'map' ? 'name=5' : 'five';
      if (await field.count()) await field.fill(text);
      await page.locator('#value .kind button').first().click();
      await shows(page, '#said', 'Saved');
      const [{ kind: made, value }] = (await api('GET', `keys/${key}`)).values;
      assert.equal(made, kind);
      assert.match(JSON.stringify(value), /5|five|true/, kind);
    }
  },

  async 'keys are listed with their values, page by page and by keyboard'(page) {
    const ops = Array.from({ length: 120 }, (_, at) => api('PUT', `keys/${space}-many/${String(at).padStart(3, '0')}`, `value ${at}`));
    await Promise.all(ops);
    await signIn(page);
    await page.locator('#names button', { hasText: `${space}-many/` }).click();
    await shows(page, '#names li', 'value 7');
    await page.click('#on');
    await shows(page, '#names li', '119');
    await page.click('#back');
    await shows(page, '#names li', '000');
    await page.locator('#names button').first().focus();
    await page.keyboard.press('ArrowDown');
    await page.keyboard.press('Enter');
    await shows(page, '#value h3', `${space}-many/001`);
    await page.locator('#trail button', { hasText: 'All' }).click();
    await shows(page, '#names button', `${space}-many/`);
  },

  async 'keys are listed as folders, each once'(page) {
    const root = `${space}-tree/`;
    const names = ['a', 'a/', 'a0', 'ä/b/deep', ...Array.from({ length: 700 }, (_, at) => `a/${at}`)];
    const changes = names.map(name => ({ key: root + name, put: '1' }));
    while (changes.length) await api('POST', 'changes', JSON.stringify({ changes: changes.splice(0, 200) }));
    const top = ['a', 'a/', 'a0', 'ä/'];
    // A request that read all keys of `a/` would end before `a0`.
    let after = '';
    for (const name of top) {
      const { names, next } = await api('GET', `names?folders=1&limit=1&prefix=${root}${after}`);
      assert.deepEqual([names, Boolean(next)], [[root + name], name !== 'ä/']);
      after = `&after=${next?.base64 ? Buffer.from(next.base64, 'base64').toString('hex').replace(/../g, '%$&') : next}`;
    }
    const lists = all => page.waitForFunction(all => [...document.querySelectorAll('#names span')].map(name => name.textContent).join() === all, all.join());
    await signIn(page);
    for (const name of [root, 'ä/', 'b/', 'deep']) await page.locator('#names').getByTitle(name, { exact: true }).click();
    await shows(page, '#value h3', `${root}ä/b/deep`);
    await page.locator('#trail button', { hasText: '-tree' }).click();
    await lists(top);
    await shows(page, '#page', '2 folders and 2 keys');
    await api('PUT', `keys/${root}new/%FF/key`, '1');
    await api('DELETE', `keys/${root}ä/b/deep`);
    await lists(['a', 'a/', 'a0', 'new/']);
    await page.getByTitle('new/').click();
    await lists(['\\xff/key']);
  },

  async 'users are shown with their replicas, refused writes, projects and usage'(page) {
    const [ann, bob] = setting('MESHWORK_USERS').split(',');
    const project = 'p/@ann/roof/';
    await api('PUT', 'quotas', '{"prefix":"p/@{sub}/","keys":1}');
    const { code } = await api('POST', 'projects/invitations', JSON.stringify({ project, role: 'reader' }), ann);
    await api('POST', 'projects/members', JSON.stringify({ code }), bob);
    const app = await page.context().newPage();
    await app.goto(new URL('/health', url).href);
    await app.evaluate(async ([token, project]) => {
      const { Meshwork } = await import('/meshwork.js');
      const mesh = await Meshwork.open({ url: location.origin, token, keep: ['p/'] });
      await mesh.put(`${project}first`, '1').saved;
      await mesh.put(`${project}socket`, '1').saved.catch(() => {});
    }, [ann, project]);
    await fetch(new URL(`/v1/keys/${project}once`, url), { method: 'PUT', body: '1', headers: { Authorization: `Bearer ${ann}`, 'Idempotency-Key': space } });
    await assert.rejects(api('PUT', `keys/${project}tür`, '1', bob), /403/);
    await assert.rejects(api('GET', 'keys/p/@ann/private/read', undefined, bob), /403/);
    await api('POST', 'changes', JSON.stringify({ changes: [{ key: `${project}batch`, put: '1' }] }), bob);
    await api('PUT', 'schemas?pattern=p/*/*/items/', '{"type":"object","properties":{"price":{"type":"number","minimum":0}}}');
    await assert.rejects(api('PUT', 'keys/p/@bob/shop/items/tea', '{"price":-1}', bob), /minimum/);

    await signIn(page);
    await page.locator('#people summary', { hasText: /ann 2 refused writes1 replica connected/ }).click();
    await page.locator('#people summary', { hasText: 'bob 3 refused writes' }).click();
    for (const row of [/roof\/socket.*quota.*replica/, /roof\/once.*quota.*HTTP/, /roof\/tür.*may write/, /roof\/batch.*may write/, /items\/tea.*price.*minimum/]) await shows(page, '#people ol li', row);
    await shows(page, '#largest li', /p\/@ann\/.*1 of 1 key/);
    await openKey(page, `${project}first`);
    await shows(page, '#project', 'Shared with bob as reader.');
    await app.close();
    await page.fill('#user-find', 'AN');
    await shows(page, '#users-said', '1 matching user');
    await shows(page, '#people ul li', 'disconnected');
  },

  async 'a namespace is queried with SQL, once and after each change'(page) {
    const table = `sql_${process.pid}`;
    await api('PUT', `keys/${table}/a`, '{"title":"<b>tea</b>","due":9007199254740993}');
    await signIn(page);
    await page.click('#queries summary');
    await page.fill('#query-space', table);
    await page.fill('#query-text', `SELECT name, value FROM ${table}`);
    await page.click('#query-form button');
    await page.getByRole('button', { name: 'Keep it on this node' }).click();
    await shows(page, '#rows td', '"due":9007199254740993');
    await shows(page, '#query-said', '1 row');
    await page.check('#query-live');
    await page.click('#query-form button');
    await shows(page, '#query-said', '1 row');
    await api('PUT', `keys/${table}/b`, 'more');
    await shows(page, '#query-said', '2 rows');
    await page.fill('#query-text', 'SELECT wrong');
    await page.click('#query-form button');
    await shows(page, '#query-said', 'no such column: wrong');
  },

  async 'tokens are created, limited and revoked'(page) {
    const name = `app-${process.pid}`;
    await signIn(page);
    await page.click('#make summary');
    await page.fill('#token-form [name=name]', name);
    await page.fill('#token-form [name=keys]', `${space}/`);
    await page.selectOption('#token-form [name=right]', 'write');
    await page.click('#token-form button');
    const made = await page.locator('#made code').textContent();
    await api('PUT', `keys/${space}/shared`, 'for the app');
    await api('GET', `keys/${space}/shared`, undefined, made);
    await shows(page, '#tokens li', 'last request just now');

    const limited = await page.context().browser().newPage();
    await signIn(limited, made);
    await shows(limited, '#rights', `The token “${name}” may write ${space}/. Members, health and jobs need a token with more rights.`);
    assert.deepEqual(await limited.locator('main section:visible').evaluateAll(all => all.map(({ id }) => id)), ['data']);
    await limited.locator('#names button', { hasText: `${space}/` }).click();
    await limited.locator('#names button', { hasText: 'shared' }).click();
    await limited.locator('#value textarea').fill('from the app');
    await limited.click('#value form button');
    await shows(limited, '#said', 'Saved');

    const item = page.locator('#tokens li', { hasText: name });
    await item.getByRole('button').click();
    await item.getByRole('button').click();
    await item.waitFor({ state: 'detached' });
    await limited.reload();
    await shows(limited, '#token-said', 'does not accept');
    await limited.close();
  },

  async 'members are invited, and a lost node is reported'(page) {
    await signIn(page);
    await page.click('#invite');
    assert.match(await page.locator('#invited code').textContent(), /^meshwork join \S{20,}$/);
    await page.route(/\/v1\//, route => route.abort());
    await shows(page, '#lost', 'has not answered since');
    await page.unroute(/\/v1\//);
    await page.waitForFunction(() => document.querySelector('#lost').textContent === '');
  },

  async 'meshes of all sizes fit on all screens, light and dark'(page) {
    for (const size of [1, 3, 7, 30]) {
      await openMesh(page, size);
      for (const [width, colorScheme] of [[390, 'dark'], [1280, 'light'], [1920, 'dark']]) {
        await page.setViewportSize({ width, height: 900 });
        await page.emulateMedia({ colorScheme });
        await page.waitForTimeout(200);
        const at = `${size} members at ${width} pixels`;
        assert.ok(await page.evaluate(() => document.documentElement.scrollWidth <= innerWidth), `${at} scroll sideways`);
        if (size === 1 && width === 390) {
          const [totals, cure] = await Promise.all(['#totals', '#cure'].map(part => page.locator(part).boundingBox()));
          assert.ok(totals.y < cure.y, 'a button splits the headline from its subline');
        }
        assert.deepEqual(await paleTexts(page), [], at);
        const overlaps = await page.evaluate(() => {
          const boxes = [...document.querySelectorAll('#map text')].map(text => [text.textContent, text.getBoundingClientRect()]);
          const meet = (a, b) => a.left < b.right - 1 && b.left < a.right - 1 && a.top < b.bottom - 4 && b.top < a.bottom - 4;
          const map = document.querySelector('#map').getBoundingClientRect();
          return [...boxes.filter(([, box]) => box.left < map.left - 1 || box.right > map.right + 1).map(([text]) => `${text} leaves the map`),
            ...boxes.flatMap(([text, box], index) => boxes.slice(index + 1).filter(([, other]) => meet(box, other)).map(([other]) => `${text} on ${other}`))];
        });
        assert.deepEqual(overlaps, [], at);
      }
      assert.deepEqual(await namelessParts(page), [], `${size} members`);
      await page.unrouteAll();
    }
  },

  async 'the headline is the worst problem, with its cure'(page) {
    const sent = [];
    const [me, tower, phone] = meshOf(3)('status').status.members;
    const gone = { ...phone, state: 'down', connected: false, link: undefined, for_seconds: 90000 };
    const lost = { ...gone, for_seconds: 400000, holds_up: 9 };
    for (const [inStatus, headline, cure] of [
      [{ members: [me, { ...tower, lag_deltas: 0 }] }, 'Everything is in sync.'],
      [{ members: [me, { ...tower, lag_deltas: 0 }, gone] }, 'In sync, except phone.'],
      [{ members: [me, tower, { ...gone, holds_up: 9 }] }, 'phone has been offline for 25 h. 9 partitions wait for it.'],
      [{ members: [me, tower, lost] }, 'If it is gone for good, remove it.', 'Remove it'],
      [{ members: [me, tower, phone] }, 'Sending 12 changes (48 kB) to tower.'],
      [{ isolated: true }, 'This node reaches no other member.', 'Find the cause'],
      [{ isolated: true, store_failure: 'the disk is full', store: { bytes_needed: 5e6 } }, 'This node refuses writes: the disk is full. Free 5.0 MB'],
    ]) {
      await openMesh(page, inStatus.members?.length ?? 3, { inStatus }, sent);
      await shows(page, '#headline', headline);
      if (cure) await page.locator('#cure button', { hasText: cure }).click();
      if (cure === 'Remove it') {
        await page.locator('#cure button', { hasText: 'for good?' }).click();
        await hasSent(sent, 1);
      }
      if (cure === 'Find the cause') await shows(page, '#cure', 'UDP does not get through');
      await page.unrouteAll();
    }
    // The button stays with the member that it names.
    const other = { ...lost, id: tower.id, name: 'tower' };
    await openMesh(page, 2, { inStatus: { members: [me, lost] } }, sent);
    await shows(page, '#headline', 'phone has been offline');
    await page.evaluate(report => {
      parts.status.busy = true;
      showStatus(report);
    }, meshOf(2, { inStatus: { members: [me, other] } })('status'));
    await page.locator('#cure button').click();
    await page.locator('#cure button', { hasText: 'Remove tower for good?' }).click();
    await hasSent(sent, 2);
    assert.deepEqual(sent.map(({ path, body }) => [path, body.member]), [['members/remove', phone.id], ['members/remove', tower.id]]);
  },

  async 'concurrent values stand side by side, and one is kept'(page) {
    const sent = [];
    await openMesh(page, 3, {}, sent);
    await openKey(page, 'notes/plan');
    assert.equal(await page.locator('.choices > li').count(), 3);
    await shows(page, '.choices > li', 'on tower, 22/12/2026');
    await page.locator('.choices > li', { hasText: 'Monday' }).getByRole('button', { name: 'Keep this one' }).click();
    await shows(page, '#said', 'Saved on 2 replicas');
    assert.deepEqual(sent[0].body.at(-1), { op: 'put', value: 'Ship on Monday, after the review' });
  },

  async 'images, JSON and documents are shown as such'(page) {
    const sent = [];
    await openMesh(page, 3, {}, sent);
    await openKey(page, 'notes/photo');
    await page.waitForFunction(() => document.querySelector('#value img')?.naturalWidth === 1);
    await openKey(page, 'notes/settings');
    await shows(page, '#value .tree details', 'family: "Inter"');
    await page.getByText('Edit as text').click();
    assert.match(await page.locator('#value textarea').inputValue(), /^\{"theme"/);
    await openKey(page, 'notes/recipe');
    await page.locator('#value [name="document/by/city"]').fill('Bergen');
    await page.keyboard.press('Enter');
    await shows(page, '#said', 'Saved');
    assert.deepEqual(sent[0], { method: 'POST', path: 'docs/notes/recipe', query: '', body: { fields: [{ path: ['by', 'city'], value: 'Bergen' }] } });
  },

  async 'the image of a file comes with its own request'(page) {
    const facts = Buffer.from([100, 0, 0, 9]);
    const value = Buffer.concat([Buffer.from('\xffmwfile\x01', 'latin1'), Buffer.alloc(16), Buffer.alloc(32, 0xab), facts, Buffer.from('image/png')]);
    await openMesh(page, 3);
    const values = [{ kind: 'register', value: { base64: value.toString('base64') } }];
    await page.route(/\/v1\/keys\/notes\/map/, route => route.fulfill({ json: { key: 'notes/map', values, answered: 1 } }));
    const asked = [];
    await page.route(/\/v1\/files\//, route => {
      asked.push(new URL(route.request().url()).searchParams.get('hash'));
      return route.fulfill({ contentType: 'image/png', body: Buffer.from(PIXEL, 'base64') });
    });
    await openKey(page, 'notes/map');
    await page.waitForFunction(() => document.querySelector('#value img')?.naturalWidth === 1);
    await shows(page, '#value small', 'image/png, 100 bytes');
    assert.deepEqual(asked, ['ab'.repeat(32)]);
  },

  async 'jobs and sagas are shown, retried and undone'(page) {
    const sent = [];
    await openMesh(page, 3, {}, sent);
    await page.locator('#queues summary', { hasText: 'mail' }).click();
    await page.getByRole('button', { name: 'Retry' }).click();
    await page.locator('#sagas summary', { hasText: 'order/1007' }).click();
    await page.getByRole('button', { name: 'Mark as settled' }).click();
    await page.getByRole('button', { name: 'Undo' }).click();
    await page.getByRole('button', { name: 'Undo all its steps?' }).click();
    await hasSent(sent, 3);
    assert.deepEqual(sent.map(({ path }) => path), ['queues/mail/jobs/31/retry', 'sagas/order/runs/1007/resume', 'sagas/order/runs/1007/undo']);
    await page.click('#strong summary');
    await page.fill('#lock', 'jobs/backup');
    await page.press('#lock', 'Enter');
    await shows(page, '#lock-said', 'fencing token 9); 2 in line');
  },

  async 'a section that cannot be refreshed says why'(page) {
    await openMesh(page, 3);
    await page.route(/\/v1\/(queues|status|tokens)(\?|$)/, route => route.fulfill({ status: 503, json: { error: { code: 'no_majority', message: `no majority ${MARKUP}` } } }));
    for (const section of ['work', 'health', 'access']) await shows(page, `#${section} .refusal`, `no majority ${MARKUP}`);
    await page.unroute(/\/v1\/(queues|status|tokens)(\?|$)/);
    await page.locator('#work .refusal').waitFor({ state: 'hidden' });
  },

  async 'the room of each member and the tier of a file are shown'(page) {
    const status = meshOf(3)('status');
    const [me, tower] = status.status.members;
    const usage = { kept_bytes: 1e9, room_bytes: 4e9, cached_bytes: 0, reads: 0 };
    const members = [
      { id: tower.id, cold: true, usage },
      { id: me.id, full: true, usage: { ...usage, reads: 640, warm_reads: 576 } },
    ];
    const value = { base64: '/213ZmlsZQ'.padEnd(80, 'A') };
    const file = { kind: 'register', value, siblings: [value] };
    const answers = {
      'status': { ...status, room: { members, problems: ['no room is left on laptop'] } },
      'keys/notes/today': { key: 'notes/today', values: [file], answered: 1 },
      'where/notes/today': { replicas: [], content: { tier: 'cold', copies: [{ name: 'tower' }] } },
    };
    await openMesh(page, 3, { answers });
    await shows(page, '#headline', 'No room is left on laptop.');

    for (const summary of await page.locator('#list summary').all()) await summary.click();
    await shows(page, `#list [data-of="${tower.id}"]`, 'cold storage');
    await shows(page, `#list [data-of="${tower.id}"]`, '1.0 GB used, 3.0 GB free');
    await shows(page, `#list [data-of="${me.id}"]`, '90% of 640');

    await openKey(page, 'notes/today');
    await shows(page, '#value', 'cold, on tower');
  },

  async 'partitions are read by keyboard, for all members or for one'(page) {
    await openMesh(page, 7);
    await page.click('#partitions summary');
    await page.focus('#grid');
    await page.keyboard.press('ArrowDown');
    await page.keyboard.press('ArrowRight');
    await shows(page, '#reading', 'Partition 65: ');
    await page.selectOption('#chosen', { label: 'tower' });
    await shows(page, '#legend', 'on tower: ');
  },

  async 'charts have a gap while the node was stopped'(page) {
    await openMesh(page, 3);
    const lines = await page.locator('.chart').first().locator('path:not(.area, .start)').evaluateAll(all => all.map(path => path.getBBox()).map(({ x, width }) => [x, x + width]));
    assert.equal(lines.length, 2, 'a line leads over the restart');
    assert.ok(lines[1][0] - lines[0][1] > 5);
    await page.locator('.chart[aria-label*="1 restart"]').first().waitFor();
  },

  async 'markup in names and values stays text'(page) {
    const member = meshOf(3)('status').status.members.map((one, at) => at ? { ...one, name: `${MARKUP}${at}`, zone: MARKUP, may: [MARKUP], unreached: MARKUP } : one);
    await openMesh(page, 3, { inStatus: { members: member, store_failure: MARKUP } });
    await page.evaluate(() => document.querySelectorAll('details').forEach(part => { part.open = true; }));
    for (const key of ['plan', 'profile', 'recipe', 'tags', 'todo', MARKUP]) {
      await openKey(page, `notes/${key}`);
      await page.evaluate(() => document.querySelectorAll('details').forEach(part => { part.open = true; }));
      await page.waitForTimeout(150);
      assert.equal(await page.locator('img').count(), 0, key);
    }
    assert.equal(await page.evaluate(() => window.hacked), undefined);
    assert.ok((await page.locator('main').textContent()).includes(MARKUP));
  },
};

const browser = await launch();
const failures = [];
const chosen = Object.entries(checks).filter(([name]) => name.includes(process.argv[2] ?? ''));
for (const [name, check] of chosen) {
  // With reduced motion, colours change at once.
  const context = await browser.newContext({ reducedMotion: 'reduce' });
  const page = await context.newPage();
  page.setDefaultTimeout(PATIENCE_MS);
  const errors = [];
  page.on('pageerror', error => errors.push(error));
  try {
    await check(page);
    assert.deepEqual(errors, []);
  } catch (error) {
    failures.push(name);
    console.error(`${name}\n`, errors[0] ?? error);
  }
  await close(context);
}
await close(browser);
console.log(`${chosen.length - failures.length} passed, ${failures.length} failed`);
process.exit(failures.length ? 1 : 0);
