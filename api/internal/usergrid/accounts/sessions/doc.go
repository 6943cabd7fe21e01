// Package sessions lists and revokes the sessions and tokens of accounts.
package sessions
