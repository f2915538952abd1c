// Two users of `meshwork dev` share a project between their replicas.

import assert from 'node:assert/strict';
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { test } from 'node:test';
import { Meshwork } from '../meshwork.js';
import { LIMIT, cable, until } from './node.js';

async function users(t, ...names) {
  const folder = mkdtempSync(join(tmpdir(), 'meshwork-js-'));
  const child = spawn(process.env.MESHWORK_PROGRAM ?? 'meshwork', ['dev', '--port', '0', '--dir', folder, ...names.flatMap(name => ['--user', name])]);
  t.after(async () => {
    if (child.kill('SIGKILL')) await once(child, 'exit');
    rmSync(folder, { recursive: true, force: true, maxRetries: 5 });
  });
  let notes = '';
  child.stderr.on('data', text => { notes += text; });
  const [, url] = await until(() => notes.match(/runs at (\S+) /));
  return Promise.all(names.map(async name => {
    const [link, token] = [await cable(t, { url }), notes.split(`# ${name}: `)[1].split('\n')[0]];
    link.cut();
    const mesh = await Meshwork.open({ url: link.url, token, keep: ['projects/'], backoff: { minMs: 10, maxMs: 50 } });
    t.after(() => mesh.close());
    return { link, mesh, url, token, projects: await mesh.projects('projects/') };
  }));
}

test('a replica reports that its user has too many sockets, and recovers', LIMIT, async t => {
  t.mock.method(console, 'warn', () => {});
  const [ann, bob] = await users(t, 'ann', 'bob');
  const sockets = Array.from({ length: 64 }, () => new WebSocket(`${ann.url.replace('http', 'ws')}/replica?token=${ann.token}`));
  await until(() => sockets.every(socket => socket.readyState));
  ann.link.isCut = bob.link.isCut = false;
  await until(() => ann.mesh.current.error?.code === 'over_quota');
  assert.match(ann.mesh.current.error.message, /ann.* sockets/);
  await bob.mesh.synced();
  for (const socket of sockets) socket.close();
  await until(() => ann.mesh.current.connection === 'online');
});

test('replicas follow invitations, roles and removals', LIMIT, async t => {
  t.mock.method(console, 'warn', () => {});
  const [ann, bob] = await users(t, 'auth0|ann', 'bob');
  const prefix = ann.projects.create({ title: 'Roof' });
  const project = { prefix, owner: 'auth0|ann', record: { title: 'Roof' } };
  assert.deepEqual(ann.projects.current, [{ ...project, role: 'owner' }]);
  ann.projects.create({ title: 'Private' });
  ann.link.isCut = bob.link.isCut = false;
  await Promise.all([ann.mesh.synced(), bob.mesh.synced()]);
  let shown;
  bob.projects.subscribe(projects => { shown = projects; });

  const { code, ...invitation } = await ann.projects.invite(prefix, 'reader');
  assert.deepEqual(await ann.projects.members(prefix), { owner: 'auth0|ann', members: [], invitations: [invitation] });
  assert.deepEqual(await bob.projects.join(code), { prefix, role: 'reader' });
  assert.deepEqual(shown, [{ ...project, role: 'reader' }]);
  await assert.rejects(bob.mesh.put(`${prefix}tiles`, '1').saved, { code: 'not_granted' });

  await ann.projects.setRole(prefix, 'bob', 'writer');
  await until(() => shown[0].role === 'writer');
  await bob.mesh.put(`${prefix}tiles`, '2').saved;
  await until(() => ann.mesh.get(`${prefix}tiles`));

  bob.link.cut();
  const late = bob.mesh.put(`${prefix}late`, '3');
  await until(() => late.state === 'stored');
  assert.deepEqual(await ann.projects.remove(prefix, 'bob'), { confirmed: true });
  bob.link.isCut = false;
  await assert.rejects(late.saved, { code: 'not_granted' });
  await until(async () => !shown.length && !(await bob.mesh.list('projects/')).length);
  assert.equal(await ann.mesh.remote.get(`${prefix}late`), undefined);
  await assert.rejects(bob.projects.join(code), { code: 'no_invitation' });

  for (const end of [id => ann.projects.withdraw(prefix, id), () => bob.projects.leave(prefix)]) {
    const again = await ann.projects.invite(prefix, 'writer');
    await bob.projects.join(again.code);
    await until(() => shown.length);
    await end(again.id);
    await until(() => !shown.length);
  }
});

test('all replicas follow a handover, and offline changes and invitations outlast it', LIMIT, async t => {
  t.mock.method(console, 'warn', () => {});
  const all = await users(t, 'ann', 'auth0|bob', 'eve', 'cy');
  const [ann, bob, eve, cy] = all;
  for (const { link } of all) link.isCut = false;
  const prefix = ann.projects.create({ title: 'Roof' });
  await ann.mesh.synced();
  await bob.projects.join((await ann.projects.invite(prefix, 'reader')).code);
  await eve.projects.join((await ann.projects.invite(prefix, 'writer')).code);
  const open = await ann.projects.invite(prefix, 'reader');
  const shown = new Map();
  for (const user of all) user.projects.subscribe(([first]) => shown.set(user, `${first?.owner} ${first?.role}`));

  eve.link.cut();
  const offline = eve.mesh.put(`${prefix}tiles`, '1');
  assert.deepEqual(await ann.projects.setRole(prefix, 'auth0|bob', 'owner'), { confirmed: true });
  assert.equal(shown.get(ann), 'auth0|bob writer');
  await until(() => shown.get(bob) === 'auth0|bob owner');
  eve.link.isCut = false;
  await offline.saved;
  await until(() => shown.get(eve) === 'auth0|bob writer');
  await cy.projects.join(open.code);
  assert.equal(shown.get(cy), 'auth0|bob reader');
  await assert.rejects(ann.projects.invite(prefix, 'reader'), { code: 'not_granted' });
  await assert.rejects(ann.projects.leave(prefix), { code: 'creator_stays' });

  await bob.projects.setRole(prefix, 'eve', 'owner');
  await until(() => shown.get(cy) === 'eve reader');
  await eve.projects.remove(prefix, 'auth0|bob');
  await until(() => !bob.projects.current.length);
  const { owner, members } = await cy.projects.members(prefix);
  assert.deepEqual([owner, ...members.map(({ user, role }) => `${user} ${role}`)], ['eve', 'ann writer', 'cy reader']);

  assert.deepEqual(await eve.projects.delete(prefix), { confirmed: true });
  await until(() => all.every(({ projects }) => !projects.current.length));
  await ann.mesh.collection(prefix).set('project', { title: 'New' }).saved;
  await until(() => shown.get(ann) === 'ann owner');
});

test('a replica that starts offline knows the owner of a handed-over project', LIMIT, async t => {
  t.mock.method(console, 'warn', () => {});
  const [ann, bob] = await users(t, 'ann', 'bob');
  const folder = mkdtempSync(join(tmpdir(), 'meshwork-js-'));
  t.after(() => rmSync(folder, { recursive: true, force: true, maxRetries: 5 }));
  const options = { url: bob.link.url, token: bob.token, keep: ['projects/'], folder };
  ann.link.isCut = bob.link.isCut = false;
  const prefix = ann.projects.create({ title: 'Roof' });
  await bob.projects.join((await ann.projects.invite(prefix, 'reader')).code);
  await ann.projects.setRole(prefix, 'bob', 'owner');

  const online = await Meshwork.open(options);
  const projects = await online.projects('projects/');
  await until(() => projects.current[0]?.role === 'owner');
  await online.close();

  bob.link.cut();
  const offline = await Meshwork.open(options);
  t.after(() => offline.close());
  const stored = await offline.projects('projects/');
  assert.deepEqual(stored.current, [{ prefix, owner: 'bob', role: 'owner', record: { title: 'Roof' } }]);
});

test('a deleted project leaves all replicas, and the value of its file brings no content back', LIMIT, async t => {
  t.mock.method(console, 'warn', () => {});
  const [ann, bob] = await users(t, 'ann', 'bob');
  ann.link.isCut = bob.link.isCut = false;
  const prefix = ann.projects.create({ title: 'Roof' });
  await ann.mesh.putFile(`${prefix}plan`, new Blob([new Uint8Array(100_000)])).saved;
  const { value } = await until(() => ann.mesh.get(`${prefix}plan`));
  await ann.mesh.put(`${prefix}plan`, value).saved;
  await bob.projects.join((await ann.projects.invite(prefix, 'writer')).code);
  await assert.rejects(bob.projects.delete(prefix), { code: 'not_granted' });
  ann.mesh.put(`${prefix}unsent`, '1');
  assert.deepEqual(await ann.projects.delete(prefix), { confirmed: true });
  for (const { mesh } of [ann, bob]) await until(async () => !(await mesh.list('projects/')).length);
  await assert.rejects(ann.mesh.put(`${prefix}plan`, value).saved, { code: 'not_granted' });
});

test('a replica that keeps one project shares it, and joins another', LIMIT, async t => {
  t.mock.method(console, 'warn', () => {});
  const [ann, bob] = await users(t, 'auth0|ann', 'bob');
  const [roof, shed] = ['Roof', 'Shed', 'Private'].map(title => ann.projects.create({ title }));
  ann.link.isCut = false;
  await ann.mesh.synced();
  const [owner, guest] = await Promise.all([ann, bob].map(async ({ url, token }) => {
    const mesh = await Meshwork.open({ url, token, keep: [roof] });
    t.after(() => mesh.close());
    await mesh.synced();
    await assert.rejects(mesh.projects('others/'), { code: 'not_kept' });
    return mesh.projects('projects/');
  }));
  const view = ({ current }) => current.map(({ record, role }) => `${record.title} ${role}`).join();
  for (const prefix of [roof, shed]) await guest.join((await owner.invite(prefix, 'reader')).code);
  assert.deepEqual([view(owner), view(guest)], ['Roof owner', 'Roof reader,Shed reader']);
  assert.throws(() => guest.create({}), /does not keep projects\/@bob\/:/);
  await owner.setRole(roof, 'bob', 'writer');
  await guest.leave(shed);
  await until(() => view(guest) === 'Roof writer');
});

test('a project needs a user that has signed in once', LIMIT, async t => {
  const mesh = await Meshwork.open({ url: 'http://127.0.0.1', user: 'guest', token: () => new Promise(() => {}), keep: ['projects/'] });
  t.after(() => mesh.close());
  const projects = await mesh.projects('projects/');
  assert.throws(() => projects.create({}), /after the first sign-in/);
});

test('an invitation warns of texts, and a fresh start loses no offline edit of a replica', LIMIT, async t => {
  t.mock.method(console, 'warn', () => {});
  const [ann, bob] = await users(t, 'ann', 'bob');
  ann.link.isCut = bob.link.isCut = false;
  const prefix = ann.projects.create({ title: 'Roof' });
  const [key, note] = [`${prefix}note`, ann.mesh.text(`${prefix}note`)];
  await note.splice(0, 0, 'secret tiles').saved;
  note.splice(0, 7);
  const { code, warning } = await ann.projects.invite(prefix, 'writer');
  assert.match(warning, /freshStart/);
  await ann.projects.freshStart(key);
  await note.splice(5, 0, '!').saved;
  await bob.projects.join(code);
  const copy = bob.mesh.text(key);
  await until(() => copy.current.includes('!'));
  assert.equal(copy.current, 'tiles!');

  bob.link.cut();
  await copy.splice(0, 0, 'red ');
  await ann.projects.freshStart(key);
  bob.link.isCut = false;
  await until(() => note.current.includes('red tiles!'));
});
