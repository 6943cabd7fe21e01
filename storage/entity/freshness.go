package entity

import (
	"context"
	"errors"
	"time"
)

// Freshness is the consistency requirement for the reads of a request.
type Freshness struct {
	Since time.Time // reads must include all writes acknowledged before this time, as measured by the monotonic clock
	Stale bool      // if true, Since is ignored and reads use the local replica, however stale it is
	Wrote bool      // whether the request has proposed a command; set by [Wrote]
}

// ErrLeaderUnreachable reports that the local replica cannot reach a leader, so that it can serve
// only stale reads.
var ErrLeaderUnreachable = errors.New("leader is unreachable")

// FreshnessKey is the context key for a *[Freshness].
type FreshnessKey struct{}

// WithFreshness returns a copy of ctx that carries the read consistency requirement f. The new
// context has its own copy of f, so calling [Wrote] on it does not affect other goroutines that use
// ctx.
func WithFreshness(ctx context.Context, f Freshness) context.Context {
	return context.WithValue(ctx, FreshnessKey{}, &f)
}

// FreshnessOf returns the consistency requirement stored in ctx. By default, reads must include all
// writes acknowledged before this call.
func FreshnessOf(ctx context.Context) Freshness {
	if f, ok := ctx.Value(FreshnessKey{}).(*Freshness); ok {
		return *f
	}
	return Freshness{Since: time.Now()}
}

// Wrote records that the request has just proposed a command, so that its later reads include the
// result. No other goroutine may use ctx concurrently.
func Wrote(ctx context.Context) {
	if f, ok := ctx.Value(FreshnessKey{}).(*Freshness); ok {
		f.Since, f.Wrote = time.Now(), true
	}
}

// Version holds change counters for an application's principals and permissions on this node. It is
// used to invalidate caches: a cached value remains valid as long as the relevant counter is
// unchanged. Callers must read the version before reading the data to be cached. A process never
// reuses a version for a different state, even if a replica is recreated.
type Version struct {
	// Principals increases when credentials, users, groups, roles or memberships change, or when
	// tokens are revoked. In the management application, it increases with every change except the
	// creation of a token.
	Principals uint64
	// Grants increases when a role changes, or when the permissions of a user, group or role
	// change.
	Grants uint64
}
