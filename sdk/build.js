// Builds the .js, .js.map and .d.ts files of the package from src. With --check, writes nothing and
// fails if the committed files are out of date.
import { execFileSync } from 'node:child_process'
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { basename, join } from 'node:path'
import { fileURLToPath } from 'node:url'
import { gzipSync } from 'node:zlib'
import { build, transform } from 'esbuild'

const maxGzipBytes = 27 * 1024
process.chdir(fileURLToPath(new URL('.', import.meta.url)))

// The files are not minified, so that stack traces are readable without the source maps.
const outputs = {}
const parserLicense = readFileSync('node_modules/eventsource-parser/LICENSE', 'utf8')
const idbLicense = readFileSync('node_modules/idb/LICENSE', 'utf8')

// Other entry points import client.js, so that an application has one copy of its classes.
const importClient = {
  name: 'import-client',
  setup(build) {
    build.onResolve({ filter: /^\.\.?\/index\.js$/ }, () => ({
      path: './client.js',
      external: true,
    }))
  },
}
for (const [entry, outfile, banner] of [
  ['index', 'client.js', `/*! Includes eventsource-parser:\n\n${parserLicense}*/`],
  ['react', 'react.js', ''],
  ['offline', 'offline.js', `/*! Includes idb:\n\n${idbLicense}*/`],
]) {
  const { outputFiles } = await build({
    entryPoints: [`src/${entry}.ts`],
    outfile,
    bundle: true,
    external: ['react'],
    plugins: [importClient],
    format: 'esm',
    target: 'es2020',
    sourcemap: true,
    write: false,
    banner: { js: `// @trellisdb/client. Generated from sdk/src. Do not edit.\n${banner}` },
  })
  for (const { path, text } of outputFiles) outputs[basename(path)] = text
}

// A service worker loads this file with importScripts, which cannot load a module.
const { outputFiles: workerFiles } = await build({
  entryPoints: ['src/push-worker.ts'],
  bundle: true,
  format: 'iife',
  target: 'es2020',
  write: false,
  banner: { js: '// @trellisdb/client. Generated from sdk/src. Do not edit.' },
})
outputs['push-worker.js'] = workerFiles[0].text

// Every run of a function copies its snapshot, so omit the error classes, uploads and the sorting
// of live results, which queries and mutations do not need.
const omitUnused = {
  name: 'omit-unused',
  setup(build) {
    build.onResolve({ filter: /\/(errors|order|select|upload|values)\.js$/ }, ({ importer }) =>
      basename(importer) === 'collection.ts' ? { path: 'unused', namespace: 'omitted' } : null,
    )
    build.onLoad({ filter: /./, namespace: 'omitted' }, () => ({
      contents: `
        export function InvalidError(code, message) { return new Error(message) }
        export let NotFoundError, PartialWriteError, errorFromBody, comparator, sortKeys
        export let projection, widen, rootOf, uploadFile`,
    }))
  },
}

// Server-side functions build queries and check writes with the same code as the client.
const { outputFiles: sandboxFiles } = await build({
  stdin: {
    contents: `
      export { Ql, ql, pattern, property, vector } from './src/ql.ts'
      export { Aggregate, Query } from './src/collection.ts'
      export { entityBody } from './src/json.ts'`,
    resolveDir: '.',
  },
  bundle: true,
  format: 'esm',
  write: false,
  plugins: [omitUnused],
  banner: { js: '// Generated from sdk/src by `make client`. Do not edit.' },
})
outputs['../api/internal/ext/functions/js/sdk.js'] = sandboxFiles[0].text

// The portal and the hosted pages use the client's passkey prompt.
for (const [outfile, options] of [
  ['../web/portal/lib/webauthn.js', { format: 'esm' }],
  [
    '../api/internal/usergrid/accounts/pages/webauthn.js',
    { format: 'iife', globalName: 'webauthn' },
  ],
]) {
  const { code } = await transform(readFileSync('src/webauthn.ts', 'utf8'), {
    ...options,
    loader: 'ts',
    target: 'es2020',
    minify: true,
    banner: '// @ts-nocheck\n// Generated from sdk/src by `make client`. Do not edit.',
  })
  outputs[outfile] = code
}

// Concatenate the declarations of all modules. Names are unique across modules, so imports can be
// dropped. Only the names that index.ts exports are exported.
const types = mkdtempSync(join(tmpdir(), 'trellis-types-'))
const header = '// Generated from sdk/src by `make client`. Do not edit.\n'
let declarations = header
try {
  execFileSync('node_modules/.bin/tsc', ['--outDir', types], { stdio: 'inherit' })
  for (const name of [
    'errors',
    'transport',
    'ql',
    'session',
    'webauthn',
    'security',
    'client',
    'collection',
    'media',
    'rows',
    'unfinished',
    'batch',
    'teams',
    'functions',
    'providers',
    'push',
    'app',
    'site',
    'deployments',
    'management',
  ]) {
    const text = readFileSync(join(types, name + '.d.ts'), 'utf8')
    declarations += text
      .replace(/^import [^;]*;\n/gm, '')
      .replace(/^export \{\};\n/gm, '')
      .replace(/^export (declare )?/gm, 'declare ')
  }
  declarations += readFileSync(join(types, 'index.d.ts'), 'utf8').replace(/ from '.*?'/g, '')
  outputs['client.d.ts'] = declarations
  outputs['react.d.ts'] =
    header + readFileSync(join(types, 'react.d.ts'), 'utf8').replace('./index.js', './client.js')
  outputs['offline.d.ts'] =
    header +
    ['offline/types.d.ts', 'offline.d.ts']
      .map((name) => readFileSync(join(types, name), 'utf8'))
      .join('')
      .replace(/^.* from '\.\/offline\/.*\n/gm, '')
      .replace(/\.?\.\/index\.js/g, './client.js')
} finally {
  rmSync(types, { recursive: true })
}

for (const [name, text] of Object.entries(outputs)) {
  if (!process.argv.includes('--check')) writeFileSync(name, text)
  else if (readFileSync(name, 'utf8') !== text)
    throw new Error(`sdk/${name} is out of date: run "make client" and commit the result`)
}
const minified = await transform(outputs['client.js'], { minify: true, legalComments: 'none' })
const size = gzipSync(minified.code, { level: 9 }).length
console.log(`client.js is ${size} bytes minified and gzipped`)
if (size > maxGzipBytes)
  throw new Error(`client.js exceeds the limit of ${maxGzipBytes} bytes minified and gzipped`)
