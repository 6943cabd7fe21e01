// The API keys page.

import { managementPath, request } from './api.js'
import {
  html,
  useState,
  Badge,
  Card,
  Empty,
  Field,
  Loaded,
  PageHeader,
  Snippet,
  Table,
  Time,
} from './ui.js'
import {
  splitLines,
  splitWords,
  useResource,
  AddButton,
  Choice,
  DeleteButton,
  FormDialog,
} from './manage.js'
/** @import { State } from './ui.js' */

const day = 86400_000

function access({ fullAccess, bypassRules, roles = [], permissions = [] }) {
  if (fullAccess) return html`<${Badge} tone="warn">Full access<//>`
  return html`${bypassRules && html`<${Badge} tone="warn">Bypasses rules<//> `}
    ${roles.map((role) => html`<${Badge}>${role}<//> `)}
    ${permissions.map((permission) => html`<div><code>${permission}</code></div>`)}`
}

function expiry({ expires }) {
  if (!expires) return 'Never'
  return expires < Date.now()
    ? html`<${Badge} tone="bad">Expired<//>`
    : html`<${Time} at=${expires} />`
}

export function Keys({ path: appPath }) {
  const path = managementPath(appPath) + '/keys'
  const loaded = useResource(path)
  const [adding, setAdding] = useState(false)
  /** @type {State<{name: string, key: string}>} */
  const [created, setCreated] = useState()
  const create = async (body) => setCreated((await request('POST', path, { body })).data)
  const columns = [
    ['Name', (key) => key.name],
    ['Key', (key) => html`<code>trellis_…${key.suffix}</code>`],
    ['Access', access, 'wrap'],
    ['Last used', (key) => (key.lastUsed ? html`<${Time} at=${key.lastUsed} />` : 'Never')],
    ['Expires', expiry],
    [
      '',
      (key) => html`<${DeleteButton} path="${path}/${key.id}"
        confirm="Revoke ${key.name}? It stops working immediately.">Revoke<//>`,
      'end',
    ],
  ]
  const list = ({ data }) =>
    data.length
      ? html`<${Table} rows=${data} columns=${columns} />`
      : html`<${Empty} icon="key-round" title="No API keys yet">
          Create one key for each server, script or deployment pipeline.
        <//>`
  return html`<${PageHeader} title="API keys"
      description="Keys authenticate servers and scripts. Never put one in a browser or a mobile app.">
      <${AddButton} onClick=${() => setAdding(true)}>New key<//>
    <//>
    ${
      created &&
      html`<${Card} title="Your new key: ${created.name}"
        actions=${html`<button onClick=${() => setCreated()}>Done</button>`}>
        <p class="notice" role="status">Copy the key now: it will not be shown again.</p>
        <${Snippet} code=${created.key} />
        <small>Send it in the header <code>Authorization: Bearer KEY</code>.</small>
      <//>`
    }
    <${Loaded} of=${loaded}>${list}<//>
    ${adding && html`<${NewKey} create=${create} close=${() => setAdding(false)} />`}`
}

function NewKey({ create, close }) {
  const [scope, setScope] = useState('limited')
  const submit = ({ name, days, permissions, roles, rules }) =>
    create({
      name,
      expires: days ? Date.now() + days * day : undefined,
      ...(scope === 'full'
        ? { fullAccess: true }
        : {
            permissions: splitLines(permissions),
            roles: splitWords(roles),
            bypassRules: rules === 'bypass',
          }),
    })
  const hint =
    scope === 'full'
      ? "The key controls the application's data, users, settings and code."
      : 'The key can use only the paths that its permissions and roles allow.'
  const scopes = Object.entries({ limited: 'Limited', full: 'Full access' })
  return html`<${FormDialog} title="New key" button="Create key" action=${submit} close=${close}>
    <${Field} label="Name" name="name" placeholder="reports" required autofocus />
    <${Field} label="Access" hint=${hint}>
      <${Choice} label="Access" options=${scopes} value=${scope} select=${setScope} />
    <//>
    <div hidden=${scope === 'full'}>
      <${Field} label="Permissions" hint="One per line.">
        <textarea name="permissions" class="json" placeholder="get:/orders/**" spellcheck=${false} />
      <//>
      <${Field} label="Roles" name="roles" hint="Separated by commas. The key has their permissions." />
      <${Field} label="Row-level rules" hint="A key is not a user, so a rule that needs a user denies it unless it bypasses the rules.">
        <select name="rules" required=${scope !== 'full'}>
          <option value="">Choose …</option>
          <option value="bypass">Bypass them within the key's permissions</option>
          <option value="guest">Apply them as to a guest</option>
        </select>
      <//>
    </div>
    <${Field} label="Days until expiration" name="days" type="number" min="1" placeholder="Never" />
  <//>`
}
