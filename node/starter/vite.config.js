import { createHash } from 'node:crypto';
import { readFileSync, readdirSync, statSync, writeFileSync } from 'node:fs';
import { join, sep } from 'node:path';

const WORKER = 'service-worker.js';
/** Hosts do not serve files such as `.htaccess` and `_headers`, and users need no source maps. */
const NOT_CACHED = /^[._]|\/\.|\.map$/;

export default { plugins: [serviceWorker()] };

/**
 * Writes the service worker with a list of all files of the build. The list includes `public`, and
 * the chunks that the replica loads on demand.
 * @returns {import('vite').Plugin}
 */
function serviceWorker() {
  return {
    name: 'service-worker',
    apply: 'build',
    writeBundle({ dir = 'dist' }) {
      const files = readdirSync(dir, { recursive: true, encoding: 'utf8' })
        .map(path => path.replaceAll(sep, '/'))
        .filter(path => path !== WORKER && !NOT_CACHED.test(path))
        .filter(path => statSync(join(dir, path)).isFile())
        .sort();

      // A browser installs a worker only if its text has changed.
      const hash = createHash('sha256');
      for (const path of files) hash.update(path).update(readFileSync(join(dir, path)));

      // Many hosts redirect `index.html` to its folder, and a page cannot start from a redirect.
      const addresses = files.map(path => `./${path}`.replace(/\/index\.html$/, '/'));
      writeFileSync(join(dir, WORKER), [
        `const VERSION = '${hash.digest('hex').slice(0, 16)}';`,
        `const FILES = ${JSON.stringify(addresses)};`,
        readFileSync(new URL(WORKER, import.meta.url), 'utf8'),
      ].join('\n'));
    },
  };
}
