// Keeps the files of the app, so that it starts without a network. Change the name with each release.
const CACHE = 'shopping-4';
const FILES = ['./', 'app.js', 'style.css', 'meshwork.js', 'meshwork-wasm.js', 'meshwork-text-wasm.js', 'manifest.json', 'icon.svg'];

addEventListener('install', event => event.waitUntil(
  caches.open(CACHE).then(cache => cache.addAll(FILES.map(file => new Request(file, { cache: 'reload' }))))));
addEventListener('activate', event => event.waitUntil(
  caches.keys().then(names => Promise.all(names.filter(name => name !== CACHE && name.startsWith('shopping-')).map(name => caches.delete(name))))));
addEventListener('fetch', event => event.respondWith(
  caches.match(event.request, { cacheName: CACHE, ignoreSearch: true }).then(cached => cached ?? fetch(event.request))));
