package entity

import (
	"context"
	"time"
)

// Freshness is what a request asks of the reads made on its behalf.
type Freshness struct {
	Since time.Time // reads show all that was acknowledged before it, by the monotonic clock
	Stale bool      // or else the local replica as it is, however old
	Wrote bool      // the request has proposed a command; set by [Wrote]
}

// FreshnessKey is the key under which a context holds a *Freshness.
type FreshnessKey struct{}

// WithFreshness returns a context for reads that ask for f, and for writes that other
// goroutines with ctx do not see.
func WithFreshness(ctx context.Context, f Freshness) context.Context {
	return context.WithValue(ctx, FreshnessKey{}, &f)
}

// FreshnessOf returns how new the data of reads must be. By default it must
// have all writes that were acknowledged before this call.
func FreshnessOf(ctx context.Context) Freshness {
	if f, ok := ctx.Value(FreshnessKey{}).(*Freshness); ok {
		return *f
	}
	return Freshness{Since: time.Now()}
}

// Wrote makes later reads of a request see the command that it has just proposed. No other
// goroutine may use the context at the same time.
func Wrote(ctx context.Context) {
	if f, ok := ctx.Value(FreshnessKey{}).(*Freshness); ok {
		f.Since, f.Wrote = time.Now(), true
	}
}

// Version identifies the state of an application's principals and permissions on this node. Read it
// before the data for a cache: the cached value is valid while the part on which it depends is
// unchanged. A process never reuses a value for another state, even if a replica is recreated.
type Version struct {
	// Principals grows with credentials, revoked tokens, users, groups, roles and who
	// is in them, and in the management application with everything but new tokens.
	Principals uint64
	// Grants grows with the permissions of users, groups and roles, and with roles.
	Grants uint64
}
