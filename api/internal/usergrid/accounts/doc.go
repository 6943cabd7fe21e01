// Package accounts is the core that all sign-in methods and account features share.
//
// Admin users and application users have one implementation. [AdminRealm] and [UserRealm] hold
// their differences. Functions take the ID of the application that owns the account; admin users
// belong to entity.Management. Names are resolved by directory.FindAccount.
//
// Each security-sensitive operation is implemented in one place:
//
//   - core.go changes accounts ([Call.NewChange]), as package raftfsm/account allows and requires.
//   - gate.go ends every sign-in and enforces second factors ([Call.CompleteSignIn]).
//   - signin.go verifies passwords and PINs, with throttling ([Accounts.VerifySecret]).
//   - reauth.go collects the evidence for changes of credentials.
//   - links.go creates and redeems the tokens in email links.
//   - tokens.go issues and looks up access tokens, and grants.go serves the token endpoints.
//   - codes.go issues authorization codes and exchanges them for access tokens.
//   - outbox.go composes emails and selects their recipients.
//
// The subpackage passwords implements Usergrid's sign-in with a password or a PIN, and the other
// sign-in methods are extensions in ext/signin. This package calls a method only through the
// functions that the method has registered; see methods.go. The checks that deny access, including
// the verification of second factors, are in this package and apply without any extension.
package accounts
