// The page for the secrets of an application's functions.

import { managementPath, request, segment } from './api.js'
import { html, useState, Empty, Field, Loaded, PageHeader, Table } from './ui.js'
import { useResource, AddButton, DeleteButton, FormDialog } from './manage.js'
/** @import { State } from './ui.js' */

export function Secrets({ path: appPath }) {
  const path = managementPath(appPath) + '/functions/secrets'
  const loaded = useResource(path)
  /** @type {State<{name?: string}>} */
  const [edited, setEdited] = useState()
  const store = async ({ name, value }) => {
    if (!edited.name && loaded.data?.data.includes(name))
      throw new SyntaxError(`${name} already exists. Use Replace to change its value.`)
    await request('PUT', `${path}/${segment(name)}`, { body: { value }, secret: true })
  }
  const actions = (name) => html`
    <button class="plain" onClick=${() => setEdited({ name })}>Replace</button>
    <${DeleteButton} path="${path}/${segment(name)}"
      confirm="Delete ${name}? Functions that use it may fail.">Delete<//>`
  const columns = [
    ['Name', (name) => html`<code>${name}</code>`],
    ['', actions, 'end'],
  ]
  const list = ({ data }) =>
    data.length
      ? html`<${Table} rows=${data} columns=${columns} />`
      : html`<${Empty} icon="lock" title="No secrets yet">
          Keep the credentials of other services here instead of in your code.
        <//>`
  return html`<${PageHeader} title="Secrets"
      description="Actions and endpoints read these values from ctx.secrets. Changes need no deployment.">
      <${AddButton} onClick=${() => setEdited({})}>New secret<//>
    <//>
    <${Loaded} of=${loaded}>${list}<//>
    ${edited && html`<${SecretDialog} name=${edited.name} store=${store} close=${() => setEdited()} />`}`
}

function SecretDialog({ name, store, close }) {
  return html`<${FormDialog} title=${name ? 'Replace secret' : 'New secret'} action=${store}
    close=${close}>
    <${Field} label="Name" name="name" defaultValue=${name} readonly=${!!name} autofocus=${!name}
      required pattern="[A-Za-z_]\\w*" placeholder="STRIPE_KEY"
      hint="Letters, digits and underscores, not starting with a digit." />
    <${Field} label="Value" hint="The value is stored encrypted and is not shown again.">
      <textarea name="value" class="json" autocomplete="off" spellcheck=${false} required autofocus />
    <//>
  <//>`
}
