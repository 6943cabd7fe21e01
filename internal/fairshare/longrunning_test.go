package fairshare_test

import (
	"context"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/trellisdb/trellis/internal/fairshare"
)

var organization = fairshare.UUID{1}

// callerAt returns the client of a request to the organization. Account 0 is a guest.
func callerAt(addr string, account int) fairshare.Client {
	return address(addr).For(organization).In(1).As(fairshare.UUID{byte(account)})
}

// fillWithActions starts actions of 1% of the pool that never end, and returns their number.
func fillWithActions(t *testing.T, r *fairshare.Resources, caller func(i int) fairshare.Client) (started int) {
	for i := range 100 {
		b := r.NewBudget(caller(i).LongRunning())
		if admit(t, b, 1) == nil {
			started++
			b.Idle()
		}
	}
	return started
}

func TestLongRunningCallersLeaveMemoryForOthers(t *testing.T) {
	queue := fairshare.ID(organization).For(organization).LongRunning()
	background := fairshare.Client{}.In(1).For(organization)
	request := callerAt("10.0.0.1", 0)
	otherAddress := callerAt("10.9.9.9", 0).LongRunning()
	sameAddress := callerAt("10.0.0.1", 200).LongRunning()
	for _, c := range []struct {
		name    string
		caller  func(i int) fairshare.Client
		started int
		others  []fairshare.Client
	}{
		{"guest", func(int) fairshare.Client { return request }, 28, []fairshare.Client{otherAddress, sameAddress}},
		{"accounts", func(i int) fairshare.Client { return callerAt("10.0.0.1", 1+i) }, 34, []fairshare.Client{otherAddress}},
		{"prefixes", func(i int) fairshare.Client { return callerAt(fmt.Sprintf("2001:db8:0:%d::1", i), 0) }, 34, []fairshare.Client{otherAddress}},
		{"networks", func(i int) fairshare.Client { return callerAt(fmt.Sprint("10.1.0.", i), 0) }, 51, nil},
		{"queue", func(int) fairshare.Client { return queue }, 34, []fairshare.Client{otherAddress}},
	} {
		synctest.Test(t, func(t *testing.T) {
			r := fairshare.NewResources(poolSize, nil)
			if got := fillWithActions(t, r, c.caller); got != c.started {
				t.Errorf("%s: %d actions started, want %d", c.name, got, c.started)
			}
			others := append([]fairshare.Client{background, request}, c.others...)
			if c.name != "queue" {
				others = append(others, queue)
			}
			for i, other := range others {
				b := r.NewBudget(other)
				if err := admit(t, b, 4); err != nil {
					t.Errorf("%s: other client %d: %v", c.name, i, err)
				}
				b.Close()
			}
		})
	}
}

func TestStalledBodiesDoNotExtendTheLongRunningShare(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := fairshare.NewResources(poolSize, nil)
		account := func(i int) fairshare.Client { return callerAt("10.0.0.1", 1+i) }
		fillWithActions(t, r, account)
		for i := range 100 {
			r.NewBudget(account(i)).TryCharge(poolSize / 100)
		}
		other := r.NewBudget(callerAt("10.9.9.9", 0).LongRunning())
		if !other.TryCharge(poolSize / 20) {
			t.Errorf("another caller got no memory while %d of %d bytes were in use", r.Memory.Used(), poolSize)
		}
	})
}

func TestGrowingActionLeavesMemoryForOtherCallers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := fairshare.NewResources(poolSize, nil)
		guest := callerAt("10.0.0.1", 0)
		growing := r.NewBudget(guest.LongRunning())
		if err := admit(t, growing, 1); err != nil {
			t.Fatal(err)
		}
		fillWithActions(t, r, func(int) fairshare.Client { return guest })
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		for growing.Charge(ctx, poolSize/100) == nil {
			growing.Idle()
		}
		if r.Memory.Used() <= poolSize/2 {
			t.Fatalf("the guest holds only %d of %d bytes", r.Memory.Used(), poolSize)
		}
		if err := admit(t, r.NewBudget(callerAt("10.9.9.9", 0).LongRunning()), 2); err != nil {
			t.Error(err)
		}
		for i := range 100 {
			r.NewBudget(callerAt(fmt.Sprint("10.1.0.", i), 0).LongRunning()).TryCharge(poolSize / 100)
		}
		if err := admit(t, r.NewBudget(callerAt("10.8.8.8", 0)), 2); err != nil {
			t.Errorf("ordinary request: %v", err)
		}
	})
}
