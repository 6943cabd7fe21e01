package raftfsm

import (
	"testing"

	"github.com/trellisdb/trellis/internal/jsontext"
	"github.com/trellisdb/trellis/raftfsm/command"
)

// TestRenamedGroups verifies that a group whose name equals its path is renamed when its path
// changes.
func TestRenamedGroups(t *testing.T) {
	f, n := newFixture(t, testPartition, 0), 0
	for _, tc := range []struct{ stored, patch, want string }{
		{`{"path":"a","name":"a"}`, `{"path":"b"}`, `{"path":"b","name":"b"}`},
		{`{"path":"a/b","name":" A/B "}`, `{"title":"x","PATH":"c"}`, `{"path":"c","name":"c","title":"x"}`},
		{`{"name":"a","path":"a"}`, `{"name":"a","path":"b"}`, `{"name":"b","path":"b"}`},
		{`{"name":"a","path":"a"}`, `{"path":"b","name":"c"}`, `{"name":"c","path":"b"}`},
		{`{"name":"a","path":"a"}`, `{"path":"b","name":null}`, `{"path":"b"}`},
		{`{"name":"x","path":"a"}`, `{"path":"b"}`, `{"name":"x","path":"b"}`},
		{`{"name":7,"path":"7"}`, `{"path":"b"}`, `{"name":7,"path":"b"}`},
		{`{"path":"a"}`, `{"path":"b"}`, `{"path":"b"}`},
		{`{"name":"a","path":"a"}`, `{"path":"A"}`, `{"name":"a","path":"A"}`},
		{`{"name":"a","path":"a"}`, `{"path":null}`, `{"name":"a","path":"a"}`},
		{`{"name":"a","path":"a"}`, `{"name":"b"}`, `{"name":"b","path":"a"}`},
		{`{"name":"a","path":"a"}`, `{}`, `{"name":"a","path":"a"}`},
	} {
		for collection, want := range map[string]string{"groups": tc.want, "folders": ""} {
			n++
			rules := command.Rules{Collection: collection, Required: []string{"path"}}
			f.must(command.CreateEntities{Rules: rules, Items: []command.NewEntity{{ID: idOf(n), JSON: []byte(tc.stored)}}})
			got := f.must(command.UpdateEntity{Rules: rules, Target: command.Target{ID: idOf(n)}, Patch: []byte(tc.patch)}).Entities[0].JSON
			if collection != "groups" {
				plain, _ := new(jsontext.Merger).Merge([]byte(tc.stored), []byte(tc.patch), rules.Required)
				want = string(plain)
			}
			if string(got) != want {
				t.Errorf("%s: %s with %s is %s, want %s", collection, tc.stored, tc.patch, got, want)
			}
		}
	}
}
