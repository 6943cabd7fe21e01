// The settings page of an application: its client credentials and its deletion.

import { managementPath, request, segment } from './api.js'
import { html, useState, Card, Credentials, Dialog, Field, Form, PageHeader } from './ui.js'

export function ApplicationSettings({ path, org, app }) {
  const management = managementPath(path)
  const [deleting, setDeleting] = useState(false)
  const remove = async ({ name }) => {
    await request('DELETE', management, {
      query: {
        app_delete_confirm: 'confirm_delete_of_application_and_data',
        confirm_application_identifier: name,
      },
    })
    location.hash = '#/' + segment(org)
  }
  return html`<${PageHeader} title="Settings" />
    <${Card} title="Client credentials"><${Credentials} path=${management + '/credentials'} of="application" /><//>
    <${Card} title="Delete this application" description="Clients lose access to all of its data immediately."
      actions=${html`<button class="danger" onClick=${() => setDeleting(true)}>Delete ${app} …</button>`} />
    ${
      deleting &&
      html`<${Dialog} title="Delete ${app}" close=${() => setDeleting(false)}>
      <${Form} danger button="Delete application and data" action=${remove}>
        <${Field} label="Type the application name to confirm" name="name" required autofocus />
      <//>
    <//>`
    }`
}
