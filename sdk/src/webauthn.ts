// The passkey prompt of the SDK, the portal and the hosted pages. It converts options and results
// itself, because older browsers lack the JSON methods of PublicKeyCredential, and password managers
// return imitations on which those methods are missing or throw.

/**
 * Shows the passkey prompts of a native app. Each method receives options in WebAuthn's JSON form,
 * and returns the credential as an object or as JSON text, or `null` if the user canceled.
 */
export interface PasskeyAuthenticator {
  create(options: any): Promise<object | string | null>
  get(options: any): Promise<object | string | null>
}

/** Options for `signInWithPasskey`. */
export interface PasskeyPrompt {
  /** Cancels the prompt. Starting another passkey prompt also cancels it, with an `AbortError`. */
  signal?: AbortSignal
  /**
   * Offers passkeys in the input that has `autocomplete="username webauthn"` instead of in a
   * dialog, and waits until the user picks one. Throws a `NotSupportedError` if that is impossible.
   */
  autofill?: boolean
}

/** @internal */
export function supportsPasskeys(): boolean {
  return !!(globalThis.PublicKeyCredential && globalThis.navigator?.credentials)
}

// React Native has no DOMException.
const namedError = (name: string, message: string) => Object.assign(new Error(message), { name })

const decodeBinary = (text: string) =>
  Uint8Array.from(atob(text.replace(/-/g, '+').replace(/_/g, '/')), (c) => c.charCodeAt(0)).buffer

/** Encodes a buffer, a view or an array. It avoids instanceof, which fails across realms. */
function encodeBinary(value: any): string | undefined {
  if (!value || typeof value === 'string') return value || undefined
  const bytes = value.buffer
    ? new Uint8Array(value.buffer, value.byteOffset, value.byteLength)
    : new Uint8Array('byteLength' in value ? value : Object.values(value))
  const text = btoa(String.fromCharCode(...bytes))
  return text.replace(/\+/g, '-').replace(/\//g, '_').replace(/=/g, '')
}

function decodeOptions(options: any): any {
  const decodeId = (item: any) => ({ ...item, id: decodeBinary(item.id) })
  const decoded = { ...options, challenge: decodeBinary(options.challenge) }
  if (options.user) {
    decoded.user = decodeId(options.user)
    decoded.excludeCredentials = options.excludeCredentials.map(decodeId)
  }
  return decoded
}

function encodeCredential(result: any, isNew: boolean): object {
  if (!result) throw namedError('NotAllowedError', 'No passkey was chosen')
  if (typeof result === 'string') result = JSON.parse(result)
  const id = encodeBinary(result.rawId) || result.id
  const names = isNew ? ['attestationObject'] : ['authenticatorData', 'signature', 'userHandle']
  const response: Record<string, unknown> = {}
  for (const name of ['clientDataJSON', ...names])
    response[name] = encodeBinary(result.response?.[name])
  return { id, rawId: id, type: 'public-key', response }
}

// A browser rejects a prompt while another one is pending.
let cancelPrompt: (() => void) | undefined

/**
 * Creates a passkey or signs a challenge, depending on the options that `load` returns. It returns
 * the credential for the server.
 * @internal
 */
export async function promptForPasskey(
  load: () => any,
  { signal, autofill }: PasskeyPrompt = {},
  native: PasskeyAuthenticator | undefined = undefined,
): Promise<object> {
  if (!autofill && !native && !supportsPasskeys())
    throw new TypeError('Passkeys require an HTTPS page or the option passkeyAuthenticator')
  if (!signal?.aborted) cancelPrompt?.()
  let cancel!: () => void
  const canceled = new Promise((_, reject) => {
    cancel = () => reject(signal?.reason ?? namedError('AbortError', 'The prompt was canceled'))
  })
  // Native code and some password managers ignore the signal.
  const wait = (...results: unknown[]): Promise<any> => Promise.race([canceled, ...results])
  if (signal?.aborted) cancel()
  else cancelPrompt = cancel
  signal?.addEventListener('abort', cancel)
  let pending: AbortController | undefined
  let timer: ReturnType<typeof setTimeout> | undefined
  try {
    const browser = native ? undefined : globalThis.PublicKeyCredential
    if (!(await wait(!autofill || browser?.isConditionalMediationAvailable?.())))
      throw namedError('NotSupportedError', 'Autofill is unavailable; offer a button instead')
    for (;;) {
      const options = await wait(load())
      const method = options.user ? 'create' : 'get'
      pending = new AbortController()
      const result = await wait(
        native
          ? native[method](options)
          : navigator.credentials[method]({
              publicKey: decodeOptions(options),
              signal: pending.signal,
              ...(autofill && { mediation: 'conditional' as const }),
            }),
        // Autofill has no time limit, so it needs a new challenge before this one expires.
        new Promise((renew) => {
          if (autofill) timer = setTimeout(renew, options.timeout * 0.8, pending)
        }),
      )
      if (result !== pending) return encodeCredential(result, !!options.user)
      pending.abort()
    }
  } catch (error) {
    pending?.abort()
    throw error
  } finally {
    clearTimeout(timer)
    signal?.removeEventListener('abort', cancel)
  }
}
