// The webhooks page. A webhook posts a collection's changes to a URL.

import { managementPath, request } from './api.js'
import {
  count,
  html,
  scrollIntoView,
  usePolling,
  useRequest,
  useState,
  Badge,
  Button,
  Card,
  Dialog,
  Field,
  Form,
  Loaded,
  PageHeader,
  Snippet,
  Time,
} from './ui.js'
/** @import { State } from './ui.js' */

/** Parses custom headers, which are written as one "Name: value" per line. */
function parseHeaders(text) {
  const entries = text
    .split('\n')
    .filter((line) => line.trim())
    .map((line) => {
      const colon = line.indexOf(':')
      if (colon < 0) throw new SyntaxError('Write each header as "Name: value".')
      return [line.slice(0, colon).trim(), line.slice(colon + 1).trim()]
    })
  const headers = Object.fromEntries(entries)
  if (Object.keys(headers).length < entries.length)
    throw new SyntaxError('List each header only once.')
  return headers
}

/** The form fields that control the messages of a new or existing webhook. */
function DeliveryFields({ maxChanges, hint }) {
  return html`<${Field} label="Maximum changes per message" name="maxChanges" type="number" min="1" max="256" defaultValue=${maxChanges} required />
    <${Field} label="Custom headers" hint=${hint}>
      <textarea name="headers" rows="2" autocomplete="off" spellcheck=${false} placeholder="Authorization: Bearer …"></textarea>
    <//>`
}

/** Displays a webhook and its state. The children are its actions. */
function Endpoint({ hook, children }) {
  return html`<div class="endpoint">
    <div>
      <b>${hook.url}</b> <${Badge} tone=${{ active: 'good', failed: 'bad' }[hook.state] ?? 'warn'}>${hook.state}<//>
      <div>Changes in ${hook.collection}${hook.ql && html` where <code>${hook.ql}</code>`}</div>
      <small>
        Deliveries: ${count(hook.deliveries)}
        ${hook.lastDelivery && html`, last on <${Time} at=${hook.lastDelivery} />`}
        ${hook.headerNames && html` · Headers: <span>${hook.headerNames.join(', ')}</span>`}
      </small>
      ${hook.lastError && html`<div class="bad">Last error: ${hook.lastError}</div>`}
    </div>
    <div>${children}</div>
  </div>`
}

export function Webhooks({ path: appPath }) {
  const path = `${managementPath(appPath)}/webhooks`
  const loaded = useRequest(path)
  /** @type {State<string>} */
  const [secret, setSecret] = useState()
  /** @type {State<{uuid: string, url: string, maxChanges?: number, headerNames?: string[]}>} */
  const [edited, setEdited] = useState()
  usePolling(3000, loaded.reload)
  const act =
    (method, hook, suffix = '', body) =>
    async () => {
      const { data } = await request(method, `${path}/${hook.uuid}${suffix}`, {
        body,
        secret: !!body?.headers,
      })
      if (data.secret) setSecret(data.secret)
      loaded.reload()
    }
  const create = async ({ url, collection, ql, maxChanges, headers }, form) => {
    const body = {
      url,
      collection,
      ql,
      maxChanges: Number(maxChanges),
      headers: parseHeaders(headers),
    }
    setSecret((await request('POST', path, { body, secret: !!headers })).data.secret)
    form.reset()
    loaded.reload()
  }
  const update = async ({ url, maxChanges, headers, removeHeaders }) => {
    const replace = removeHeaders || headers.trim()
    const body = {
      url,
      maxChanges: Number(maxChanges),
      headers: replace ? parseHeaders(headers) : undefined,
    }
    await act('PUT', edited, '', body)()
    setEdited(undefined)
  }
  const stopped = (hook) => hook.state === 'paused' || hook.state === 'failed'
  const endpoint = (w) => html`<${Endpoint} key=${w.uuid} hook=${w}>
    <${Button} class="plain" action=${act('PUT', w, '', { paused: !stopped(w) })}>${stopped(w) ? 'Resume' : 'Pause'}<//>
    <${Button} class="plain" action=${() => setEdited(w)}>Edit<//>
    <${Button} class="plain" confirm="Rotate the secret? For one day, requests will be signed with both the old and the new secret." action=${act('POST', w, '/secret')}>Rotate secret<//>
    <${Button} class="plain" confirm="Remove this webhook?" action=${act('DELETE', w)}>Remove<//>
  <//>`
  return html`<${PageHeader} title="Webhooks"
      description="A webhook sends the changes in a collection to your URL as signed POST requests. Failed deliveries are retried." />
    ${secret && html`<div key=${secret} ref=${scrollIntoView}><${Card} title="Signing secret" description="Copy it now: it will not be shown again."><${Snippet} code=${secret} /><//></div>`}
    <${Card} title="Endpoints"><${Loaded} of=${loaded}>${({ data }) =>
      data.length ? data.map(endpoint) : html`<p class="quiet">No webhooks yet.</p>`}<//><//>
    ${
      edited &&
      html`<${Dialog} title="Edit webhook" close=${() => setEdited(undefined)}><${Form} action=${update}>
      <${Field} label="URL" name="url" type="url" defaultValue=${edited.url} required />
      <${DeliveryFields} maxChanges=${edited.maxChanges ?? 256} hint="One per line. They replace all stored headers. Leave this field empty to keep the stored headers. If you change the URL, enter them again or remove them." />
      ${edited.headerNames && html`<label><input type="checkbox" name="removeHeaders" /> Remove the stored headers</label>`}
    <//><//>`
    }
    <${Card} title="New webhook">
    <${Form} action=${create} button="Create"><div class="row">
      <${Field} label="URL" name="url" type="url" placeholder="https://" required />
      <${Field} label="Collection" name="collection" required />
      <${Field} label="Condition" name="ql" placeholder="e.g. done = false" />
    </div>
    <${DeliveryFields} maxChanges=${256} hint="One per line. The values are stored encrypted and are not shown again." /><//><//>`
}
