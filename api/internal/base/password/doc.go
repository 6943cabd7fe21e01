// Package password validates, hashes and compares passwords. Secrets from unauthenticated clients
// must be compared through [Checker.Check], which throttles failed attempts.
//
// Passwords are hashed with bcrypt in a bounded number of concurrent slots. If too many requests
// are waiting for a slot, further requests fail with an Overloaded error. A check for a nonexistent
// account takes as long as a check of a wrong password.
//
// The package does not read or write accounts.
package password

import (
	"time"

	"github.com/trellisdb/trellis/internal/fairshare"
)

// Config configures password hashing and throttling. All fields except PasswordQueue and Overloaded
// are required.
type Config struct {
	BcryptCost    int
	PasswordSlots int // maximum number of concurrent hash operations
	PasswordQueue int // maximum number of requests waiting for a slot
	ThrottleAfter int // failed attempts per account before throttling starts
	AddressAfter  int // failed attempts per IP address before throttling starts
	ThrottleMax   time.Duration
	MaxTracked    int // maximum number of accounts and IP addresses that the throttle tracks

	// Overloaded reports whether the CPUs are overloaded. While it returns true, only half as many
	// passwords are hashed concurrently. The field may be nil.
	Overloaded func() bool
}

// DefaultConfig returns the default configuration.
func DefaultConfig() Config {
	return Config{
		BcryptCost:    10,
		PasswordSlots: fairshare.NumCPU,
		PasswordQueue: 64,
		ThrottleAfter: 10,
		AddressAfter:  100,
		ThrottleMax:   5 * time.Minute,
		MaxTracked:    10_000,
	}
}
