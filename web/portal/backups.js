// The backups page (superuser only): stored backups, restorable times and restore commands.

import {
  html,
  useRequest,
  useState,
  Badge,
  Button,
  Card,
  Download,
  Empty,
  Field,
  Icon,
  Loaded,
  PageHeader,
  Snippet,
  Table,
  Tabs,
  Time,
  size,
} from './ui.js'
/** @import { State } from './ui.js' */

/** The page does not poll, because listing an object store is slow and may be billed. */
export function Backups() {
  const loaded = useRequest('/system/backups')
  const status = useRequest('/status')
  const cluster = useRequest('/system/cluster')
  const refresh = () => Promise.all([loaded, status, cluster].map((r) => r.reload()))
  const problems = {
    'The backup store cannot be read': loaded.data?.data.error,
    'The last scheduled backup failed': status.data?.status.node?.backups?.error,
    'Recent writes cannot be archived': cluster.data?.data.partitions.find((p) => p.archive?.error)
      ?.archive.error,
  }
  return html`<${PageHeader} title="Backups" description="Restore the cluster or one application to an earlier time.">
      <${Button} action=${refresh}><${Icon} name="refresh-cw" />Refresh<//>
      <${Download} path="/system/backup"><${Icon} name="download" />Download backup<//>
    <//>
    ${Object.entries(problems).map(([title, error]) => error && html`<p class="problem" role="alert">${title}: ${error}</p>`)}
    <${Loaded} of=${loaded}>${({ data }) => (data.scheduled ? !data.error && html`<${Store} ...${data} />` : html`<${Disabled} />`)}<//>`
}

function Disabled() {
  return html`<${Card}><${Empty} icon="history" title="Scheduled backups are disabled">
    Start every node with a shared directory or an S3 bucket to be able to restore to any point in time.
    <${Snippet} code="trellis serve --backup-to /mnt/backups" />
    To restore a backup that you have downloaded:
    <${Snippet} code="trellis restore --from FILE.tar --data-dir restored" />
  <//><//>`
}

function Store({ cluster, store, archiving, ranges, backups }) {
  return html`
    ${!archiving && html`<p class="notice">Log archiving is disabled, so writes after the last backup cannot be restored. Set <code>--backup-log-every</code> to enable it.</p>`}
    <${Card} title="Restorable times">
      ${ranges.length > 0 && html`<${Timeline} ranges=${ranges} />`}
      <${Ranges} ranges=${ranges} />
    <//>
    ${ranges.length > 0 && html`<${Restore} cluster=${cluster} store=${store} ranges=${ranges} />`}
    <${Card} title="Scheduled backups" description=${html`Stored in <code>${store}</code>`}>
      <${Table} rows=${[...backups].reverse()} empty="The first backup has not finished yet." columns=${[
        ['Started', (b) => html`<${Time} at=${b.started} />`],
        ['Size', (b) => (b.bytes ? size(b.bytes) : 'unknown'), 'end'],
        ['File', (b) => html`<code>${b.name}</code>`, 'wrap'],
      ]} />
    <//>`
}

/** Draws the ranges to scale. The table below it has the same information. */
function Timeline({ ranges }) {
  const start = ranges[0].from
  const percent = (milliseconds) => `${(100 * milliseconds) / (ranges.at(-1).to - start + 1)}%`
  return html`<svg class="ops-timeline" aria-hidden="true">
    ${ranges.map((r) => html`<rect x=${percent(r.from - start)} width=${percent(r.to - r.from + 1)} height="100%" />`)}
  </svg>`
}

/** Lists the ranges and the gaps that follow them. */
function Ranges({ ranges }) {
  const rows = ranges.flatMap((r, i) =>
    r.open ? [r] : [r, { gap: true, from: r.to, to: ranges[i + 1]?.from }],
  )
  return html`<${Table} rows=${rows} empty="There is no time to which all partitions can be restored yet." columns=${[
    [
      'State',
      (r) => html`<${Badge} tone=${r.gap ? 'bad' : 'good'}>${r.gap ? 'gap' : 'restorable'}<//>`,
    ],
    ['From', (r) => html`<${Time} at=${r.from} />`],
    [
      'To',
      (r) =>
        r.to
          ? html`<${Time} at=${r.to} /> ${r.open && html`<small>last stored write</small>`}`
          : 'now',
    ],
  ]} />`
}

/** Formats a Unix time in milliseconds as the value of a datetime-local input. */
const localInput = (at) =>
  new Date(at - new Date(at).getTimezoneOffset() * 60_000).toISOString().slice(0, 19)

/** Quotes a word for a POSIX shell, if necessary. */
const quote = (word) => (/^[\w./:-]+$/.test(word) ? word : `'${word.replaceAll("'", `'\\''`)}'`)

/** Lets the user choose a time, and displays the command that restores it. */
function Restore({ cluster, store, ranges }) {
  // The text is stored separately, because it may be incomplete and has no milliseconds.
  /** @type {State<{text?: string, at?: number}>} */
  const [choice, choose] = useState({})
  const { at = ranges.at(-1).to, text = localInput(at) } = choice
  const [nearest] = ranges
    .map((r) => Math.min(Math.max(at, r.from), r.to))
    .sort((a, b) => Math.abs(a - at) - Math.abs(b - at))
  const onInput = ({ target: { value } }) => choose({ text: value, at: new Date(value).getTime() })
  const isAfterEnd = ranges.at(-1).open && at > ranges.at(-1).to
  const zone = Intl.DateTimeFormat().resolvedOptions().timeZone
  return html`<${Card} title="Restore" description="The commands only read the store. They do not change the running cluster.">
    <div class="ops-narrow">
      <${Field} label="Time (${zone})" name="at" type="datetime-local" step="1" value=${text} onInput=${onInput} />
    </div>
    ${
      Number.isNaN(at)
        ? html`<p class="notice" role="status">Enter a complete date and time.</p>`
        : nearest !== at &&
          html`<p class="notice actions" role="status">
        <span>This time is ${isAfterEnd ? 'after the last stored write' : 'outside the restorable ranges'}. The nearest time is <${Time} at=${nearest} />.</span>
        <button onClick=${() => choose({ at: nearest })}>Use nearest time</button>
      </p>`
    }
    <${Command} cluster=${cluster} store=${store} at=${nearest === at && at} />
  <//>`
}

/** Displays the restore command. It is hidden, but keeps its state, while at is false. */
function Command({ cluster, store, at }) {
  const [scope, setScope] = useState('cluster')
  const [org, setOrg] = useState('')
  const [app, setApp] = useState('')
  if (!at) return null
  const command = (verb, flags) =>
    [
      `trellis ${verb} --from ${quote(store)}`,
      `--cluster ${cluster}`,
      `--at ${new Date(at).toISOString()}`,
      flags,
    ].join(' \\\n  ')
  const names = `--org ${quote(org || 'ORG')} --app ${quote(app || 'APP')}`
  const views = {
    cluster: html`<${Snippet} code=${command('restore', '--data-dir restored')} />
      <p>Then run <code>trellis serve --data-dir restored</code> with the secret key that was in use at that time. The new cluster is paused until you run <code>trellis cluster resume</code>. Repeat any later revocations and password changes.</p>`,
    application: html`<div class="row">
        <${Field} label="Organization" name="org" value=${org} onInput=${(e) => setOrg(e.target.value)} />
        <${Field} label="Application" name="app" value=${app} onInput=${(e) => setApp(e.target.value)} />
      </div>
      <${Snippet} code=${command('export', `${names} --credentials -o restored.ndjson.gz`)} />
      <p>Then load the file with <code>trellis import --credentials</code>. Keep it secret, because it contains password hashes.</p>`,
  }
  const tabs = { cluster: 'Whole cluster', application: 'One application' }
  return html`<${Tabs} label="What to restore" tabs=${tabs} selected=${scope} select=${setScope} />
    ${views[scope]}
    <p class="quiet">Keys and S3 credentials are read from the environment, or from the node's settings with <code>--config FILE</code>.</p>`
}
