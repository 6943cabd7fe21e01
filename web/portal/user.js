// The panel that manages one user's account, credentials and sessions.

import { request, segment } from './api.js'
import {
  html,
  size,
  useEffect,
  useRef,
  useRequest,
  useState,
  Badge,
  Button,
  Card,
  Dialog,
  Field,
  Form,
  Loaded,
  Table,
  Tabs,
  Time,
  Value,
} from './ui.js'
import { useResource, DeleteButton, Details, PagedList } from './manage.js'

/** Shows whether a user can sign in. */
export function UserStatus({ user }) {
  if (user.disabled) return html`<${Badge} tone="bad">Disabled<//>`
  return user.activated ? html`<${Badge}>Active<//>` : html`<${Badge} tone="warn">Inactive<//>`
}

/** Loads whether the address of the user at url is proven. The result is undefined until then. */
function useProven(url, user) {
  const loaded = useRequest(user.email && url + '/_email')
  const version = user.metadata.etag
  const loadedVersion = useRef(version)
  useEffect(() => {
    if (loadedVersion.current !== version) loaded.reload()
    loadedVersion.current = version
  }, [version])
  return loaded.data?.data.proven
}

/** Shows whether a user's email address is verified. A confirmation alone does not prove that. */
function VerificationBadge({ user, proven }) {
  if (!user.email || proven === undefined) return null
  if (proven) return html`<${Badge} tone="good">Verified<//>`
  return html`<${Badge} tone="warn">${user.confirmed ? 'Confirmed only' : 'Unverified'}<//>`
}

export function Verification({ url, user }) {
  return html`<${VerificationBadge} user=${user} proven=${useProven(url, user)} />`
}

export function UserDrawer({ path, management, id, close }) {
  const url = `${path}/users/${segment(id)}`
  const loaded = useResource(url)
  const [tab, setTab] = useState('account')
  const user = loaded.data?.entities[0]
  const tabs = { account: 'Account', credentials: 'Credentials', sessions: 'Sessions' }
  const View = { account: Account, credentials: SignInMethods, sessions: Sessions }[tab]
  return html`<${Dialog} drawer title=${user?.username ?? 'User'} close=${close}>
    <${Tabs} label="User" tabs=${tabs} selected=${tab} select=${setTab} />
    <${Loaded} of=${loaded}>
      ${() => html`<${View} ...${{ path, management, url, user, close }} />`}
    <//>
  <//>`
}

function Account({ path, management, url, user, close }) {
  const used = useRequest(`${management}/quota/users/${user.uuid}`).data?.data.used
  const proven = useProven(url, user)
  const update = (body, headers) => () => request('PUT', url, { body, headers })
  // The user must not be able to substitute another address before it is marked as verified.
  const ifUnchanged = { 'If-Match': `"${user.metadata.etag}"` }
  const remove = () => request('DELETE', url).then(close)
  const details = {
    Name: user.name && html`<${Value} of=${user.name} />`,
    Email: user.email && html`${user.email} <${VerificationBadge} user=${user} proven=${proven} />`,
    Status: html`<${UserStatus} user=${user} />`,
    Created: html`<${Time} at=${user.created} />`,
    Storage: used && size(used),
    UUID: html`<code>${user.uuid}</code>`,
  }
  const verify = html`<${Button} action=${update({ proven: true, confirmed: true }, ifUnchanged)}
    confirm="Mark ${user.email} as verified? It will receive this user's password reset links.">
    Mark as verified
  <//>`
  return html`<${Details} of=${details} />
    <div class="actions">
      <a class="button" href="#${path}/data/users/${user.uuid}">Edit properties and roles</a>
      ${user.email && proven === false && verify}
      ${!user.activated && html`<${Button} action=${update({ activated: true })}>Activate<//>`}
    </div>
    <${Card} title="Disable or delete"
      description="A disabled user keeps their data, but is signed out and cannot sign in.">
      <div class="actions">
        <${Button} action=${update({ disabled: !user.disabled })}>
          ${user.disabled ? 'Enable user' : 'Disable user'}
        <//>
        <${Button} class="danger" action=${remove}
          confirm="Permanently delete ${user.username}? Cascading references also delete their data.">
          Delete user
        <//>
      </div>
    <//>`
}

function SignInMethods({ url }) {
  const setPassword = async (body, form) => {
    await request('PUT', url + '/password', { body, secret: true })
    form.reset()
  }
  const passkeyColumns = [
    ['Name', (key) => key.name],
    ['Added', (key) => html`<${Time} at=${key.created} />`],
    [
      '',
      (key) => html`<${DeleteButton} path="${url}/_passkeys/${segment(key.id)}"
        confirm="Remove this passkey?">Remove<//>`,
      'end',
    ],
  ]
  const providerColumns = [
    ['Provider', (link) => link.provider],
    ['Account', (link) => link.email ?? link.subject],
  ]
  return html`
    <${Card} title="Password" description="Setting a password revokes all of the user's sessions.">
      <${Form} action=${setPassword} button="Set password">
        <${Field} label="New password" name="newpassword" type="password"
          autocomplete="new-password" required />
      <//>
    <//>
    <${SecondFactor} path="${url}/_mfa" />
    <${ListCard} title="Passkeys" path="${url}/_passkeys" columns=${passkeyColumns} />
    <${ListCard} title="Linked providers" path="${url}/_providers" columns=${providerColumns} />`
}

function ListCard({ title, path, columns }) {
  return html`<${Card} title=${title}><${Loaded} of=${useResource(path)}>
    ${({ data }) => html`<${Table} rows=${data} columns=${columns} empty="None." />`}
  <//><//>`
}

function SecondFactor({ path }) {
  const status = ({ data }) =>
    data.enabled
      ? html`<p><${Badge} tone="good">Enabled<//> Recovery codes left: ${data.recovery_codes_left}</p>
        <${Button} class="danger" action=${() => request('DELETE', path)}
          confirm="Remove this user's second factor and revoke their sessions?">
          Reset second factor
        <//>`
      : html`<p class="quiet">Not set up.</p>`
  return html`<${Card} title="Second factor"><${Loaded} of=${useResource(path)}>${status}<//><//>`
}

function Sessions({ url }) {
  const path = url + '/_sessions'
  const columns = [
    ['Browser or program', (session) => session.userAgent || 'Unknown', 'wrap'],
    ['Signed in', (session) => html`<${Time} at=${session.created} />`],
    ['Last used', (session) => html`<${Time} at=${session.lastUsed} />`],
    ['', (session) => html`<${DeleteButton} path="${path}/${session.id}">Revoke<//>`, 'end'],
  ]
  return html`<${PagedList} path=${path}>
      ${({ data }) => html`<${Table} rows=${data} columns=${columns} empty="No active sessions." />`}
    <//>
    <div class="actions">
      <${Button} class="danger" confirm="Sign this user out everywhere?"
        action=${() => request('DELETE', path + '/others')}>Revoke all sessions<//>
    </div>`
}
