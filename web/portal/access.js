// The access control page: roles, row-level security rules and rate limits.

import { collectionsOf, request, segment } from './api.js'
import {
  html,
  useRequest,
  useState,
  Button,
  Card,
  Field,
  Form,
  Loaded,
  PageHeader,
  Table,
} from './ui.js'
import { Select, optionsOf } from './designfields.js'
import { ruleNames, supportsRules } from './designmodel.js'
import { AccessTester, RuleState, effectiveRule } from './designrules.js'

export function Access({ path, org, app }) {
  const management = `/management/orgs/${segment(org)}/apps/${segment(app)}`
  const config = useRequest(management + '/config')
  return html`<${PageHeader} title="Access"
      description="Roles grant permissions for API paths, and rules restrict the entities at those paths. Neither applies to administrators." />
    <${Roles} path=${path} />
    <${Card} title="Rules" description="Rules apply to callers who have a permission. Select a collection to edit its rules.">
      <${Loaded} of=${config}>${({ data }) => html`<${Rules} path=${path} config=${data} />`}<//>
    <//>
    ${config.data && html`<${AutoCreate} url=${management + '/config'} config=${config} />`}
    <${CollectionTester} path=${path} />
    <${RateLimits} path=${management + '/ratelimits'} />`
}

const roleDescriptions = {
  guest: 'Applies to unauthenticated requests',
  default: 'Applies to every signed-in user',
}

function Roles({ path }) {
  const roles = useRequest(path + '/roles', { limit: 100 })
  const add = async ({ name }, form) => {
    await request('POST', path + '/roles', { body: { name, title: name } })
    form.reset()
    roles.reload()
  }
  return html`<h2>Roles</h2>
    <${Loaded} of=${roles}>${({
      entities,
    }) => html`<div class="cards">${entities.map((role) => html`<${Role} key=${role.uuid} path=${path} role=${role} reload=${roles.reload} />`)}
      <section><${Form} action=${add} button="New role"><${Field} label="Name" name="name" required /><//></section></div>`}<//>`
}

function Role({ path, role, reload }) {
  const url = `${path}/roles/${segment(role.name)}`
  const permissions = useRequest(url + '/permissions')
  const grant = async ({ permission }, form) => {
    await request('POST', url + '/permissions', { body: { permission } })
    form.reset()
    permissions.reload()
  }
  const isCustom = !['guest', 'default', 'admin'].includes(role.name)
  return html`<section>
    <h3>${role.name} ${
      isCustom &&
      html`<${Button} class="plain" confirm=${`Delete the role ${role.name}?`} action=${async () => {
        await request('DELETE', url)
        reload()
      }}>✕<//>`
    }</h3>
    ${roleDescriptions[role.name] && html`<p class="quiet">${roleDescriptions[role.name]}</p>`}
    <${Loaded} of=${permissions}>${({ data }) =>
      html`<ul class="permissions">${data.map(
        (permission) => html`<li><code>${permission}</code>
      <${Button} class="plain" title="Remove" action=${async () => {
        await request('DELETE', url + '/permissions', { query: { permission } })
        permissions.reload()
      }}>✕<//></li>`,
      )}</ul>`}<//>
    <${Form} action=${grant} button="Grant"><input name="permission" placeholder="get,post:/notes/**" required aria-label=${'Permission for ' + role.name} /><//>
    ${!roleDescriptions[role.name] && html`<${RoleUsers} url=${url + '/users'} role=${role.name} />`}
  </section>`
}

/** Lists and edits the users who have a role. */
function RoleUsers({ url, role }) {
  const users = useRequest(url, { limit: 100 })
  const assign = async ({ user }, form) => {
    await request('POST', `${url}/${segment(user)}`)
    form.reset()
    users.reload()
  }
  return html`<h3>Users with this role</h3>
    <${Loaded} of=${users}>${({ entities, cursor }) => html`<ul class="permissions">${entities.map(
      (u) => html`<li>${u.username}
      <${Button} class="plain" title="Remove" action=${async () => {
        await request('DELETE', `${url}/${u.uuid}`)
        users.reload()
      }}>✕<//></li>`,
    )}
      ${!entities.length && html`<li class="quiet">None</li>`}${cursor && html`<li class="quiet">and more</li>`}</ul>`}<//>
    <${Form} action=${assign} button="Assign"><input name="user" placeholder="username" required aria-label=${'User to assign to role ' + role} /><//>`
}

/** Summarizes the rules of all collections, with links to the designer. */
function Rules({ path, config }) {
  const names = [...new Set([...Object.keys(config.collections ?? {}), 'users', 'groups'])]
  const ruleColumn = (operation) => [
    operation[0].toUpperCase() + operation.slice(1),
    (name) => {
      const rule = effectiveRule(config, name, config.collections?.[name]?.rules, operation)
      return html`<${RuleState} rule=${rule}><code>${rule}</code><//>`
    },
    'wrap',
  ]
  const link = (name) => html`<a href="#${path}/design/${segment(name)}?tab=rules">${name}</a>`
  return html`<${Table} rows=${names.filter(supportsRules)} columns=${[['Collection', link], ...ruleNames.map(ruleColumn)]} />`
}

/** Switches whether users can create collections. config is the result of useRequest for url. */
function AutoCreate({ url, config }) {
  const allowed = config.data.data.autoCreateCollections ?? true
  const flip = async () => {
    const { data, etag } = await request('GET', url)
    const body = { ...data, collections: undefined, autoCreateCollections: !allowed }
    await request('PUT', url, { body, headers: { 'If-Match': etag } })
    await config.reload()
  }
  const description = allowed
    ? 'A user’s first write to an unknown collection creates it.'
    : 'Only administrators can create collections.'
  return html`<${Card} title="New collections" description=${description}>
    <${Button} action=${flip}>${allowed ? 'Allow only administrators' : 'Also allow users'}<//>
  <//>`
}

/** Tests a request to any collection of the application. */
function CollectionTester({ path }) {
  const names = collectionsOf(useRequest(path, undefined, { quiet: true }).data).map((c) => c.name)
  const [collection, setCollection] = useState('users')
  return html`<${Card} title="Test as user" description="Simulates a request. Nothing is written.">
    <${Select} label="Collection" name="collection" options=${optionsOf(names)} value=${collection} change=${setCollection} />
    <${AccessTester} key=${collection} path=${path} collection=${collection} />
  <//>`
}

/** Edits the rate limits of an application or organization. */
export function RateLimits({ path }) {
  const loaded = useRequest(path)
  const set = async (values) => {
    await request('PUT', path, {
      body: Object.fromEntries(Object.entries(values).map(([name, v]) => [name, Number(v)])),
    })
    await loaded.reload()
  }
  return html`<h2>Rate limits</h2>
    <${Loaded} of=${loaded}>${({ data }) => html`<${Form} action=${set}><div class="row">
      ${[
        ['address', 'Per IP address'],
        ['user', 'Per user'],
        ['all', 'Total'],
      ].map(
        ([name, label]) =>
          html`<${Field} label=${label} name=${name} type="number" min="0" max="1000000" value=${data[name]} />`,
      )}
    </div><small>Requests per second. 0 means unlimited.</small><//>`}<//>`
}
