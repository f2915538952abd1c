#!/usr/bin/env node
// The command `meshwork` of the npm package: runs the program from the package for this platform.

import { spawn } from 'node:child_process';
import { chmodSync, closeSync, readFileSync, statSync } from 'node:fs';
import { createRequire } from 'node:module';
import { constants } from 'node:os';
import { isatty } from 'node:tty';

/** A signal to the process group arrives twice within this time, because npm also forwards it. */
const DUPLICATE_MS = 200;
const require = createRequire(import.meta.url);
const isWindows = process.platform === 'win32';
const words = process.argv.slice(2);

/** @type {(message: string, hint: string) => never} */
const fail = (message, hint) => {
  console.error(`error: ${message}\nhint: ${hint}`);
  process.exit(1);
};

function findProgram() {
  const name = `meshwork-${isWindows ? 'windows' : process.platform}-${process.arch}`;
  const version = JSON.parse(readFileSync(new URL('package.json', import.meta.url), 'utf8')).optionalDependencies[name];
  if (!version) fail(`this release has no program for ${process.platform} on ${process.arch}`, 'build it with cargo');
  try {
    if (require(`${name}/package.json`).version === version) return require.resolve(`${name}/meshwork${isWindows ? '.exe' : ''}`);
  } catch {
    // A missing package has the same remedy as one of another version.
  }
  return fail(`the program is in the package ${name}@${version}, which is not installed`,
    'install its .tgz file, or run `npm install --include=optional`. If node_modules and the lock file come from '
    + 'another platform, delete them first. Linux needs glibc, which Alpine lacks.');
}

const program = findProgram();
if (/[\\/](_npx|dlx(-\w+)?)[\\/]/.test(program) && words.some((word, at) => word === 'service' && words[at + 1] === 'install')) {
  fail('a service cannot run from the cache of a package manager, which may be deleted', 'install the package with `npm install --global` first');
}
try {
  // Zip archives and CI artifacts lose the mode.
  if (!isWindows && !(statSync(program).mode & 0o100)) chmodSync(program, 0o755);
} catch {
  // The failed start is reported below.
}

// Each signal must reach the program once, because a second one cancels its clean shutdown. A terminal
// sends Ctrl-C to both processes. Without a terminal, the program gets a process group of its own.
const sharesTerminal = isWindows || [0, 1, 2].some(isatty);
let forwardedAt = -Infinity;
/** @param {NodeJS.Signals} signal */
function forward(signal) {
  const hasArrived = isWindows || (sharesTerminal && (signal === 'SIGINT' || signal === 'SIGQUIT'));
  if (hasArrived || performance.now() - forwardedAt < DUPLICATE_MS) return;
  forwardedAt = performance.now();
  child.kill(signal);
}
for (const signal of ['SIGINT', 'SIGTERM', isWindows ? 'SIGBREAK' : 'SIGQUIT']) process.on(signal, forward);

// Node.js resets the SIGHUP that `nohup` ignores, before any script runs. The only remaining sign
// of `nohup` is that neither output is a terminal.
const ignoresHangup = !isWindows && ![1, 2].some(isatty);
let hasHungUp = false;
process.on('SIGHUP', ignoresHangup ? () => { hasHungUp = true; } : forward);
// At its exit, Node.js restores the modes of an open input, and crashes if that terminal is gone.
if (ignoresHangup) process.on('exit', () => closeSync(0));

// The `nohup` of macOS leaves the terminal as input, so the program stays in this process group and
// has to ignore the signal itself. `spawn` cannot arrange that, but a shell can.
const child = ignoresHangup && sharesTerminal
  ? spawn('/bin/sh', ['-c', 'trap "" HUP; exec "$0" "$@"', program, ...words], { stdio: 'inherit' })
  : spawn(program, words, { stdio: 'inherit', detached: !sharesTerminal });
child.on('error', error => fail(error.message, 'the file must be executable, and Linux needs glibc, which Alpine lacks'));

// If the launcher is killed, this pipe closes and the shell kills the program. Windows does so itself.
const watchdog = isWindows || !child.pid ? undefined
  : spawn('/bin/sh', ['-c', `read line; kill -9 ${child.pid}`], { stdio: ['pipe', 'ignore', 'ignore'], detached: true }).on('error', () => {});

// npx forwards SIGTERM only to its shell, and dash exits without passing it on.
if (process.env.npm_lifecycle_event === 'npx' && /^\W?meshwork\W?$/.test(process.env.npm_lifecycle_script ?? '')) {
  const parent = process.ppid;
  const followParent = () => {
    if (process.ppid !== parent && forwardedAt < 0 && !hasHungUp) forward('SIGTERM');
  };

  // A hangup ends npx even under `nohup`. `setImmediate` lets the handler of that signal run first.
  setInterval(() => setImmediate(followParent), 500);
}

child.on('exit', (code, signal) => {
  watchdog?.kill('SIGKILL');
  if (signal) process.removeAllListeners(signal).kill(process.pid, signal);
  process.exit(signal ? 128 + constants.signals[signal] : code);
});
