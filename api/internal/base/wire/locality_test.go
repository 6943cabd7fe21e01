package wire

import (
	"testing"
	"time"

	"github.com/trellisdb/trellis/storage/entity"
)

func newLocalRequest(t *testing.T) (*Request, *Locality) {
	r := &Request{method: "GET", limits: testLimits(), budget: new(charges)}
	r.scope = newRequestScope(t.Context(), time.Now(), time.Now().Add(time.Hour))
	r.scope.mu.req = r
	r.SetLocalApplication(5)
	return r, LocalityOf(r.Context())
}

func TestGetWithAnEffectIsNotRestarted(t *testing.T) {
	r, l := newLocalRequest(t)
	if r.Wrote() || !l.Retract(5) {
		t.Error("a GET without an effect cannot be restarted")
	}
	if r.AddExternalEffect(); !r.Wrote() || l.Retract(5) {
		t.Error("a GET with an effect can be restarted")
	}
}

func TestFencedCopyMeetsOnlyTheInitialFreshness(t *testing.T) {
	r, l := newLocalRequest(t)
	for _, current := range []bool{false, true} {
		if l.Served(5, 1, current); l.IsOriginFresh(r.Context()) != current {
			t.Errorf("wrong result after a read with current=%t", current)
		}
	}
	if l.IsOriginFresh(entity.WithFreshness(r.Context(), entity.Freshness{Since: time.Now()})) {
		t.Error("the copy meets a later requirement")
	}
	if r.ResetDeadline(); l.IsOriginFresh(r.Context()) {
		t.Error("the copy is fresh after ResetDeadline")
	}
}
