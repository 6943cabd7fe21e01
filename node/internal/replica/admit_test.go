package replica

import (
	"testing"
	"testing/synctest"
	"time"
)

func TestWaitingForMemoryIsNotASlowApply(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := &Replica{cfg: Config{SlowApply: time.Second, LargeApplies: make(chan struct{}, 1)}, fsm: &meteredMachine{opened: time.Now()}}
		r.cfg.LargeApplies <- struct{}{}
		r.fsm.started.Store(1)
		admitted := make(chan func(), 1)
		go func() { admitted <- r.admitLarge() }()
		<-time.After(time.Minute)
		if len(admitted) != 0 || r.SlowApply() != 0 {
			t.Error("the apply did not wait, or counts as slow while it waits")
		}
		<-r.cfg.LargeApplies
		if (<-admitted)(); r.SlowApply() != 0 || len(r.cfg.LargeApplies) != 0 {
			t.Error("the apply counts as slow after its wait, or has kept its slot")
		}
	})
}
