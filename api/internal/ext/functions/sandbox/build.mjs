// Builds the polyfills in js/lazy from the packages installed in sdk. With --check, writes
// nothing and fails if the committed files are out of date.
import { readFileSync, writeFileSync } from 'node:fs'
import { createRequire } from 'node:module'
import { fileURLToPath } from 'node:url'

const packages = new URL('../../../../../sdk/', import.meta.url)
const { buildSync } = createRequire(packages)('esbuild')

const outputs = { 'LICENSE.polyfills': '' }
for (const [module, entry] of [
  ['streams', 'web-streams-polyfill'],
  ['urlpattern', 'urlpattern-polyfill/urlpattern'],
]) {
  const name = entry.split('/')[0]
  outputs[`js/lazy/${module}.js`] = buildSync({
    stdin: { contents: `export * from '${entry}'`, resolveDir: fileURLToPath(packages) },
    bundle: true,
    minify: true,
    globalName: 'polyfill',
    write: false,
    banner: { js: `// Generated from ${name} by \`make polyfills\`. Do not edit.` },
    footer: { js: 'return polyfill' },
  }).outputFiles[0].text
  const license = readFileSync(new URL(`node_modules/${name}/LICENSE`, packages), 'utf8')
  outputs['LICENSE.polyfills'] += `${name}\n\n${license}\n`
}
for (const [name, text] of Object.entries(outputs)) {
  const file = new URL(name, import.meta.url)
  if (!process.argv.includes('--check')) writeFileSync(file, text)
  else if (readFileSync(file, 'utf8') !== text)
    throw new Error(`${name} is out of date: run "make polyfills" and commit the result`)
}
