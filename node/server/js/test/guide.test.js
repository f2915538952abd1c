// Runs the examples of `docs/javascript.md`, and its options for identity providers against mocks.

import assert from 'node:assert/strict';
import { existsSync, readFileSync } from 'node:fs';
import { after, before, test } from 'node:test';
import { Meshwork, SignIn, userPrefix } from '../meshwork.js';
import { LIMIT, MemoryStorage, TestNode, until } from './node.js';

const GUIDE = readFileSync(new URL('../../../../docs/javascript.md', import.meta.url), 'utf8');
const AUTOMERGE = new URL('../../../../examples/todo/vendor/automerge-repo.js', import.meta.url);
const PAGE = 'http://127.0.0.1/app';
const examples = [...GUIDE.matchAll(/^```js\n(.*?)^```/gms)].map(([, code]) => code);
const untested = new Set(examples);

let node;
before(async () => { node = await TestNode.start(); });
after(() => node.stop());

const evaluate = (code, scope) => (async () => {}).constructor(...Object.keys(scope), code)(...Object.values(scope));
const moduleOf = text => import(`data:text/javascript;base64,${Buffer.from(text).toString('base64')}`);

/** Tests the example that contains a text. `run` takes its free variables, and an expression to return. */
function example(text, check, options) {
  const code = examples.find(one => one.includes(text));
  untested.delete(code);
  const load = async url => moduleOf(await (await fetch(url)).text());
  test(`the example with ${text} runs`, { ...LIMIT, ...options }, t => check(t, (scope, result = '') => {
    const local = code.replaceAll('http://localhost:7119', node.url).replace(/^import (.*) from (.*);/gm, 'const $1 = await load($2);');
    return evaluate(`${local}return ${result}`, { load, ...scope });
  }));
}

/** Returns a mock of a provider: its `fetch`, and `visit` for its sign-in page. */
function mockProvider(issuer, { scopes = ['openid', 'offline_access'], secret, iss = issuer, access, refreshes, forbidsConsent, claims }) {
  let [query, serial] = [undefined, 0];
  const jwt = claims => `e30.${Buffer.from(JSON.stringify({ iss, sub: 'ann', jti: serial++, ...claims })).toString('base64url')}.x`;
  return {
    visit(address) {
      query = Object.fromEntries(new URL(address).searchParams);
      assert.ok(query.scope.split(' ').every(scope => scopes.includes(scope)), 'invalid_scope');
      assert.ok(!forbidsConsent || !query.prompt, 'consent needs an administrator');
      return `${query.redirect_uri}?code=code&state=${query.state}`;
    },
    async fetch(_address, { body }) {
      if (!body) return Response.json({ issuer, authorization_endpoint: PAGE, token_endpoint: PAGE, scopes_supported: scopes });
      if ((body.get('client_secret') ?? undefined) !== secret) return Response.json({ error: 'invalid_request' }, { status: 400 });
      return Response.json({
        access_token: access?.(query) ? jwt(access(query)) : 'opaque.token',
        id_token: jwt({ aud: 'todo', nonce: query.nonce, ...claims }),
        ...body.has('code') && (refreshes?.(query) ?? query.scope.includes('offline_access')) && { refresh_token: 'refresh' },
      });
    },
  };
}

const PROVIDERS = {
  'Google': { scopes: ['openid'], secret: 'secret', iss: 'accounts.google.com', refreshes: query => query.access_type === 'offline' },
  'Entra ID': { access: () => ({ aud: 'graph' }), forbidsConsent: true },
  'Keycloak': { access: () => ({ aud: 'account' }), refreshes: () => true },
  'Cognito': { scopes: ['openid'], access: () => ({ client_id: 'todo' }), refreshes: () => true },
  'Auth0': { access: ({ audience }) => audience && { aud: audience } },
};

for (const [name, traits] of Object.entries(PROVIDERS)) {
  test(`the options for ${name} yield tokens with the audience, and renew them once`, LIMIT, async () => {
    const row = GUIDE.split('\n').find(line => line.startsWith(`| ${name} |`));
    const [issuer, options, audience = 'todo'] = [...row.matchAll(/`(.*?)`/g)].map(([, text]) => text);
    const { fetch, visit } = mockProvider(issuer, traits);
    const signIn = new SignIn({ issuer, clientId: 'todo', redirectUri: PAGE, fetch, ...await evaluate(`return ${options}`, { clientSecret: 'secret' }) });
    await signIn.finish(visit(await signIn.begin()));
    const first = await signIn.token();
    const second = await signIn.token({ rejected: first });
    assert.notEqual(second, first);
    assert.equal(await signIn.token({ rejected: second }), second);
    const claims = [first, second].map(token => JSON.parse(Buffer.from(token.split('.')[1], 'base64url')));
    assert.deepEqual(claims.map(({ aud, client_id }) => aud ?? client_id), [audience, audience]);
  });
}

example('change.undo()', async (t, run) => {
  const shown = [];
  const mesh = await run({ token: node.token, localStorage: new MemoryStorage(), show: entries => shown.push(entries.get('notes/tea')) }, 'mesh');
  t.after(() => mesh.close());
  const { value, state } = shown.find(Boolean);
  assert.deepEqual([value, state, await mesh.get('notes/tea')], [{ title: 'buy green tea' }, 'pending', undefined]);
});

example('change.dismiss()', async (t, run) => {
  const storage = new MemoryStorage();
  await Promise.allSettled([node.client(t, { storage, token: 'expired' }).put('notes/late', 'x')]);
  const mesh = node.client(t, { storage });
  await Promise.allSettled([mesh.restore('notes/never')]);
  await run({ mesh, confirm: () => true });
  await Promise.all(mesh.current.changes);
  assert.deepEqual([(await mesh.get('notes/late')).value, storage.length], ['x', 0]);
});

example('mesh.batch(', async (t, run) => {
  const shown = [];
  await run({ mesh: node.client(t, { token: (await node.tokenFor('notes/')).token }), show: codes => shown.push(...codes) });
  assert.deepEqual(shown, ['not_granted', 'withheld']);
});

/** Gives the test the globals of a browser, in which `tab` opens a new tab. */
function mockBrowser(t, traits) {
  const { fetch, visit } = mockProvider('https://accounts.example', traits);
  const location = Object.assign(new URL(PAGE), { assign(address) { location.href = visit(address); } });
  const history = { replaceState(_state, _title, url) { location.href = url; } };
  const globals = { location, history, indexedDB: {}, localStorage: new MemoryStorage(), sessionStorage: new MemoryStorage() };
  Object.assign(globalThis, globals);
  t.after(() => Object.keys(globals).forEach(name => delete globalThis[name]));
  t.mock.method(globalThis, 'fetch', (...request) => browser.isOffline ? Promise.reject(new TypeError('fetch failed')) : fetch(...request));
  const browser = {
    isOffline: false,
    tab() {
      globalThis.sessionStorage = new MemoryStorage();
      return new SignIn({ issuer: 'https://accounts.example', clientId: 'todo' });
    },
    async signIn(tab = browser.tab()) {
      location.assign(await tab.begin());
      await tab.finish();
      return tab;
    },
    alter: fields => localStorage.items.forEach((text, name) => localStorage.setItem(name, JSON.stringify({ ...JSON.parse(text), ...fields }))),
  };
  return browser;
}

example('new SignIn(', async (t, run) => {
  const [browser, started, invitation] = [mockBrowser(t, {}), [], `${PAGE}?code=mine&tag=a&tag=b#join=secret`];
  const scope = { SignIn, Meshwork, url: node.url, start: mesh => started.push(mesh) };
  location.href = invitation;
  await run(scope);
  assert.doesNotMatch(location.href, /secret|mine/);
  assert.deepEqual([await run(scope, 'signIn.user.sub'), started.length, location.href], ['ann', 1, invitation]);
  browser.tab();
  browser.isOffline = true;
  browser.alter({ expiresAt: 0 });
  assert.deepEqual([await run(scope, 'signIn.user.sub'), started.length], ['ann', 2]);
});

example('userPrefix(', async (_t, run) => {
  const issuer = 'https://accounts.example';
  // As at Okta, the access token has another subject than the ID token.
  const provider = mockProvider(issuer, { access: () => ({ sub: 'auth0|17', org: { id: 7 } }) });
  const signIn = new SignIn({ issuer, clientId: 'todo', redirectUri: PAGE, fetch: provider.fetch });
  assert.throws(() => signIn.prefix('users/{sub}/'), { code: 'sign_in' });

  await signIn.finish(provider.visit(await signIn.begin()));
  const jwt = await signIn.token();
  await run({ signIn, userPrefix, jwt });
  assert.equal(signIn.prefix('users/{sub}/'), 'users/auth0%7C17/');
  assert.equal(userPrefix('teams/{org.id}/{sub}/', jwt), 'teams/7/auth0%7C17/');
});

test('an expired sign-in without a refresh token lasts until the provider is reachable', LIMIT, async t => {
  const browser = mockBrowser(t, { refreshes: () => false });
  await browser.signIn();
  browser.alter({ expiresAt: 0 });
  for (browser.isOffline of [true, true, false]) assert.equal(await browser.tab().finish(), browser.isOffline);
});

test('tabs share a sign-in and its end, but never take the token of another user', LIMIT, async t => {
  const browser = mockBrowser(t, {});
  const [first, second] = [await browser.signIn(), browser.tab()];
  assert.equal(await second.token(), await first.token());
  await second.signOut();
  assert.deepEqual([await first.token(), [...localStorage.items.values()]], [undefined, ['{}']]);
  await browser.signIn();
  browser.alter({ user: { sub: 'bob' } });
  assert.deepEqual([await first.token(), await first.signOut(), browser.tab().user.sub], [undefined, undefined, 'bob']);
  localStorage.quota = 0;
  assert.deepEqual([(await browser.signIn()).user.sub, browser.tab().user], ['ann', undefined]);
});

test('a sign-out forces one login in any tab, and ends the tokens of single tabs', LIMIT, async t => {
  const browser = mockBrowser(t, {});
  const inTab = () => new SignIn({ issuer: 'https://accounts.example', clientId: 'todo', storage: new MemoryStorage() });
  const promptOf = async tab => new URL(await tab.begin()).searchParams.get('prompt');
  const [first, second, early] = [await browser.signIn(inTab()), await browser.signIn(inTab()), inTab()];
  const begun = await early.begin();

  await first.signOut();
  await until(() => !second.user);
  location.assign(begun);
  await assert.rejects(early.finish(), /before the sign-out/);
  assert.deepEqual([await promptOf(inTab()), await promptOf(browser.tab())], ['login', 'login']);

  await browser.signIn();
  assert.equal(await promptOf(browser.tab()), null);
});

test('a provider that ignores the demand for a login signs no user in', LIMIT, async t => {
  const browser = mockBrowser(t, { claims: { auth_time: 1_000, iat: 5_000 } });
  await (await browser.signIn()).signOut();

  await assert.rejects(browser.signIn(), /before the sign-out/);
  assert.equal(browser.tab().user, undefined);
});

test('in Node.js, each object has a user of its own', LIMIT, async () => {
  const issuer = 'https://accounts.example';
  const signedIn = async sub => {
    const { fetch, visit } = mockProvider(issuer, { claims: { sub } });
    const signIn = new SignIn({ issuer, clientId: 'todo', redirectUri: PAGE, fetch });
    assert.equal(await signIn.finish(PAGE), false);
    await signIn.finish(visit(await signIn.begin()));
    return signIn;
  };

  const [ann, bob] = [await signedIn('ann'), await signedIn('bob')];
  assert.deepEqual([ann, bob].map(it => it.prefix('u/{sub}/')), ['u/ann/', 'u/bob/']);
  await bob.signOut();
  assert.equal(ann.user.sub, 'ann');
});

example('mesh.automerge(', async (t, run) => {
  const { Repo, WebSocketClientAdapter, cbor } = await moduleOf(readFileSync(AUTOMERGE));
  const { repo, link, handle } = await run({ mesh: node.client(t), Repo, WebSocketClientAdapter, cbor }, '{ repo, link, handle }');
  t.after(() => repo.shutdown());
  await until(() => link.stateOf(handle) === 'saved');
}, { skip: !existsSync(AUTOMERGE) && 'examples/todo/vendor is not set up' });

test('each example has a test', () => assert.deepEqual([...untested], []));
