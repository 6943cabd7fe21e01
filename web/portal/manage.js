// Components and functions shared by the pages that manage an application.

import { request, stringify, watch } from './api.js'
import {
  html,
  useEffect,
  useLayoutEffect,
  usePolling,
  useRequest,
  useState,
  Button,
  Dialog,
  Form,
  Icon,
  Loaded,
  Snippet,
} from './ui.js'
import { awaitDeployment } from './deployments.js'
/** @import { State } from './ui.js' */

/** Splits a list that is separated by commas or white space. */
export const splitWords = (text) => text.split(/[\s,]+/).filter(Boolean)

/** Splits a list that has one item per line. */
export const splitLines = (text) =>
  text
    .split('\n')
    .map((line) => line.trim())
    .filter(Boolean)

/** Returns form values without the empty fields. */
export const withoutEmpty = (values) =>
  Object.fromEntries(Object.entries(values).filter(([, value]) => value !== ''))

/** Calls edit with the current configuration, and deploys the edited configuration. */
export async function editConfig(management, edit) {
  const { data, etag } = await request('GET', management + '/config')
  edit(data)
  const headers = { 'If-Match': `"${etag}"` }
  const response = await request('PUT', management + '/config', { body: data, headers })
  await awaitDeployment(management, response.data)
}

/** Like useRequest, but also reloads after each write that the portal makes. */
export function useResource(path, query) {
  const loaded = useRequest(path, query)
  useLayoutEffect(() => watch('write', loaded.reload), [])
  return loaded
}

/** Returns the value once it has stopped changing. */
export function useDebounced(value) {
  const [stable, setStable] = useState(value)
  useEffect(() => {
    const timer = setTimeout(() => setStable(value), 250)
    return () => clearTimeout(timer)
  }, [value])
  return stable
}

/**
 * Loads a list one page at a time. Its child is a function that renders a response. A new query
 * returns to the first page. If poll is set, the page is reloaded periodically.
 */
export function PagedList({ path, query, poll, children }) {
  const key = path + stringify(query)
  /** @type {State<{key: string, cursors: string[]}>} */
  const [position, setPosition] = useState({ key, cursors: [] })
  const cursors = position.key === key ? position.cursors : []
  const go = (cursors) => setPosition({ key, cursors })
  useEffect(() => go([]), [key])
  const loaded = useResource(path, { limit: 50, ...query, cursor: cursors.at(-1) })
  usePolling(3000, () => poll && loaded.reload())
  const next = loaded.data?.cursor
  const pager = html`<p class="pager">
    <button disabled=${!cursors.length} onClick=${() => go(cursors.slice(0, -1))}>Previous</button>
    <span>Page ${cursors.length + 1}</span>
    <button disabled=${!next} onClick=${() => loaded.busy || go([...cursors, next])}>Next</button>
  </p>`
  return html`<${Loaded} of=${loaded}>${children}<//>${(next || cursors.length > 0) && pager}`
}

/** A dialog with a form. It closes after the action has succeeded. */
export function FormDialog({ title, button, action, close, children }) {
  const submit = async (values) => {
    await action(values)
    close()
  }
  return html`<${Dialog} title=${title} close=${close}>
    <${Form} action=${submit} button=${button}>${children}<//>
  <//>`
}

/** The main button of a page that lists items. */
export const AddButton = ({ onClick, children }) =>
  html`<button class="primary" onClick=${onClick}><${Icon} name="plus" />${children}</button>`

/** A button in a table row that sends DELETE to the path. */
export const DeleteButton = ({ path, query, confirm, children }) =>
  html`<${Button} key=${path + stringify(query)} class="plain" confirm=${confirm}
    action=${() => request('DELETE', path, { query })}>${children}<//>`

/** A checkbox with an explanation. Its children are fields that apply only while it is checked. */
export function Toggle({ label, hint, name, initial, children }) {
  const [checked, setChecked] = useState(!!initial)
  return html`<div class="setting-toggle">
    <label>
      <input type="checkbox" name=${name} checked=${checked}
        onChange=${(e) => setChecked(e.target.checked)} />
      <span><b>${label}</b><small>${hint}</small></span>
    </label>
    ${checked && children && html`<div>${children}</div>`}
  </div>`
}

/** A drop-down list without a visible label. options is a list of [value, title]. */
export function Choice({ label, options, value, select }) {
  return html`<select aria-label=${label} value=${value} onChange=${(e) => select(e.target.value)}>
    ${options.map(([value, title]) => html`<option value=${value}>${title}</option>`)}
  </select>`
}

/** Displays values by label, omitting the empty ones. */
export function Details({ of }) {
  const entries = Object.entries(of).filter(([, value]) => value)
  return html`<dl class="detail-list">
    ${entries.map(([label, value]) => html`<dt>${label}</dt><dd>${value}</dd>`)}
  </dl>`
}

/** Displays the "trellis deploy" command for an application on this server. */
export function DeployCommand({ args, path, org, app }) {
  const url = new URL('..', location.href).href.slice(0, -1)
  const quote = (word) => (/^[\w.:/-]+$/.test(word) ? word : `'${word.replaceAll("'", "'\\''")}'`)
  const flags = `--url ${quote(url)} --org ${quote(org)} --app ${quote(app)}`
  return html`<${Snippet} code="trellis deploy ${args} ${flags}" />
    <p class="quiet">
      First set <code>TRELLIS_TOKEN</code> to a full-access <a href="#${path}/keys">API key</a>.
    </p>`
}
