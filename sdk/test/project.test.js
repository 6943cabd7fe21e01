// Type-checks a front end and functions against the types that the command line generates.
import { execFileSync, spawnSync } from 'node:child_process'
import { cpSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { test } from 'node:test'
import { fileURLToPath } from 'node:url'

const here = (path) => fileURLToPath(new URL(path, import.meta.url))

for (const autoCreate of [true, false]) {
  test(`a project has the types of trellis.yaml (autoCreateCollections: ${autoCreate})`, (t) => {
    const dir = mkdtempSync(join(tmpdir(), 'trellis-project-'))
    t.after(() => rmSync(dir, { recursive: true }))
    const write = (name, text) => writeFileSync(join(dir, name), text)
    execFileSync(process.env.TRELLIS, ['init', dir])
    cpSync(here('../client.d.ts'), join(dir, 'client.d.ts'))
    write(
      'trellis.yaml',
      `version: 1
access: open
autoCreateCollections: ${autoCreate}
collections:
  notes:
    stamp: { owner: '\${user}' }
    schema: { additionalProperties: false, required: [text], properties: { text: { type: string } } }
  tags:
    schema: { required: [uses], properties: { uses: { type: integer } } }`,
    )
    // The command writes the types before it fails for lack of a server.
    spawnSync(process.env.TRELLIS, ['deploy', '--url', 'http://127.0.0.1:1'], { cwd: dir })

    const unknownCollection = autoCreate ? '' : '// @ts-expect-error'
    const reads = (client) => `
      const note = (await ${client}.collection('notes').get('a'))!
      note.text.trim(), note.owner?.trim(), note.metadata.expand.owner?.username
      // @ts-expect-error
      note.title
      ;(await ${client}.collection('tags').first())?.anything.goes
      ;(await ${client}.collection('users').get('ana'))?.email
      ;(await ${client}.collection<{ n: number }>('tags').first())?.n.toFixed()
      ${unknownCollection}
      ${client}.collection('ntoes')`
    const writes = (client) => `${reads(client)}
      await ${client}.collection('tags').create({ uses: 1, color: 'red' })
      // @ts-expect-error
      await ${client}.collection('tags').create({ color: 'red' })
      // @ts-expect-error
      await ${client}.collection('notes').create({ text: 'a', title: 'b' })
      // @ts-expect-error
      await ${client}.collection('notes').update('a', { title: 'b' })`
    write(
      'functions/index.ts',
      `import { action, before, migration, mutation, query } from 'trellis'
      export const read = query(async (ctx) => { ${reads('ctx')}
        return note.text
      })
      export const write = mutation(async (ctx) => { ${writes('ctx')} })
      export const act = action(async (ctx) => { ${writes('ctx')} })
      ${unknownCollection}
      export const check = before('ntoes', () => {})
      export const edit = migration({ collection: 'notes', rename: { title: 'text' }, set: { a: 1 }, remove: ['b'] })
      export const convert = migration({ collection: 'notes' }, async (ctx, { title, ...rest }) => {
        // @ts-expect-error
        await ctx.collection('tags').delete('a')
        return { ...rest, text: title + (await ctx.collection('notes').first())?.title }
      })
      // @ts-expect-error
      export const both = migration({ collection: 'notes', remove: ['a'] }, () => {})`,
    )
    write(
      'main.ts',
      `import { App } from './client.js'
      import type { Collections, Functions } from './trellis-app.js'
      const app = new App<Collections, Functions>('/acme/demo')
      ${writes('app')}
      ;(await app.call('read')).trim()
      const untyped: App<any> = app
      untyped.collection('other')`,
    )
    const options = '--strict --noEmit --skipDefaultLibCheck --target es2022 --module preserve'
    execFileSync(here('../node_modules/.bin/tsc'), [...options.split(' '), 'main.ts'], {
      cwd: dir,
      stdio: 'inherit',
    })
  })
}
