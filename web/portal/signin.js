// The sign-in page and the current user's account page.

import {
  ApiError,
  cancelSignIn,
  currentSession,
  isSuperuser,
  needsCode,
  request,
  segment,
  serverURL,
  signIn,
  signInWithCode,
  signOut,
} from './api.js'
import {
  html,
  useLayoutEffect,
  useState,
  Button,
  Card,
  CodeField,
  Field,
  Form,
  PageHeader,
  Snippet,
  Time,
} from './ui.js'
import { requestPasskey, supportsPasskeys } from './passkeys.js'
/** @import { State } from './ui.js' */

export function SignIn() {
  const [byEmail, setByEmail] = useState(false)
  const back = () => {
    setByEmail(false)
    cancelSignIn()
  }
  let step = html`<${PasswordStep} chooseEmail=${() => setByEmail(true)} />`
  if (needsCode()) step = html`<${CodeStep} />`
  else if (byEmail) step = html`<${EmailStep} />`
  return html`<main class="alone">
    <h1><img src="icon.svg" alt="" /> Trellis</h1>
    ${step}
    ${(needsCode() || byEmail) && html`<p><button onClick=${back}>Back to sign-in</button></p>`}
  </main>`
}

/** Focuses the first field when step changes, because autofocus works only once on a page. */
function useFirstField(step) {
  useLayoutEffect(() => document.querySelector('input')?.focus(), [step])
}

/** Returns a rejection handler that replaces the message of an invalid_grant error. */
const explainInvalidGrant = (message) => (error) => {
  throw error.code === 'invalid_grant' && !/^user /i.test(error.message)
    ? new ApiError(error.status, error.code, message)
    : error
}

function PasswordStep({ chooseEmail }) {
  useFirstField()
  const submit = ({ username, password }) => signIn({ grant_type: 'password', username, password })
  const signInWithPasskey = async () => {
    const { data } = await request('POST', '/management/_passkeys', { anonymous: true })
    await signIn({ grant_type: 'passkey', credential: await requestPasskey(data.publicKey) })
  }
  return html`<${Form} action=${submit} button="Sign in">
      <${Field} label="Username or email address" name="username" autocomplete="username" required autofocus />
      <${Field} label="Password" name="password" type="password" autocomplete="current-password" required />
    <//>
    <div class="actions">
      ${supportsPasskeys() && html`<${Button} action=${signInWithPasskey}>Use a passkey<//>`}
      <button onClick=${chooseEmail}>Email me a code</button>
    </div>
    <p class="quiet">Unless you configured a superuser password, it is in the <code>superuser-password</code> file in the data directory.${' '}
      <a href="../management/users/resetpw">Forgot your password?</a></p>`
}

function EmailStep() {
  /** @type {State<{email: string, token: string}>} */
  const [sent, setSent] = useState()
  useFirstField(sent)
  const send = async ({ email }) => {
    const options = { body: { email }, anonymous: true }
    const { data } = await request('POST', '/management/_emailcode', options)
    setSent({ email, token: data.email_token })
  }
  const submit = ({ code }) =>
    signIn({ grant_type: 'email_code', email_token: sent.token, code: code.trim() }).catch(
      explainInvalidGrant(
        'The code is wrong or has expired. Check it, or go back and request a new one.',
      ),
    )
  if (!sent)
    return html`<${Form} key="address" action=${send} button="Send code">
      <${Field} label="Email address" name="email" type="email" autocomplete="email" required />
    <//>`
  return html`<${Form} key="code" action=${submit} button="Sign in">
    <p role="status">If <b>${sent.email}</b> belongs to an administrator, a code has been sent to it.</p>
    <${Field} label="Code from the email" name="code" autocomplete="one-time-code" autocapitalize="off" required />
  <//>`
}

function CodeStep() {
  useFirstField()
  const submit = ({ mfa_code }) =>
    signInWithCode(mfa_code).catch(
      explainInvalidGrant('This sign-in has expired. Go back and sign in again.'),
    )
  return html`<${Form} action=${submit} button="Verify"><${CodeField} /><//>`
}

export function Account() {
  const { user, expires } = currentSession()
  const changePassword = async ({ oldpassword, newpassword }, form) => {
    await request('PUT', `/management/users/${segment(user.username)}/password`, {
      body: { oldpassword, newpassword },
      secret: true,
    })
    form.reset()
  }
  const revokeAllTokens = async () => {
    await request('PUT', `/management/users/${user.uuid}/revoketokens`)
    await signOut()
  }
  return html`<div class="security">
    <${PageHeader} title=${user.name || user.username} description=${html`${user.email}. You are signed in until <${Time} at=${expires} />.`}>
      <a class="button" href="#security">Account security</a>
    <//>
    <${Card} title="Password">
    ${
      isSuperuser()
        ? html`<p>The superuser password is configured with the <code>TRELLIS_SUPERUSER_PASSWORD</code> server setting.</p>`
        : html`<${Form} action=${changePassword} button="Change password">
        <${Field} label="Current password" name="oldpassword" type="password" autocomplete="current-password" required />
        <${Field} label="New password" name="newpassword" type="password" autocomplete="new-password" required />
      <//>`
    }
    <//>
    <${Card} title="Tokens">
    <p><${Button} confirm="Revoke all of your tokens, including those used by other browsers and scripts?" action=${revokeAllTokens}>Sign out everywhere<//></p>
    <//>
    <${Card} title="Get a token from the command line">
    <p class="quiet">If you use two-factor authentication, also send <code>"mfa_code"</code>.</p>
    <${Snippet} code=${`TOKEN=$(curl -s '${serverURL}/management/token' -d '{"grant_type":"password","username":"${user.username}","password":"…"}' | jq -r .access_token)`} />
    <//>
  </div>`
}
