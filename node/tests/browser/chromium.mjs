// Starts Chromium for the tests of a node's pages.
//
// MESHWORK_BROWSER_MODULES  the folder in which `npm install playwright-core` was run
//
// The program `chromium` or `chromium-browser` must be on the PATH.

import assert from 'node:assert/strict';
import { accessSync, constants } from 'node:fs';
import { createRequire } from 'node:module';
import { delimiter, join, resolve } from 'node:path';
import { setTimeout as pause } from 'node:timers/promises';
import { pathToFileURL } from 'node:url';

const SWITCHES = ['--disable-background-networking', '--disable-component-update', '--disable-sync', '--disable-quic', '--no-first-run'];

export function setting(name) {
  assert.ok(process.env[name], `${name} is not set`);
  return process.env[name];
}

function findChromium() {
  const folders = setting('PATH').split(delimiter);
  const places = ['chromium', 'chromium-browser'].flatMap(name => folders.map(folder => join(folder, name)));
  const found = places.find(place => {
    try {
      accessSync(place, constants.X_OK);
      return true;
    } catch {
      return false;
    }
  });
  assert.ok(found, 'there is no chromium on the PATH');
  return found;
}

export async function launch() {
  const modules = createRequire(join(resolve(setting('MESHWORK_BROWSER_MODULES')), 'from-here.js'));
  const loaded = await import(pathToFileURL(modules.resolve('playwright-core')));
  const { chromium } = loaded.default ?? loaded;
  // Chromium's sandbox does not start as root.
  const asRoot = process.getuid?.() === 0 ? ['--no-sandbox'] : [];
  return chromium.launch({ executablePath: findChromium(), args: [...SWITCHES, ...asRoot] });
}

/** Closes a browser or a context. Playwright has no time limit for this, and kills what is left on exit. */
export const close = opened => Promise.race([opened.close(), pause(10_000)]);
