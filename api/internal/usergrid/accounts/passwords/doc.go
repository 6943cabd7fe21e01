// Package passwords implements sign-in with a password or a PIN, and password changes and resets.
package passwords
