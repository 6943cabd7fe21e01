// The first-run page of a server that has no organization yet.

import { refreshUser, request, segment } from './api.js'
import { html, useState, Card, Field, Form, PageHeader } from './ui.js'
/** @import { State } from './ui.js' */

/** Creates the first administrator, organization and application. */
export function Welcome() {
  // The organization is remembered, so that the user can retry if a later request fails.
  /** @type {State<{name: string}>} */
  const [created, setCreated] = useState()
  const create = async ({ email, password, organization, application }) => {
    let org = created
    if (!org) {
      const body = { organization, username: email, email, password }
      const { data } = await request('POST', '/management/orgs', { body, secret: true })
      setCreated((org = data.organization))
    }
    const apps = `/management/orgs/${segment(org.name)}/apps`
    await request('POST', apps, { body: { name: application, access: 'owner' } })
    location.hash = `#/${segment(org.name)}/${segment(application)}`
    await refreshUser()
  }
  const name = { required: true, pattern: '[\\w.\\-]+', title: 'letters, digits, _, - and .' }
  return html`<div class="welcome">
    <${PageHeader} title="Welcome to Trellis" description="Create your administrator account to get your first application." />
    <${Card}>
      <${Form} action=${create} button="Get started">
        <${Field} label="Email address" name="email" type="email" autocomplete="username" required autofocus disabled=${!!created} />
        <${Field} label="Password" name="password" type="password" autocomplete="new-password" required disabled=${!!created} />
        <details onInvalidCapture=${(e) => (e.currentTarget.open = true)}>
          <summary class="quiet">Choose the names in your API's URL (optional)</summary>
          <div class="row">
            <${Field} label="Organization" name="organization" defaultValue="acme" disabled=${!!created} ...${name} />
            <${Field} label="Application" name="application" defaultValue="demo" ...${name} />
          </div>
        </details>
      <//>
    <//>
    <p class="quiet">You also get an application named <code>sandbox</code> for experiments. In your own application, users can access only the data that they create.</p>
    <p class="quiet">This browser stays signed in as the superuser, who also manages the server.</p>
  </div>`
}
