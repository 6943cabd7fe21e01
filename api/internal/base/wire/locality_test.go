package wire

import (
	"testing"
	"time"

	"github.com/trellisdb/trellis/storage/entity"
)

func newLocalRequest(t *testing.T) (*Request, *Locality) {
	r := &Request{method: "GET", limits: testLimits(), budget: new(charges)}
	r.ctx = newDeadlineContext(t.Context(), time.Now(), time.Now().Add(time.Hour))
	r.ctx.mu.req = r
	r.SetLocalApplication(5)
	return r, LocalityOf(r.ctx)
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
		if l.Served(5, 1, current); l.IsOriginFresh(r.ctx) != current {
			t.Errorf("wrong result after a read with current=%t", current)
		}
	}
	if l.IsOriginFresh(entity.WithFreshness(r.ctx, entity.Freshness{Since: time.Now()})) {
		t.Error("the copy meets a later requirement")
	}
	if r.ResetDeadline(); l.IsOriginFresh(r.ctx) {
		t.Error("the copy is fresh after ResetDeadline")
	}
}
