// Serves the files of one build without a network. `vite.config.js` defines VERSION and FILES.

const worker = /** @type {ServiceWorkerGlobalScope} */ (/** @type {unknown} */ (self));
const { scope } = worker.registration;

// Several apps can share an origin, and thus its caches.
const CACHE_PREFIX = `app ${scope} `;
const CACHE = CACHE_PREFIX + VERSION;
const ADDRESSES = new Set(FILES.map(file => new URL(file, scope).href));

worker.addEventListener('install', event => event.waitUntil(cacheBuild()));
worker.addEventListener('activate', event => event.waitUntil(deleteOtherBuilds()));
worker.addEventListener('message', event => {
  if (event.data === 'activate') worker.skipWaiting();
});

worker.addEventListener('fetch', event => {
  const { origin, pathname } = new URL(event.request.url);
  const address = origin + pathname.replace(/\/index\.html$/, '/');

  // The browser itself sends all other requests, such as those to the node and the provider.
  if (event.request.method !== 'GET') return;
  if (ADDRESSES.has(address)) {
    event.respondWith(cached(address).then(response => response ?? fetch(event.request)));
  } else if (event.request.mode === 'navigate') {
    // Only the host knows whether such a path is a route of the app, or another page.
    event.respondWith(fetch(event.request).catch(offlinePage));
  }
});

/** @param {string} address */
function cached(address) {
  return caches.match(address, { cacheName: CACHE, ignoreVary: true });
}

async function offlinePage() {
  return await cached(scope) ?? Response.error();
}

async function cacheBuild() {
  // The HTTP cache may still have the page of the previous build.
  const requests = [...ADDRESSES].map(address => new Request(address, { cache: 'reload' }));
  const cache = await caches.open(CACHE);
  await cache.addAll(requests);
}

async function deleteOtherBuilds() {
  for (const name of await caches.keys()) {
    if (name.startsWith(CACHE_PREFIX) && name !== CACHE) await caches.delete(name);
  }
}
