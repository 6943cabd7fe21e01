package auth

import (
	"fmt"
	"runtime"
	"slices"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/storage/entity"
)

func TestCostlyPermissionChecksStop(t *testing.T) {
	long := []string{"items", strings.Repeat("a", 12_000)}
	deep := slices.Repeat([]string{"a"}, 6_000)
	wildcards := slices.Repeat([]string{"get:/items/*" + strings.Repeat("a?", 400) + "b"}, 30)
	segments := slices.Repeat([]string{"get:/**" + strings.Repeat("/a", 60) + "/b"}, 200)
	many := append(slices.Repeat([]string{"get:" + strings.Repeat("/*/x,", 200) + "/x"}, 20), "get:/*/y")
	given, _ := ParsePermission("get:" + strings.Repeat("/a/y,", 200) + "/a/y")
	for name, c := range map[string]struct {
		held  []string
		check func(*Access) bool
	}{
		"wildcards":           {wildcards, func(a *Access) bool { return a.May(Get, long) }},
		"wildcards, resolved": {wildcards, func(a *Access) bool { return a.MayAt(Get, Literal(long)) }},
		"segments":            {segments, func(a *Access) bool { return a.May(Get, deep) }},
		"segments, resolved":  {segments, func(a *Access) bool { return a.MayAt(Get, Literal(deep)) }},
		"granting":            {many, func(a *Access) bool { return a.CanGrant(given, false) }},
	} {
		access := accessOf(t, entity.NewID(), "ann", c.held...)
		// Batch requests copy the Access for each operation. The copy must share the original's
		// matching budget.
		operation := access
		if c.check(&operation) || !fault.Is(access.DenialError(), fault.IllegalArgument) {
			t.Errorf("%s: spent %d steps, error %v", name, access.caller.budget.spent, access.DenialError())
		}
		if spent := access.caller.budget.spent; spent > maxSteps*11/10 {
			t.Errorf("%s: spent %d steps", name, spent)
		}
	}
}

func TestOrdinaryPermissionsStayWithinBudget(t *testing.T) {
	held := []string{UserOwn, GuestDevice}
	for i := range 997 {
		held = append(held, fmt.Sprintf("get,put,post,delete:/things%d/*/likes/**", i))
	}
	held = append(held, UserData)
	if err := CheckSize(held); err != nil {
		t.Error(err)
	}
	access := accessOf(t, entity.NewID(), "ann", held...)
	for range 2_000 {
		if path := []string{"things7", entity.NewID().String()}; !access.May(Put, path) || !access.MayAt(Get, Literal(path)) {
			t.Fatal(access.DenialError())
		}
	}
}

func TestSetFitsItsCharge(t *testing.T) {
	var before, after runtime.MemStats
	runtime.GC()
	runtime.ReadMemStats(&before)
	var list []*Permission
	for i := range MaxGranteeSize / 4 {
		p, err := ParsePermission(fmt.Sprintf("a%[1]d,b%[1]d,c%[1]d,d%[1]d", i))
		if err != nil {
			t.Fatal(err)
		}
		list = append(list, p)
	}
	set := NewSet(list)
	runtime.GC()
	runtime.ReadMemStats(&after)
	runtime.KeepAlive(set)
	if n := (int(after.HeapAlloc) - int(before.HeapAlloc)) / MaxGranteeSize; n > UnitBytes {
		t.Errorf("a unit takes %d bytes, want at most %d", n, UnitBytes)
	}
}
