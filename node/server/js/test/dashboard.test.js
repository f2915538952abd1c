// Functions of the dashboard that need no browser.

import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { readFileSync } from 'node:fs';
import { test } from 'node:test';
import { runInNewContext } from 'node:vm';

test('a shell passes the name in a copied command on unchanged', { skip: process.platform === 'win32' }, () => {
  const shellWord = runInNewContext(`${readFileSync(new URL('../../src/http/dashboard/elements.js', import.meta.url))}; shellWord`);
  for (const name of ["a/'$(echo ran)'", 'a/`echo ran`', "a/\\';echo ran\n\u009bä"]) {
    assert.equal(String(execFileSync('bash', ['-c', `printf %s ${shellWord(name, false)}`])), name);
    assert.equal(shellWord(name, true), 'NAME');
  }
});
