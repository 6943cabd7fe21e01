// Builds the third-party libraries of the portal and the documentation site from the packages
// installed in sdk. With --check, writes nothing and fails if the committed files are out of
// date.
import { readdirSync, readFileSync, writeFileSync } from 'node:fs'
import { createRequire } from 'node:module'
import { fileURLToPath } from 'node:url'

const packages = new URL('../sdk/', import.meta.url)
const require = createRequire(packages)
const read = (path) => readFileSync(new URL('node_modules/' + path, packages), 'utf8')

// The Lucide icons that the portal uses.
const iconNames = `activity arrow-down arrow-left-right arrow-up bell box braces building-2 calendar
  chart-column check chevron-down chevron-left chevron-right circle-user clock code columns-3 copy
  database download external-link eye eye-off file gauge globe hard-drive hash history house image
  info key-round link list list-checks lock lock-open log-in mail map-pin menu paperclip pencil play
  plus refresh-cw scroll-text search server settings-2 shield square-function table-2 toggle-left
  trash-2 triangle-alert type upload user users webhook x`

function buildIcons() {
  const lucide = require('lucide')
  const lines = iconNames.split(/\s+/).map((name) => {
    const shapes = lucide[name.replace(/(?:^|-)(.)/g, (_, letter) => letter.toUpperCase())]
    if (!shapes) throw new Error(`unknown icon "${name}"`)
    return `"${name}":${JSON.stringify(shapes)},\n`
  })
  return {
    'icons.js': `export default {\n${lines.join('')}}\n`,
    'icons.LICENSE': read('lucide/LICENSE'),
  }
}

function licenseOf(name) {
  const files = readdirSync(new URL('node_modules/' + name, packages))
  return read(`${name}/${files.find((file) => file.startsWith('LICENSE'))}`)
}

/** Bundles the source of a module with the packages that it imports, and collects their licenses. */
function bundle(library, contents) {
  const { outputFiles, metafile } = require('esbuild').buildSync({
    stdin: { contents, resolveDir: fileURLToPath(packages) },
    bundle: true,
    minify: true,
    format: 'esm',
    metafile: true,
    write: false,
  })
  const names = Object.keys(metafile.inputs).flatMap(
    (path) => /.*node_modules\/((?:@[^/]+\/)?[^/]+)/.exec(path)?.[1] ?? [],
  )
  const licenses = [...new Set(names)].sort().map((name) => `${name}\n\n${licenseOf(name)}`)
  return { [library + '.js']: outputFiles[0].text, [library + '.LICENSE']: licenses.join('\n') }
}

const portal = {
  'preact.js': read('preact/dist/preact.mjs'),
  'hooks.js': read('preact/hooks/dist/hooks.mjs'),
  'preact.LICENSE': read('preact/LICENSE'),
  'htm.js': read('htm/dist/htm.module.js'),
  'htm.LICENSE': read('htm/LICENSE'),
  ...buildIcons(),
  ...bundle('codemirror', readFileSync(new URL('codemirror.js', import.meta.url), 'utf8')),
}

const languages = 'bash css go http javascript json typescript xml yaml'.split(' ')
const highlighter = [
  `import hljs from 'highlight.js/lib/core'; export default hljs`,
  ...languages.map((name) => `import ${name} from 'highlight.js/lib/languages/${name}'`),
  ...languages.map((name) => `hljs.registerLanguage('${name}', ${name})`),
]
const docs = {
  ...bundle('highlight', highlighter.join(';')),
  ...bundle('minisearch', `export { default } from 'minisearch'`),
  'rapidoc.js': read('rapidoc/dist/rapidoc-min.js'),
  'rapidoc.LICENSE': licenseOf('rapidoc') + '\n' + read('rapidoc/dist/rapidoc-min.js.LICENSE.txt'),
}

for (const [directory, outputs] of Object.entries({ portal, docs })) {
  for (const [name, text] of Object.entries(outputs)) {
    const file = new URL(`${directory}/lib/${name}`, import.meta.url)
    if (!process.argv.includes('--check')) writeFileSync(file, text)
    else if (readFileSync(file, 'utf8') !== text)
      throw new Error(`${file.pathname} is out of date: run "make portal" and commit the result`)
  }
}
