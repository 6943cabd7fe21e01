import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import {
  copyFileSync,
  mkdtempSync,
  readFileSync,
  readdirSync,
  rmSync,
  writeFileSync,
} from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { test } from 'node:test'
import { fileURLToPath } from 'node:url'
import { setUpOrganization } from './server.js'

const { url, management } = await setUpOrganization()
const root = fileURLToPath(new URL('../..', import.meta.url))

test('the examples and generated types compile in strict mode', async (t) => {
  const dir = mkdtempSync(join(tmpdir(), 'trellis-examples-'))
  t.after(() => rmSync(dir, { recursive: true }))
  for (const file of ['client.js', 'client.d.ts'])
    copyFileSync(join(root, 'sdk', file), join(dir, file))
  const names = readdirSync(join(root, 'examples')).filter((name) => name.endsWith('.html'))
  assert.ok(names.includes('todo.html'))
  for (const name of names) {
    const page = readFileSync(join(root, 'examples', name), 'utf8')
    assert.ok(page.split('\n').length < 200, name)
    const [, script] = /<script type="module">(.*?)<\/script>/s.exec(page)
    const module = script.replace('@trellisdb/client', './client.js') + 'export {}'
    writeFileSync(join(dir, name + '.js'), module)
  }

  const shop = await management.createApplication('acme', { name: 'shop' })
  await shop.collection('items').create([
    { name: 'milk', price: 2.5, tags: ['dairy'], size: { w: 3 } },
    { name: 'tea', price: 4, 'odd name': null },
  ])
  await management.configure('acme', 'shop', 'orders', {
    schema: {
      required: ['total'],
      properties: { total: { type: 'integer' }, state: { enum: ['new', 'paid'] } },
    },
  })
  const types = execFileSync(
    process.env.TRELLIS,
    ['types', '--url', url, '--org', 'acme', '--app', 'shop'],
    { env: { ...process.env, TRELLIS_TOKEN: management.token } },
  )
  writeFileSync(join(dir, 'shop.d.ts'), types)
  const [, program] = /```ts\n(.*?)```/s.exec(
    readFileSync(join(root, 'docs/guides/schemas.md'), 'utf8'),
  )
  writeFileSync(
    join(dir, 'typed.ts'),
    `import { App } from './client.js'
${program}
export const price: number | undefined = (await app.collection('items').get('milk'))?.price
export const order = await app.collection('orders').create({ total: 5, state: 'new' })
// @ts-expect-error
app.collection('orders').create({ state: 'new' })
// @ts-expect-error
app.collection('orders').create({ total: 5, state: 'lost' })
`,
  )
  const options = [
    '--noEmit',
    '--strict',
    '--allowJs',
    '--checkJs',
    '--target',
    'es2022',
    '--module',
    'es2022',
    '--moduleResolution',
    'bundler',
  ]
  execFileSync(
    join(root, 'sdk/node_modules/.bin/tsc'),
    [...options, 'typed.ts', 'shop.d.ts', ...names.map((name) => name + '.js')],
    { cwd: dir, stdio: 'inherit' },
  )
})
