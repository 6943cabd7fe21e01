// Runs a cluster of real server processes and kills its nodes in rotation.
import { execFile, spawn } from 'node:child_process'
import { once } from 'node:events'
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { promisify } from 'node:util'
import { freePort } from './server.js'

const sleep = (ms) => new Promise((done) => setTimeout(done, ms))

/** Starts a cluster that is stopped when the test process exits. */
export async function startCluster(nodes = 3, settings = {}) {
  const dir = mkdtempSync(join(tmpdir(), 'trellis-cluster-'))
  const children = []
  process.on('exit', () => {
    for (const child of children) child.kill('SIGKILL')
    rmSync(dir, { recursive: true, force: true, maxRetries: 10 })
  })
  const ports = await Promise.all(Array.from({ length: 3 * nodes }, freePort))
  const address = (kind, node) => `127.0.0.1:${ports[kind * nodes + node]}`
  const all = Array.from({ length: nodes }, (_, node) => node)
  const urls = all.map((node) => 'http://' + address(0, node))
  const env = {
    ...process.env,
    TRELLIS_PARTITIONS: '2',
    TRELLIS_FUNCTIONS_ORGS: '*',
    TRELLIS_CLUSTER_SECRET: 'a secret that only the tests know',
    TRELLIS_SUPERUSER_PASSWORD: 'correct-horse',
    ...settings,
  }
  const startNode = (node) => {
    const others = all.filter((other) => other !== node).map((other) => address(2, other))
    children[node] = spawn(
      process.env.TRELLIS,
      [
        'serve',
        '--node-id',
        `n${node}`,
        '--data-dir',
        join(dir, String(node)),
        '--http-addr',
        address(0, node),
        '--cluster-addr',
        address(1, node),
        '--gossip-addr',
        address(2, node),
        '--bootstrap-expect',
        String(nodes),
        '--join',
        others.join(),
        '--log-level',
        'error',
      ],
      { env, stdio: ['ignore', 'ignore', 'inherit'] },
    )
    children[node].unref() // Allow the test process to exit.
  }
  const waitUntilReady = async (node) => {
    while (!(await fetch(urls[node] + '/status').catch(() => ({ ok: false }))).ok) {
      if (children[node].exitCode !== null) throw new Error(`node ${node} exited unexpectedly`)
      await sleep(100)
    }
  }
  const kill = async (node) => {
    children[node].ref()
    children[node].kill('SIGKILL')
    await once(children[node], 'exit')
  }
  all.forEach(startNode)
  await Promise.all(all.map(waitUntilReady))

  const status = async (node) => {
    const options = { env: { ...env, TRELLIS_URL: urls[node] } }
    const args = ['cluster', 'status', '--json']
    // The command also fails if the cluster is degraded.
    const { stdout } = await promisify(execFile)(env.TRELLIS, args, options).catch((error) => error)
    return JSON.parse(stdout || '{}')
  }

  return {
    urls,
    kill,
    /** Kills a node, starts it again and waits until it is ready. */
    async restart(node) {
      await kill(node)
      startNode(node)
      await waitUntilReady(node)
    },
    /** Waits until all partitions are replicated, and returns a node that lacks partition 1. */
    async urlWithoutReplica() {
      while ((await this.leader(0, 1)) < 0) await sleep(100)
      const { partitions } = await status(0)
      return urls.find((_, node) => !JSON.stringify(partitions[1].replicas).includes(`"n${node}`))
    },
    /**
     * Returns the index of the node that leads the applications' partition, according to `node`.
     * Returns -1 if there is no leader, or if a partition tolerates fewer than `failures` failures.
     */
    async leader(node, failures) {
      const { partitions } = await status(node)
      if (!partitions?.every(({ survives }) => survives >= failures)) return -1
      return all.findIndex((index) => partitions[1]?.leader.startsWith(`n${index}`))
    },
    /**
     * Kills and restarts one node at a time until `work` finishes, and returns the number of kills.
     * Each node must be ready again before the next is killed.
     */
    async killDuring(work) {
      let kills = 0,
        finished = false
      const working = work(() => kills).finally(() => (finished = true))
      const killing = (async () => {
        for (let node = 0; !finished; node = (node + 1) % nodes) {
          await kill(node)
          kills++
          await sleep(1000) // Give the other nodes time to detect the failure.
          startNode(node)
          await waitUntilReady(node)
          await sleep(1000)
        }
      })()
      await Promise.all([working, killing])
      return kills
    },
  }
}
