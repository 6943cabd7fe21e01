// The functions page: the deployed bundle, its schedules, the log and the call queue.

import { managementPath, parse, request, stringify } from './api.js'
import {
  html,
  useRequest,
  useState,
  Badge,
  Button,
  Card,
  Dialog,
  Empty,
  ErrorMessage,
  Form,
  Loaded,
  PageHeader,
  Snippet,
  Table,
  Tabs,
  Time,
} from './ui.js'
import { useResource, DeployCommand } from './manage.js'
import { CodeEditor } from './editor.js'
import { CallQueue, FunctionLog } from './runs.js'
/** @import { State } from './ui.js' */

const tabs = { deployment: 'Deployment', cron: 'Cron', logs: 'Logs', queue: 'Queue' }
const isCallable = ({ kind }) => ['query', 'mutation', 'action'].includes(kind)

const example = `// functions/index.ts
import { query } from 'trellis'

export const hello = query({ allow: 'anyone' }, () => 'Hello')`

const cronExample = `export const nightly = mutation({ cron: '0 3 * * *' }, async (ctx) => {
  await ctx.collection('reports').create({ time: Date.now() })
})`

export function Functions({ path, org, app, query }) {
  const url = managementPath(path) + '/functions'
  const loaded = useRequest(url)
  /** @type {State<{name: string, kind: string, args?: object}>} */
  const [running, setRunning] = useState()
  const tab = Object.hasOwn(tabs, query.tab) ? query.tab : 'deployment'
  const showLogs = (name) => (location.hash = `#${path}/functions?tab=logs&function=${name}`)
  const actions = (fn) => html`
    ${isCallable(fn) && html`<button class="plain" onClick=${() => setRunning(fn)}>Run …</button> `}
    <button class="plain" onClick=${() => showLogs(fn.name)}>Logs</button>`
  const content = () => {
    if (tab === 'queue') return html`<${CallQueue} path="${url}/calls" />`
    if (tab === 'logs')
      return html`<${FunctionLog} path="${url}/logs" name=${query.function ?? ''}
        functions=${loaded.data?.data.functions ?? []}
        select=${showLogs} />`
    if (loaded.error?.code === 'entity_not_found')
      return html`<${Empty} icon="square-function" title="No functions are deployed">
        Write a function, and deploy its directory.
        <${Snippet} code=${example} />
        <${DeployCommand} args="functions" path=${path} org=${org} app=${app} />
      <//>`
    const View = tab === 'cron' ? Schedules : Bundle
    const undeploy = () => removeFunctions(url).then(loaded.reload)
    return html`<${Loaded} of=${loaded}>
      ${({ data }) => html`<${View} ...${data} url=${url} actions=${actions} undeploy=${undeploy} />`}
    <//>`
  }
  return html`<${PageHeader} title="Functions"
      description="Your server-side code, which runs on request, on changes or on a schedule." />
    <${Tabs} label="Functions" tabs=${tabs} selected=${tab}
      select=${(key) => (location.hash = `#${path}/functions?tab=${key}`)} />
    ${content()}
    ${running && html`<${RunDialog} path=${path} fn=${running} close=${() => setRunning()} />`}`
}

/** Removes all functions. If they have queued calls, it asks the user for a second confirmation. */
async function removeFunctions(url) {
  try {
    await request('DELETE', url)
  } catch (error) {
    if (error.code !== 'confirmation_required') throw error
    const reasons = error.message.split('\n').slice(1).join('\n')
    if (confirm(`${reasons}\n\nRemove the functions anyway?`))
      await request('DELETE', url, { query: { allowDestructive: true } })
  }
}

/** Describes the callers or the events that run a function. */
function callers({ collection, allow, cron, paths }) {
  if (collection) return `Writes to ${collection}`
  const who = Array.isArray(allow)
    ? `Roles: ${allow.join(', ')}`
    : ({ anyone: 'Anyone', users: 'Signed-in users' }[allow] ?? 'Administrators')
  if (paths) return `${who}; site: ${paths.join(', ')}`
  return cron ? `${who}; cron` : who
}

function Bundle({ number, deployed, functions, actions, undeploy }) {
  const columns = [
    ['Name', (fn) => html`<code>${fn.name}</code>`],
    ['Kind', (fn) => html`<${Badge}>${fn.kind}<//>`],
    ['Called by', callers, 'wrap'],
    ['', actions, 'end'],
  ]
  const remove = html`<${Button} class="danger" action=${undeploy}
    confirm="Remove all functions, including the hooks that validate writes?">Undeploy<//>`
  return html`<${Card} title="Bundle ${number}" description=${html`<${Time} at=${deployed} />`}
    actions=${remove}>
    <${Table} rows=${functions} columns=${columns} empty="The bundle exports no functions." />
  <//>`
}

const zonePrefix = /^\s*\w+\s*=\s*["']*([^\s"']*)\S*\s+/

function Schedules({ url, functions, actions }) {
  const rows = functions.filter((fn) => fn.cron)
  const queue = useResource(rows.length > 0 && url + '/calls', { limit: 1000 })
  const nextCall = ({ name }) => {
    if (!queue.data) return null
    if (queue.data.cursor) return 'See the queue'
    const calls = queue.data.data.filter(
      (call) => call.function === name && call.state !== 'failed',
    )
    return html`<${Time} at=${calls.length && Math.min(...calls.map((call) => call.due))} />`
  }
  const columns = [
    ['Name', (fn) => html`<code>${fn.name}</code>`],
    ['Schedule', (fn) => html`<code>${fn.cron.replace(zonePrefix, '')}</code>`],
    ['Time zone', (fn) => zonePrefix.exec(fn.cron)?.[1] || 'UTC'],
    ['Next call', nextCall],
    ['', actions, 'end'],
  ]
  if (rows.length)
    return html`<${Table} rows=${rows} columns=${columns} /><${ErrorMessage} error=${queue.error} />`
  return html`<${Empty} icon="clock" title="No cron jobs">
    Add the option <code>cron</code> to a mutation or an action.
    <${Snippet} code=${cronExample} />
  <//>`
}

/** Calls a function and displays its result. */
function RunDialog({ path, fn, close }) {
  const [args, setArgs] = useState('{}')
  /** @type {State<string>} */
  const [result, setResult] = useState()
  const run = async () => {
    setResult()
    const { data } = await request('POST', `${path}/_functions/${fn.name}`, {
      body: parse(args),
      secret: true,
    })
    setResult(stringify(data, 2))
  }
  const schema = html`<details>
    <summary>Schema of the arguments</summary><pre>${stringify(fn.args, 2)}</pre>
  </details>`
  return html`<${Dialog} drawer title="Run ${fn.name}" close=${close}>
    <p class="quiet">The function runs on the application's real data, called by an administrator.</p>
    <${Form} action=${run} button="Run">
      <div class="field tall-editor"><span>Arguments</span>
        <${CodeEditor} label="Arguments" language="json" value=${args} onChange=${setArgs} />
      </div>
      ${fn.args && schema}
    <//>
    ${result && html`<h3>Result</h3><${Snippet} code=${result} />`}
  <//>`
}
