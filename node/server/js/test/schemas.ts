// Typed collections in Node.js, without the types of the DOM. The file is compiled, and never runs.
import { Meshwork } from 'meshwork';
import Type from 'typebox';
import { z } from 'zod';

const mesh = await Meshwork.open({ url: 'http://localhost:7119', token: '', keep: ['work/'] });
const renamed = { name: 'title', 'place.zip': 'code' } as const;
type Job = { id: string, name: string, price: number, state?: 'open' | 'done' | null | undefined, place: { zip: number, town: string } };

const jobs = mesh.collection('work/', { renamed, schema: z.object({
  title: z.string(),
  price: z.number().default(0),
  state: z.enum(['open', 'done']).nullish(),
  place: z.object({ code: z.number(), town: z.string() }),
}) });
const boxed = mesh.collection('work/', { renamed, defaults: { price: 0 }, schema: Type.Object({
  title: Type.String(),
  price: Type.Optional(Type.Number()),
  state: Type.Optional(Type.Union([Type.Literal('open'), Type.Literal('done'), Type.Null()])),
  place: Type.Object({ code: Type.Number(), town: Type.String() }),
}) });
const plain = mesh.collection('work/', { renamed, schema: { type: 'object', required: ['title', 'place'], properties: {
  title: { type: 'string' },
  price: { type: 'number', default: 0 },
  state: { enum: ['open', 'done', null] },
  place: { type: 'object', required: ['code', 'town'], properties: { code: { type: 'integer' }, town: { type: 'string' } } },
} } });

for (const one of [jobs, boxed, plain]) one.add({ name: 'Roof', place: { zip: 1, town: 'Ulm' } });
export const all: Job[][] = [await jobs.list({ orderBy: 'name' }), await boxed.list(), await plain.list({ where: job => job.price > 1 })];
const base = await jobs.get('a');
if (base) jobs.set('a', { ...structuredClone(base), name: 'Wall' }, { base });
jobs.set('a', { place: { zip: 2 } }, { base: {} });
jobs.update('a', { state: undefined }, { create: false });
export const names: (string | undefined)[] | undefined = jobs.conflicts('a').name;
await mesh.transaction(scope => scope.collection<Job>('work/', { renamed }).set('a', { place: { zip: 2 } }, { base: {} }));

// @ts-expect-error: the field has a new name.
jobs.update('a', { title: 'Roof' });
// @ts-expect-error: a price is a number.
boxed.update('a', { price: '1' });
// @ts-expect-error: there is no such state.
plain.update('a', { state: 'lost' });
// @ts-expect-error: without a base, `set` would remove the other fields.
plain.set('a', { name: 'Roof' });
