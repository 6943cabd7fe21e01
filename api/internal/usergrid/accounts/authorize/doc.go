// Package authorize serves the hosted sign-in page of the OAuth authorization code flow.
//
// The page asks for a password. Other sign-in methods add themselves to it with
// [accounts.Accounts.AddPageMethod].
package authorize
