// The cluster page (superuser only): health, nodes and partitions.

import { request, segment } from './api.js'
import { Moves, Saturation, percent } from './moves.js'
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

export function Cluster() {
  const loaded = useRequest('/system/cluster'),
    status = useRequest('/status')
  const [draft, setDraft] = useState()
  usePolling(3000, loaded.reload)
  usePolling(30_000, status.reload)
  return html`<${PageHeader} title="Cluster" description="The nodes, and the partitions of data that they replicate." />
    <${Loaded} of=${loaded}>${({ data }) => html`
      <${Paused} ...${data} />
      <${Integrity} ...${data} />
      <${Health} ...${data} nodes=${data.nodes.filter((n) => n.state !== 'removed')} />
      <${Membership} ...${data} />
      <${Failures} ...${data} />
      <${Saturation} ...${data} move=${setDraft} />
      <${Summary} ...${data} status=${status.data?.status.node} />
      <${Nodes} ...${data} reload=${loaded.reload} />
      <${Resealed} ...${data} />
      <${Moves} ...${data} draft=${draft} setDraft=${setDraft} />
      <${Partitions} ...${data} />`}
    <//>`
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

/** Displays whether an old encryption key can be removed. */
function Resealed({ resealed, resealPending, resealError }) {
  if (resealError)
    return html`<div class="problem" role="alert">Key rotation is incomplete: ${resealError}</div>`
  return resealed
    ? html`<p>Stored secrets are resealed: they need only the current key.</p>`
    : html`<p>Stored secrets may need an older key: ${resealPending}.</p>`
}

/** Warns about replicas that differ or have corrupt files, and about saved states. */
function Integrity({ nodes, partitions }) {
  const name = (id) => nodes.find((n) => n.id === id)?.name ?? id
  const problems = []
  for (const { partition, replicas, verification } of partitions) {
    if (verification?.noMajority)
      problems.push(`The replicas of partition ${partition} differ, and no majority agrees.`)
    for (const r of replicas) {
      if (r.corrupt) problems.push(`Partition ${partition} has a corrupt file on ${name(r.node)}.`)
      if (r.rejected && partition === 0)
        problems.push(`${name(r.node)} is quarantined because its system partition differs.`)
    }
  }
  for (const n of nodes)
    for (const s of n.savedStates ?? [])
      problems.push(`${n.name} has saved a differing replica as ${s.name} (${size(s.bytes)}).`)
  return problems.map(
    (text) =>
      html`<div class="problem" role="alert">${text} Run <code>trellis cluster status</code> to find the runbook.</div>`,
  )
}

function lastVerified({ verification: v }) {
  return v ? new Date(v.time).toLocaleString() + (v.complete ? '' : ' (incomplete)') : '–'
}

/** Warns that a restored cluster has not been resumed. */
function Paused({ paused }) {
  return paused
    ? html`<div class="problem" role="alert">This cluster was restored and is paused. It sends no webhooks, emails or notifications until you run <code>trellis cluster resume</code>.</div>`
    : null
}

const diskFaults = {
  rolled_back: 'was started from an old copy of its disk, and has been stopped',
  other_cluster: 'has probably lost its disk, because two clusters have a member at its address',
}

/** Reports the outages and disk faults of nodes, and the zones that must not fail. */
function Membership({ nodes, criticalZones }) {
  return html`
    ${nodes.map((n) => n.diskFault && html`<div class="problem" role="alert">${n.name} ${diskFaults[n.diskFault]}. Run <code>trellis cluster status</code> to find the runbook.</div>`)}
    ${criticalZones && html`<div class="problem" role="alert">Some data will be unavailable if any of these zones fails: ${criticalZones.map((z) => z || '(no zone)').join(', ')}.</div>`}
    ${nodes.map((n) => n.downSince && html`<p class="quiet">${n.name} has been down since ${new Date(n.downSince).toLocaleString()}.</p>`)}`
}

const failureCauses = {
  apply: 'it could not apply a command',
  mismatch: 'its data differs from that of the other replicas',
  corrupt: 'its data has a bad checksum',
  repair: 'a repair was requested',
}

/** Lists the failed replicas and the running repairs. */
function Failures({ nodes, partitions }) {
  const describe = ({ node, failure: f }) => {
    const details = [f.index && `log index ${f.index}`, f.command, f.application, f.error]
    const name = nodes.find((n) => n.id === node)?.name ?? node
    const suffix = details.some(Boolean) ? ` (${details.filter(Boolean).join(', ')})` : ''
    return `The replica on ${name} has stopped because ${failureCauses[f.cause]}${suffix}. `
  }
  const outlook = (p) => {
    if (p.repairing) return 'A repair is in progress.'
    if (p.leader) return 'The cluster replaces failed replicas automatically.'
    return html`To see what a repair would lose, run <code>trellis cluster repair ${p.partition}</code>.`
  }
  return partitions
    .filter((p) => p.repairing || p.replicas.some((r) => r.failure))
    .map(
      (p) =>
        html`<div class="problem" role="alert">Partition ${p.partition}: ${p.replicas.filter((r) => r.failure).map(describe)}${outlook(p)}</div>`,
    )
}

/** Displays how many node failures the cluster can currently tolerate. */
function Health({ nodes, partitions }) {
  const tolerated = Math.min(...partitions.map((p) => p.survives)),
    leaderless = partitions.filter((p) => !p.leader).length
  if (leaderless)
    return html`<div class="problem" role="alert">${leaderless === 1 ? 'A partition has' : `${count(leaderless)} partitions have`} no leader. The affected data is unavailable for reads and writes.</div>`
  if (tolerated > 0)
    return html`<p class="good">The cluster can tolerate the failure of ${tolerated === 1 ? 'any one node' : `any ${tolerated} nodes`} without data loss or downtime.</p>`
  return nodes.length > 2
    ? html`<div class="problem" role="alert">${nodes.filter((n) => !n.alive).map((n) => n.name + ' is unreachable. ')}If another node fails, some data will be unavailable until that node recovers.</div>`
    : html`<p class="quiet">${nodes.length === 1 ? 'If this node fails' : 'If one of the two nodes fails'}, all data will be unavailable until it recovers. A three-node cluster tolerates one node failure.</p>`
}

function Nodes({ nodes, partitions, reload }) {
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
  return html`<${Card} title="Partitions"><${Table} rows=${partitions} columns=${[
    ['Partition', partitionLabel],
    ['Leader', (p) => names[p.leader] ?? html`<${Badge} tone="bad">none<//>`],
    ['Size', (p) => estimate(p.bytes), 'end'],
    ['Utilization', (p) => (p.partition === 0 ? '–' : percent(p.utilization)), 'end'],
    ['Failure tolerance', (p) => ['none', '1 node'][p.survives] ?? `${p.survives} nodes`],
    ['Last verified', lastVerified],
    [
      'Replicas',
      (p) =>
        p.replicas
          .map((r) => `${names[r.node] ?? r.node}${r.lag ? ` (${count(r.lag)} behind)` : ''}`)
          .join(', '),
    ],
    [
      '',
      (p) => p.replicas.length > 1 && html`<${Verify} names=${names} partition=${p.partition} />`,
      'end',
    ],
  ]} /><//>`
}

/** Returns the tone and text for a verification. Only digests at the same log index are comparable. */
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
  const [[tone, text], setVerdict] = useState([])
  const verify = async () => {
    setVerdict([])
    setVerdict(verdictOf((await request('GET', `/system/cluster/verify/${partition}`)).data, names))
  }
  return html`<span role="status">${text && html`<${Badge} tone=${tone}>${text}<//> `}</span>
    <${Button} class="plain" action=${verify}>Verify replicas<//>`
}
