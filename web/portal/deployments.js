// Follows and displays deployments. Every change of an application's settings is one.

import { ApiError, managementPath, request, segment } from './api.js'
import {
  html,
  count,
  usePolling,
  useRequest,
  Badge,
  Button,
  Card,
  Loaded,
  Shortened,
  Stat,
  Table,
  Time,
} from './ui.js'

const pollInterval = 1000
const deploymentURL = (management, id) => `${management}/deployments/${id}`

/** Reports whether a later request may succeed, so that polling should continue. */
export const isTransient = (error) => error?.status === 0 || error?.status >= 500

export const isBuilding = (deployment) => deployment?.state === 'building'

/** Cancels a deployment. management is the application's path in the management API. */
export const cancelDeployment = (management, id) => request('DELETE', deploymentURL(management, id))

/** Waits until a submitted deployment has ended, and throws an ApiError if it has failed. */
export async function awaitDeployment(management, deployment) {
  while (isBuilding(deployment)) {
    await new Promise((done) => setTimeout(done, pollInterval))
    const url = deploymentURL(management, deployment.id)
    deployment = (await request('GET', url, { quiet: true })).data
  }
  if (deployment.error)
    throw new ApiError(409, 'conflict', `Deployment ${deployment.id}: ${deployment.error}`)
}

/** Returns {deployment, error, reload} for an optional ID, and polls until the build has ended. */
export function useDeployment(path, id) {
  const url = id && deploymentURL(managementPath(path), id)
  const loaded = useRequest(url, undefined, { quiet: true })
  const deployment = id && loaded.data?.data.id === id ? loaded.data.data : undefined
  const error = id && loaded.error
  usePolling(pollInterval, () => (isBuilding(deployment) || isTransient(error)) && loaded.reload())
  return { deployment, error, reload: loaded.reload }
}

/** Displays the progress of a build. The children follow the progress bar. */
export function BuildProgress({ title, deployment, children }) {
  const { scanned, total } = deployment.progress ?? {}
  const done = Math.min(scanned, total)
  return html`<div class="notice build-progress" role="status">
    <span>${title}${total > 0 && `: ${count(done)} of ${count(total)} entities`}</span>
    <progress aria-label=${title} ...${total > 0 && { max: total, value: done }} />
    ${children}
  </div>`
}

/** Links to the entities that have made a deployment fail. */
export function Violations({ path, deployment: { violations } }) {
  if (!violations) return null
  const unlisted = violations.count - violations.first.length
  return html`<ul>
    ${violations.first.map(
      ({ collection, uuid, reason }) => html`<li>
        <a href="#${path}/data/${segment(collection)}/${uuid}"><code>${uuid}</code></a>: ${reason}</li>`,
    )}
    ${unlisted > 0 && html`<li>and ${count(unlisted)} more</li>`}
  </ul>`
}

/** Displays a deployment that is building, with a button that cancels it, or that has an error. */
export function DeploymentStatus({ path, deployment, reload }) {
  if (isBuilding(deployment)) {
    const cancel = () => cancelDeployment(managementPath(path), deployment.id).finally(reload)
    return html`<${BuildProgress} title="Building deployment ${deployment.id}" deployment=${deployment}>
      <${Button} action=${cancel}>Cancel deployment<//>
      <small>The current settings apply until the build has finished. You can leave this page.</small>
    <//>`
  }
  if (!deployment?.error) return null
  const outcome =
    deployment.state === 'failed'
      ? 'failed, and nothing was changed'
      : 'is active, but a setting could not be applied'
  return html`<div class="problem" role="alert">
    Deployment ${deployment.id} ${outcome}: ${deployment.error}
    <${Violations} path=${path} deployment=${deployment} />
  </div>`
}

const stateTones = { active: 'good', building: 'warn', incomplete: 'warn', failed: 'bad' }

/**
 * Displays the state of one of the listed deployments. In the API, every deployment that has taken
 * effect stays active. Here, only the last to take effect is, and the earlier ones are "applied".
 */
function State({ of: deployment, among }) {
  let { state } = deployment
  if (state === 'active') {
    // A deployment that needs a build can finish after one that was submitted later.
    const isLater = (d) => (d.finished - deployment.finished || d.id - deployment.id) > 0
    if (among.some((d) => d.state === 'active' && isLater(d))) state = 'applied'
    else if (deployment.error) state = 'incomplete'
  }
  return html`<${Badge} tone=${stateTones[state]}>${state}<//>`
}

function describeParts({ collections = [], bundle, release }) {
  const parts = [...collections, bundle && `bundle ${bundle}`, release && `site release ${release}`]
  return parts.filter(Boolean).join(', ') || '–'
}

/** Returns the result of useRequest for the last deployments, and polls during a build. */
export function useDeployments(path) {
  const loaded = useRequest(managementPath(path) + '/deployments')
  const building = loaded.data?.data.find(isBuilding)
  usePolling(pollInterval, () => (building || isTransient(loaded.error)) && loaded.reload())
  return loaded
}

/** Displays the state of the newest deployment that is not a dry run. */
export function DeploymentStat({ deployments }) {
  if (!deployments) return null
  const last = deployments.find((d) => !d.dryRun)
  return html`<${Stat} label="Last deployment">
    ${last ? html`#${last.id} <${State} of=${last} among=${deployments} />` : 'None'}
  <//>`
}

/** Lists the result of useDeployments. */
export function RecentDeployments({ path, loaded }) {
  const building = loaded.data?.data.find(isBuilding)
  const describeError = (d) =>
    d.violations
      ? html`<details><summary>${d.error}</summary><${Violations} path=${path} deployment=${d} /></details>`
      : d.error
  const columns = [
    ['ID', (d) => d.id],
    [
      'State',
      (d) => html`<${State} of=${d} among=${loaded.data.data} />${d.dryRun && ' (dry run)'}`,
    ],
    ['Started', (d) => html`<${Time} at=${d.created} />`],
    ['By', (d) => d.by],
    ['Changes', describeParts, 'wrap'],
    ['Error', describeError, 'wrap'],
  ]
  return html`<${Card} title="Recent deployments"
    description="A change of settings, functions or the site takes effect completely or not at all.">
    <${DeploymentStatus} path=${path} deployment=${building} reload=${loaded.reload} />
    <${Loaded} of=${loaded}>
      ${({ data }) => html`<${Shortened} rows=${data}>${(rows) => html`<${Table} rows=${rows} columns=${columns} />`}<//>`}
    <//>
  <//>`
}
