// The email page: an application's branding and its own email templates.

import { managementPath, request } from './api.js'
import {
  html,
  useState,
  Badge,
  Button,
  Card,
  Dialog,
  Field,
  Form,
  Loaded,
  PageHeader,
  Table,
} from './ui.js'
import { useResource, withoutEmpty } from './manage.js'
import { CodeEditor } from './editor.js'
/** @import { State } from './ui.js' */

// The emails that users receive. Each text starts a new template, and uses the email's variables.
const emails = {
  'user-confirmation': {
    title: 'Verify your email address',
    when: 'A user signs up and verification is required',
    text: 'Open this link to verify ${confirm_email}:\n\n${confirmation_url}',
  },
  'user-password-reset': {
    title: 'Reset your password',
    when: 'A user requests a password reset',
    text: 'Open this link to choose a new password:\n\n${reset_url}',
    extraVariables: ['reset_url_base', 'user_uuid', 'raw_token', 'application_id'],
  },
  'user-sign-in-code': {
    title: 'Your sign-in code',
    when: 'A user signs in with an emailed code',
    text: 'Your sign-in code is ${code}. Do not share it.',
  },
  'user-team-invitation': {
    title: 'Join a team',
    when: 'An address is invited to a team',
    text: 'You have been invited to join ${team_name}:\n\n${invitation_url}',
  },
  'user-address': {
    title: 'Confirm your new address',
    when: 'A user changes their email address',
    text: 'Open this link to confirm that this is your address:\n\n${proof_url}',
  },
  'user-confirmed': {
    title: 'Your account is awaiting approval',
    when: 'A confirmed user still needs approval',
    text: 'Your email address is confirmed. You will receive an email when you can sign in.',
  },
  'user-activated': {
    title: 'Your account is active',
    when: 'An account is activated',
    text: 'Your account has been activated. You can now sign in.',
  },
  'user-mfa-changed': {
    title: 'Your second factor changed',
    when: 'A second factor is set up or removed',
    text: 'Two-factor authentication of your account has changed: ${change}.',
  },
  'user-passkey-changed': {
    title: 'Your passkeys changed',
    when: 'A passkey is added or removed',
    text: 'The passkeys of your account have changed: ${change}.',
  },
  'user-sign-in-changed': {
    title: 'Your sign-in settings changed',
    when: 'A password, PIN, provider or address changes',
    text: 'The sign-in settings of your account have changed: ${change}.',
  },
  'user-pin': { title: 'Your PIN', when: 'A user requests a PIN', text: 'Your PIN is ${pin}.' },
}

const placeholder = /\$\{(\w+)\}/g
const samples = {
  confirm_email: 'ana@example.org',
  code: '48151623',
  pin: '4815',
  team_name: 'Design',
  change: '(description of the change)',
}

/** Returns the variables that a template of the email can use, with sample values. */
function sampleVariables(email, { displayName = '', returnUrl = '', language = 'en' }) {
  const names = [...email.text.matchAll(placeholder)].map((match) => match[1])
  const sample = (name) => samples[name] ?? (name.includes('_url') ? 'https://…' : '…')
  return withoutEmpty({
    ...Object.fromEntries(names.concat(email.extraVariables ?? []).map((n) => [n, sample(n)])),
    app_name: displayName,
    return_url: returnUrl,
    user_name: 'Ana',
    lang: language,
    dir: 'ltr',
  })
}

export function Email({ path }) {
  const url = managementPath(path) + '/branding'
  const loaded = useResource(url)
  /** @type {State<string>} */
  const [edited, setEdited] = useState()
  // PUT replaces all settings, so each change starts from the latest version.
  const update = async ({ templates, ...changes }) => {
    const { data } = await request('GET', url)
    const body = { ...data, ...changes, templates: { ...data.templates, ...templates } }
    await request('PUT', url, { body })
  }
  const status = (key) =>
    loaded.data.data.templates?.[key]
      ? html`<${Badge} tone="good">Custom<//>`
      : html`<${Badge}>Default<//>`
  const columns = [
    ['Email', (key) => html`<button class="plain row-title">${emails[key].title}</button>`],
    ['Template', status],
    ['Sent when', (key) => emails[key].when, 'wrap'],
  ]
  const content = ({ data }) => html`
    <${Card} title="Branding"><${Form} action=${update}>
      <${Field} label="Display name" name="displayName" defaultValue=${data.displayName}
        hint="Appears in emails, on hosted pages and in authenticator apps." />
      <${Field} label="Return URL" name="returnUrl" type="url" defaultValue=${data.returnUrl}
        placeholder="https://app.example/"
        hint="Hosted pages link here after a verification or a password reset." />
      <${Field} label="Logo URL" name="logoUrl" type="url" defaultValue=${data.logoUrl}
        placeholder="https://app.example/logo.svg" hint="Appears on hosted pages." />
      <${Field} label="Color" name="color" defaultValue=${data.color} placeholder="#0f766e"
        hint="The color of the buttons on hosted pages." />
    <//><//>
    <${Card} title="Templates" description="Select an email to replace its text in the default language.">
      <${Table} rows=${Object.keys(emails)} columns=${columns} open=${setEdited} />
    <//>
    ${
      edited &&
      html`<${Template} name=${edited} branding=${data} update=${update}
        close=${() => setEdited()} />`
    }`
  return html`<${PageHeader} title="Email"
      description="The emails that your users receive. The server's SMTP settings specify the sender.">
      <a class="button" href="#${path}/tasks">View email queue</a>
    <//>
    <${Loaded} of=${loaded}>${content}<//>`
}

function Template({ name, branding, update, close }) {
  const email = emails[name]
  const stored = branding.templates?.[name]
  /** @type {State<{subject: string, text: string, html?: string}>} */
  const [initial] = useState(stored ?? { subject: email.title, text: email.text })
  const [draft, setDraft] = useState(initial)
  const edit = (part) => (value) => setDraft((old) => ({ ...old, [part]: value }))
  const variables = sampleVariables(email, branding)
  const completions = Object.keys(variables).map((name) => ({ label: '${' + name + '}' }))
  const preview = (text) => text.replace(placeholder, (all, name) => variables[name] ?? all)
  const store = (template) => update({ templates: { [name]: template } }).then(close)
  const dismiss = () => (draft === initial || confirm('Discard your unsaved changes?')) && close()
  const editor = (part, label) => html`<div class="field tall-editor"><span>${label}</span>
    <${CodeEditor} label=${label} value=${draft[part]} onChange=${edit(part)}
      completions=${completions} />
  </div>`
  return html`<${Dialog} drawer title=${email.title} close=${dismiss}>
    ${!stored && html`<p class="quiet">The server's default is sent until you save this template.</p>`}
    <${Form} action=${() => store(draft)} button="Save template">
      <${Field} label="Subject" name="subject" value=${draft.subject} required
        onInput=${(e) => edit('subject')(e.target.value)} />
      ${editor('text', 'Text')}
      ${editor('html', 'HTML (optional)')}
      <p class="quiet">Variables: <code>${completions.map((c) => c.label).join(' ') || 'none'}</code></p>
      <h3>Preview of the text</h3>
      <pre><b>${preview(draft.subject)}</b>${'\n\n' + preview(draft.text)}</pre>
    <//>
    ${
      stored &&
      html`<${Button} class="danger" confirm="Delete this template and send the default email?"
        action=${() => store(undefined)}>Restore default<//>`
    }
  <//>`
}
