// The basics of a replica in Firefox.

import { spawn } from 'node:child_process';
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { test } from 'node:test';
import { scratch } from './chromium.js';
import { checkBasics, programNamed } from './page-steps.js';

const FIREFOX = programNamed('firefox-esr');

test('records, texts and files outlast a reload in Firefox, and sync', { timeout: 300_000, skip: !FIREFOX && 'this test needs `firefox-esr`' }, async t => {
  const profile = scratch();
  // Without DNS, the browser reaches only the addresses of this test.
  const settings = { 'network.dns.disabled': true, 'network.proxy.type': 0, 'network.trr.mode': 5, 'network.connectivity-service.enabled': false };
  writeFileSync(join(profile, 'user.js'), Object.entries(settings).map(([name, value]) => `user_pref("${name}", ${value});\n`).join(''));
  await checkBasics(t, url => spawn(FIREFOX, ['--headless', '--no-remote', '--profile', profile, url], { env: { ...process.env, HOME: profile }, stdio: 'ignore' }));
});
