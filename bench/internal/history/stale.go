package history

import (
	"fmt"
	"time"
)

// ageTolerance is the amount by which the actual age of a stale read's data may exceed the age that
// the server reports. A tolerance is needed because the server rounds the age to milliseconds and
// measures it on its own clock.
const ageTolerance = 5 * time.Millisecond

// CheckStale returns a description of each stale read that returned a value never written to its
// key, or a value older than the reported staleness allows.
func (h *History) CheckStale() []string {
	byKey := make(map[string][]Op)
	writers := make(map[uint64]Op)
	for _, o := range h.Ops {
		if o.Kind == Read || o.Outcome == Rejected {
			continue
		}
		byKey[o.Key] = append(byKey[o.Key], o)
		if o.Kind != Delete {
			writers[o.Value] = o
		}
	}
	var violations []string
	for _, r := range h.Stale {
		w, written := writers[r.Value]
		switch {
		case r.Value != Absent && (!written || w.Key != r.Key || w.Call > r.Return):
			violations = append(violations, fmt.Sprintf("stale read of %s at %s returned %s, which was never written", r.Key, r.NodeAddr, formatValue(r.Value)))
		case r.HasAge && isTooStale(byKey[r.Key], r, w):
			violations = append(violations, fmt.Sprintf("stale read of %s at %s returned %s with a reported staleness of %s, but a later write was acknowledged before that",
				r.Key, r.NodeAddr, formatValue(r.Value), r.Age))
		}
	}
	return violations
}

// isTooStale reports whether the stale read r returned data that is older than the server claimed.
// The caller passes all writes to the key and, separately, the write whose value r returned.
func isTooStale(writes []Op, r StaleRead, observed Op) bool {
	limit := r.Call - r.Age - ageTolerance
	if r.Value == Absent {
		return existedBefore(writes, limit)
	}
	if observed.Outcome == Unknown {
		return false // The observed write has an unknown outcome, so it may have taken effect just before the read.
	}
	for _, o := range writes {
		if o.Outcome == Done && o.Call > observed.Return && o.Return < limit {
			return true
		}
	}
	return false
}

// existedBefore reports whether a key is certain to have existed at the given time and ever since.
// This is the case if a write completed before that time and no client ever tried to delete the
// key.
func existedBefore(writes []Op, limit time.Duration) bool {
	exists := false
	for _, o := range writes {
		if o.Kind == Delete {
			return false
		}
		exists = exists || (o.Outcome == Done && o.Return < limit)
	}
	return exists
}
