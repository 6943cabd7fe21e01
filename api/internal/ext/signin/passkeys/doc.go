// Package passkeys registers WebAuthn credentials and implements sign-in with them.
package passkeys
