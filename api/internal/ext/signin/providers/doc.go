// Package providers configures external identity providers, links their identities to users, and
// implements sign-in with their tokens.
package providers
