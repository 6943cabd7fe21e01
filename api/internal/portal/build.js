// Builds the third-party libraries in web/lib from the packages installed in api/client. With
// --check, writes nothing and fails if the committed files are out of date.
import { readFileSync, writeFileSync } from 'node:fs'
import { createRequire } from 'node:module'
import { fileURLToPath } from 'node:url'

const packages = new URL('../../client/', import.meta.url)
const require = createRequire(packages)
const read = (path) => readFileSync(new URL('node_modules/' + path, packages), 'utf8')

// The Lucide icons that the portal uses.
const iconNames = `activity arrow-down arrow-left-right arrow-up bell box braces building-2 calendar
  chart-column check chevron-down chevron-left chevron-right circle-user clock code columns-3 copy
  database download external-link eye eye-off file gauge globe hard-drive hash history house image
  info key-round link list list-checks lock lock-open log-in mail menu paperclip pencil play plus
  refresh-cw scroll-text search server settings-2 shield square-function table-2 toggle-left trash-2
  triangle-alert type upload user users webhook x`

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

function buildEditor() {
  const { outputFiles, metafile } = require('esbuild').buildSync({
    stdin: {
      contents: readFileSync(new URL('codemirror.js', import.meta.url), 'utf8'),
      resolveDir: fileURLToPath(packages),
    },
    bundle: true,
    minify: true,
    format: 'esm',
    metafile: true,
    write: false,
  })
  const names = Object.keys(metafile.inputs).flatMap(
    (path) => /.*node_modules\/((?:@[^/]+\/)?[^/]+)/.exec(path)?.[1] ?? [],
  )
  const licenses = [...new Set(names)].sort().map((name) => `${name}\n\n${read(name + '/LICENSE')}`)
  return { 'codemirror.js': outputFiles[0].text, 'codemirror.LICENSE': licenses.join('\n') }
}

const outputs = {
  'preact.js': read('preact/dist/preact.module.js'),
  'hooks.js': read('preact/hooks/dist/hooks.module.js'),
  'preact.LICENSE': read('preact/LICENSE'),
  'htm.js': read('htm/dist/htm.module.js'),
  'htm.LICENSE': read('htm/LICENSE'),
  ...buildIcons(),
  ...buildEditor(),
}
for (const [name, text] of Object.entries(outputs)) {
  const file = new URL('web/lib/' + name, import.meta.url)
  if (!process.argv.includes('--check')) writeFileSync(file, text)
  else if (readFileSync(file, 'utf8') !== text)
    throw new Error(`web/lib/${name} is out of date: run "make portal" and commit the result`)
}
