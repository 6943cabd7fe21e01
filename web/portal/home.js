// Pages for organizations and their applications.

import { currentSession, isSuperuser, refreshUser, request, segment } from './api.js'
import { RateLimits } from './access.js'
import {
  html,
  useEffect,
  useRequest,
  useState,
  Button,
  Credentials,
  Dialog,
  Field,
  Form,
  Loaded,
  Table,
  Time,
  Badge,
  Card,
  Icon,
  PageHeader,
} from './ui.js'
import { Welcome } from './welcome.js'
/** @import { State } from './ui.js' */

const applications = (organization) =>
  Object.keys(organization.applications ?? {})
    .map((name) => name.slice(name.indexOf('/') + 1))
    .sort()

export function Home() {
  const [adding, setAdding] = useState(false)
  // The user cached in the session is displayed until the refresh completes.
  useEffect(() => {
    refreshUser().catch(() => {})
  }, [])
  const all = useRequest(isSuperuser() ? '/management/orgs' : null)
  const mine = Object.values(currentSession().user.organizations ?? {})
  const organizations = isSuperuser() ? (all.data?.organizations ?? mine) : mine
  const trash = useRequest(
    isSuperuser() ? '/management/orgs' : '/management/users/me/orgs',
    isSuperuser() ? { deleted: true, limit: 1000 } : { deleted: true },
  )
  const deleted =
    trash.data?.organizations?.map((o) => o.name) ?? Object.keys(trash.data?.data ?? {})
  const restore = async (name) => {
    await request('POST', `/management/orgs/${segment(name)}/restore`)
    await refreshUser()
    location.hash = '#/' + segment(name)
  }
  if (isSuperuser() && all.data && !organizations.length && !deleted.length)
    return html`<${Welcome} />`
  return html`<${PageHeader} title="Organizations">
      <button class="primary" onClick=${() => setAdding(true)}><${Icon} name="plus" />New organization</button>
    <//>
    ${!organizations.length && html`<p class="quiet">An organization contains applications and their administrators. Create one to get started.</p>`}
    <div class="cards">${organizations.map(
      (o) => html`<section>
      <h2><a href="#/${segment(o.name)}">${o.name}</a></h2>
      <${ApplicationList} organization=${o} />
    </section>`,
    )}</div>
    ${
      deleted.length > 0 &&
      html`<h2>Deleted</h2>
      <${Table} rows=${deleted} columns=${[
        ['Name', (name) => name],
        [
          '',
          (name) => html`<${Button} class="plain" action=${() => restore(name)}>Restore<//>`,
          'end',
        ],
      ]} />`
    }
    ${adding && html`<${NewOrganization} close=${() => setAdding(false)} />`}`
}

/** Links to the applications of an organization. */
function ApplicationList({ organization }) {
  if (organization.listsTruncated)
    return html`<p class="quiet">Open the organization to see its applications.</p>`
  return html`<div class="link-list">${applications(organization).map(
    (app) => html`<a href="#/${segment(organization.name)}/${segment(app)}">
      <${Icon} name="box" />${app}
      ${app === 'sandbox' && html`<${SandboxBadge} org=${organization.name} />`}
    </a>`,
  )}</div>`
}

/** Warns if the sandbox, which the server creates with each organization, is open. */
function SandboxBadge({ org }) {
  const { data } = useRequest(`/management/orgs/${segment(org)}/apps/sandbox/access`, undefined, {
    quiet: true,
  })
  if (data?.data.openByDefault) return html` <${Badge} tone="warn">Local only<//>`
  return data?.data.open?.length > 0 && html` <${Badge} tone="bad">Open to anyone<//>`
}

/**
 * The dialog for creating an organization. The superuser cannot be a member of an organization, so
 * they must also enter an administrator.
 */
function NewOrganization({ close }) {
  const { user } = currentSession()
  const create = async ({ organization, ...owner }) => {
    if (isSuperuser())
      await request('POST', '/management/orgs', { body: { organization, ...owner }, secret: true })
    else
      await request('POST', `/management/users/${segment(user.username)}/orgs`, {
        body: { organization },
      })
    await refreshUser()
    location.hash = '#/' + segment(organization)
    close()
  }
  return html`<${Dialog} title="New organization" close=${close}>
    <${Form} action=${create} button="Create">
      <${Field} label="Name" name="organization" required autofocus hint="The first segment of every API path, as in /acme/shop/items" />
      ${
        isSuperuser() &&
        html`
        <h3>First administrator</h3>
        <${Field} label="Username" name="username" required />
        <${Field} label="Email address" name="email" type="email" required />
        <${Field} label="Password" name="password" type="password" autocomplete="new-password" required />`
      }
    <//>
  <//>`
}

export function Organization({ org }) {
  const path = '/management/orgs/' + segment(org)
  const loaded = useRequest(path)
  const feed = useRequest(path + '/feed')
  const deleted = useRequest(path + '/apps', { deleted: true })
  /** @type {State<'app' | 'member' | 'delete'>} */
  const [dialog, setDialog] = useState()
  const close = () => {
    setDialog()
    loaded.reload()
  }
  const restore = async ([, uuid]) => {
    await request('PUT', `${path}/apps/${uuid}`)
    loaded.reload()
    deleted.reload()
  }
  return html`<${PageHeader} title=${org} description="Members of an organization administer all of its applications." />
    <${Loaded} of=${loaded}>${({ organization }) => html`
      <${Card} title="Applications" actions=${html`<button class="primary" onClick=${() => setDialog('app')}>New application</button>`}>
      <${ApplicationList} organization=${organization} />
      ${
        Object.keys(deleted.data?.data ?? {}).length > 0 &&
        html`<h3>Deleted</h3>
        <${Table} rows=${Object.entries(deleted.data.data)} columns=${[
          ['Name', ([name]) => name],
          [
            '',
            (entry) => html`<${Button} class="plain" action=${() => restore(entry)}>Restore<//>`,
            'end',
          ],
        ]} />`
      }
      <//>
      <${Card} title="Members" actions=${html`<button onClick=${() => setDialog('member')}>Add member</button>`}>
      <${Table} rows=${Object.values(organization.users ?? {})} columns=${[
        ['Username', (u) => u.username],
        ['Name', (u) => u.name],
        ['Email address', (u) => u.email],
        [
          '',
          (u) => html`<${Button} class="plain" confirm=${`Remove ${u.username} from ${org}?`}
          action=${async () => {
            await request('DELETE', `${path}/users/${segment(u.username)}`)
            loaded.reload()
          }}>Remove<//>`,
          'end',
        ],
      ]} /><//>`}
    <//>
    <${Card} title="Client credentials"><${Credentials} path=${path + '/credentials'} of="organization" /><//>
    ${isSuperuser() && html`<${Card}><${RateLimits} path=${path + '/ratelimits'} /><//>`}
    <${Card} title="Activity">
    <${Loaded} of=${feed}>${({ entities }) =>
      html`<${Table} rows=${entities} columns=${[
        ['Time', (a) => html`<${Time} at=${a.published} />`],
        ['Actor', (a) => a.actor?.displayName],
        ['Action', (a) => `${a.verb} ${a.object?.objectType ?? ''} ${a.object?.displayName ?? ''}`],
      ]} />`}<//>
    <//>
    <${Card} title="Delete this organization" actions=${html`<button class="danger" onClick=${() => setDialog('delete')}>Delete ${org} …</button>`} />
    ${dialog === 'delete' && html`<${DeleteOrganization} org=${org} path=${path} close=${() => setDialog()} />`}
    ${dialog === 'app' && html`<${NewApplication} org=${org} close=${close} />`}
    ${dialog === 'member' && html`<${NewMember} path=${path} close=${close} />`}`
}

function DeleteOrganization({ org, path, close }) {
  const remove = async ({ name }) => {
    await request('DELETE', path, { query: { confirm_organization_identifier: name } })
    await refreshUser()
    location.hash = '#/'
  }
  return html`<${Dialog} title="Delete ${org}" close=${close}>
    <${Form} danger button="Delete organization and applications" action=${remove}>
      <p class="quiet">Its applications stop working immediately. Members can restore it until the server purges its data.</p>
      <${Field} label="Type the organization name to confirm" name="name" required autofocus />
    <//>
  <//>`
}

function NewApplication({ org, close }) {
  const create = async ({ name, access }) => {
    await request('POST', `/management/orgs/${segment(org)}/apps`, { body: { name, access } })
    close()
    location.hash = `#/${segment(org)}/${segment(name)}`
  }
  return html`<${Dialog} title="New application" close=${close}>
    <${Form} action=${create} button="Create">
      <${Field} label="Name" name="name" required autofocus pattern="[\\w.\\-]+" title="letters, digits, _, - and ." />
      <fieldset>
        <legend>Initial access for signed-in users</legend>
        <label><input type="radio" name="access" value="owner" checked /> Read and modify only the entities they created</label>
        <label><input type="radio" name="access" value="open" /> Full access, as in Usergrid</label>
        <small>You can change this later with rules and permissions.</small>
      </fieldset>
    <//>
  <//>`
}

function NewMember({ path, close }) {
  /** @type {State<string>} */
  const [invited, setInvited] = useState()
  const add = async (member) => {
    const response = await request('POST', path + '/users', {
      body: Object.fromEntries(Object.entries(member).filter(([, v]) => v)),
      secret: true,
    })
    if (response.data?.user?.invited) setInvited(member.email)
    else close()
  }
  return html`<${Dialog} title="Add member" close=${close}>
    ${
      invited
        ? html`<p>${invited} has been invited and will become a member after accepting.</p>`
        : html`<${Form} action=${add} button="Add">
      <${Field} label="Email address" name="email" type="email" required autofocus />
      <p class="quiet">Existing users receive an invitation. To create a new account, also fill in these fields:</p>
      <${Field} label="Username" name="username" />
      <${Field} label="Name" name="name" />
      <${Field} label="Password" name="password" type="password" autocomplete="new-password" />
    <//>`
    }
  <//>`
}
