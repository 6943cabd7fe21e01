package usergrid_test

import (
	"encoding/base64"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"net/url"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
)

// TestLargeValues verifies that large entities round-trip unchanged, that small values are found
// through the indexes and large values by scanning, and that the indexes stay consistent after each
// write.
func TestLargeValues(t *testing.T) {
	if testing.Short() {
		t.Skip("writes entities with up to 120,000 values")
	}
	r := newRest(t)
	rng := rand.NewChaCha8([32]byte{1})
	picture := make([]byte, 1_000_000)
	_, _ = rng.Read(picture)
	samples := make([]float64, 25_000)
	lines := make([]string, 25_000)
	members := map[string]int{}
	for i := range samples {
		samples[i], lines[i] = float64(i)+0.25, fmt.Sprint("line", i)
	}
	for i := range 100_000 {
		members[fmt.Sprint("id", i)] = i
	}
	objects := map[string]map[string]int{}
	for i := range 300 {
		one := map[string]int{}
		for n := range 400 {
			one[fmt.Sprint("m", n)] = n
		}
		objects[fmt.Sprint("o", i)] = one
	}
	large := map[string]any{
		"picture": "data:image/jpeg;base64," + base64.StdEncoding.EncodeToString(picture),
		"samples": samples, "lines": strings.Join(lines, "\n"), "members": members, "objects": objects,
	}
	for i := range 50 {
		r.OK("POST", "/things", fmt.Sprintf(`{"name":"small%d","kind":"small","lines":"line%d","samples":%d}`, i, i, i))
	}
	for name, value := range large {
		a := r.OK("POST", "/things", mustMarshal(map[string]any{"name": name, "kind": "avatar", name: value}))
		var want any
		if err := json.Unmarshal([]byte(mustMarshal(value)), &want); err != nil {
			t.Fatal(err)
		}
		if got := normalizeJSON(a.Entity()[name]); !reflect.DeepEqual(got, want) {
			t.Errorf("%s did not round-trip: got %.100v", name, got)
		}
	}
	a := r.OK("GET", "/things?explain=true&limit=3&ql="+url.QueryEscape("kind = 'avatar'"), "")
	if len(a.Entities()) != 3 || strings.Contains(a.Body, "look at") || strings.Contains(a.Body, `"filter"`) {
		t.Errorf("query by a small value: %d, %s", len(a.Entities()), a.Body)
	}
	for ql, want := range map[string]string{
		"samples = 20000.25":                                 "samples",
		"samples > 24998 and kind = 'avatar'":                "samples",
		"lines contains 'line24999'":                         "lines",
		"lines contains 'line7'":                             "small7 lines",
		"members.id77777 = 77777":                            "members",
		"objects.o299.m399 = 399":                            "objects",
		"picture = 'data:image*'":                            "picture",
		"not samples > 1 and kind = 'avatar' and nosuch = 1": "",
		"kind = 'avatar' order by samples":                   "samples",
		"lines = 'line*' order by lines desc":                "small9",
	} {
		got := entityNames(r.Query("/things?limit=10", ql))
		if strings.Contains(ql, "order by") {
			got = got[:1]
		}
		wanted := strings.Fields(want)
		slices.Sort(got)
		slices.Sort(wanted)
		if !slices.Equal(got, wanted) {
			t.Errorf("%s: %v, want %v", ql, got, wanted)
		}
	}
	a = r.OK("GET", "/things?explain=true&ql="+url.QueryEscape("samples = 7"), "")
	plan, _ := a.Fields["plan"].(map[string]any)
	if plan["kind"] != "merge" || !strings.Contains(a.Body, `"detail":"\"samples\" is not indexed in 1 entities"`) {
		t.Errorf("plan %s", mustMarshal(plan))
	}
	if got := apitest.Number(r.OK("GET", "/things/indexes", "").Fields["leftOut"]); got != 5 {
		t.Errorf("got %d partially indexed entities, want 5", got)
	}
	r.CheckConsistency()
	r.OK("PUT", "/things/samples", `{"kind":"other"}`)
	r.OK("PUT", "/things/members", `{"members":null}`)
	r.OK("PUT", "/things/small3", mustMarshal(map[string]any{"samples": samples}))
	r.OK("DELETE", "/things/picture", "")
	if got := apitest.Number(r.OK("GET", "/things/indexes", "").Fields["leftOut"]); got != 4 {
		t.Errorf("got %d partially indexed entities after the updates, want 4", got)
	}
	r.CheckConsistency()
}

// normalizeJSON converts the numbers in a response value to the representation that json.Unmarshal
// uses.
func normalizeJSON(v any) any {
	var again any
	_ = json.Unmarshal([]byte(mustMarshal(v)), &again)
	return again
}

// TestLargeArraysAreStoredOnce posts an array of entities that is too large for one command, and
// verifies that retrying the request does not create any entity twice.
func TestLargeArraysAreStoredOnce(t *testing.T) {
	r := newRest(t)
	list := make([]map[string]any, 300)
	for i := range list {
		list[i] = map[string]any{"name": fmt.Sprint("n", i)}
		for n := range 100 {
			list[i][fmt.Sprintf("p%d-%d", i, n)] = n
		}
	}
	list[250]["name"] = "n7"
	for range 2 {
		status, _, text := r.Exchange("POST", r.App+"/things", mustMarshal(list), "Idempotency-Key", "all")
		if status != 200 || !strings.Contains(text, `"errors":[{"index":250,"error":"duplicate_unique_property_exists"`) || strings.Count(text, `"uuid"`) != 299 {
			t.Errorf("%d, %d entities: …%s", status, strings.Count(text, `"uuid"`), text[max(0, len(text)-300):])
		}
	}
	if got := apitest.Number(r.OK("GET", "/things?limit=1000", "").Fields["count"]); got != 299 {
		t.Errorf("%d entities, want 299", got)
	}
	if got := entityNames(r.Query("/things", "p299-99 = 99")); !slices.Equal(got, []string{"n299"}) {
		t.Errorf("query for a property of the last entity: %v", got)
	}
}
