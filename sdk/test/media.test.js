// Tests playFile in Chromium.
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { fileURLToPath } from 'node:url'
import { build } from 'esbuild'
import { chromium } from 'playwright-core'
import { chromiumPath } from './chromium.js'
import { setUpOrganization } from './server.js'

/** Returns a WAV file with a minute of silence. */
function silence() {
  const rate = 8000
  const wav = Buffer.alloc(44 + 60 * rate, 128)
  wav.write('RIFF....WAVEfmt ')
  const fields = [16, 0x10001, rate, rate, 0x80001] // PCM with one channel of 8 bits
  fields.forEach((value, i) => wav.writeUInt32LE(value, 16 + 4 * i))
  wav.write('data', 36)
  wav.writeUInt32LE(wav.length - 8, 4)
  wav.writeUInt32LE(wav.length - 44, 40)
  return wav
}

test('playFile', async (t) => {
  const { connect } = await setUpOrganization()
  const app = connect()
  await app.collection('songs').upload('silence', silence())
  await app.collection('songs').upload('text', new Blob(['not audio']))
  const { outputFiles } = await build({
    entryPoints: [fileURLToPath(new URL('../client.js', import.meta.url))],
    bundle: true,
    write: false,
    globalName: 'lib',
  })
  const browser = await chromium.launch({
    executablePath: chromiumPath(),
    args: ['--no-proxy-server', '--disable-gpu', '--autoplay-policy=no-user-gesture-required'],
  })
  t.after(() => browser.close())
  const page = await browser.newPage()
  await page.goto(new URL('/status', app.url).href)
  await page.evaluate(outputFiles[0].text + ';globalThis.lib = lib')
  await page.evaluate((url) => {
    globalThis.songs = new lib.App(url).collection('songs')
    globalThis.next = (media, type) => new Promise((done) => media.addEventListener(type, done))
  }, app.url)

  for (const paused of [true, false]) {
    await t.test(`a seek replaces an expired URL, with paused = ${paused}`, async () => {
      const state = await page.evaluate(async (paused) => {
        const media = Object.assign(new Audio(), { autoplay: true })
        let loads = 0
        media.addEventListener('loadstart', () => loads++)
        const stop = lib.playFile(media, songs, 'silence')
        await next(media, 'playing')
        if (paused) media.pause()
        media.playbackRate = 0.25
        media.currentTime = 10
        await next(media, 'seeked')

        const { now } = Date
        Date.now = () => now() + 3600_000
        media.currentTime = 30
        await next(media, 'loadedmetadata')
        await next(media, 'seeked')
        const state = [loads, media.currentTime >= 30, media.playbackRate, media.paused]
        stop()
        return [...state, media.src]
      }, paused)
      assert.deepEqual(state, [2, true, 0.25, paused, ''])
    })
  }

  await t.test('reports a missing entity and an unsupported format', async () => {
    const errorOf = (name) =>
      page.evaluate(
        (name) =>
          new Promise((onError) => lib.playFile(new Audio(), songs, name, { onError })).then(
            String,
          ),
        name,
      )
    assert.match(await errorOf('missing'), /^NotFoundError/)
    assert.match(await errorOf('text'), /cannot play the file/)
  })
})
