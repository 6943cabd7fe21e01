// Package authorize serves the hosted sign-in page of the OAuth authorization code flow.
//
// The page asks for a password. Sign-up, password reset and other sign-in methods are added to it
// with [accounts.Accounts.AddPageMethod].
package authorize
