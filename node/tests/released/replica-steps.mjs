// The steps of `replicas.mjs` that run beside the replica: in a page, or in Node.js.

/** A content that is too long to be stored in its key. */
const PHOTO = 'photo'.repeat(14_000);

let mesh;
let prefix;

export async function open({ client, ...options }) {
  const { Meshwork } = await import(client);
  mesh = await Meshwork.open(options);
  [prefix] = options.keep;
}

export const synced = () => mesh.synced();
export const close = () => mesh.close();

export async function writeOnline() {
  await mesh.collection(`${prefix}tasks/`).set('roof', { title: 'roof', done: false });
  await mesh.counter(`${prefix}visits`).add(10);
  await mesh.put(`${prefix}draft`, 'draft');

  const note = mesh.text(`${prefix}note`);
  await note.ready;
  await note.splice(0, 0, 'Hello');
}

export async function writeOffline() {
  await mesh.collection(`${prefix}tasks/`).update('roof', { done: true });
  await mesh.counter(`${prefix}visits`).add(3);
  await mesh.text(`${prefix}note`).splice(5, 0, ', world');
  await mesh.putFile(`${prefix}photo`, new Blob([PHOTO]));
  await mesh.transaction(scope => {
    scope.put(`${prefix}report`, 'final');
    scope.delete(`${prefix}draft`);
  });
}

export const changes = () => mesh.current.changes.map(({ state }) => state);

export async function read() {
  const note = mesh.text(`${prefix}note`);
  await note.ready;
  const photo = await mesh.file(`${prefix}photo`);

  return {
    tasks: await mesh.collection(`${prefix}tasks/`).list(),
    visits: (await mesh.get(`${prefix}visits`))?.value,
    note: note.current,
    report: (await mesh.get(`${prefix}report`))?.value,
    hasDraft: Boolean(await mesh.get(`${prefix}draft`)),
    hasPhoto: await photo?.text() === PHOTO,
  };
}

/** Returns all databases as JSON, because a profile would depend on the version of Chromium. */
export async function exportDatabases() {
  const databases = [];
  for (const { name, version } of await indexedDB.databases()) {
    const database = await resultOf(indexedDB.open(name));
    const stores = [];
    for (const storeName of database.objectStoreNames) {
      const store = database.transaction(storeName).objectStore(storeName);
      const rows = await resultOf(store.getAll());
      for (const row of rows.filter(({ blob }) => blob)) {
        row.blob = { $blob: new Uint8Array(await row.blob.arrayBuffer()), type: row.blob.type };
      }
      stores.push({ name: storeName, keyPath: store.keyPath, rows });
    }

    database.close();
    databases.push({ name, version, stores });
  }

  const encode = (_, value) => value instanceof Uint8Array ? { $bytes: [...value] } : value;
  return JSON.stringify({ databases, local: { ...localStorage } }, encode);
}

export async function importDatabases(text) {
  const { databases, local } = JSON.parse(text, (_, value) => {
    if (value?.$blob) return new Blob([value.$blob], { type: value.type });
    return value?.$bytes ? Uint8Array.from(value.$bytes) : value;
  });
  Object.assign(localStorage, local);

  for (const { name, version, stores } of databases) {
    const request = indexedDB.open(name, version);
    request.onupgradeneeded = () => {
      for (const { name: storeName, keyPath, rows } of stores) {
        const store = request.result.createObjectStore(storeName, { keyPath });
        for (const row of rows) store.add(row);
      }
    };
    (await resultOf(request)).close();
  }
}

function resultOf(request) {
  return new Promise((resolve, reject) => {
    request.onsuccess = () => resolve(request.result);
    request.onerror = () => reject(request.error);
  });
}
