// Builds the project of the guide "Build an AI assistant", and uses it in Chromium through a node
// that has no replica of the application.
import assert from 'node:assert/strict'
import { execFile } from 'node:child_process'
import { once } from 'node:events'
import { mkdtempSync, readFileSync, rmSync, symlinkSync, writeFileSync } from 'node:fs'
import { createServer } from 'node:http'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { after, test } from 'node:test'
import { fileURLToPath } from 'node:url'
import { promisify } from 'node:util'
import { chromium } from 'playwright-core'
import { Management } from '../client.js'
import { chromiumPath } from './chromium.js'
import { startCluster } from './cluster.js'

const timeout = 120_000
const password = 'correct-horse'
const here = (path) => fileURLToPath(new URL(path, import.meta.url))

/** Returns an embedding in which each word of the text has one dimension. */
function embed(text) {
  const numbers = Array(1536).fill(0.001)
  for (const word of text.toLowerCase().match(/\w+/g))
    numbers[[...word].reduce((hash, c) => (hash * 31 + c.charCodeAt(0)) % 1536, 0)] = 0.25
  return numbers
}

// The test writes the responses of the chat model.
const model = createServer(async (request, response) => {
  const body = await new Response(request).json()
  if (!request.url.endsWith('/embeddings')) return model.emit('chat', body.messages[0], response)
  const data = body.input.map((text) => ({ embedding: embed(text) }))
  response.setHeader('Content-Type', 'application/json').end(JSON.stringify({ data }))
}).listen(0, '127.0.0.1')
await once(model, 'listening')
after(() => model.close().closeAllConnections())

const cluster = await startCluster(4, {
  TRELLIS_PARTITIONS: '1',
  TRELLIS_FUNCTIONS_ALLOW_PRIVATE: 'true',
})
const dana = { username: 'dana', name: 'Dana', email: 'dana@example.org', password }
const management = new Management(cluster.urls[0], { retryTimeout: timeout })
await management.createOrganization({ organization: 'acme', ...dana })

const dir = mkdtempSync(join(tmpdir(), 'trellis-assistant-'))
after(() => rmSync(dir, { recursive: true }))
const env = { ...process.env, TRELLIS_URL: cluster.urls[0], TRELLIS_SUPERUSER_PASSWORD: password }
function trellis(args, input = '') {
  const running = promisify(execFile)(env.TRELLIS, args, { env, cwd: dir })
  running.child.stdin.end(input)
  return running
}

await trellis(['init'])
symlinkSync(here('../node_modules'), join(dir, 'node_modules'))
const guide = readFileSync(here('../../docs/guides/ai-assistant.md'), 'utf8')
for (const [, name, code] of guide.matchAll(/^```\w+\n(?:#|\/\/|<!--) (\S+).*\n([^]*?)^```/gm))
  writeFileSync(join(dir, name), code)
await management.createApplication('acme', { name: 'demo', access: 'owner' })
for (const [, name, value] of guide.matchAll(/^([A-Z_]+)=(.*)/gm))
  await trellis(
    ['secrets', 'set', name],
    name === 'MODEL_URL' ? `http://127.0.0.1:${model.address().port}` : value,
  )
assert.doesNotMatch((await trellis(['deploy', '--yes'])).stderr, /^warning:/m)

const { port } = new URL(await cluster.urlWithoutReplica())
const browser = await chromium.launch({ executablePath: chromiumPath() })
after(() => browser.close())

/** Signs up in a new browser context, and uploads a file. */
async function openWorkspace(username, text) {
  const page = await (await browser.newContext()).newPage()
  page.setDefaultTimeout(timeout)
  page.on('pageerror', console.error)
  await page.goto(`http://demo.acme.localhost:${port}`)
  await page.getByLabel('Username').fill(username)
  await page.getByLabel('Password').fill('sunny-day-1')
  await page.getByRole('button', { name: 'Sign up' }).click()
  await page.getByLabel('Question').waitFor()
  const file = { name: 'notes.txt', mimeType: 'text/plain', buffer: Buffer.from(text) }
  await page.getByLabel('Add a text file').setInputFiles(file)
  await page.getByText('notes.txt: ready').waitFor()
  return page
}

/** Asks a question, and returns the model's system prompt and its open response. */
async function ask(page, question) {
  const chat = once(model, 'chat')
  await page.getByLabel('Question').fill(question)
  await page.getByRole('button', { name: 'Ask' }).click()
  const [{ content }, response] = await chat
  const send = (choice) => response.write(`data: ${JSON.stringify({ choices: [choice] })}\n\n`)
  return { passages: content.split('\n\n').slice(1), response, send }
}

test('the assistant answers from the documents of a workspace', { timeout: 600_000 }, async () => {
  const filler = 'Lorem ipsum dolor sit amet. '.repeat(800) // more than one run embeds
  const ana = await openWorkspace('ana', `${filler}The door code is 4711. ${filler.slice(0, 3000)}`)
  const bo = await openWorkspace('bo', 'What is the door code? It is 1234.')

  const first = await ask(ana, 'What is the door code?')
  assert.equal(first.passages.length, 5)
  assert.match(first.passages[0], /4711/)
  assert.doesNotMatch(first.passages.join(), /1234/)
  first.response.setHeader('Content-Type', 'text/event-stream')
  let answer = ''
  for (const content of ['The code ', 'is ', '4711.']) {
    first.send({ delta: { content } })
    await ana.getByText((answer += content).trim(), { exact: true }).waitFor()
  }

  // A new question aborts the first request, and a failure of the model reaches the page.
  const closed = once(first.response, 'close')
  const second = await ask(ana, 'And the window?')
  await closed
  second.response.writeHead(400).end('{"error":{"message":"no credit"}}')
  await ana.getByText('The model could not answer').waitFor()

  // The rule also applies if a user names another team.
  const [{ team }] = await management.app('acme', 'demo').collection('chunks')
    .find`text = '*4711*'`.all()
  await bo.route('**/api/answer', (route) =>
    route.continue({ postData: JSON.stringify({ team, question: 'What is the door code?' }) }),
  )
  const forged = await ask(bo, 'unused')
  assert.deepEqual(forged.passages, [])
  forged.response.setHeader('Content-Type', 'text/event-stream')
  forged.send({ delta: { content: 'Unknown.' }, finish_reason: 'stop' })
  forged.response.end('data: [DONE]\n\n')
  await bo.getByText('Unknown.').waitFor()
})
