// Checks the types in the comments of `meshwork.js`, and writes `meshwork.d.ts` from them.
//
// MESHWORK_TYPES_MODULES  the folder in which `npm install typescript` was run

import { writeFileSync } from 'node:fs';
import { createRequire } from 'node:module';
import { join, resolve } from 'node:path';
import { fileURLToPath } from 'node:url';

const ts = createRequire(join(resolve(process.env.MESHWORK_TYPES_MODULES ?? '.'), 'from-here.js'))('typescript');
const here = name => fileURLToPath(new URL(name, import.meta.url));
const INTERNAL = new Set(['Outbox', 'Transport', 'ChangeRecord', 'ChangeRequest', 'BatchPart', 'SendOptions', 'ServerEvent']);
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
  let text = '';
  const program = compile('meshwork.js', { allowJs: true, checkJs: true, declaration: true, emitDeclarationOnly: true });
  program.emit(undefined, (_name, written) => { text = written; });
  // The option `stripInternal` has no effect on JavaScript sources.
  const file = ts.createSourceFile('meshwork.d.ts', text, ts.ScriptTarget.Latest, true);
  const publicPart = node => {
    const isInternal = node.jsDoc?.at(-1).tags?.some(tag => tag.tagName.text === 'internal');
    if (ts.isClassElement(node) && isInternal) return ts.isConstructorDeclaration(node) ? '\n    protected constructor();' : '';
    if (node.parent === file && INTERNAL.has(node.name?.text)) return '';
    if (!ts.isClassDeclaration(node)) return node.getFullText();
    const { pos, end } = node.members;
    return text.slice(node.pos, pos) + node.members.map(publicPart).join('') + text.slice(end, node.end);
  };
  // The compiler copies the comments that define types, which the declarations repeat.
  const whole = file.statements.map(publicPart).join('')
    .replace(/^ *\/\*\*(?:(?!\*\/).)*@typedef.*?\*\/\n/gms, '')
    .replace(/^ *\* @(?:template|extends|returns|type) .*\n|^ *\* @param \{.*\} \S+\n/gm, '')
    .replace(/^ *\/\*\*(?:\n *| @param .*)\*\/\n/gm, '');
  return `// Written by \`npm run types\` from the comments of meshwork.js.\n${whole}\n`;
}

if (process.argv[1] === here('write-types.js')) writeFileSync(here('meshwork.d.ts'), declarations());
