// Explains the errors of the client library's passkey prompt.

import { ApiError } from './api.js'
import { promptForPasskey } from './lib/webauthn.js'

export { supportsPasskeys } from './lib/webauthn.js'

// Messages for the errors of a prompt, keyed by the name of the DOMException.
const messages = {
  NotAllowedError: 'The passkey prompt was canceled or timed out.',
  AbortError: 'The passkey prompt was canceled.',
  InvalidStateError: 'This device already has a passkey for your account.',
  SecurityError: "Passkeys work only if you open the portal at the server's base URL.",
}

/** Shows the prompt for the server's options, and returns the credential. */
export async function requestPasskey(options) {
  try {
    return await promptForPasskey(() => options)
  } catch (error) {
    throw messages[error.name] ? new ApiError(0, '', messages[error.name]) : error
  }
}
