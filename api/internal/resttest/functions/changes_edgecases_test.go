package functions_test

import (
	"fmt"
	"maps"
	"net/url"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/internal/resttest"
)

// TestResultSurvivesBulkChanges verifies that a subscriber's result matches the result of a list
// request after each of several bulk changes: a batch update, an index change, and deleting and
// recreating all entities.
func TestResultSurvivesBulkChanges(t *testing.T) {
	apitest.RunOnNodeAndCluster(t, func(t *testing.T, r *apitest.Rest) {
		admin := r.As(r.Admin)
		r.OK("POST", "/things", `[{"name":"a","n":1},{"name":"b","n":2},{"name":"c","n":3}]`)
		polls := resttest.Follow(r, "things", "n > 1")
		s := streamOf(resttest.Follow(r, "things", "n > 1"))
		defer func() { _ = s.body.Close() }()
		for _, mutate := range []func(){
			func() {},
			func() {
				r.OK("POST", "/_batch", `{"operations":[{"method":"PUT","path":"/things/a","body":{"n":5}},{"method":"PUT","path":"/things/b","body":{"n":0}},
					{"method":"PUT","path":"/things/a","body":{"n":1}},{"method":"DELETE","path":"/things/c"},{"method":"POST","path":"/things","body":{"name":"c","n":9}}]}`)
			},
			// Stop indexing the property "n", so that the query on it matches nothing.
			func() { admin.Request("PUT", "/things/_settings", `{"fields":["name"]}`) },
			func() { admin.Request("PUT", "/things/_settings", `{"fields":"all"}`) },
			func() {
				job := admin.Request("POST", "/things/_clear", "")
				admin.Await(fmt.Sprintf("/things/_clear/%s", job.Fields["jobId"]), "COMPLETE")
			},
			func() { r.OK("POST", "/things", `{"name":"a","n":4}`) },
		} {
			mutate()
			want := listResult(r, "things", "n > 1")
			s.readUntil(want)
			for !maps.Equal(polls.Rows, want) {
				polls.Poll(10)
			}
		}
	})
}

func TestIndexSettingsResetOnlyAffectedQueries(t *testing.T) {
	r := apitest.NewRest(t)
	r.OK("POST", "/things", `{"name":"a","n":1}`)
	c := resttest.Follow(r, "things", "n > 0")
	c.CatchUp()
	for _, step := range []struct {
		settings string
		reset    bool
	}{
		{`{"indexes":[["n","m"]]}`, false}, {`{"fields":["n","m"]}`, false}, {`{"fields":["m"],"indexes":null}`, true}, {`{"fields":["x"]}`, false},
	} {
		r.As(r.Admin).OK("PUT", "/things/_settings", step.settings)
		if m := c.Poll(0); m.Reset != step.reset {
			t.Errorf("after %s: reset is %t, want %t", step.settings, m.Reset, step.reset)
		}
	}
}

// TestInvalidPositionsCauseReset verifies that a forged position causes a reset rather than an
// error.
func TestInvalidPositionsCauseReset(t *testing.T) {
	r := apitest.NewRest(t)
	r.OK("POST", "/things", `[{"name":"a","n":1},{"name":"b","n":2},{"name":"c","n":3}]`)
	c := resttest.Follow(r, "things", "")
	c.CatchUp()
	good := c.Position
	for _, p := range []string{good + ".", good + ".x", "." + good, good[:len(good)-1], strings.ToUpper(good), good + good, "\x00", "now.now", " now", "💥", "null", "-1"} {
		a := r.Request("GET", "/things/_changes?since="+url.QueryEscape(p), "")
		if a.Status != 200 || !strings.Contains(a.Body, `"reset":true`) {
			t.Errorf("%q: %d %.100s", p, a.Status, a.Body)
		}
	}
}

// TestAbsentCollections verifies that streams for different nonexistent collections each receive
// only the changes of their own collection.
func TestAbsentCollections(t *testing.T) {
	r := apitest.NewRest(t)
	var streams []*stream
	for _, collection := range []string{"first", "second", "third"} {
		s := streamOf(resttest.Follow(r, collection, ""))
		defer func() { _ = s.body.Close() }()
		s.readUntil(map[string]string{})
		streams = append(streams, s)
	}
	for i, collection := range []string{"first", "second", "third"} {
		r.OK("POST", "/"+collection, `{"name":"a"}`)
		streams[i].readUntil(listResult(r, collection, ""))
	}
}
