// Runs client.test.js against a three-node cluster whose nodes are killed and restarted in
// rotation.
import assert from 'node:assert/strict'
import { execFile, spawn } from 'node:child_process'
import { once } from 'node:events'
import { mkdtempSync, rmSync } from 'node:fs'
import http from 'node:http'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { test } from 'node:test'
import { setTimeout } from 'node:timers/promises'
import { fileURLToPath } from 'node:url'
import { promisify } from 'node:util'
import { build } from 'esbuild'
import { chromiumPath } from './chromium.js'
import { startCluster } from './cluster.js'

const here = fileURLToPath(new URL('.', import.meta.url))
const cluster = await startCluster()

/** Repeats the suite until at least three nodes have been killed. */
async function runWithKills(suite) {
  let runs = 0
  const kills = await cluster.killDuring(async (kills) => {
    do {
      await suite()
      runs++
    } while (kills() < 3)
  })
  assert.ok(kills >= 3 && runs > 0)
  return `${runs} runs, ${kills} servers killed`
}

test('the suite passes in Node.js while nodes are killed', async (t) => {
  const env = { ...process.env, TRELLIS_NODES: cluster.urls.join() }
  delete env.NODE_TEST_CONTEXT // Make the child process an independent test run.
  t.diagnostic(
    await runWithKills(async () => {
      await promisify(execFile)(process.execPath, ['--test', join(here, 'client.test.js')], {
        env,
      }).catch((error) => assert.fail(error.stdout))
    }),
  )
})

test('the suite passes in a browser while nodes are killed', async (t) => {
  const shims = {
    'node:test': 'test.js',
    'node:assert/strict': 'assert.js',
    './server.js': 'server.js',
  }
  const { outputFiles } = await build({
    entryPoints: [join(here, 'client.test.js')],
    bundle: true,
    format: 'esm',
    write: false,
    plugins: [
      {
        name: 'browser',
        setup: (build) =>
          build.onResolve(
            { filter: /^(node:test|node:assert\/strict|\.\/server\.js)$/ },
            ({ path }) => ({ path: join(here, 'browser', shims[path]) }),
          ),
      },
    ],
  })
  let resolveResult
  const site = http
    .createServer(async (request, response) => {
      if (request.method === 'POST')
        resolveResult(JSON.parse(Buffer.concat(await request.toArray())))
      response.setHeader(
        'Content-Type',
        request.url === '/suite.js' ? 'text/javascript' : 'text/html',
      )
      response.end(
        request.url === '/suite.js'
          ? outputFiles[0].text
          : '<!doctype html><meta charset="utf-8"><script type="module" src="/suite.js"></script>',
      )
    })
    .listen(0, '127.0.0.1')
  await once(site, 'listening')
  t.after(() => site.close().closeAllConnections())
  const page = `http://127.0.0.1:${site.address().port}/?${new URLSearchParams(cluster.urls.map((url) => ['node', url]))}`

  t.diagnostic(
    await runWithKills(async () => {
      const profile = mkdtempSync(join(tmpdir(), 'trellis-browser-'))
      const result = new Promise((done) => (resolveResult = done))
      const browser = spawn(
        chromiumPath(),
        [
          '--headless',
          '--disable-gpu',
          '--disable-quic',
          '--no-first-run',
          '--disable-background-networking',
          '--disable-component-update',
          '--disable-sync',
          '--remote-debugging-port=0',
          `--user-data-dir=${profile}`,
          ...(process.getuid?.() === 0 ? ['--no-sandbox'] : []),
          page,
        ],
        { stdio: 'ignore' },
      )
      const exited = once(browser, 'exit')
      try {
        const { tests, failed } = await Promise.race([
          result,
          exited.then(() => assert.fail('the browser exited unexpectedly')),
        ])
        assert.deepEqual(failed, [])
        assert.ok(tests > 10)
      } finally {
        browser.kill()
        await exited
        // Chromium's child processes may still be writing to the profile.
        for (let attempts = 100; ; attempts--) {
          try {
            rmSync(profile, { recursive: true, force: true })
            break
          } catch (error) {
            if (!attempts) throw error
          }
          await setTimeout(100)
        }
      }
    }),
  )
})
