// The application overview page: health, deployments and, while it is empty, the first steps.

import { collectionsOf, isBuiltIn, request, segment, serverURL } from './api.js'
import {
  html,
  useEffect,
  usePolling,
  useRequest,
  useState,
  useWrites,
  Button,
  ErrorMessage,
  count,
  Icon,
  PageHeader,
  Stat,
} from './ui.js'
import { restrictAccess } from './access/mode.js'
import { GettingStarted } from './connect.js'
import { DeploymentStat, RecentDeployments, useDeployments } from './deployments.js'
import { FailedRequests, FunctionErrors, Traffic, periods } from './health.js'
import { Choice } from './manage.js'
/** @import { RequestState } from './ui.js' */

const refreshInterval = 10_000

/** Reports whether a result of useRequest has data or an error. */
/** @type {(request: RequestState) => boolean} */
const isSettled = ({ data, error }) => !!(data || error)

export function Application({ path, org, app }) {
  const management = `/management/orgs/${segment(org)}/apps/${segment(app)}`
  const [period, setPeriod] = useState('hour')
  const health = useRequest(management + '/health', { period })
  const runs = useRequest(management + '/functions/logs', { outcome: 'failed', limit: 20 })
  const deployments = useDeployments(path)
  const loaded = useRequest(path)
  usePolling(refreshInterval, health.reload)
  usePolling(refreshInterval, () => Promise.all([runs, deployments, loaded].map((r) => r.reload())))
  const traffic = health.data?.data
  const totals = loaded.data && totalsOf(collectionsOf(loaded.data))
  const isEmpty = totals?.entities === 0 && totals.users === 0
  // In an empty application, the first steps replace the notice that there are no requests.
  const isIdle = traffic?.total.requests === 0 && !health.data.missing?.length
  const hidesTraffic = isIdle && (isEmpty || !isSettled(loaded))
  const details = () => html`
    ${isEmpty && html`<${GettingStarted} path=${path} />`}
    <div class="stats">
      <${DeploymentStat} deployments=${deployments.data?.data} />
      ${totals && html`<${Totals} ...${totals} />`}
    </div>
    <${ErrorMessage} error=${loaded.error} retry=${loaded.reload} />
    ${traffic?.failures.length > 0 && html`<${FailedRequests} failures=${traffic.failures} />`}
    <${FunctionErrors} path=${path} runs=${runs} />
    ${deployments.data?.data.length !== 0 && html`<${RecentDeployments} path=${path} loaded=${deployments} />`}`
  // The charts do not wait for the other requests, which fail slowly if the data is unavailable.
  const isReady = [health, runs, deployments, loaded].every(isSettled)
  return html`<${PageHeader} title=${app} description=${html`<code>${serverURL + path}</code>`}>
      <${Choice} label="Period" options=${Object.entries(periods)} value=${period} select=${setPeriod} />
      <a class="button" href="${serverURL}/docs/api?app=${path.slice(1)}"><${Icon} name="code" />API reference</a>
    <//>
    ${!hidesTraffic && html`<${Traffic} health=${health} period=${period} />`}
    ${isReady ? details() : isSettled(health) && html`<p class="quiet">Loading …</p>`}`
}

/** Counts the application's own collections, their entities and the users. */
function totalsOf(collections) {
  const own = collections.filter((c) => !isBuiltIn(c.name))
  return {
    collections: own.length,
    entities: own.reduce((sum, c) => sum + (c.count ?? 0), 0),
    users: collections.find((c) => c.name === 'users')?.count ?? 0,
  }
}

const Totals = ({ collections, entities, users }) => html`
  <${Stat} label="Your collections">${count(collections)}<//>
  <${Stat} label="Entities in them">${count(entities)}<//>
  <${Stat} label="Users">${count(users)}<//>`

const openAccessWarnings = {
  guests: 'Anyone has full access to this application without signing in.',
  users: 'Anyone who signs up can read, modify and delete all data in this application.',
  byDefault:
    'This application is open by default. Only programs and pages on the machine of a loopback ' +
    'server may use it. All other guests and users are rejected until you choose its access.',
}

/**
 * Displays warnings above an application page: while guests or all users have full access, and if
 * the page edits something that the project's next deployment would overwrite. deployed is the
 * page's result of deployedBy.
 */
export function Warnings({ org, app, deployed, children }) {
  const management = `/management/orgs/${segment(org)}/apps/${segment(app)}`
  const loaded = useRequest(management + '/access', undefined, { quiet: true })
  const deployments = useRequest(management + '/deployments', undefined, { quiet: true })
  // A write may change permissions or rules.
  useWrites(loaded.reload)
  // The project may have been deployed for the first time since the last page was opened.
  useEffect(() => void (deployed && isSettled(deployments) && deployments.reload()), [deployed])
  const { access, open, openByDefault } = loaded.data?.data ?? {}
  const managed = deployments.data?.managed ?? {}
  // Wait for the responses, because inserting a warning later would shift the layout.
  if (![loaded, deployments].every(isSettled)) return html`<p class="quiet">Loading …</p>`
  const question =
    'Restrict users to their own entities? Collections without rules will deny all users, and clients that rely on broader access will stop working.' +
    (managed.config
      ? ' Also set “access: owner” in trellis.yaml, or the next deployment undoes this.'
      : '')
  const warning = open?.includes('guests') ? openAccessWarnings.guests : openAccessWarnings.users
  return html`${
    open?.length > 0 &&
    html`<div class="problem openness" role="alert"><span>${openByDefault ? openAccessWarnings.byDefault : warning}</span>
    ${
      openByDefault &&
      html`<${Button} confirm=${'Open this application to everyone? ' + warning}
      action=${() => request('PUT', management + '/access', { body: { access: 'open' } })}>Open to everyone …<//>`
    }
    ${
      access === 'open' &&
      html`<${Button} confirm=${question}
      action=${() => restrictAccess(management)}>Restrict access …<//>`
    }</div>`
  }
    ${deployed && managed[deployed.part] && html`<${OverwriteWarning} ...${deployed} />`}
    ${children}`
}

function OverwriteWarning({ part, subject }) {
  const advice =
    part === 'config'
      ? html`Edit <code>trellis.yaml</code> instead, or copy your changes there from <code>trellis pull</code>.`
      : 'To keep a change, also make it in the project.'
  return html`<p class="notice managed" role="note">
    <b>The next <code>trellis deploy</code> overwrites changes to ${subject}.</b> So does a running <code>trellis dev</code>. ${advice}
  </p>`
}
