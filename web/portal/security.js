// The account security page: the current user's second factor, passkeys and sessions.

import { confirmSecondFactor, currentSession, request, segment } from './api.js'
import {
  html,
  save,
  useEffect,
  useRequest,
  useState,
  Button,
  CodeField,
  Dialog,
  Field,
  Form,
  Loaded,
  Table,
  Time,
} from './ui.js'
import { requestPasskey, supportsPasskeys } from './passkeys.js'
/** @import { State } from './ui.js' */

const account = '/management/users/me'

/** Sends a request whose body contains credentials. */
const send = (method, path, body) => request(method, account + path, { body, secret: true })

export function Security({ withheld }) {
  const factor = useRequest(account + '/_mfa')
  return html`<div class="security">
    <h1>Account security</h1>
    <${WithheldNotice} names=${withheld} />
    <${Loaded} of=${factor}>${({ data }) => html`
      <section class="card"><${SecondFactor} status=${data} reload=${factor.reload} /></section>
      <section class="card"><${Passkeys} hasFactor=${data.enabled} reloadFactor=${factor.reload} /></section>
      <section class="card"><${Sessions} key=${currentSession().expires} /></section>`}
    <//>
  </div>`
}

/** Returns the names of the organizations that require a second factor which the user lacks. */
export function useWithheld(session) {
  /** @type {State<{id?: string, names?: string[]}>} */
  const [state, setState] = useState({})
  // The expiration time identifies the token, which enrollment replaces.
  const id = session?.expires
  useEffect(() => {
    if (!session) return
    const abort = new AbortController()
    const options = { quiet: true, signal: abort.signal }
    const isWithheld = (name) =>
      request('GET', `/management/orgs/${segment(name)}/_mfa`, options).then(
        () => false,
        (error) => error.code === 'mfa_enrollment_required',
      )
    const load = async () => {
      const { data } = await request('GET', account + '/_mfa', options)
      if (data.enabled || !data.required) return
      const names = []
      for (const { name } of Object.values(session.user.organizations ?? {}))
        if (await isWithheld(name)) names.push(name)
      if (!abort.signal.aborted) setState({ id, names })
    }
    // The server enforces the requirement, so after a failure each page reports its own error.
    load().catch(() => {})
    return () => abort.abort()
  }, [id])
  return (state.id === id && state.names) || []
}

/** Explains why the named organizations are unavailable. */
export function WithheldNotice({ names, children }) {
  if (!names.length) return null
  return html`<p class="problem" role="status">
    You cannot use <b>${new Intl.ListFormat('en').format(names)}</b> until you set up two-factor authentication,
    because ${names.length > 1 ? 'these organizations require' : 'this organization requires'} it. ${children}</p>`
}

/**
 * A button that opens a dialog in which the user confirms their identity. It calls action with the
 * form's values, which include mfa_code or password.
 */
function SensitiveAction({ label, title, hasFactor, action, danger, class: className, children }) {
  const [open, setOpen] = useState(false)
  const submit = async (values) => {
    await action(values)
    setOpen(false)
  }
  return html`<button type="button" class=${className} onClick=${() => setOpen(true)}>${label}</button>
    ${
      open &&
      html`<${Dialog} title=${title ?? label} close=${() => setOpen(false)}>
      <${Form} action=${submit} button=${danger ? 'Remove' : 'Continue'} danger=${danger}>
        ${
          hasFactor
            ? html`<${CodeField} />`
            : html`<${Field} label="Your password" name="password" type="password" autocomplete="current-password" autofocus />`
        }
        ${children}
      <//>
    <//>`
    }`
}

// A ref callback that moves the focus to a step that has replaced the focused control.
const focus = (element) => element && setTimeout(() => element.focus())

function SecondFactor({ status, reload }) {
  /** @type {State<{secret: string, qr_code: string}>} */
  const [setup, setSetup] = useState()
  /** @type {State<string[]>} */
  const [codes, setCodes] = useState()
  const start = async (proof) => setSetup((await send('POST', '/_mfa', proof)).data)
  const enable = async ({ mfa_code }) => {
    setCodes(await confirmSecondFactor(mfa_code))
    setSetup()
    await reload()
  }
  const replaceCodes = async (proof) => {
    setCodes((await send('POST', '/_recoverycodes', proof)).recovery_codes)
    await reload()
  }
  const remove = async (proof) => {
    await send('DELETE', '/_mfa', proof)
    await reload()
  }
  let content
  if (codes) {
    const text = codes.join('\n')
    content = html`<p tabindex="-1" ref=${focus} key="codes"><b>Save these recovery codes now: they will not be shown again.</b>${' '}
        Each code signs you in once if you lose your authenticator app.</p>
      <pre class="codes">${text}</pre>
      <p class="actions"><button onClick=${() => save('trellis-recovery-codes.txt', new Blob([text + '\n']))}>Download</button>
        <button class="primary" onClick=${() => setCodes()}>I have saved them</button></p>`
  } else if (setup) {
    content = html`<p tabindex="-1" ref=${focus} key="setup">Scan the QR code with your authenticator app, or enter the key manually.</p>
      <img class="qr" src=${setup.qr_code} alt="QR code of the key" />
      <p>Key: <code class="secret">${setup.secret.replace(/.{4}(?!$)/g, '$& ')}</code></p>
      <${Form} action=${enable} button="Turn on">
        <${Field} label="Code from the app" name="mfa_code" inputmode="numeric" autocomplete="one-time-code" required
          hint="Turning this on signs out your other sessions." />
      <//>
      <p><button onClick=${() => setSetup()}>Cancel</button></p>`
  } else if (status.enabled) {
    content = html`<p><b class="good">On.</b> Unused recovery codes: ${status.recovery_codes_left}.
        ${status.required && ' You cannot turn it off, because one of your organizations requires it.'}</p>
      <div class="actions">
        <${SensitiveAction} label="Replace authenticator app" hasFactor action=${start} />
        <${SensitiveAction} label="Replace recovery codes" hasFactor action=${replaceCodes} />
        ${!status.required && html`<${SensitiveAction} label="Turn off" title="Remove the authenticator app" class="danger" danger hasFactor action=${remove} />`}
      </div>`
  } else {
    content = html`<p><b>Off.</b> With an authenticator app, a stolen password is not enough to sign in.</p>
      <div class="actions"><${SensitiveAction} label="Set up authenticator app" class="primary" action=${start} /></div>`
  }
  return html`<h2>Two-factor authentication</h2>${content}`
}

/** Displays when a passkey or a session was created and last used. */
function Usage({ verb, of }) {
  return html`<br /><small>${verb} <${Time} at=${of.created} />.${' '}
    ${of.lastUsed ? html`Last used <${Time} at=${of.lastUsed} />.` : 'Never used.'}</small>`
}

function Passkeys({ hasFactor, reloadFactor }) {
  const loaded = useRequest(account + '/_passkeys')
  // A change may have used a recovery code.
  const reload = () => Promise.all([loaded.reload(), reloadFactor()])
  const add = async ({ name, ...proof }) => {
    const { data } = await send('POST', '/_passkeys', proof)
    const credential = await requestPasskey(data.publicKey)
    await send('PUT', '/_passkeys', { credential, name: name || undefined })
    await reload()
  }
  const remove = async ({ id }, proof) => {
    await send('DELETE', '/_passkeys/' + segment(id), proof)
    await reload()
  }
  const columns = [
    ['Name', (p) => html`${p.name}<${Usage} verb="Added" of=${p} />`, 'wrap'],
    [
      '',
      (p) =>
        html`<${SensitiveAction} key=${p.id} label="Remove" title="Remove ${p.name}" class="plain" danger hasFactor=${hasFactor} action=${(proof) => remove(p, proof)} />`,
      'end',
    ],
  ]
  return html`<h2>Passkeys</h2>
    <p>A passkey signs you in with your fingerprint, face or device PIN, without a password or a code.</p>
    <${Loaded} of=${loaded}>${({ data }) => html`<${Table} rows=${data} columns=${columns} empty="No passkeys yet." />`}<//>
    ${
      supportsPasskeys()
        ? html`<div class="actions"><${SensitiveAction} label="Add passkey" hasFactor=${hasFactor} action=${add}>
          <${Field} label="Name of the passkey" name="name" placeholder="e.g. Work laptop" />
        <//></div>`
        : html`<p class="quiet">To add a passkey, open the portal over HTTPS in a recent browser.</p>`
    }`
}

function Sessions() {
  const path = account + '/sessions'
  const loaded = useRequest(path, { limit: 1000 })
  const revoke = async (id) => {
    await request('DELETE', `${path}/${segment(id)}`)
    await loaded.reload()
  }
  const columns = [
    [
      'Browser or program',
      (s) => html`${s.userAgent || 'Unknown'}<${Usage} verb="Signed in" of=${s} />`,
      'wrap',
    ],
    [
      '',
      (s) =>
        s.current
          ? 'This session'
          : html`<${Button} key=${s.id} class="plain" action=${() => revoke(s.id)}>Revoke<//>`,
      'end',
    ],
  ]
  return html`<h2>Sessions</h2>
    <${Loaded} of=${loaded}>${({ data, cursor }) => html`
      <${Table} rows=${data} columns=${columns} />
      ${cursor && html`<p class="quiet">Only ${data.length} of your sessions are shown.</p>`}
      <div class="actions"><${Button} confirm="Sign out all other browsers and scripts?" action=${() => revoke('others')}>Sign out other sessions<//></div>`}
    <//>`
}
