// Package mfa sets up, requires and removes second factors. Package accounts verifies their codes,
// because every sign-in method depends on that check.
package mfa
