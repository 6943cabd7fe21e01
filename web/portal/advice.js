// The page that lists an application's inefficient queries and adds the indexes that they lack.

import { ApiError, managementPath } from './api.js'
import { equal } from './designmodel.js'
import { deployDesign, designOf, loadSnapshot } from './designsave.js'
import { MissingNodes } from './operate.js'
import {
  count,
  html,
  useRequest,
  Button,
  Card,
  Empty,
  Loaded,
  PageHeader,
  Snippet,
  Time,
} from './ui.js'

export function IndexAdvice({ path }) {
  const loaded = useRequest(managementPath(path) + '/advice')
  const card = (q) => html`<${Card} key="${q.collection} ${q.underRule} ${q.query}"
      title=${(q.collection || 'Connections') + (q.underRule ? ', under the read rule' : '')}>
    <${Snippet} code=${q.query} />
    <p class="quiet">Runs: ${count(q.runs)}. Keys examined: ${count(q.examined)}. Results: ${count(q.returned)}. Last run: <${Time} at=${q.lastRun} /></p>
    <${Advice} of=${q.advice} label="Advice: " path=${path} collection=${q.collection} added=${loaded.reload} />
  <//>`
  const empty = html`<${Empty} icon="gauge" title="No inefficient queries">
    A query stays in this list for 24 hours, or until its index is ready.
  <//>`
  // The list is not polled, because a button must not move while the user is about to click it.
  return html`<${PageHeader} title="Index advice"
      description="Queries that examined many keys per result, most expensive first.">
      <${Button} action=${loaded.reload}>Refresh<//>
    <//>
    <${Loaded} of=${loaded}>${({ data, missing }) => html`
      <${MissingNodes} nodes=${missing} />
      ${data.length ? data.map(card) : html`<${Card} title="Queries">${empty}<//>`}`}
    <//>`
}

const indexSettings = ['indexes', 'search', 'vectors', 'words', 'fields']

/** Displays advice, with a button that applies it if it names an index. */
export function Advice({ of: advice, label, path, collection, added }) {
  const add = async () => {
    await addIndexes(path, collection, advice)
    await added()
  }
  return html`<p>${label}${advice.message}.</p>
    ${indexSettings.some((name) => advice[name]) && html`<${Button} action=${add}>Add index<//>`}`
}

/** Extends the current settings. A concurrent change causes an error instead of being overwritten. */
async function addIndexes(path, collection, advice) {
  const snapshot = await loadSnapshot(path)
  const design = designOf(snapshot, collection)
  if (!design.settings) throw new ApiError(0, '', `The collection ${collection} does not exist.`)
  const settings = { ...design.settings }
  for (const name of indexSettings) {
    if (!advice[name] || (name === 'fields' && (settings.fields ?? 'all') === 'all')) continue
    const current = Array.isArray(settings[name]) ? settings[name] : []
    settings[name] = [...current, ...advice[name].filter((a) => !current.some((b) => equal(a, b)))]
  }
  await deployDesign(snapshot, collection, { ...design, settings })
}
