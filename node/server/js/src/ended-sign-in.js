// The last sign-in that a user has ended.
//
// Browsers write `localStorage` to the disk only after some seconds, so a crash can bring deleted
// tokens back. A transaction of IndexedDB is durable when it completes.

const ENDED_DATABASE = 'meshwork-sign-out';
const ENDED_STORE = 'ended';
/** The time after which a page continues without a database that does not answer. */
const ENDED_WAIT_MS = 2_000;

/**
 * Records the end of a sign-in durably, if the page may use IndexedDB.
 * @param {string} client
 * @param {string} nonce
 */
export async function noteEnded(client, nonce) {
  await askEnded('readwrite', store => store.put(nonce, client));
}

/**
 * @param {string} client
 * @param {string} nonce
 * @returns {Promise<boolean>}
 */
export async function hasEnded(client, nonce) {
  return await askEnded('readonly', store => store.get(client)) === nonce;
}

/**
 * Returns the result of one request, or `undefined` after a failure.
 * @param {IDBTransactionMode} mode
 * @param {(store: IDBObjectStore) => IDBRequest} ask
 * @returns {Promise<unknown>}
 */
function askEnded(mode, ask) {
  /** @type {ReturnType<typeof setTimeout> | undefined} */
  let timer;
  const result = new Promise((resolve, reject) => {
    timer = setTimeout(reject, ENDED_WAIT_MS);

    const opening = indexedDB.open(ENDED_DATABASE);
    opening.onerror = reject;
    // A read creates no database.
    opening.onupgradeneeded = () => mode === 'readonly' ? opening.transaction?.abort() : opening.result.createObjectStore(ENDED_STORE);
    opening.onsuccess = () => {
      const transaction = opening.result.transaction(ENDED_STORE, mode, { durability: 'strict' });
      const request = ask(transaction.objectStore(ENDED_STORE));
      transaction.oncomplete = () => resolve(request.result);
      transaction.onabort = reject;
      opening.result.close();
    };
  });
  return result.catch(() => undefined).finally(() => clearTimeout(timer));
}
