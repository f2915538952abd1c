// An application that the compiler checks against `meshwork.d.ts`. It never runs.
import { type Change, Meshwork, MeshworkError, SignIn } from 'meshwork';

type Note = { title: string };

const signIn = new SignIn({ issuer: 'https://accounts.example', clientId: 'todo' });
if (!await signIn.finish()) location.assign(await signIn.begin());
const mesh = new Meshwork({ url: 'http://localhost:7119', token: signIn.token, storage: localStorage });

const change: Change = mesh.putJson('notes/a', { title: 'tea' }, { level: 'quorum' });
const acknowledged: number | undefined = (await change).acknowledged;
await change.undo().catch(error => error instanceof MeshworkError && error.code);
const note: Note | undefined = await mesh.getJson<Note>('notes/a');
for await (const { key } of mesh.list('notes/')) mesh.delete(key);

mesh.subscribe(({ connection, changes }) => connection === 'offline' && changes.map(({ state }) => state));
mesh.liveKeys<Note>('notes/', { json: true }).subscribe(({ entries }) => entries.get('notes/a')?.value?.title.length);
mesh.liveQuery<Note>('notes', 'SELECT title FROM notes').subscribe(({ rows, state }) => state === 'open' && rows[0]?.title);
const cursor: string = mesh.watch('notes/', event => event.type === 'changed' && event.key).cursor;

const replica = await Meshwork.open({ url: ['http://localhost:7119'], token: signIn.token, keep: ['notes/'] });
const notes = replica.collection<Note>('notes/', { sets: ['tags'] });
export const inferred: import('meshwork').Collection<Note> = replica.collection('notes/');
export const generic = <T extends object>(record: T) => replica.collection<T>('notes/').add(record);
notes.set('a', { title: 'tea' }, { base: await notes.get('a') });
notes.update('a', { title: 'tea' }, { create: false });
mesh.updateJson('notes/a', { title: null }, { merge: true, create: false });
await notes.update((await notes.add({ title: 'tea' })).id, { title: undefined }).saved;
notes.live({ where: ({ title }) => title.length, orderBy: 'title' }).subscribe(all => all.map(({ id }) => notes.conflicts(id).title));
await replica.putFile('notes/copy.jpg', await replica.file('notes/roof.jpg') ?? new Blob([])).saved;

// @ts-expect-error: a note has no such field.
notes.update('a', { done: true });
// @ts-expect-error: an object needs `putJson`.
mesh.put('notes/a', { title: 'tea' });
// @ts-expect-error: there is no such consistency level.
mesh.get('notes/a', { level: 'most' });
// @ts-expect-error: a change has no such state.
change.state === 'done';
// @ts-expect-error: only the client updates a store.
change.update({});
