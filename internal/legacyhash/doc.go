// Package legacyhash verifies password hashes imported from Apache Usergrid, so that migrated users
// can sign in with their existing passwords.
//
// A Usergrid password record lists the hashing steps that produced it. If bcrypt is the only step,
// the hash is stored as an ordinary bcrypt hash. Any other hash is stored in a legacy format that
// lists the steps, and is replaced after the first successful sign-in.
//
// The package is deterministic and performs no I/O.
package legacyhash
