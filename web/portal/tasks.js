// The background task pages: per application for administrators, server-wide for the superuser.

import { isSuperuser, request, segment } from './api.js'
import {
  html,
  usePolling,
  useRequest,
  Badge,
  Button,
  Card,
  Empty,
  Loaded,
  PageHeader,
  Table,
  Time,
  count,
  size,
} from './ui.js'

const amount = (t, n) => (t.kind === 'import-file' ? size(n) : count(n))
const progress = (t) =>
  t.total > 0
    ? html`<progress aria-label=${t.kind} value=${t.done} max=${t.total} /> ${amount(t, t.done)} of ${amount(t, t.total)}`
    : t.done > 0 && count(t.done)
const state = (t) =>
  t.state === 'dead'
    ? 'failed'
    : t.attempts > 0
      ? 'retrying'
      : t.notBefore > Date.now()
        ? 'waiting'
        : 'running'
const tones = { failed: 'bad', retrying: 'warn', running: 'good' }
const stateBadge = (t) => html`<${Badge} tone=${tones[state(t)]}>${state(t)}<//>`
// Matches the scheduled deletion of a file that is still in use.
const isPendingExpiry = (t) => t.kind === 'drop-blob' && state(t) === 'waiting'
const nextRun = (t) =>
  t.state !== 'dead' && t.notBefore > Date.now() && html`<${Time} at=${t.notBefore} />`

/** A table of tasks that omits pending expirations. */
function TaskTable({ tasks, columns }) {
  const rows = tasks.filter((t) => !isPendingExpiry(t))
  return rows.length
    ? html`<${Table} rows=${rows} columns=${columns} />`
    : html`<${Empty} icon="list-checks" title="No active tasks">Completed tasks are not listed.<//>`
}

export function Tasks({ org, app }) {
  const path = `/management/orgs/${segment(org)}/apps/${segment(app)}/tasks`
  const loaded = useRequest(path)
  usePolling(3000, loaded.reload)
  const cancel = (t) =>
    t.cancellable &&
    html`<${Button} class="plain" confirm="Cancel this task? Completed work will not be rolled back." action=${async () => {
      await request('DELETE', `${path}/${t.uuid}`)
      loaded.reload()
    }}>Cancel<//>`
  return html`<${PageHeader} title="Tasks"
      description="Exports, imports, emails, notifications and large deletions run in the background and survive restarts.">
      <a class="button" href="#/${segment(org)}/${segment(app)}/transfer">Recent imports and exports</a>
    <//>
    <${Loaded} of=${loaded}>${({ data, more }) => html`
      <${Card} title="Active tasks"><${TaskTable} tasks=${data.filter((t) => t.kind !== 'mail')} columns=${[
        ['Task', (t) => [t.kind, t.subject].join(' ')],
        ['State', stateBadge],
        ['Progress', progress],
        ['Created', (t) => html`<${Time} at=${t.created} />`],
        ['Next step', nextRun],
        ['Last error', (t) => t.lastError, 'wrap'],
        ['', cancel, 'end'],
      ]} /><//>
      <${Card} title="Email queue">
      <${Table} rows=${data.filter((t) => t.kind === 'mail')} empty="No queued emails." columns=${[
        ['Created', (t) => html`<${Time} at=${t.created} />`],
        ['State', stateBadge],
        ['Failed attempts', (t) => count(t.attempts)],
        ['Next attempt', nextRun],
        ['Last error', (t) => t.lastError, 'wrap'],
      ]} /><//>
      ${data.some((t) => t.state === 'dead') && html`<p class="quiet">${isSuperuser() ? html`You can retry failed tasks on the <a href="#tasks">server tasks</a> page.` : 'Only the superuser can retry failed tasks.'}</p>`}
      ${more && html`<p class="quiet">More tasks exist than are shown.</p>`}`}<//>`
}

export function SystemTasks() {
  const loaded = useRequest('/system/tasks')
  usePolling(3000, loaded.reload)
  const act =
    (method, t, suffix = '') =>
    async () => {
      await request(method, `/system/tasks/${t.id}${suffix}`)
      loaded.reload()
    }
  const list = (tasks) =>
    html`<${TaskTable} tasks=${tasks} columns=${[
      ['Task', (t) => t.kind],
      ['State', stateBadge],
      ['Partition', (t) => t.partition],
      ['Progress', progress],
      ['Next step', nextRun],
      ['Failed attempts', (t) => t.attempts > 0 && count(t.attempts)],
      ['Last error', (t) => t.lastError, 'wrap'],
      [
        '',
        (t) =>
          html`${(t.state === 'dead' || t.attempts > 0) && html`<${Button} class="plain" action=${act('PUT', t, '/retry')}>Retry<//>`}${t.state === 'dead' && html`<${Button} class="plain" confirm="Discard this task? Its remaining work will not be performed." action=${act('DELETE', t)}>Discard<//>`}`,
        'end',
      ],
    ]} />`
  // Matches the recurring maintenance tasks that every partition has.
  const isMaintenance = (t) => !t.application && t.state !== 'dead' && !t.attempts && !t.total
  return html`<${PageHeader} title="Server tasks"
      description="Tasks of all applications and of the server itself. Failed tasks, such as undeliverable emails, are listed first." />
    <${Loaded} of=${loaded}>${({
      data,
    }) => html`<${Card} title="Active tasks">${list(data.tasks.filter((t) => !isMaintenance(t)))}<//>
      ${data.more && html`<p class="quiet">More tasks exist than are shown.</p>`}
      <details><summary>Routine maintenance</summary>${list(data.tasks.filter(isMaintenance))}</details>`}<//>`
}
