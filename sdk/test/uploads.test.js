import assert from 'node:assert/strict'
import { test } from 'node:test'
import { setUpOrganizationAt } from './organization.js'
import { start } from './server.js'

const { connect } = await setUpOrganizationAt([await start(() => ({ TRELLIS_MAX_ASSET_MB: '5' }))])
const app = connect()
const file = new File(['some text'], 'notes.txt', { type: 'text/plain' })

test('createWithFile keeps the types of the properties, and can be retried', async () => {
  const notes = app.collection('notes')
  const create = () =>
    notes.createWithFile({ pages: 3, tags: ['a"', true] }, file, { idempotencyKey: 'k' })
  const note = await create()
  assert.deepEqual([note.pages, note.tags, note.file], [3, ['a"', true], undefined])
  assert.equal(await (await notes.download(note)).text(), 'some text')
  assert.equal((await create()).uuid, note.uuid)
  assert.equal((await notes.createWithFile({}, file))['file-metadata'].filename, file.name)
})

test('a strict upload stores nothing if any part is invalid', async () => {
  const drafts = app.collection('drafts')
  await assert.rejects(drafts.createWithFile({}, new Uint8Array(6 << 20)), { status: 413 })
  for (const parts of [
    { file },
    { file, other: '{}' },
    { file, properties: '{}', other: new Blob(['x']) },
    ...['', '[]', '{"a":', '{"a":x}', '{"File":1}'].map((properties) => ({ file, properties })),
  ]) {
    const body = new FormData()
    for (const [name, value] of Object.entries(parts)) body.set(name, value)
    const response = await fetch(app.url + '/drafts?strict=true', { method: 'POST', body })
    assert.equal(response.status, 400, await response.text())
  }
  assert.deepEqual(await drafts.all(), [])
})
