// Package auth defines principals and their permissions. It parses and matches permission strings,
// encodes tokens and client credentials, and checks the syntax of email addresses.
//
// Its decisions depend only on its arguments. Package api/internal/base/directory looks up
// principals, and callers supply the current time and the randomness for tokens and secrets. Access
// is denied unless a permission grants it; there are no deny rules.
//
// The package does not verify passwords, store data or handle HTTP.
package auth
