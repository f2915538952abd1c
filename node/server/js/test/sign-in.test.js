// Signs in at `oidc-provider`, a certified implementation of OpenID Connect.
//
// MESHWORK_SIGN_IN_MODULES  the folder in which `npm install oidc-provider` was run

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { SignIn } from '../meshwork.js';
import { LIMIT, MemoryStorage, TestNode, until } from './node.js';
import { startProvider } from './provider.js';

const MODULES = process.env.MESHWORK_SIGN_IN_MODULES;
/** No server listens here: the test stops at this redirect. */
const PAGE = 'http://127.0.0.1/app';

/** Fills in the forms of the provider as a user would, and returns the address to which it redirects. */
async function visit(address, login) {
  const cookies = new Map();
  for (let body, steps = 0; !address.startsWith(PAGE); steps += 1) {
    assert.ok(steps < 12, 'the provider does not redirect to the page');
    const headers = { Cookie: [...cookies.values()].join('; ') };
    const response = await fetch(address, { method: body ? 'POST' : 'GET', body, headers, redirect: 'manual' });
    for (const cookie of response.headers.getSetCookie()) cookies.set(cookie.split('=')[0], cookie.split(';')[0]);
    const prompt = (await response.text()).match(/name="prompt" value="(\w+)"/)?.[1];
    body = prompt && new URLSearchParams({ prompt, login, password: 'any' });
    address = new URL(response.headers.get('Location') ?? address, address).href;
  }
  return address;
}

test('a user signs in, stays signed in, and signs out', { ...LIMIT, skip: !MODULES && 'MESHWORK_SIGN_IN_MODULES is not set' }, async t => {
  const issuer = await startProvider(t, 'todo', PAGE);
  const node = await TestNode.start('--sign-in-with', issuer, '--audience', 'todo', '--grant', 'write users/{sub}/');
  t.after(() => node.stop());
  const grants = [];
  let isCut = false;
  const storage = new MemoryStorage();
  const options = {
    issuer,
    clientId: 'todo',
    redirectUri: PAGE,
    scope: 'openid offline_access notes',
    parameters: { resource: 'urn:todo', prompt: 'consent' },
    storage,
    async fetch(address, request) {
      if (isCut) throw new TypeError('fetch failed');
      if (request.body?.has('grant_type')) grants.push(request.body.get('grant_type'));
      return fetch(address, request);
    },
  };
  const signIn = new SignIn(options);
  const alter = fields => storage.items.forEach((text, name) => storage.setItem(name, JSON.stringify({ ...JSON.parse(text), ...fields })));
  const mesh = node.client(t, { token: signIn.token });
  const early = mesh.put('users/ann/diary', 'before the sign-in');
  assert.equal((await until(() => early.error)).code, 'signed_out');
  assert.equal(await signIn.finish(PAGE), false);

  const denied = new URL(await signIn.begin()).searchParams.get('state');
  await assert.rejects(signIn.finish(`${PAGE}?state=${denied}&error=access_denied`), { code: 'access_denied' });
  const answer = await visit(await signIn.begin(), 'ann');
  await assert.rejects(signIn.finish(answer.replace('state=', 'state=0')), { code: 'sign_in' });
  // The redirect loads the page anew.
  assert.deepEqual(await Promise.all([answer, PAGE].map(address => new SignIn(options).finish(address))), [true, true]);
  assert.equal(signIn.user.sub, 'ann');
  await early;
  await assert.rejects(async () => mesh.put('users/ben/diary', 'x'), { code: 'not_granted' });

  const read = () => mesh.get('users/ann/diary');
  for (const fields of [{ renewAt: 0 }, { token: 'refused' }]) {
    alter(fields);
    await Promise.all([read(), read(), read()]);
  }
  assert.deepEqual(grants, ['authorization_code', 'refresh_token', 'refresh_token']);

  isCut = true;
  alter({ renewAt: 0 });
  await read();
  alter({ expiresAt: 0 });
  await assert.rejects(read(), { code: 'signed_out' });
  isCut = false;
  await read();

  // A duplicated tab has a copy of the storage, and this provider rotates refresh tokens.
  alter({ renewAt: 0 });
  const copies = [1, 2].map(() => Object.assign(new MemoryStorage(), { items: new Map(storage.items) }));
  const duplicate = new SignIn({ ...options, storage: copies[0] });
  const renewed = await signIn.token();
  assert.equal(await duplicate.token(), renewed);
  assert.equal(await new SignIn({ ...options, storage: copies[1] }).token(), renewed, 'a tab has missed the renewal');

  const kept = new Map(storage.items);
  await signIn.signOut();
  await assert.rejects(read(), { code: 'signed_out' });
  storage.items = kept;
  alter({ renewAt: 0 });
  assert.deepEqual([await signIn.token(), signIn.user], [undefined, undefined], 'the refresh token is revoked');

  const byIdToken = new SignIn({ ...options, use: 'id_token' });
  await byIdToken.finish(await visit(await byIdToken.begin(), 'ben'));
  await node.client(t, { token: byIdToken.token }).put('users/ben/diary', 'x');

  const misdirected = new SignIn({ ...options, parameters: { resource: 'urn:account', prompt: 'consent' } });
  await misdirected.finish(await visit(await misdirected.begin(), 'ben'));
  grants.length = 0;
  const other = node.client(t, { token: misdirected.token });
  for (let n = 0; n < 4; n += 1) await assert.rejects(other.get('users/ben/diary'), { status: 401 });
  assert.deepEqual(grants, ['refresh_token'], 'a wrong audience causes one renewal');
});

test('the stored changes of a user wait for that user', { ...LIMIT, skip: !MODULES && 'MESHWORK_SIGN_IN_MODULES is not set' }, async t => {
  const issuer = await startProvider(t, 'todo', PAGE);
  const node = await TestNode.start('--sign-in-with', issuer, '--audience', 'todo', '--grant', 'write notes/');
  t.after(() => node.stop());
  const [ann, ben] = await Promise.all(['ann', 'ben'].map(async name => {
    const signIn = new SignIn({ issuer, clientId: 'todo', redirectUri: PAGE });
    await signIn.finish(await visit(await signIn.begin(), name));
    return signIn.token;
  }));

  const storage = new MemoryStorage();
  const offline = node.client(t, { storage, token: ann, fetch: () => Promise.reject(new TypeError('fetch failed')) });
  const unsent = offline.put('notes/a', 'by ann');
  await until(() => unsent.error);
  offline.close();

  const next = node.client(t, { storage, token: ben });
  await assert.rejects(async () => next.current.changes[0], { code: 'other_user' });
  await next.put('notes/b', 'by ben');
  assert.equal(await next.get('notes/a'), undefined);
  next.close();

  const back = node.client(t, { storage, token: ann });
  await back.current.changes[0].retry();
  assert.equal((await back.get('notes/a')).value, 'by ann');
});

test('a busy provider is not asked again for each request', async () => {
  const [storage, issuer, asked] = [new MemoryStorage(), 'https://id.invalid', []];
  const held = { token: 'valid', refreshToken: 'r', renewAt: 0, expiresAt: Date.now() + 600_000 };
  storage.setItem(`meshwork-sign-in ${issuer} todo tokens`, JSON.stringify(held));
  const signIn = new SignIn({ issuer, clientId: 'todo', storage, fetch: async url => new Response(asked.push(url), { status: 429 }) });
  assert.deepEqual([await signIn.token(), await signIn.token(), asked.length], ['valid', 'valid', 1]);
});
