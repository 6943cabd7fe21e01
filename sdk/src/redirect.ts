// The browser's side of the OAuth authorization code flow with PKCE.
import type { Redirect } from './client.js'
import { SignInError } from './errors.js'
import { randomHex } from './transport.js'

/**
 * Saves the state of the flow in `sessionStorage` under `key`, and opens the sign-in page.
 * @internal
 */
export async function startRedirect(
  url: string,
  key: string,
  { client, provider, returnTo = location.origin + location.pathname }: Redirect,
  parameters?: Record<string, string>,
): Promise<void> {
  const pending = { verifier: randomHex() + randomHex(), state: randomHex(), client, returnTo }
  sessionStorage.setItem(key, JSON.stringify(pending))
  const hash = new Uint8Array(
    await crypto.subtle.digest('SHA-256', new TextEncoder().encode(pending.verifier)),
  )
  const challenge = btoa(String.fromCharCode(...hash))
    .replace(/\+/g, '-')
    .replace(/\//g, '_')
    .replace(/=/g, '')
  const query = new URLSearchParams({
    response_type: 'code',
    client_id: client,
    redirect_uri: returnTo,
    state: pending.state,
    code_challenge: challenge,
    code_challenge_method: 'S256',
    ...parameters,
  })
  if (provider) query.set('provider', provider)
  location.assign(`${url}/authorize?${query}`)
}

/**
 * Returns the code in the named URL parameter and the saved state, if the browser has just returned
 * from `startRedirect`. `clear` removes both. Throws a `SignInError` if the flow failed.
 * @internal
 */
export function readRedirect(
  key: string,
  parameter: string,
): { code: string; verifier: string; client: string; returnTo: string; clear(): void } | undefined {
  const url = new URL(location.href)
  const params = url.searchParams
  const pending = JSON.parse(sessionStorage.getItem(key) ?? 'null')
  // The page may use `state` for its own purposes.
  if (!pending || params.get('state') !== pending.state) return undefined
  const code = params.get(parameter)
  const error = params.get('error')
  const clear = () => {
    sessionStorage.removeItem(key)
    for (const name of ['state', parameter, 'error', 'error_description']) params.delete(name)
    history.replaceState(history.state, '', url)
  }
  if (code) return { ...pending, code, clear }
  clear()
  throw new SignInError(error ?? 'access_denied', 'Sign-in was canceled or denied')
}
