// Builds the polyfills of web APIs in js/lazy, and those of Node.js modules in the bundler, from the
// packages installed in sdk. With --check, writes nothing and fails if the committed files are out
// of date.
import { readdirSync, readFileSync, writeFileSync } from 'node:fs'
import { createRequire } from 'node:module'
import { fileURLToPath } from 'node:url'

const packages = new URL('../../../../../sdk/', import.meta.url)
const nodeModules = '../../../../../cmd/trellis/internal/bundle/node/generated'
const { build } = createRequire(packages)('esbuild')

const outputs = {}
const bundled = new Set() // directories of the packages whose licenses must be recorded

async function bundle(entry, contents, options) {
  const directory = fileURLToPath(packages)
  const { outputFiles, metafile } = await build({
    stdin: { contents, resolveDir: directory },
    absWorkingDir: directory,
    bundle: true,
    minify: true,
    write: false,
    metafile: true,
    banner: { js: `// Generated from ${entry.split('/')[0]} by \`make polyfills\`. Do not edit.` },
    ...options,
  })
  for (const input of Object.keys(metafile.inputs))
    if (input !== '<stdin>') bundled.add(/.*node_modules\/(@[^/]+\/)?[^/]+/.exec(input)[0])
  return outputFiles[0].text
}

for (const [module, entry] of [
  ['streams', 'web-streams-polyfill'],
  ['urlpattern', 'urlpattern-polyfill/urlpattern'],
])
  outputs[`js/lazy/${module}.js`] = await bundle(entry, `export * from '${entry}'`, {
    globalName: 'polyfill',
    footer: { js: 'return polyfill' },
  })

// unenv has every module of Node.js, but many of its functions do nothing. It therefore supplies
// the names and constants of all modules, and only the code that it has ported from Node.js.
const unenv = new URL('node_modules/unenv/dist/runtime/node/', packages)
// Its module process needs a terminal to load.
const builtins = { process: { functions: ['abort', 'chdir', 'exit', 'kill'], values: {} } }
for (const file of readdirSync(unenv, { recursive: true }).sort()) {
  const name = /^(?!internal|process|sqlite)([a-z].*)\.mjs$/.exec(file)?.[1]
  if (!name) continue
  const exports = await import(new URL(file, unenv))
  const { constants, METHODS, STATUS_CODES } = exports
  const functions = Object.keys(exports).filter(
    (key) => typeof exports[key] === 'function' && key !== 'default' && key[0] !== '_',
  )
  builtins[name] = { functions, values: { constants, METHODS, STATUS_CODES } }
}
const rows = Object.entries(builtins).map(([name, row]) => `"${name}":${JSON.stringify(row)}`)
outputs[`${nodeModules}/exports.json`] = `{\n${rows.join(',\n')}\n}\n`

// The polyfills import each other by their public names, so that a bundle has one copy of each.
const shareBuiltins = {
  name: 'share-builtins',
  setup(build) {
    build.onResolve({ filter: /^[a-z]/ }, ({ path, importer }) => {
      const name = path.replace(/^node:|\/$/g, '')
      if (importer.includes('node_modules') && name in builtins)
        return { path: `node:${name}`, external: true }
    })
  },
}
for (const [module, entry] of [
  ['assert', 'assert/'],
  ['buffer', 'buffer/'],
  ['diagnostics_channel', 'unenv/node/diagnostics_channel'],
  ['events', 'events/'],
  ['path', 'path-browserify'],
  ['punycode', 'unenv/node/punycode'],
  ['querystring', 'unenv/node/querystring'],
  ['stream', 'readable-stream/lib/stream.js'],
  ['string_decoder', 'string_decoder/'],
  ['url', 'unenv/node/url'],
  ['util', 'util/'],
]) {
  const contents = `module.exports = require('${entry}')${entry.startsWith('unenv') ? '.default' : ''}`
  outputs[`${nodeModules}/${module}.js`] = await bundle(entry, contents, {
    format: 'cjs',
    // Names appear in stack traces and in the messages of errors.
    minify: false,
    minifyWhitespace: true,
    minifySyntax: true,
    legalComments: 'eof',
    plugins: [shareBuiltins],
  })
}

outputs['LICENSE.polyfills'] = ''
for (const path of [...bundled].sort()) {
  const directory = new URL(`${path}/`, packages)
  const file = readdirSync(directory).find((name) => /^licen[cs]e/i.test(name))
  const license = readFileSync(new URL(file, directory), 'utf8')
  outputs['LICENSE.polyfills'] += `${path.split('node_modules/').pop()}\n\n${license}\n`
}

for (const [name, text] of Object.entries(outputs)) {
  const file = new URL(name, import.meta.url)
  if (!process.argv.includes('--check')) writeFileSync(file, text)
  else if (readFileSync(file, 'utf8') !== text)
    throw new Error(`${name} is out of date: run "make polyfills" and commit the result`)
}
