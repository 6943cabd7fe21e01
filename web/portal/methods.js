// The page that configures how an application's users sign up and sign in.

import { managementPath, request } from './api.js'
import { html, Card, Field, Form, Loaded, PageHeader } from './ui.js'
import { splitLines, splitWords, useResource, withoutEmpty, Toggle } from './manage.js'
import { Providers } from './providers.js'

const hour = 3600_000

/** Converts a form value to a number. An empty field becomes null, which restores the default. */
const optionalNumber = (text, unit = 1) =>
  text === undefined ? undefined : text === '' ? null : Math.round(Number(text) * unit)

export function SignInMethods({ path }) {
  const loaded = useResource(path)
  const update = (body) => request('PUT', path, { body })
  const cards = ({ entities: [application] }) => html`
    <${Registration} application=${application} update=${update} />
    <${Methods} settings=${application.sign_in_settings ?? {}} update=${update} />
    <${Providers} path=${path} management=${managementPath(path)} />
    <${Sessions} application=${application} update=${update} />`
  return html`<${PageHeader} title="Sign-in methods"
      description="Choose how users sign up and sign in. Passwords are always accepted." />
    <${Loaded} of=${loaded}>${cards}<//>`
}

const registrationSettings = [
  {
    name: 'registration_requires_email_confirmation',
    label: 'Require email verification',
    hint: 'New users must open an emailed link before they can sign in. Emails are delivered only if the server has SMTP settings.',
  },
  {
    name: 'registration_requires_admin_approval',
    label: 'Require approval',
    hint: 'New users are inactive until an administrator activates them.',
  },
  {
    name: 'notify_admin_of_new_users',
    label: 'Notify administrators',
    hint: 'The members of the organization receive an email for each new user.',
  },
]

function Registration({ application, update }) {
  const apply = (values) =>
    update(Object.fromEntries(registrationSettings.map(({ name }) => [name, name in values])))
  return html`<${Card} title="Sign-up"><${Form} action=${apply} button="Save sign-up settings">
    ${registrationSettings.map((s) => html`<${Toggle} ...${s} initial=${application[s.name]} />`)}
  <//><//>`
}

function Methods({ settings, update }) {
  const apply = (values) => {
    const origins = values.origins && splitWords(values.origins)
    return update({
      sign_in_settings: {
        emailCode: !!values.emailCode,
        pins: !!values.pins,
        passkeys: values.passkeys ? withoutEmpty({ rpId: values.rpId, origins }) : null,
        anonymous: !!values.anonymous,
        anonymousExpiryDays: optionalNumber(values.anonymousExpiryDays),
        maxAnonymousUsers: optionalNumber(values.maxAnonymousUsers),
        requireMfa: !!values.requireMfa,
      },
    })
  }
  return html`<${Card} title="Methods"><${Form} action=${apply} button="Save methods">
    <${Toggle} name="emailCode" initial=${settings.emailCode} label="Emailed codes"
      hint="Users sign in with a one-time code instead of a password." />
    <${Toggle} name="pins" initial=${settings.pins} label="PINs"
      hint="Users can get a PIN, which is easier to guess than a password. An open application always allows PINs." />
    <${Toggle} name="passkeys" initial=${settings.passkeys} label="Passkeys"
      hint="Users sign in with a fingerprint, face recognition or a security key.">
      <${Field} label="Domain of your front end" name="rpId" placeholder="app.example"
        defaultValue=${settings.passkeys?.rpId} hint="Changing it makes existing passkeys unusable." />
      <${Field} label="Origins" name="origins" placeholder="https://app.example"
        defaultValue=${settings.passkeys?.origins?.join(', ')}
        hint="Separated by commas. For an Android app, enter android:apk-key-hash: and the SHA-256 fingerprint of its certificate. Leave both fields empty to use only the hosted sign-in page." />
    <//>
    <${Toggle} name="anonymous" initial=${settings.anonymous} label="Anonymous users"
      hint="Visitors get an account without credentials, and can upgrade it later.">
      <div class="row">
        <${Field} label="Days of inactivity until deletion" name="anonymousExpiryDays" type="number"
          min="1" placeholder="30" defaultValue=${settings.anonymousExpiryDays} />
        <${Field} label="Maximum number" name="maxAnonymousUsers" type="number"
          min="1" placeholder="100000" defaultValue=${settings.maxAnonymousUsers} />
      </div>
      <small>To give them permissions, create the role <code>anonymous</code> under Access.</small>
    <//>
    <${Toggle} name="requireMfa" initial=${settings.requireMfa} label="Require a second factor"
      hint="Every user needs an authenticator app. Cannot be combined with anonymous users.">
      <p class="notice">Users without a second factor are signed out and must set one up.</p>
    <//>
  <//><//>`
}

function Sessions({ application, update }) {
  const ttl = application.accesstokenttl
  const optionalList = (text) => (text.trim() ? splitLines(text) : null)
  const apply = ({ hours, redirects, issuers }) =>
    update({
      accesstokenttl: optionalNumber(hours, hour),
      redirect_uris: optionalList(redirects),
      sign_in_settings: { trustedEmailIssuers: optionalList(issuers) },
    })
  return html`<${Card} title="Sessions and redirects">
    <${Form} action=${apply} button="Save session settings">
      <${Field} label="Token lifetime in hours" name="hours" type="number" min="0" step="any"
        placeholder="168" defaultValue=${ttl && ttl / hour} hint="With 0, tokens never expire." />
      <${Field} label="Allowed redirect URIs"
        hint="One per line. The hosted sign-in page returns users only to these addresses.">
        <textarea name="redirects" defaultValue=${application.redirect_uris?.join('\n')} />
      <//>
      <${Field} label="Additional trusted issuers"
        hint="One URL per line. An address that they have verified can join an existing account.">
        <textarea name="issuers"
          defaultValue=${application.sign_in_settings?.trustedEmailIssuers?.join('\n')} />
      <//>
    <//>
  <//>`
}
