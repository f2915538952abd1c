// Runs Chromium with profiles on disk, and serves pages to it on loopback.
//
// MESHWORK_BROWSER_MODULES  the folder in which `npm install playwright-core` was run

import { once } from 'node:events';
import { existsSync, mkdtempSync, readFileSync, rmSync } from 'node:fs';
import { createServer } from 'node:http';
import { createRequire } from 'node:module';
import { tmpdir } from 'node:os';
import { delimiter, extname, join, resolve } from 'node:path';

const MODULES = process.env.MESHWORK_BROWSER_MODULES;
export const IN_BROWSER = { timeout: 300_000, skip: !MODULES && 'MESHWORK_BROWSER_MODULES is not set' };
export const modules = createRequire(join(resolve(MODULES ?? '.'), 'from-here.js'));
const TYPES = { '.css': 'text/css', '.js': 'text/javascript', '.json': 'application/json', '.svg': 'image/svg+xml' };

export function scratch() {
  const folder = mkdtempSync(join(tmpdir(), 'meshwork-browser-'));
  process.setMaxListeners(0).once('exit', () => rmSync(folder, { recursive: true, force: true, maxRetries: 5 }));
  return folder;
}

/** Serves texts by their paths, and else the files of a folder. `/blank` is an empty page. */
export async function serve(test, folder, texts = {}) {
  const server = createServer(({ url }, response) => {
    if (site.isCut) return response.destroy();
    const file = join(folder, decodeURI(new URL(url, site.url).pathname).replace(/\/$/, '/index.html'));
    const body = url === '/blank' ? '<!doctype html>' : texts[url] ?? (existsSync(file) && readFileSync(file));
    response.writeHead(body ? 200 : 404, { 'Content-Type': TYPES[extname(file)] ?? 'text/html' }).end(body || '');
  }).listen(0, '127.0.0.1');
  await once(server, 'listening');
  test.after(() => server.close().closeAllConnections());
  const site = { url: `http://127.0.0.1:${server.address().port}`, isCut: false };
  return site;
}

/** The browser of one user. Its first tab starts it. */
export class Profile {
  folder = scratch();
  context;

  constructor(test, options) {
    this.options = options;
    test.after(() => this.close());
  }

  async tab(url) {
    this.context ??= await modules('playwright-core').chromium.launchPersistentContext(this.folder, {
      ...this.options,
      executablePath: process.env.PATH.split(delimiter).map(folder => join(folder, 'chromium')).find(existsSync),
      args: ['--disable-background-networking', '--disable-quic', '--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1'],
    });
    this.context.setDefaultTimeout(90_000);
    const page = await this.context.newPage();
    page.on('pageerror', error => {
      console.error(error);
      process.exitCode = 1;
    });
    await page.goto(url);
    return Object.assign(page, { devtools: await this.context.newCDPSession(page) });
  }

  /** Ends all processes of the browser at once. */
  async kill() {
    const { processInfo } = await (await this.context.browser().newBrowserCDPSession()).send('SystemInfo.getProcessInfo');
    const closed = new Promise(resolve => this.context.once('close', resolve));
    process.kill(-processInfo.find(({ type }) => type === 'browser').id, 'SIGKILL');
    await closed;
    await this.close();
    rmSync(join(this.folder, 'SingletonLock'), { force: true });
  }

  async close() {
    this.context = void await this.context?.close();
  }
}
