import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import {
  mkdirSync,
  mkdtempSync,
  readFileSync,
  readdirSync,
  rmSync,
  symlinkSync,
  writeFileSync,
} from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { test } from 'node:test'
import { fileURLToPath } from 'node:url'
import { setUpOrganization } from './server.js'

const { url } = await setUpOrganization()
const here = fileURLToPath(new URL('..', import.meta.url))
const dir = mkdtempSync(join(tmpdir(), 'trellis-package-'))
process.on('exit', () => rmSync(dir, { recursive: true }))
const run = (program, args, cwd = dir) =>
  execFileSync(program, args, { cwd, encoding: 'utf8', stdio: ['ignore', 'pipe', 'inherit'] })
const npm = (args, cwd) =>
  run(
    'npm',
    [
      ...args,
      '--cache',
      join(dir, 'cache'),
      '--no-audit',
      '--no-fund',
      '--no-update-notifier',
      '--noproxy',
      '127.0.0.1',
    ],
    cwd,
  )
const write = (name, text) => writeFileSync(join(dir, name), text)

write('package.json', '{"type":"module"}')
npm(['install', url + '/client.tgz'])

test('the served package has the files that npm would publish', () => {
  const [{ files }] = JSON.parse(npm(['pack', '--dry-run', '--json'], here))
  const installed = join(dir, 'node_modules/@trellisdb/client')
  assert.deepEqual(readdirSync(installed).sort(), files.map(({ path }) => path).sort())
  for (const { path } of files)
    assert.ok(readFileSync(join(installed, path)).equals(readFileSync(join(here, path))), path)
})

test('the installed package runs, and has readable stack traces', () => {
  write(
    'main.js',
    `import { App } from '@trellisdb/client'
    const todos = new App('${url}/acme/sandbox').collection('todos')
    console.log((await todos.create({ text: 'installed' })).text)
    await todos.create({ n: NaN }).catch((error) => console.log(error.stack))`,
  )
  assert.match(
    run(process.execPath, ['main.js']),
    /^installed\n.*at Collection\.create .*main\.js/s,
  )
  assert.match(
    run(process.execPath, ['--enable-source-maps', 'main.js']),
    /src\/collection\.ts:\d+/,
  )
})

test('the React and offline guides compile against the installed package', () => {
  for (const name of ['react', '@types'])
    symlinkSync(join(here, 'node_modules', name), join(dir, 'node_modules', name))
  mkdirSync(join(dir, 'src'))
  write('src/env.d.ts', 'interface ImportMeta { env: Record<string, string | undefined> }')
  for (const page of ['tutorials/react.md', 'guides/frameworks.md', 'guides/offline.md']) {
    const text = readFileSync(join(here, '../docs', page), 'utf8')
    const files = [...text.matchAll(/^```tsx?\n\/\/ (src\/\S+)\n(.*?)^```/gms)]
    assert.ok(files.length >= 2, page)
    for (const [, name, code] of files) write(name, code)
  }
  const compilerOptions = {
    strict: true,
    noEmit: true,
    allowImportingTsExtensions: true,
    verbatimModuleSyntax: true,
    jsx: 'react-jsx',
    target: 'es2022',
    module: 'nodenext',
    types: [],
  }
  write('tsconfig.json', JSON.stringify({ compilerOptions, include: ['src'] }))
  execFileSync(join(here, 'node_modules/.bin/tsc'), { cwd: dir, stdio: 'inherit' })
})
