// The teams page: team settings, members and invitations.

import { restrictAccess } from './access/mode.js'
import { managementPath, request, segment, ApiError } from './api.js'
import {
  html,
  useAction,
  useState,
  Button,
  Card,
  Dialog,
  Empty,
  ErrorMessage,
  Field,
  Form,
  Loaded,
  PageHeader,
  Table,
  Tabs,
  Time,
} from './ui.js'
import {
  editConfig,
  splitWords,
  useResource,
  withoutEmpty,
  AddButton,
  Choice,
  DeleteButton,
  Details,
  FormDialog,
  PagedList,
} from './manage.js'

export function Teams({ path, rest: [selected] }) {
  const management = managementPath(path)
  const config = useResource(management + '/config')
  const [adding, setAdding] = useState(false)
  const settings = config.data?.data.teams
  const create = async (body) => {
    const { entities } = await request('POST', path + '/_teams', { body })
    location.hash = `#${path}/teams/${entities[0].uuid}`
  }
  const content = ({ data }) =>
    data.access === 'owner'
      ? html`${settings && html`<${TeamList} path=${path} />`}
        <${Settings} management=${management} settings=${settings} />`
      : html`<${Empty} icon="users" title="Teams require restricted access">
          <p>Restrict users to their own data first. Rules can then share data within a team.</p>
          <${Button} class="primary"
            confirm="Switch to the access mode owner? Users and guests may lose access to existing data."
            action=${() => restrictAccess(management)}>
            Switch to owner access
          <//>
        <//>`
  return html`
    <${PageHeader} title="Teams" description="Users create teams, invite each other and share data.">
      ${settings && html`<${AddButton} onClick=${() => setAdding(true)}>New team<//>`}
    <//>
    <${Loaded} of=${config}>${content}<//>
    ${
      adding &&
      html`<${FormDialog} title="New team" button="Create team" action=${create}
        close=${() => setAdding(false)}>
        <${Field} label="Name" name="name" required autofocus />
      <//>`
    }
    ${selected && settings && html`<${Team} key=${selected} path=${path} id=${selected} settings=${settings} />`}`
}

function TeamList({ path }) {
  const link = (team) => `#${path}/teams/${team.uuid}`
  const columns = [
    ['Name', (team) => html`<a href=${link(team)}>${team.name}</a>`],
    ['Created', (team) => html`<${Time} at=${team.created} />`],
  ]
  const list = ({ entities }) => html`<${Table} rows=${entities} columns=${columns}
    empty="No teams yet." open=${(team) => (location.hash = link(team))} />`
  return html`<${Card} title="All teams"><${PagedList} path="${path}/_teams">${list}<//><//>`
}

function Settings({ management, settings }) {
  const apply = ({ roles, invitationUrl }) =>
    editConfig(management, (config) => {
      config.teams = withoutEmpty({ roles: splitWords(roles), invitationUrl })
    })
  const disable = html`<${Button} class="danger"
    confirm="Disable teams? Users can then no longer manage teams or accept invitations."
    action=${() => editConfig(management, (config) => delete config.teams)}>Disable teams<//>`
  return html`<${Card} title=${settings ? 'Settings' : 'Teams are not enabled'}
    actions=${settings && disable}>
    <${Form} action=${apply} button=${settings ? 'Save' : 'Enable teams'}>
      <${Field} label="Team roles" name="roles"
        defaultValue=${settings?.roles.join(', ') ?? 'admin, member'}
        hint="Separated by commas. The roles admin and member always exist." />
      <${Field} label="Invitation URL" name="invitationUrl" type="url"
        defaultValue=${settings?.invitationUrl} placeholder="https://app.example/join"
        hint="Your page that accepts invitations. Without it, no invitation emails are sent." />
    <//>
    <p class="quiet">A rule can require a role: <code>team = \${groups:admin,member}</code></p>
  <//>`
}

function Team({ path, id, settings }) {
  const url = `${path}/_teams/${segment(id)}`
  const loaded = useResource(url)
  const [tab, setTab] = useState('members')
  const team = loaded.data?.entities[0]
  const close = () => (location.hash = `#${path}/teams`)
  const tabs = { members: 'Members', invitations: 'Invitations', general: 'General' }
  const View = { members: Members, invitations: Invitations, general: General }[tab]
  return html`<${Dialog} drawer title=${team?.name ?? 'Team'} close=${close}>
    <${Tabs} label="Team" tabs=${tabs} selected=${tab} select=${setTab} />
    <${Loaded} of=${loaded}>${() => html`<${View} ...${{ path, url, team, settings, close }} />`}<//>
  <//>`
}

const RoleField = ({ roles }) => html`<${Field} label="Role"><select name="role">
  ${roles.map((role) => html`<option defaultSelected=${role === 'member'}>${role}</option>`)}
</select><//>`

function Members({ path, url, settings: { roles } }) {
  const setRole = (user, role) => request('PUT', `${url}/members/${user.uuid}`, { body: { role } })
  const [changeRole, , error] = useAction(setRole)
  const add = async ({ user, role }, form) => {
    const { entities } = await request('GET', `${path}/users/${segment(user.trim())}`).catch(
      (e) => {
        throw e.status === 404 ? new ApiError(404, '', `The user “${user}” does not exist.`) : e
      },
    )
    // Anyone can sign up with another person's address as their username or unverified address.
    const { uuid, username } = entities[0]
    const { email, proven } = (await request('GET', `${path}/users/${uuid}/_email`)).data
    const isVerified = proven && email?.toLowerCase() === user.trim().toLowerCase()
    const warning = `The user “${username}” has not verified the address ${user}. Add them anyway?`
    if (user.includes('@') && !isVerified && !confirm(warning))
      throw new ApiError(0, '', 'The user was not added. You can invite the address instead.')
    await setRole(entities[0], role)
    form.reset()
  }
  // A member keeps a role that has been removed from the settings.
  const options = (user) => [...new Set([...roles, user.metadata.role])].map((role) => [role, role])
  const columns = [
    ['User', (user) => html`<a href="#${path}/users/${user.uuid}">${user.username}</a>`],
    [
      'Role',
      (user) => html`<${Choice} label="Role of ${user.username}" options=${options(user)}
        value=${user.metadata.role} select=${(role) => changeRole(user, role)} />`,
      'role-choice',
    ],
    [
      '',
      (user) => html`<${DeleteButton} path="${url}/members/${user.uuid}"
        confirm="Remove ${user.username} from this team?">Remove<//>`,
      'end',
    ],
  ]
  const list = ({ entities }) => html`<${Table} rows=${entities} columns=${columns}
    empty="No members yet. Add an admin, who can then invite others." />`
  return html`<${PagedList} path="${url}/members">${list}<//>
    <${ErrorMessage} error=${error} />
    <h3>Add an existing user</h3>
    <${Form} action=${add} button="Add member"><div class="row">
      <${Field} label="Username or email" name="user" pattern=".*\\S.*" required />
      <${RoleField} roles=${roles} />
    </div><//>`
}

function Invitations({ url, settings }) {
  const path = url + '/invitations'
  const invite = async (body, form) => {
    await request('POST', path, { body })
    form.reset()
  }
  const columns = [
    ['Email', ({ email }) => email],
    ['Role', ({ role }) => role],
    ['Expires', ({ expires }) => html`<${Time} at=${expires} />`],
    ['', ({ uuid }) => html`<${DeleteButton} path="${path}/${uuid}">Revoke<//>`, 'end'],
  ]
  const list = ({ entities }) =>
    html`<${Table} rows=${entities} columns=${columns} empty="No open invitations." />`
  return html`<${PagedList} path=${path}>${list}<//>
    <h3>Invite by email</h3>
    ${!settings.invitationUrl && html`<p class="notice">No email will be sent, because the invitation URL is not set.</p>`}
    <${Form} action=${invite} button="Invite"><div class="row">
      <${Field} label="Email" name="email" type="email" required />
      <${RoleField} roles=${settings.roles} />
    </div><//>`
}

function General({ url, team, close }) {
  return html`<${Details} of=${{ UUID: html`<code>${team.uuid}</code>` }} />
    <${Form} action=${(body) => request('PUT', url, { body })} button="Rename">
      <${Field} label="Name" name="name" defaultValue=${team.name} required />
    <//>
    <${Card} title="Delete this team" description="Cascading references also delete the team's data.">
      <${Button} class="danger" confirm="Permanently delete ${team.name}?"
        action=${() => request('DELETE', url).then(close)}>Delete team<//>
    <//>`
}
