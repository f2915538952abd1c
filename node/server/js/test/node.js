// Runs real nodes on loopback for the tests.
//
// MESHWORK_PROGRAM  the program `meshwork`; by default the one on the PATH
// MESHWORK_NGINX    the program `nginx`, if clients are to reach each node through it

import assert from 'node:assert/strict';
import { execFile, spawn } from 'node:child_process';
import { once } from 'node:events';
import { chmodSync, existsSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { connect, createServer } from 'node:net';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { createInterface } from 'node:readline';
import { setTimeout as pause } from 'node:timers/promises';
import { promisify } from 'node:util';
import { Meshwork } from '../meshwork.js';

const PROGRAM = process.env.MESHWORK_PROGRAM ?? 'meshwork';
const PATIENCE_MS = 20_000;
/** The options of a test. A test that succeeds does not wait for this time. */
export const LIMIT = { timeout: 3 * PATIENCE_MS };

/** Polls a condition until it holds, and returns its value. */
export async function until(condition) {
  for (const deadline = Date.now() + PATIENCE_MS; ; await pause(5)) {
    const value = await condition();
    if (value) return value;
    assert.ok(Date.now() < deadline, `never true: ${condition}`);
  }
}

/** A `Storage` in memory. */
export class MemoryStorage {
  items = new Map();
  get length() { return this.items.size; }
  key(at) { return [...this.items.keys()][at] ?? null; }
  getItem(name) { return this.items.get(name) ?? null; }
  /** The number of characters that the values may have together. */
  quota = Infinity;
  get used() { return [...this.items.values()].reduce((sum, text) => sum + text.length, 0); }
  setItem(name, text) {
    if (this.used - (this.items.get(name)?.length ?? 0) + text.length > this.quota) throw new Error('the storage is full');
    this.items.set(name, text);
  }
  removeItem(name) { this.items.delete(name); }
}

/** A `fetch` that records requests, and can fail before or after it has sent them. */
export class Network {
  sent = [];
  isCut = false;
  /** The number of changes for which the node's answer gets lost. */
  answersToLose = 0;
  /** Whether the network is cut after a lost answer. */
  staysCut = false;

  fetch = async (url, request) => {
    if (this.isCut) throw new TypeError('fetch failed');
    this.sent.push({ url, ...request });
    const response = await fetch(url, request);
    if (!request.headers.has('Idempotency-Key') || this.answersToLose === 0) return response;
    await response.text();
    this.answersToLose -= 1;
    this.isCut = this.staysCut;
    throw new TypeError('fetch failed');
  };

  get changes() {
    return this.sent.filter(({ headers }) => headers.has('Idempotency-Key'));
  }
}

/** A TCP proxy in front of a node, which can be cut and counts the bytes of its client. */
export async function cable(test, node) {
  const sockets = new Set();
  const server = createServer({ noDelay: true }, near => {
    if (link.isCut) return near.destroy();
    const far = connect({ port: new URL(node.url).port, host: '127.0.0.1', noDelay: true });
    for (const [from, to] of [[near, far], [far, near]]) {
      sockets.add(from.on('error', () => {}).on('close', () => to.end()));
      from.on('data', data => { link.bytes += data.length; }).pipe(to);
    }
  }).listen(0, '127.0.0.1');
  await once(server, 'listening');
  const link = {
    url: `http://127.0.0.1:${server.address().port}`,
    bytes: 0,
    isCut: false,
    cut() {
      link.isCut = true;
      for (const socket of sockets) socket.destroy();
    },
  };
  test.after(() => link.cut(server.close()));
  return link;
}

/** Starts an nginx that has only its paths and `proxy_pass` set, and returns its address. */
async function startNginx(upstream) {
  const folder = mkdtempSync(join(tmpdir(), 'meshwork-nginx-'));
  // The workers of root run as another user.
  chmodSync(folder, 0o755);
  const free = createServer().listen(0, '127.0.0.1');
  await once(free, 'listening');
  const address = `127.0.0.1:${free.address().port}`;
  await once(free.close(), 'close');
  const paths = ['client_body', 'proxy', 'fastcgi', 'uwsgi', 'scgi'].map(name => `${name}_temp_path ${name};`).join(' ');
  writeFileSync(join(folder, 'nginx.conf'), `daemon off; pid pid; error_log errors; events {}
    http { access_log off; ${paths} server { listen ${address}; location / { proxy_pass ${upstream}; } } }`);
  const nginx = spawn(process.env.MESHWORK_NGINX, ['-p', folder, '-c', 'nginx.conf'], { stdio: ['ignore', 'ignore', 'inherit'] });
  nginx.unref();
  process.once('exit', () => {
    nginx.kill();
    rmSync(folder, { recursive: true, force: true, maxRetries: 5 });
  });
  await until(() => existsSync(join(folder, 'pid')));
  return `http://${address}`;
}

/** A node of a new mesh. */
export class TestNode {
  folder = mkdtempSync(join(tmpdir(), 'meshwork-js-'));
  #environment = { ...process.env, MESHWORK_DIR: this.folder };
  #process;
  #direct;

  static start(...options) {
    return TestNode.#create(['init', '--mesh', 'home', '--name', 'one', '--voter'], options);
  }

  /** Starts another node of the same mesh. */
  async join(name) {
    return TestNode.#create(['join', await this.run('invite'), '--name', name], this.options, this.token);
  }

  /** Runs a command of the program, and returns its output. */
  async run(...words) {
    return (await promisify(execFile)(PROGRAM, words, { env: this.#environment })).stdout.trim();
  }

  static async #create(command, options, token) {
    const node = Object.assign(new TestNode(), { options });
    process.once('exit', () => {
      node.#process?.kill('SIGKILL');
      rmSync(node.folder, { recursive: true, force: true, maxRetries: 5 });
    });
    await node.run(...command, '--listen', '127.0.0.1:0', '--http', '127.0.0.1:0');
    const settings = join(node.folder, 'settings.toml');
    const others = readFileSync(settings, 'utf8').replace(/^(nearby|port_mapping) =.*$/gm, '');
    writeFileSync(settings, `nearby = false\nport_mapping = false\n${others}`);
    await node.up();
    node.token = token ?? await node.admin(admin => admin.call('POST', 'tokens', { name: 'tests', admin: true, valid_ms: null })).then(made => made.token);
    return node;
  }

  /** Starts the node, after a restart at the same address. */
  async up() {
    const address = this.#direct ? new URL(this.#direct).host : '127.0.0.1:0';
    const command = ['up', '--log', 'error', '--apps', address, ...this.options];
    this.#process = spawn(PROGRAM, command, { env: this.#environment, stdio: ['ignore', 'pipe', 'inherit'] });
    for await (const line of createInterface(this.#process.stdout)) {
      if (!line.includes('Ctrl-C')) continue;
      this.#direct = readFileSync(join(this.folder, 'apps.addr'), 'utf8').trim();
      this.url ??= process.env.MESHWORK_NGINX ? await startNginx(this.#direct) : this.#direct;
      return;
    }
    assert.fail('the node ended before it had started');
  }

  async stop(signal = 'SIGKILL') {
    if (this.#process.kill(signal)) await once(this.#process, 'exit');
  }

  /** Runs a function with a client that has the node's own token. */
  async admin(use) {
    const client = new Meshwork({ url: this.url, token: readFileSync(join(this.folder, 'door.token'), 'utf8') });
    try {
      return await use(client);
    } finally {
      client.close();
    }
  }

  /** Creates a token that may write the keys below a prefix. */
  tokenFor(prefix) {
    return this.admin(admin => admin.call('POST', 'tokens', { name: prefix.replace(/\W/g, ''), write: [prefix], valid_ms: null }));
  }

  /** Returns a client that retries quickly, and is closed with the test. */
  client(test, options) {
    const client = new Meshwork({ url: this.url, token: this.token, backoff: { minMs: 10, maxMs: 50 }, ...options });
    test.after(() => client.close());
    return client;
  }
}
