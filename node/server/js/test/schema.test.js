// The schemas of a mesh in its replicas.

import assert from 'node:assert/strict';
import { existsSync, readFileSync, readdirSync, writeFileSync } from 'node:fs';
import { createRequire } from 'node:module';
import { test } from 'node:test';
import { Meshwork, fromJson } from '../meshwork.js';
import { misfitsOfWrite } from '../src/schema.js';
import { Shape } from '../src/shape.js';
import { scratch } from './chromium.js';
import { LIMIT, TestNode, cable, until } from './node.js';

const ANN = { user: 'ann', admin: false, roles: ['writer'] };
const SUITE = `${process.env.MESHWORK_DATA}/json-schema`;
const MODULES = process.env.MESHWORK_TYPES_MODULES;
const CASES = new URL('../../../../crdt/schema/tests/schemas/', import.meta.url);

const casesIn = name => readFileSync(new URL(name, CASES), 'utf8');

function verdict(schema, f) {
  const [misfit] = misfitsOfWrite(schema, undefined, { f }, ANN);
  return misfit ? `${misfit.field} ${misfit.rule}` : null;
}

const nested = (levels, leaf, wrap) => levels ? wrap(nested(levels - 1, leaf, wrap)) : leaf;

test('a replica names the same fields and rules as a member', () => {
  const { schema, writes } = JSON.parse(casesIn('cases.json'));
  for (const [before, after, expected] of [...writes, [{}, { word: `${'a'.repeat(60)}!` }, null]]) {
    const [misfit = null] = misfitsOfWrite(schema, before ?? undefined, after, ANN);
    assert.equal(misfit && `${misfit.field} ${misfit.rule}`, expected, JSON.stringify(after));
  }
});

test('the keywords agree with the JSON Schema Test Suite', { skip: !existsSync(SUITE) && 'MESHWORK_DATA has no json-schema' }, () => {
  const groups = readdirSync(SUITE).filter(name => name.endsWith('.json')).flatMap(name => fromJson(readFileSync(`${SUITE}/${name}`, 'utf8')));
  assert.ok(groups.length > 100);
  for (const { schema, tests } of groups) {
    for (const { data, valid, description } of tests) {
      assert.equal(misfitsOfWrite({ $defs: schema.$defs, properties: { data: schema } }, undefined, { data }, ANN).next().done, valid, description);
    }
  }
});

test('each keyword names the same rule as on a member', () => {
  for (const { schema, values } of JSON.parse(casesIn('keywords.json'))) {
    for (const [value, expected] of values) {
      const said = verdict({ properties: { f: schema } }, value);
      assert.equal(said, expected, JSON.stringify([schema, value]));
    }
  }
});

test('the field types of real libraries have the same verdicts as on a member', () => {
  for (const line of casesIn('libraries.jsonl').trim().split('\n')) {
    const { type, schema, valid, invalid, breakable } = JSON.parse(line);
    const shape = Shape.of({ schema });
    for (const f of valid) {
      assert.equal(verdict(schema, f), null, `${type} ${JSON.stringify(f)}`);
      assert.equal(verdict(schema, shape.read({ f }).f), null, type);
    }

    // A replica leaves formats and slow or foreign patterns to its node.
    if (breakable || /"format"|"pattern"/.test(line)) continue;
    for (const f of invalid) assert.ok(verdict(schema, f), `${type} ${JSON.stringify(f)}`);
  }
});

test('a recursive schema takes bounded time and stack', () => {
  const children = { $ref: '#/properties/f' };
  const oneOf = [...Array(10).keys()].map(n => ({ properties: { children, kind: { const: n } } }));
  const union = { properties: { f: { items: { oneOf } } } };
  const tree = kind => nested(45, [{ kind }], inner => [{ children: inner, kind: 9 }]);
  assert.deepEqual([verdict(union, tree(3)), verdict(union, tree(10))], [null, 'f.0 oneOf']);

  const lists = { properties: { f: { items: children } } };
  assert.equal(verdict(lists, nested(99, [], inner => [inner])), null);
  assert.match(verdict(lists, nested(100, [], inner => [inner])), /\$ref$/);

  const doubling = { properties: { f: { allOf: [{ items: children }, { items: children }] } } };
  assert.equal(verdict(doubling, nested(90, [], inner => [inner])), null);
});

test('models that all refer to each other have their defaults at each level', () => {
  const names = [...Array(30).keys()].map(n => `m${n}`);
  const links = Object.fromEntries(names.map(name => [name, { $ref: `#/$defs/${name}` }]));
  const model = () => ({ type: 'object', properties: { ...links, n: { default: 1 } } });
  const $defs = Object.fromEntries(names.map(name => [name, model()]));
  const schema = { properties: { f: links.m0 }, $defs };

  assert.equal(verdict(schema, { m7: { m7: 1 } }), 'f.m7.m7 type');
  const read = Shape.of({ schema }).read({ f: { m0: { m0: {} } } });
  assert.deepEqual(read, { f: { n: 1, m0: { n: 1, m0: { n: 1 } } } });

  const endless = { properties: { next: { $ref: '#', default: { n: 1 } } } };
  assert.deepEqual(Shape.of({ schema: endless }).read({}), { next: { n: 1 } });
});

const WITH_ZOD = { ...LIMIT, skip: !MODULES && 'MESHWORK_TYPES_MODULES is not set' };

test('a date of Zod is stored as text, and read as a date', WITH_ZOD, async t => {
  const { z } = createRequire(`${MODULES}/`)('zod');
  const node = await TestNode.start();
  t.after(() => node.stop());
  const folder = `${scratch()}/replica`;
  const mesh = await Meshwork.open({ url: node.url, token: node.token, keep: ['work/'], folder });
  t.after(() => mesh.close());

  const at = new Date('2027-01-03T10:00:00Z');
  const schema = z.object({
    at: z.date(),
    created: z.date().default(() => at),
    visits: z.array(z.object({ at: z.coerce.date().nullable() })),
    span: z.tuple([z.date(), z.string()]),
  });
  const jobs = mesh.collection('work/', { schema, renamed: { due: 'at' } });
  const job = { due: at, visits: [{ at }, { at: null }], span: [at, at.toJSON()] };
  await jobs.set('a', job).saved;

  assert.deepEqual(await jobs.get('a'), { id: 'a', created: at, ...job });
  assert.equal((await mesh.collection('work/').get('a')).created, at.toJSON());

  await jobs.set('b', { ...await jobs.get('a'), id: 'b', due: new Date(0) }).saved;
  assert.deepEqual((await jobs.list({ orderBy: 'due' })).map(({ id }) => id), ['b', 'a']);
});

test('a replica refuses a write below a recursive schema at the call', LIMIT, async t => {
  const node = await TestNode.start();
  t.after(() => node.stop());
  const folder = scratch();
  const schema = { properties: { n: { type: 'number' }, next: { $ref: '#' } } };
  writeFileSync(`${folder}/schema.json`, JSON.stringify(schema));
  await node.run('schema', 'set', 'work/', `${folder}/schema.json`);

  const options = { url: node.url, token: node.token, keep: ['work/'] };
  const mesh = await Meshwork.open({ ...options, folder: `${folder}/replica` });
  t.after(() => mesh.close());
  await mesh.synced();

  const links = mesh.collection('work/', { schema });
  await links.set('a', { next: { next: { n: 1 } } }).saved;
  const refusal = { code: 'schema', field: 'next.next.n' };
  await assert.rejects(async () => links.set('a', { next: { next: { n: 'x' } } }), refusal);
});

test('a replica keeps the input that its node refuses, and then refuses at the call, also after an offline restart', LIMIT, async t => {
  const [node, folder] = [await TestNode.start(), scratch()];
  t.after(() => node.stop());
  const link = await cable(t, node);
  const open = () => Meshwork.open({ url: link.url, token: node.token, keep: ['work/'], folder: `${folder}/replica`, backoff: { minMs: 10, maxMs: 50 } });
  const refusal = { code: 'schema', field: 'price', rule: 'minimum' };
  let mesh = await open();
  t.after(() => mesh.close());
  const visits = (scope = mesh) => scope.collection('work/a/visits/');
  await visits().set('old', { price: -1 }).saved;
  link.cut();
  const early = visits().set('early', { price: -2 });
  writeFileSync(`${folder}/schema.json`, '{"properties": {"price": {"minimum": 0}}}');
  await node.run('schema', 'set', 'work/*/visits/', `${folder}/schema.json`);
  link.isCut = false;
  await assert.rejects(early.saved, refusal);
  await visits().update('old', { title: 'Roof' }).saved;

  link.cut();
  await mesh.close();
  mesh = await open();
  await assert.rejects(async () => visits().update('old', { price: -3 }), refusal);
  await assert.rejects(mesh.transaction(scope => [1, -1].forEach(price => visits(scope).add({ price }))), refusal);
  await assert.rejects(async () => mesh.counter('work/a/visits/sum').add(1), { code: 'schema', rule: 'type' });
  assert.deepEqual(mesh.current.changes.slice(0, 2).map(({ fields, operations, error }) => [(fields ?? JSON.parse(operations[0].value)).price, error.field]), [[-2, 'price'], [-3, 'price']]);
  assert.deepEqual(await visits().list(), [{ id: 'old', price: -1, title: 'Roof' }]);
  const newer = mesh.collection('work/b/visits/', { schema: { properties: { price: { minimum: -9 } } } }).add({ price: -5 });
  await newer;
  assert.equal(newer.state, 'stored');

  link.isCut = false;
  await mesh.synced();
  await node.run('schema', 'remove', 'work/*/visits/');
  await until(() => visits().update('old', { price: -4 }).saved.then(() => true, () => false));
});

test('refused input outlasts a restart, and its valid fields can be retried once', LIMIT, async t => {
  const [node, folder] = [await TestNode.start(), scratch()];
  t.after(() => node.stop());
  const link = await cable(t, node);
  const open = async () => {
    const mesh = await Meshwork.open({ url: link.url, token: node.token, keep: ['work/'], folder: `${folder}/replica`, backoff: { minMs: 10, maxMs: 50 } });
    t.after(() => mesh.close());
    return mesh;
  };
  const first = await open();
  const visits = first.collection('work/');
  await visits.set('a', { price: 1 }).saved;
  link.cut();
  await until(() => first.current.connection === 'offline');
  for (const fields of [{ title: 'Roof' }, { price: -1 }]) await visits.update('a', fields);
  writeFileSync(`${folder}/schema.json`, '{"properties": {"price": {"minimum": 0}}}');
  await node.run('schema', 'set', 'work/', `${folder}/schema.json`);
  link.isCut = false;
  await first.synced();
  for (const price of [-2, -3]) await assert.rejects(visits.update('a', { price, note: 'wet' }).saved);
  await first.close();

  const [mesh, other] = [await open(), await open()];
  const [[folded, atCall, unwanted], [, copy]] = [mesh.current.changes, other.current.changes];
  assert.deepEqual([atCall?.id, atCall?.fields, atCall?.error.field], ['a', { price: -2, note: 'wet' }, 'price']);
  for (const change of [folded, atCall]) await change.retry({ without: ['price'] }).saved;
  await assert.rejects(copy.retry({ without: ['price'] }).saved, { code: 'withdrawn' });
  await unwanted.dismiss();
  const record = { price: 1, title: 'Roof', note: 'wet' };
  assert.deepEqual(await mesh.collection('work/').get('a'), { id: 'a', ...record });
  link.cut();
  await mesh.transaction(scope => void scope.collection('work/').set('a', record));
  assert.deepEqual([mesh.current.changes, (await open()).current.changes], [[], []]);
});
