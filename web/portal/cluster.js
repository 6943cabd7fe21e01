// The cluster page (superuser only): health, nodes and partitions.

import { request, segment } from './api.js'
import { MoveButtons, Moves, percent } from './moves.js'
import {
  html,
  usePolling,
  useRequest,
  useState,
  Badge,
  Button,
  Card,
  Loaded,
  PageHeader,
  Stat,
  Table,
  count,
  size,
} from './ui.js'
/** @import { State } from './ui.js' */

export function Cluster() {
  const loaded = useRequest('/system/cluster'),
    status = useRequest('/status')
  /** @type {State<{application?: string, from?: number}>} */
  const [draft, setDraft] = useState()
  usePolling(3000, loaded.reload)
  usePolling(30_000, status.reload)
  return html`<${PageHeader} title="Cluster" description="The nodes, and the partitions of data that they replicate." />
    <${Loaded} of=${loaded}>${({ data }) => html`
      <${Problems} ...${data} move=${setDraft} />
      <${Summary} ...${data} status=${status.data?.status.node} />
      <${Nodes} ...${data} reload=${loaded.reload} />
      <${Moves} ...${data} draft=${draft} setDraft=${setDraft} />
      <${Partitions} ...${data} />`}
    <//>`
}

const verdictTones = { healthy: 'good', degraded: 'warn', unavailable: 'bad' }
const severityStyles = { critical: 'problem', warning: 'problem', advice: 'notice', note: 'quiet' }

/** Displays the commands in a next step, which the server puts in quotes, as code. */
const withCommands = (text) =>
  text.split(/"(trellis [^"]*)"/).map((part, i) => (i % 2 ? html`<code>${part}</code>` : part))

/** Displays the verdict and the problems that the server has found. */
function Problems({ verdict, summary, problems = [], partitions, move }) {
  const problem = ({ severity, kind, text, nextStep }) =>
    html`<div class=${severityStyles[severity]} role=${severityStyles[severity] === 'problem' ? 'alert' : null}>
      <p><b>${kind}:</b> ${text}${nextStep && html`<br />Next step: ${withCommands(nextStep)}`}</p>
      ${kind === 'saturated' && html`<${MoveButtons} partitions=${partitions} move=${move} />`}
    </div>`
  return html`<div class="diagnosis">
    ${verdict && html`<p role="status"><${Badge} tone=${verdictTones[verdict]}>${verdict}<//> ${summary}</p>`}
    ${problems.map(problem)}
  </div>`
}

function Summary({ nodes, partitions, status }) {
  const members = nodes.filter((n) => n.state !== 'removed')
  const free = members.flatMap((n) => n.freeBytes ?? [])
  return html`<div class="stats">
    <${Stat} label="Reachable nodes">${members.filter((n) => n.alive).length} of ${members.length}<//>
    <${Stat} label="Available partitions">${partitions.filter((p) => p.leader).length} of ${partitions.length}<//>
    <${Stat} label="Lowest free space">${free.length ? size(Math.min(...free)) : '–'}<//>
    <${Stat} label="Scheduled backups">${status ? html`<${BackupState} ...${status.backups} />` : '–'}<//>
  </div>`
}

function BackupState({ since, last, error }) {
  if (error) return html`<a href="#backups" class="bad">Failing</a>`
  if (!since) return html`<a href="#backups" class="warn">Disabled</a>`
  return html`<a href="#backups">${last ? 'Enabled' : 'Starting'}</a>`
}

function NodeState({ alive, state, caughtUp }) {
  if (!alive) return html`<${Badge} tone="bad">unreachable<//>`
  const label = state === 'active' && !caughtUp ? 'catching up' : state
  return html`<${Badge} tone=${label === 'active' ? 'good' : 'warn'}>${label}<//>`
}

function FreeSpace({ diskFull, freeBytes }) {
  if (diskFull) return html`<${Badge} tone="bad">disk full<//>`
  return freeBytes === undefined ? '–' : size(freeBytes)
}

function DiskLatency({ diskLatencyMs, slowDisk }) {
  const text = diskLatencyMs ? `${diskLatencyMs.toFixed(1)} ms` : '–'
  return slowDisk ? html`<${Badge} tone="bad">${text}<//>` : text
}

function ClockOffset({ clockOffsetMs, clockProblem }) {
  const text = clockOffsetMs === undefined ? '–' : `${Math.round(clockOffsetMs / 100) / 10} s`
  return clockProblem ? html`<${Badge} tone="bad">${text}<//>` : text
}

function lastVerified({ verification: v }) {
  return v ? new Date(v.time).toLocaleString() + (v.complete ? '' : ' (incomplete)') : '–'
}

function Nodes({ nodes, partitions, reload }) {
  /** @type {State<string>} */
  const [stuck, setStuck] = useState()
  const members = nodes.filter((n) => n.state !== 'removed')
  const nodeAction =
    (method, node, suffix = '', query) =>
    async () => {
      const { data } = await request(method, `/system/cluster/nodes/${segment(node.id)}${suffix}`, {
        query,
      })
      setStuck(
        data.stuck &&
          `${node.name} keeps ${formatPartitions(data.stuck.length)} because every other node already has a replica. Add a node so that the replicas can move.`,
      )
      reload()
    }
  const hasReplica = (partition, node) =>
    partition.replicas.some((r) => r.node === node.id && r.wanted)
  // Excludes the system partition, because every node may have a replica of it.
  const hostedPartitions = (node) =>
    partitions.filter((p) => p.partition !== 0 && hasReplica(p, node))
  const movableCount = (node) =>
    hostedPartitions(node).filter((p) =>
      members.some((n) => n.id !== node.id && n.state === 'active' && n.alive && !hasReplica(p, n)),
    ).length
  const describeMoves = (node, consequence) =>
    hostedPartitions(node).length === movableCount(node)
      ? 'The replicas will move to other nodes.'
      : `The other nodes can take over ${movableCount(node) || 'none'} of them, because they already have replicas of the rest. ${consequence} until you add a node.`
  const drainPrompt = (node) =>
    `Drain ${node.name}? It has replicas of ${formatPartitions(hostedPartitions(node).length)}. ${describeMoves(node, 'This node keeps those replicas')} The node continues to serve requests while it drains.`
  const removePrompt = (node) => {
    if (node.alive)
      return `Permanently remove ${node.name}? Its data is on other nodes. Its process will exit, and it can rejoin only as a new node.`
    const lost = hostedPartitions(node).filter((p) => !p.leader).length
    return (
      `Permanently remove ${node.name}? It is unreachable and has replicas of ${formatPartitions(hostedPartitions(node).length)}. ${describeMoves(node, 'Those partitions will have one replica fewer')} It can rejoin only as a new node.` +
      (lost
        ? ` There is no leader for ${formatPartitions(lost)}: DATA STORED ONLY ON THIS NODE WILL BE LOST. If possible, restart the node instead.`
        : '')
    )
  }
  const hint =
    members.length > 1 &&
    'A node can be removed after it has been drained, or if it is unreachable.'
  return html`<${Card} title="Nodes" description=${hint}>
    ${stuck && html`<p class="problem" role="status">${stuck}</p>`}
    <${Table} rows=${members} columns=${[
      [
        'Name',
        (n) => html`<span title="Joined ${new Date(n.joined).toLocaleString()}">${n.name}</span>`,
      ],
      ['State', (n) => html`<${NodeState} ...${n} />`],
      ['Address', (n) => n.httpAddr],
      ...(members.some((n) => n.zone) ? [['Zone', (n) => n.zone]] : []),
      ['Version', (n) => n.version],
      ['Replicas', (n) => n.replicas, 'end'],
      ['Leader of', (n) => n.leads, 'end'],
      ['Size', (n) => estimate(n.bytes), 'end'],
      ['Free space', (n) => html`<${FreeSpace} ...${n} />`, 'end'],
      ['Disk sync', (n) => html`<${DiskLatency} ...${n} />`, 'end'],
      ['Clock', (n) => html`<${ClockOffset} ...${n} />`, 'end'],
      [
        '',
        (n) =>
          members.length > 1 &&
          html`${n.state === 'draining' && html`<${Button} class="plain" action=${nodeAction('PUT', n, '/activate')}>Activate<//>`}
      ${n.state === 'active' && n.alive && html`<${Button} class="plain" confirm=${drainPrompt(n)} action=${nodeAction('PUT', n, '/drain')}>Drain<//>`}
      ${(!n.alive || !hostedPartitions(n).length) && html`<${Button} class="plain" confirm=${removePrompt(n)} action=${nodeAction('DELETE', n, '', { force: !n.alive })}>Remove<//>`}`,
        'end',
      ],
    ]} />
  <//>`
}

/** Formats an estimated size. Zero does not mean empty, because estimates lag behind writes. */
const estimate = (bytes) => (bytes ? size(bytes) : '–')

const formatPartitions = (n) => (n === 1 ? '1 partition' : `${count(n)} partitions`)

function partitionLabel({ partition, pending, dedicatedTo }) {
  if (partition === 0) return '0 (accounts, applications)'
  if (pending) return `${partition} (pending)`
  return dedicatedTo ? `${partition} (dedicated to ${dedicatedTo})` : partition
}

function Partitions({ nodes, partitions }) {
  const names = Object.fromEntries(nodes.map((n) => [n.id, n.name]))
  const replicaLabel = ({ node, role, lag }) => {
    const name = names[node] ?? node
    if (role === 'missing' || role === 'failed') return `${name} (${role})`
    return lag ? `${name} (${count(lag)} behind)` : name
  }
  return html`<${Card} title="Partitions"><${Table} rows=${partitions} columns=${[
    ['Partition', partitionLabel],
    ['Leader', (p) => names[p.leader] ?? html`<${Badge} tone="bad">none<//>`],
    ['Size', (p) => estimate(p.bytes), 'end'],
    ['Utilization', (p) => (p.partition === 0 ? '–' : percent(p.utilization)), 'end'],
    ['Failure tolerance', (p) => ['none', '1 node'][p.survives] ?? `${p.survives} nodes`],
    ['Last verified', lastVerified],
    ['Replicas', (p) => p.replicas.map(replicaLabel).join(', ')],
    [
      '',
      (p) => p.replicas.length > 1 && html`<${Verify} names=${names} partition=${p.partition} />`,
      'end',
    ],
  ]} /><//>`
}

/**
 * Returns the tone and text for a verification. Only digests at the same log index are comparable.
 * @returns {[tone: string, text: string]}
 */
function verdictOf({ agree, replicas }, names) {
  if (agree) return ['good', 'consistent']
  const digests = replicas.filter((r) => !r.error)
  if (digests.some((a) => digests.some((b) => a.applied === b.applied && a.sum !== b.sum)))
    return ['bad', 'inconsistent']
  const failed = replicas.find((r) => r.error)
  return [
    'warn',
    failed ? `cannot check ${names[failed.node] ?? failed.node}` : 'too busy to compare',
  ]
}

/** A button that checks whether the replicas of a partition are consistent. */
function Verify({ partition, names }) {
  /** @type {State<[tone?: string, text?: string]>} */
  const [[tone, text], setVerdict] = useState([])
  const verify = async () => {
    setVerdict([])
    setVerdict(verdictOf((await request('GET', `/system/cluster/verify/${partition}`)).data, names))
  }
  return html`<span role="status">${text && html`<${Badge} tone=${tone}>${text}<//> `}</span>
    <${Button} class="plain" action=${verify}>Verify replicas<//>`
}
