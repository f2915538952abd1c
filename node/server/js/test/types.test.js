import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { test } from 'node:test';

const read = name => readFileSync(new URL(`../${name}`, import.meta.url), 'utf8');

test('the types fit the module and a program', { skip: !process.env.MESHWORK_TYPES_MODULES && 'MESHWORK_TYPES_MODULES is not set' }, async () => {
  const { compile, declarations } = await import('../write-types.js');
  assert.ok(declarations() === read('meshwork.d.ts'), 'meshwork.d.ts is outdated: run `npm run types`');
  compile('test/program.ts');
  for (const name of ['react.js', 'vue.js']) compile(name, { allowJs: true, checkJs: true, noEmit: true });
  const modules = `${process.env.MESHWORK_TYPES_MODULES}/node_modules`;
  const inNode = { lib: ['lib.es2022.d.ts'], types: ['node'], typeRoots: [`${modules}/@types`] };
  compile('meshwork.d.ts', inNode);
  compile('test/schemas.ts', { ...inNode, skipLibCheck: true, paths: { zod: [`${modules}/zod/index.d.ts`], typebox: [`${modules}/typebox/build/index.d.mts`] } });
});

test('the package has the version of the workspace', () => {
  const [, version] = read('../../../Cargo.toml').match(/^version = "(.*)"/m);
  assert.equal(JSON.parse(read('package.json')).version, version, 'set the version in node/server/js/package.json');
});
