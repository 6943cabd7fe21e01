// Package password validates, hashes and compares passwords. Secrets from unauthenticated clients
// must be compared through [Checker.Check], which throttles failed attempts.
//
// Passwords are hashed with bcrypt in a bounded number of concurrent slots. A request that gets no
// slot before its deadline fails with an Overloaded error. A check for a nonexistent account
// takes as long as a check of a wrong password.
//
// The package does not read or write accounts.
package password

import (
	"time"

	"github.com/trellisdb/trellis/internal/fairshare"
)

// Config configures password hashing and throttling. All fields are required.
type Config struct {
	Bcrypt        Bcrypt // only tests replace the default
	BcryptCost    int
	PasswordSlots int // maximum number of concurrent hashes; rounded down to an even number, at least 2
	ThrottleAfter int // failed attempts per account before throttling starts
	AddressAfter  int // failed attempts per IP address before throttling starts
	ThrottleMax   time.Duration
	MaxTracked    int // maximum number of accounts and IP addresses that the throttle tracks
}

// DefaultConfig returns the default configuration.
func DefaultConfig() Config {
	return Config{
		Bcrypt:        libraryBcrypt{},
		BcryptCost:    10,
		PasswordSlots: fairshare.NumCPU,
		ThrottleAfter: 10,
		AddressAfter:  100,
		ThrottleMax:   5 * time.Minute,
		MaxTracked:    10_000,
	}
}
