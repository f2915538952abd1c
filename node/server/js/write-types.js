// Checks the types in the comments of `src/`, and writes `meshwork.d.ts` from them.
//
// MESHWORK_TYPES_MODULES  the folder in which `npm install typescript@5` was run

import { readFileSync, writeFileSync } from 'node:fs';
import { createRequire } from 'node:module';
import { join, resolve } from 'node:path';
import { fileURLToPath } from 'node:url';

const ts = createRequire(join(resolve(process.env.MESHWORK_TYPES_MODULES ?? '.'), 'from-here.js'))('typescript');
const here = name => fileURLToPath(new URL(name, import.meta.url));
const INTERNAL = /@internal\n(?: \* @template.*\n)? \* @typedef \{.*\} (\w+)/g;
const { options } = ts.convertCompilerOptionsFromJson({
  strict: true,
  exactOptionalPropertyTypes: true,
  noUncheckedIndexedAccess: true,
  target: 'es2022',
  module: 'nodenext',
  lib: ['es2022', 'dom', 'dom.iterable'],
  types: [],
  skipDefaultLibCheck: true,
});

/** Compiles a file of this folder, and throws the errors of the compiler. */
export function compile(name, more = {}) {
  const program = ts.createProgram([here(name)], { ...options, ...more });
  const errors = ts.getPreEmitDiagnostics(program);
  if (errors.length) throw new Error(ts.formatDiagnostics(errors, ts.createCompilerHost(options)));
  return program;
}

/** Returns the content of `meshwork.d.ts`. */
export function declarations() {
  const exported = new Set([...readFileSync(here('meshwork.js'), 'utf8').matchAll(/\{ (.*) \}/g)].flatMap(([, names]) => names.split(', ')));
  const program = compile('meshwork.js', { allowJs: true, checkJs: true, declaration: true, emitDeclarationOnly: true });
  const parts = [];
  program.emit(undefined, (name, text, _mark, _error, [source]) => {
    // The option `stripInternal` has no effect on JavaScript sources.
    const internal = new Set([...source.text.matchAll(INTERNAL)].map(([, type]) => type));
    const isPublic = node => ts.isTypeAliasDeclaration(node) ? !internal.has(node.name.text) : exported.has(node.name?.text);
    const publicPart = node => {
      const isInternal = node.jsDoc?.at(-1).tags?.some(tag => tag.tagName.text === 'internal');
      if (ts.isClassElement(node) && isInternal) return ts.isConstructorDeclaration(node) ? '\n    protected constructor();' : '';
      if (!ts.isClassDeclaration(node)) return node.getFullText();
      const { pos, end } = node.members;
      return text.slice(node.pos, pos) + node.members.map(publicPart).join('') + text.slice(end, node.end);
    };
    parts.push(...ts.createSourceFile(name, text, ts.ScriptTarget.Latest, true).statements.filter(isPublic).map(node => publicPart(node).trim()));
  });
  // The compiler copies the comments that define types, which the declarations repeat.
  const whole = parts.join('\n').replace(/import\("[^"]*"\)\.|^\/\*\* @import .*\n/gm, '')
    .replace(/^ *\/\*\*(?:(?!\*\/).)*@typedef.*?\*\/\n/gms, '')
    .replace(/^ *\* @(?:template|extends|returns|type) .*\n|^ *\* @param \{.*\} \S+\n/gm, '')
    .replace(/^ *\/\*\*(?:\n *| @param .*)\*\/\n/gm, '');
  return `// Written by \`npm run types\` from the comments in src/.\n${whole}\n`;
}

if (process.argv[1] === here('write-types.js')) writeFileSync(here('meshwork.d.ts'), declarations());
