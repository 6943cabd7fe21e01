// Runs three Trellis nodes from the binary at $TRELLIS. They write their emails to a directory.
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { mkdtempSync, readdirSync, readFileSync, rmSync } from 'node:fs'
import { createServer } from 'node:net'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { setTimeout } from 'node:timers/promises'
import PostalMime from 'postal-mime'

export const password = 'correct-horse'

/** The time limit for each expected state, in milliseconds. It allows for a busy machine. */
export const timeout = 90_000

/** Polls `check` until it returns a truthy value, and returns that value. */
export async function waitFor(description, check) {
  for (const deadline = Date.now() + timeout; Date.now() < deadline; await setTimeout(100)) {
    const result = await check()
    if (result) return result
  }
  throw new Error(`Timed out waiting for ${description}`)
}

/** Returns free addresses below the ephemeral ports, which outgoing connections could take. */
async function freeAddresses(count) {
  const addresses = []
  for (let port = 20_000 + (process.pid % 1000) * 10; addresses.length < count; port++) {
    const server = createServer().listen(port, '127.0.0.1')
    if (!(await once(server, 'listening').catch(() => false))) continue
    await once(server.close(), 'close')
    addresses.push(`127.0.0.1:${port}`)
  }
  return addresses
}

/** Starts a cluster that stops when the test `t` finishes. */
export async function startCluster(t) {
  if (!process.env.TRELLIS) throw new Error('TRELLIS is not set: run make test-example')
  const dir = mkdtempSync(join(tmpdir(), 'tracker-'))
  const addresses = await freeAddresses(9)
  const gossip = addresses.slice(6)
  const nodes = [0, 1, 2].map((index) => {
    const name = `node-${index}`
    const env = {
      TRELLIS_NODE_ID: name,
      TRELLIS_DATA_DIR: join(dir, name),
      TRELLIS_HTTP_ADDR: addresses[index],
      TRELLIS_CLUSTER_ADDR: addresses[3 + index],
      TRELLIS_GOSSIP_ADDR: gossip[index],
      TRELLIS_JOIN: gossip.toSpliced(index, 1).join(),
      TRELLIS_BOOTSTRAP_EXPECT: '3',
      TRELLIS_PARTITIONS: '1',
      TRELLIS_CLUSTER_SECRET: 'a secret that is used only by this test',
      TRELLIS_SUPERUSER_PASSWORD: password,
      TRELLIS_BASE_URL: `http://${addresses[0]}`,
      TRELLIS_PUBLIC_REGISTRATION: 'true',
      TRELLIS_MAIL_SPOOL: dir,
      TRELLIS_MAIL_FROM: 'tracker@example.org',
      TRELLIS_LOG_LEVEL: 'error',
    }
    const child = spawn(process.env.TRELLIS, ['serve'], {
      env,
      stdio: ['ignore', 'ignore', 'inherit'],
    })
    const exited = once(child, 'exit')
    async function kill() {
      child.kill('SIGKILL')
      await exited
    }
    return { name, url: `http://${addresses[index]}`, kill }
  })
  t.after(async () => {
    await Promise.all(nodes.map((node) => node.kill()))
    rmSync(dir, { recursive: true })
  })
  for (const { name, url } of nodes) {
    await waitFor(name, async () => (await fetch(`${url}/status`).catch(() => ({}))).ok)
  }

  /** Returns the emails to an address whose subject matches a pattern. */
  async function emails(address, subject) {
    const names = readdirSync(dir).filter((name) => name.endsWith('.eml'))
    const all = await Promise.all(
      names.map((name) => PostalMime.parse(readFileSync(join(dir, name)))),
    )
    return all.filter((email) => email.to?.[0].address === address && subject.test(email.subject))
  }
  const waitForEmail = (address, subject) =>
    waitFor(`the email ${subject} to ${address}`, async () => (await emails(address, subject))[0])
  return { nodes, emails, waitForEmail }
}
