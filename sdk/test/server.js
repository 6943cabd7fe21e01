// Starts a real server process for one test file.
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { mkdtempSync, rmSync } from 'node:fs'
import { createServer } from 'node:net'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { setUpOrganizationAt } from './organization.js'

/** Returns an unused TCP port. */
export async function freePort() {
  const server = createServer().listen(0, '127.0.0.1')
  await once(server, 'listening')
  const { port } = server.address()
  server.close()
  await once(server, 'close')
  return port
}

/**
 * Starts the binary at $TRELLIS and returns its URL. The server stops when the tests exit.
 * `settings` returns further environment variables for the URL.
 */
export async function start(settings = () => ({})) {
  if (!process.env.TRELLIS) throw new Error('TRELLIS is not set: run make test-client')
  const dir = mkdtempSync(join(tmpdir(), 'trellis-client-'))
  const port = await freePort()
  const env = {
    ...process.env,
    TRELLIS_PARTITIONS: '1',
    TRELLIS_FUNCTIONS_ORGS: '*',
    ...settings(`http://127.0.0.1:${port}`),
  }
  const child = spawn(
    process.env.TRELLIS,
    ['serve', '--data-dir', dir, '--http-addr', `127.0.0.1:${port}`, '--log-level', 'error'],
    { env, stdio: ['ignore', 'ignore', 'inherit'] },
  )
  child.unref()
  process.on('exit', () => {
    child.kill('SIGKILL')
    rmSync(dir, { recursive: true, force: true, maxRetries: 10 })
  })
  const url = `http://127.0.0.1:${port}`
  while (!(await fetch(url + '/status').catch(() => ({ ok: false }))).ok) {
    if (child.exitCode !== null) throw new Error('the server exited unexpectedly')
    await new Promise((done) => setTimeout(done, 50))
  }
  return url
}

/** Creates an organization on the nodes in $TRELLIS_NODES or, by default, on a new server. */
export async function setUpOrganization() {
  return setUpOrganizationAt(process.env.TRELLIS_NODES?.split(',') ?? [await start()])
}
