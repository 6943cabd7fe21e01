import { execFileSync } from 'node:child_process'
import { copyFileSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { test } from 'node:test'
import { fileURLToPath, pathToFileURL } from 'node:url'
import { transformSync } from 'esbuild'
import { setUpOrganization } from './server.js'

const { url, management } = await setUpOrganization()

// Each of these expressions must fail type checking.
const typeErrors = [
  "todos.find('done = false')",
  'todos.find`done = ${null}`',
  'todos.create({ text: 5, done: false })',
  "todos.update('rent', { dnoe: true })",
  "todos.update('rent', { done: new Date() })",
  "todos.get('rent').then(todo => todo.text)",
  "app.signUp({ username: 'lee' })",
  'new App()',
]

test('the README examples compile and run', async (t) => {
  const here = fileURLToPath(new URL('..', import.meta.url))
  const readme = readFileSync(here + 'README.md', 'utf8').replaceAll('http://localhost:8080', url)
  const code = (language) =>
    [...readme.matchAll(new RegExp('^```' + language + '\\n(.*?)^```', 'gms'))]
      .map(([, block]) => block)
      .join('\n')
  const dir = mkdtempSync(join(tmpdir(), 'trellis-readme-'))
  t.after(() => rmSync(dir, { recursive: true }))
  const guideProject = 'version: 1\naccess: owner\nautoCreateCollections: true\n'
  writeFileSync(join(dir, 'trellis.yaml'), guideProject + code('yaml'))
  const env = { ...process.env, TRELLIS_URL: url, TRELLIS_TOKEN: management.token }
  execFileSync(process.env.TRELLIS, ['deploy'], { cwd: dir, env })
  for (const file of ['client.js', 'client.d.ts']) copyFileSync(here + file, join(dir, file))
  const program = code('ts')
    .replace("'@trellisdb/client'", "'./client.js'")
    .replace("token: '…'", `token: '${management.token}'`)
  writeFileSync(
    join(dir, 'readme.ts'),
    `${program}\nexport function wrong() {\n${typeErrors.map((line) => '// @ts-expect-error\n' + line).join('\n')}\n}`,
  )
  writeFileSync(join(dir, 'package.json'), '{"type":"module"}')
  execFileSync(
    join(here, 'node_modules/.bin/tsc'),
    [
      '--noEmit',
      '--strict',
      '--target',
      'es2022',
      '--module',
      'es2022',
      '--moduleResolution',
      'bundler',
      'readme.ts',
    ],
    { cwd: dir, stdio: 'inherit' },
  )
  writeFileSync(join(dir, 'readme.js'), transformSync(program, { loader: 'ts' }).code)
  t.mock.method(console, 'log', () => {})
  t.mock.method(console, 'error', () => {})
  await import(pathToFileURL(join(dir, 'readme.js')).href)
})
