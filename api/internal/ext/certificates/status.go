package certificates

import (
	"context"
	"maps"
	"slices"
	"time"

	"github.com/trellisdb/trellis/internal/fault"
)

// Status describes the certificate of one host name. Times are in Unix milliseconds.
type Status struct {
	Name        string `json:"name"`
	State       string `json:"state" enum:"missing,valid,expired"`
	Issuer      string `json:"issuer,omitempty"`
	Expires     int64  `json:"expires,omitempty" doc:"Unix milliseconds"`
	Renews      int64  `json:"renews,omitempty" doc:"time from which the certificate is due for renewal"`
	Ordering    bool   `json:"ordering" doc:"whether an order is in progress"`
	Failures    int    `json:"failures" doc:"failed orders since the last success"`
	NextAttempt int64  `json:"nextAttempt,omitempty" doc:"Unix milliseconds"`
	LastError   string `json:"lastError,omitempty"`
}

// Statuses returns the status of each approved name according to the local replica, sorted by name.
func (m *Manager) Statuses() []Status {
	hosts, now := m.snapshot(), time.Now()
	m.mu.Lock()
	defer m.mu.Unlock()
	list := make([]Status, 0, len(hosts))
	for _, name := range slices.Sorted(maps.Keys(hosts)) {
		r := hosts[name].record
		s := Status{Name: name, State: "missing", Ordering: r.isOrdering(now), Failures: r.Attempts, LastError: r.Error}
		if cert := hosts[name].served; cert != nil {
			s.State = "valid"
			s.Issuer = cert.Leaf.Issuer.String()
			s.Expires = cert.Leaf.NotAfter.UnixMilli()
			s.Renews = r.RenewAt
			if now.After(cert.Leaf.NotAfter) {
				s.State = "expired"
			}
			if r.cert == nil { // The certificate is from another CA, so it is always due.
				s.Renews = cert.Leaf.NotBefore.UnixMilli()
			}
		}
		if s.Ordering {
			s.Failures--
		} else if r.Attempts > 0 || r.certErr != nil {
			s.NextAttempt = r.NextAttempt
		}
		switch {
		case m.mu.errors[name] != nil:
			s.LastError = errorText(m.mu.errors[name])
		case r.Lease != "" && !s.Ordering:
			s.LastError = interruptedMessage
		case r.Error == "" && r.certErr != nil:
			s.LastError = errorText(r.certErr)
		}
		list = append(list, s)
	}
	return list
}

// Retry ends the backoff of a name whose last order failed. It returns an EntityNotFound error if
// the name is not approved, and a Conflict error if the name is not waiting for a retry.
func (m *Manager) Retry(ctx context.Context, name string) error {
	if !m.IsApproved(name) {
		return fault.New(fault.EntityNotFound, "host name %.255q has no automatic certificate", name)
	}
	return m.update(ctx, name, func(r *nameRecord, now time.Time) error {
		switch {
		case r.isOrdering(now):
			return fault.New(fault.Conflict, "an order for %s is in progress", name)
		case r.Attempts == 0 && r.certErr == nil:
			return fault.New(fault.Conflict, "%s has no failed order to retry", name)
		}
		r.NextAttempt = now.UnixMilli()
		return nil
	})
}
