// The identity providers with which an application's users can sign in.

import { request } from './api.js'
import { html, useState, Badge, Card, Field, Loaded, Table } from './ui.js'
import {
  editConfig,
  splitWords,
  useResource,
  withoutEmpty,
  Choice,
  DeleteButton,
  FormDialog,
  Toggle,
} from './manage.js'
/** @import { State } from './ui.js' */

const fields = {
  issuer: { label: 'Issuer', type: 'url', required: true },
  client_ids: {
    label: 'Client IDs',
    required: true,
    hint: 'Separated by commas. List the web client first.',
  },
  client_secret: { label: 'Client secret', secret: true },
  token_endpoint_auth_method: {
    label: 'Client authentication',
    options: [
      ['', 'Automatic'],
      ['client_secret_basic', 'HTTP Basic (client_secret_basic)'],
      ['client_secret_post', 'Request body (client_secret_post)'],
    ],
  },
  base_url: { label: 'GitHub Enterprise URL (optional)', type: 'url' },
  team_id: { label: 'Team ID', required: true },
  key_id: { label: 'Key ID', required: true },
  private_key: { label: 'Private key (the contents of the .p8 file)', secret: true },
  app_id: { label: 'App ID', required: true },
  app_secret: { label: 'App secret', secret: true },
  scope: { label: 'Scopes (optional)' },
  button: {
    label: 'Button label',
    hint: 'Follows “Sign in with” on the hosted page. If empty, the page has no button.',
  },
}

const oidcFields = ['issuer', 'client_ids', 'client_secret', 'scope', 'button']

// The kinds of providers, with the names of their fields and their initial settings.
const kinds = {
  google: {
    title: 'Google',
    names: oidcFields,
    initial: { issuer: 'https://accounts.google.com', button: 'Google' },
  },
  github: {
    title: 'GitHub',
    names: ['client_ids', 'client_secret', 'base_url', 'button'],
    initial: { type: 'github', button: 'GitHub' },
  },
  apple: {
    title: 'Apple',
    names: ['client_ids', 'team_id', 'key_id', 'private_key', 'button'],
    initial: { type: 'apple', button: 'Apple' },
  },
  facebook: { title: 'Facebook', names: ['app_id', 'app_secret'], initial: {} },
  oidc: {
    title: 'Microsoft, Keycloak or other OpenID Connect',
    names: [...oidcFields, 'token_endpoint_auth_method'],
    initial: {},
  },
}

export function Providers({ path, management }) {
  const url = management + '/sia-provider'
  const loaded = useResource(url)
  /** @type {State<{name?: string}>} */
  const [edited, setEdited] = useState()
  const actions = ([name]) => html`
    <button class="plain" onClick=${() => setEdited({ name })}>Edit</button>
    <${DeleteButton} path=${url} query=${{ provider_key: name }}
      confirm="Remove ${name}? Its users are kept, but can no longer sign in with it.">Remove<//>`
  const columns = [
    ['Name', ([name, p]) => (p.active ? name : html`${name} <${Badge} tone="warn">Inactive<//>`)],
    ['Issuer', ([, p]) => p.issuer ?? p.url],
    ['Redirect URI to register', ([, p]) => html`<code>${p.redirect_uri}</code>`, 'wrap'],
    ['', actions, 'end'],
  ]
  const list = ({ data }) => html`
    <${Table} rows=${Object.entries(data)} columns=${columns} empty="No identity providers." />
    ${
      edited &&
      html`<${ProviderDialog} path=${path} management=${management} providers=${data}
        name=${edited.name} close=${() => setEdited()} />`
    }`
  return html`<${Card} title="Identity providers"
    description="Google, GitHub, Apple, Facebook or any OpenID Connect provider."
    actions=${html`<button onClick=${() => setEdited({})}>Add provider</button>`}>
    <${Loaded} of=${loaded}>${list}<//>
  <//>`
}

/** Edits the provider with the given name, or adds a provider if there is no name. */
function ProviderDialog({ path, management, providers, name, close }) {
  const stored = name && providers[name]
  const storedKind = stored && (name === 'facebook' ? name : (stored.type ?? 'oidc'))
  /** @type {State<string>} */
  const [kind, setKind] = useState(storedKind ?? 'google')
  const { names, initial } = kinds[kind]
  const apply = async ({ provider_key = name, allow, ...values }) => {
    if (!stored && Object.hasOwn(providers, provider_key.toLowerCase()))
      throw new SyntaxError(`A provider named ${provider_key} already exists.`)
    const client_ids = values.client_ids && splitWords(values.client_ids)
    const body = withoutEmpty({ ...values, type: initial.type, client_ids })
    // POST replaces all settings, whereas applying the configuration keeps the stored secret.
    if (stored && !names.some((field) => fields[field].secret && body[field]))
      return editConfig(management, (config) => (config.auth.providers[name] = body))
    const query = { provider_key }
    await request('POST', management + '/sia-provider', { query, body, secret: true })
    if (!allow) return
    const permission = `get,post:/auth/${provider_key}`
    await request('POST', path + '/roles/guest/permissions', { body: { permission } })
  }
  const redirectPrefix = new URL(`..${path}/authorize/`, location.href).href
  const identity = html`<${Field} label="Provider">
      <${Choice} label="Provider" value=${kind} select=${setKind}
        options=${Object.entries(kinds).map(([key, { title }]) => [key, title])} />
    <//>
    <${Field} key=${kind} label="Name" name="provider_key" defaultValue=${kind} required
      readonly=${kind === 'facebook'} hint="Register this redirect URI with the provider: ${redirectPrefix}NAME" />`
  const field = (name) => html`<${ProviderField} key=${name} name=${name} editing=${!!stored}
    value=${(stored ?? initial)[name]} />`
  return html`<${FormDialog} title=${stored ? `Edit ${name}` : 'Add provider'} action=${apply}
    close=${close}>
    ${!stored && identity}
    ${names.map(field)}
    ${
      !stored &&
      html`<${Toggle} name="allow" initial label="Allow visitors to use this provider"
        hint="Grants the role guest permission to sign up and sign in with it." />`
    }
  <//>`
}

function ProviderField({ name, value = '', editing }) {
  const { secret, options, ...props } = fields[name]
  if (options)
    return html`<${Field} ...${props}><select name=${name}>
      ${options.map(([key, title]) => html`<option value=${key} defaultSelected=${key === value}>${title}</option>`)}
    </select><//>`
  if (!secret)
    return html`<${Field} ...${props} name=${name} defaultValue=${[value].flat().join(', ')} />`
  const control =
    name === 'private_key'
      ? html`<textarea name=${name} class="json" autocomplete="off" spellcheck=${false} />`
      : html`<input name=${name} type="password" autocomplete="new-password" />`
  const hint = editing && 'Leave this field empty to keep the stored secret.'
  return html`<${Field} ...${props} hint=${hint}>${control}<//>`
}
