package apitest_test

import (
	"fmt"
	"runtime"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/cluster"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
)

// enlarge adds a property to a record without the API's size limit, as an earlier release could.
func enlarge(r *apitest.Rest, rules command.Rules, id entity.ID, property string, size int) {
	r.Helper()
	patch := fmt.Appendf(nil, `{%q:"%s"}`, property, strings.Repeat("x", size))
	op := command.UpdateEntity{Rules: rules, Target: command.Target{ID: id}, Patch: patch}
	if _, err := cluster.Do(r.Context(), r.Node, command.Unbound(), entity.Management, op); err != nil {
		r.Fatal(err)
	}
}

func liveBytes() int64 {
	var m runtime.MemStats
	runtime.GC()
	runtime.ReadMemStats(&m)
	return int64(m.HeapAlloc)
}

func TestSpellingsOfANameDoNotFillTheCache(t *testing.T) {
	r := &apitest.Rest{T: t, Server: apitest.Start(t)}
	lookup := func(org, name string) any {
		app, err := r.Directory.Application(t.Context(), org, name)
		if err != nil {
			t.Fatal(err)
		}
		return app
	}
	app, err := r.Directory.Application(t.Context(), "acme", "sandbox")
	if err != nil {
		t.Fatal(err)
	}
	enlarge(r, command.Applications(), app.ID, "large", 1<<20)
	if lookup("acme", "sandbox") != lookup("ACME", "SandBox") {
		t.Error("names that differ in case have separate cache entries")
	}
	before := liveBytes()
	for i := range 100 {
		lookup("acme", "sandbox"+strings.Repeat(" ", i))
	}
	if grown := liveBytes() - before; grown > 64<<20 {
		t.Errorf("the heap grew by %d MiB", grown>>20)
	}
}
