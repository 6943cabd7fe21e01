// Tests resumable uploads with the SDK and with tus-js-client, in Node.js and in Chromium. Under
// .ci/with-s3, the servers store files in S3.
import assert from 'node:assert/strict'
import { createHash } from 'node:crypto'
import { once } from 'node:events'
import { readFileSync } from 'node:fs'
import http from 'node:http'
import net from 'node:net'
import { test } from 'node:test'
import { setTimeout } from 'node:timers/promises'
import { fileURLToPath } from 'node:url'
import { build } from 'esbuild'
import { chromium } from 'playwright-core'
import { Upload } from 'tus-js-client'
import { testBytes, uploaders } from './browser/uploaders.js'
import { chromiumPath } from './chromium.js'
import { startCluster } from './cluster.js'
import { setUpOrganizationAt } from './organization.js'
import { start } from './server.js'

const size = process.env.SHORT ? 20e6 : 200e6
const settings = { TRELLIS_MAX_ASSET_MB: '200' }
if (process.env.TEST_S3_ENDPOINT) {
  Object.assign(settings, { TRELLIS_ASSET_STORE: 's3', TRELLIS_ASSET_S3_PATH_STYLE: 'true' })
  for (const name of ['ENDPOINT', 'REGION', 'BUCKET', 'ACCESS_KEY', 'SECRET_KEY'])
    settings['TRELLIS_ASSET_S3_' + name] = process.env['TEST_S3_' + name]
}
const { url, management } = await setUpOrganizationAt([await start(() => settings)])
const { token } = management

const md5 = (bytes) => createHash('md5').update(bytes).digest('hex')
const checksum = md5(testBytes(size))

/** Checks that the entity is the only one in the collection and has the file, and deletes it. */
async function checkAndDelete(clips, uuid) {
  const [clip, ...others] = await clips.all()
  assert.deepEqual([clip.uuid, clip.n, others], [uuid, 3, []])
  const metadata = clip['file-metadata']
  assert.deepEqual([metadata.filename, metadata.checksum], ['clip.bin', checksum])
  assert.equal(md5(new Uint8Array(await (await clips.download(clip)).arrayBuffer())), checksum)
  await clips.delete(clip)
}

/**
 * Starts a TCP proxy that closes the connection each time it has received `interval` more bytes. It
 * forwards at most 64 KiB per millisecond, so that it is slower than the client, like a network.
 *
 * If a reused connection closes, Chromium repeats the request by itself until the server rejects its
 * offset. The amount depends on timing, so it counts as `repeated` instead of `received`.
 */
async function startProxy(t, interval) {
  const proxy = { received: 0, repeated: 0, cuts: 0, uploadPath: undefined }
  const sockets = new Set()
  let isInterrupted = false // whether no request has started since the last cut

  async function forward(client, upstream) {
    let isRepeat = false
    for await (const data of client.iterator({ destroyOnReturn: false })) {
      const [, method, path] = /^([A-Z]+) (\/acme\S+)/.exec(data.toString('latin1', 0, 200)) ?? []
      if (method === 'PATCH') proxy.uploadPath = path
      if (method) {
        isRepeat = isInterrupted && method === 'PATCH'
        isInterrupted = false
      }
      proxy[isRepeat ? 'repeated' : 'received'] += data.length
      if (proxy.received >= (proxy.cuts + 1) * interval) {
        proxy.cuts++
        isInterrupted = true
        return
      }
      await new Promise((resolve) => upstream.write(data, resolve))
      await setTimeout(1)
    }
  }

  const server = net.createServer({ highWaterMark: 1 }, (client) => {
    const upstream = net.connect(new URL(url).port, '127.0.0.1')
    sockets.add(client)
    client.on('error', () => {})
    // The client's side closes last, so the result does not depend on the speed of the server.
    upstream.on('error', () => {}).on('close', () => client.destroy())
    upstream.on('data', (data) => upstream.writableEnded || client.write(data))
    const end = () => upstream.end()
    forward(client, upstream).then(end, end)
  })
  await once(server.listen(0, '127.0.0.1'), 'listening')
  t.after(() => {
    server.close()
    for (const socket of sockets) socket.destroy()
  })
  proxy.url = `http://127.0.0.1:${server.address().port}/acme/sandbox`
  return proxy
}

/** Opens a page of another origin, and returns a function that runs an uploader in it. */
async function openPage(t) {
  const entryPoints = [fileURLToPath(new URL('browser/uploaders.js', import.meta.url))]
  const { outputFiles } = await build({
    entryPoints,
    bundle: true,
    write: false,
    globalName: 'lib',
  })
  const site = http.createServer((_, response) => response.end())
  await once(site.listen(0, '127.0.0.1'), 'listening')
  t.after(() => site.close().closeAllConnections())
  const browser = await chromium.launch({
    executablePath: chromiumPath(),
    args: ['--no-proxy-server', '--disable-gpu'],
  })
  t.after(() => browser.close())
  const page = await browser.newPage()
  await page.goto(`http://127.0.0.1:${site.address().port}/`)
  await page.addScriptTag({ content: outputFiles[0].text })
  return (...args) => page.evaluate(([name, options]) => lib.uploaders[name](options), args)
}

for (const [platform, open] of [
  ['Node.js', () => (name, options) => uploaders[name](options)],
  ['Chromium', openPage],
]) {
  test(`uploads in ${platform}`, async (t) => {
    const upload = await open(t)
    const clips = management.app('acme', 'sandbox').collection('clips')
    for (const name of Object.keys(uploaders)) {
      await t.test(`${name} resumes after each lost connection`, async (t) => {
        const proxy = await startProxy(t, size / 10)
        await checkAndDelete(clips, await upload(name, { url: proxy.url, token, size }))
        t.diagnostic(`sent ${proxy.received} bytes and repeated ${proxy.repeated}`)
        assert.equal(proxy.cuts, 10)
        assert.ok(proxy.received <= size * 1.05)
      })

      await t.test(`${name} terminates a canceled upload`, async (t) => {
        const proxy = await startProxy(t, Infinity)
        const options = { url: proxy.url, token, size: 20e6, cancelAt: 2e6 }
        assert.equal(await upload(name, options), undefined)
        const headers = { Authorization: 'Bearer ' + token, 'Tus-Resumable': '1.0.0' }
        const head = () => fetch(url + proxy.uploadPath, { method: 'HEAD', headers })
        assert.match(proxy.uploadPath, /_uploads\/./)
        // The SDK does not wait for the termination.
        for (let attempt = 0; (await head()).status !== 404; attempt++) {
          assert.ok(attempt < 1200, 'the upload still exists')
          await setTimeout(50)
        }
        assert.deepEqual(await clips.all(), [])
      })
    }
  })
}

test("the guide's example for tus-js-client runs", async () => {
  const guide = readFileSync(new URL('../../docs/guides/files.md', import.meta.url), 'utf8')
  const [, code] = /^import \{ Upload \} from 'tus-js-client'\n(.*?)^```/ms.exec(guide)
  const run = new Function('Upload', 'app', 'file', 'console', code)
  const app = management.app('acme', 'sandbox')
  const file = Object.assign(Buffer.from('waves'), { name: 'surf.txt' })
  const uuid = await new Promise((log, error) => run(Upload, app, file, { log, error }))
  const clip = await app.collection('clips').get(uuid)
  assert.deepEqual([clip.title, clip['file-metadata'].filename], ['Surf', 'surf.txt'])
})

test('uploads survive the loss of nodes', async (t) => {
  const cluster = await startCluster(3, settings)
  const { org, connect } = await setUpOrganizationAt(cluster.urls)
  const clips = connect().collection('clips')
  const bytes = testBytes(size)

  await t.test('the SDK fails over while each node is killed in turn', async () => {
    let kills = 0
    let acknowledged = 0
    let restarted
    const killing = async (target, init) => {
      const node = cluster.urls.findIndex((url) => target.startsWith(url + '/'))
      if (init.method === 'PATCH') {
        assert.ok(Number(init.headers['Upload-Offset']) >= acknowledged)
        if (kills < 3 && acknowledged > kills * 1e6) {
          await restarted
          kills++
          restarted = cluster.restart(node)
        }
      }
      const response = await fetch(target, init)
      if (response.ok) acknowledged = Number(response.headers.get('Upload-Offset') ?? acknowledged)
      return response
    }
    const file = new File([bytes], 'clip.bin')
    const sender = connect(undefined, { fetch: killing }).collection('clips')
    const { uuid } = await sender.createWithFile({ n: 3 }, file)
    await restarted
    assert.equal(kills, 3)
    await checkAndDelete(clips, uuid)
  })

  await t.test('tus-js-client resumes after the leader is killed', async () => {
    let leader = -1
    while (leader < 0) leader = await cluster.leader(0, 1)
    let killed
    let creations = 0
    const { lastResponse } = await new Promise((onSuccess, onError) => {
      new Upload(Buffer.from(bytes.buffer), {
        endpoint: `${cluster.urls[(leader + 1) % 3]}/${org}/sandbox/clips/_uploads`,
        metadata: { filename: 'clip.bin', properties: '{"n":3}' },
        chunkSize: size / 2,
        retryDelays: Array(120).fill(1000),
        onBeforeRequest: (request) => {
          if (request.getMethod() === 'POST') creations++
        },
        onProgress: (sent) => {
          if (sent > size / 2) killed ??= cluster.kill(leader)
        },
        onSuccess,
        onError,
      }).start()
    })
    await killed
    assert.equal(creations, 1)
    await checkAndDelete(clips, lastResponse.getHeader('X-Trellis-Entity'))
  })
})
