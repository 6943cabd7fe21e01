// Package accounts manages the accounts of admin users and application users.
//
// Both kinds of account share one implementation. The realm values admins and users (realm.go) hold
// their differences. Functions take the ID of the application that owns the account; admin users
// belong to entity.Management.
//
// Each security-sensitive operation is implemented in one place:
//
//   - core.go changes accounts (Call.newChange), as package raftfsm/account allows and requires.
//   - signin.go verifies passwords and PINs, with throttling (Accounts.verifySecret).
//   - reauth.go collects the evidence for changes of credentials.
//   - links.go creates and redeems the tokens in email links (Accounts.newLink, Accounts.redeem).
//   - tokens.go issues and looks up access tokens.
//   - codes.go exchanges the authorization codes from authorize.go for access tokens.
//   - outbox.go composes emails and selects their recipients.
//   - address.go and release.go handle the requests that change, prove and release addresses.
//
// Names are resolved by directory.FindAccount.
//
// The remaining files contain request handlers, whose routes are declared in routes.go. Package
// entities serves the other paths under /{org}/{app}/users/{user}, using the hooks from
// [Accounts.Kinds].
//
// Package password hashes and compares passwords, and package throttle delays repeated failed
// attempts. Neither depends on this package.
package accounts
