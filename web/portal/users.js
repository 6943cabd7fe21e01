// The users page: searches and creates an application's users.

import { managementPath, request } from './api.js'
import { count, html, useState, Empty, Field, PageHeader, Table, Time, Value } from './ui.js'
import {
  useDebounced,
  withoutEmpty,
  AddButton,
  Choice,
  FormDialog,
  PagedList,
  Toggle,
} from './manage.js'
import { UserDrawer, UserStatus, Verification } from './user.js'

const filters = [
  ['', 'All users'],
  ['confirmed = true', 'Confirmed'],
  ['not confirmed = true', 'Unconfirmed'],
  ['activated = false', 'Inactive'],
  ['disabled = true', 'Disabled'],
]

/** Returns the condition that finds users by UUID, username, email address or name. */
function searchCondition(text) {
  if (/^[\da-f]{8}(-[\da-f]{4}){3}-[\da-f]{12}$/i.test(text)) return `uuid = ${text}`
  return text && `search('${text.replace(/['\\]/g, '\\$&')}', username, email, name)`
}

export function Users({ path, rest: [selected] }) {
  const [text, setText] = useState('')
  const [filter, setFilter] = useState('')
  const [adding, setAdding] = useState(false)
  const ql = [searchCondition(useDebounced(text.trim())), filter].filter(Boolean).join(' and ')
  const link = (user) => `#${path}/users/${user.uuid}`
  const columns = [
    ['Username', (user) => html`<a href=${link(user)}>${user.username}</a>`],
    ['Name', (user) => html`<${Value} of=${user.name} />`],
    ['Email', (user) => user.email],
    [
      'Verification',
      (user) => html`<${Verification} key=${user.uuid} url="${path}/users/${user.uuid}"
        user=${user} />`,
    ],
    ['Status', (user) => html`<${UserStatus} user=${user} />`],
    ['Created', (user) => html`<${Time} at=${user.created} />`],
  ]
  const list = ({ entities, total }) =>
    entities.length
      ? html`<${Table} rows=${entities} columns=${columns}
          open=${(user) => (location.hash = link(user))} />
        <p class="quiet" role="status">${count(total)} ${total === 1 ? 'user' : 'users'}</p>`
      : html`<${Empty} icon="user" title=${ql ? 'No matching users' : 'No users yet'}>
          ${ql ? 'Change the search or the filter.' : 'Users appear here when they sign up.'}
        <//>`
  return html`
    <${PageHeader} title="Users" description="The people who sign in to your application.">
      <a class="button" href="#${path}/design/users">Public profile and properties</a>
      <${AddButton} onClick=${() => setAdding(true)}>New user<//>
    <//>
    <div class="list-filters">
      <input type="search" aria-label="Search users" placeholder="Search by name, email or UUID"
        value=${text} onInput=${(e) => setText(e.target.value)} />
      <${Choice} label="Status" options=${filters} value=${filter} select=${setFilter} />
    </div>
    <${PagedList} path="${path}/users" query=${{ ql, total: true }}>${list}<//>
    ${adding && html`<${NewUser} path=${path} close=${() => setAdding(false)} />`}
    ${
      selected &&
      html`<${UserDrawer} key=${selected} path=${path} id=${selected}
        management=${managementPath(path)} close=${() => (location.hash = `#${path}/users`)} />`
    }`
}

function NewUser({ path, close }) {
  const create = async ({ verified, ...values }) => {
    const body = { username: values.email, ...withoutEmpty(values) }
    if (!body.username) throw new SyntaxError('Enter an email address or a username.')
    if (verified && !values.email) throw new SyntaxError('Enter the email address to verify.')
    const { entities } = await request('POST', path + '/users', { body, secret: true })
    if (!verified) return
    await request('PUT', `${path}/users/${entities[0].uuid}`, {
      body: { activated: true, proven: true },
    })
  }
  return html`<${FormDialog} title="New user" button="Create user" action=${create} close=${close}>
    <${Field} label="Email" name="email" type="email" autofocus />
    <${Field} label="Username" name="username" hint="Defaults to the email address." />
    <${Field} label="Name" name="name" />
    <${Field} label="Password" name="password" type="password" autocomplete="new-password"
      hint="Optional. The user can choose a password with a password reset." />
    <${Toggle} name="verified" label="Mark the email address as verified"
      hint="The user can sign in without verification or approval." />
  <//>`
}
