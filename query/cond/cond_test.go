package cond

import (
	"bytes"
	"encoding/json"
	"os"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/query/ql"
	"github.com/trellisdb/trellis/storage/entity"
)

// The JavaScript SDK runs the same vectors in sdk/test/conditions.test.js.
func TestSharedVectors(t *testing.T) {
	data, err := os.ReadFile("testdata/vectors.json")
	if err != nil {
		t.Fatal(err)
	}
	var compact bytes.Buffer
	if err := json.Compact(&compact, data); err != nil {
		t.Fatal(err)
	}
	var vectors []struct {
		Condition string
		Entity    json.RawMessage
		Result    bool
	}
	if err := json.Unmarshal(compact.Bytes(), &vectors); err != nil {
		t.Fatal(err)
	}
	id, _ := entity.ParseID("0193a5c4-7b1e-7abc-8def-0123456789ab")
	e := &entity.Entity{ID: id, Created: 1000, Modified: 2000}
	for _, v := range vectors {
		q, err := ql.ParseStrict(v.Condition)
		if err != nil {
			t.Fatalf("%s: %v", v.Condition, err)
		}
		var b Builder
		b.Add(q.Where)
		var m Matcher
		m.Use(b.Build("item"))
		e.JSON = v.Entity
		if err := m.Read(e); err != nil {
			t.Fatal(err)
		}
		got, err := m.Result(e)
		if got != v.Result || err != nil {
			t.Errorf("%s on %s = %t, %v, want %t", v.Condition, v.Entity, got, err, v.Result)
		}
	}
}

func TestMatcherDropsLargeWordList(t *testing.T) {
	q, err := ql.Parse("select * where a contains 'x'")
	if err != nil {
		t.Fatal(err)
	}
	var b Builder
	b.Add(q.Where)
	var m Matcher
	m.Use(b.Build("item"))
	err = m.Read(&entity.Entity{JSON: []byte(`{"a":"` + strings.Repeat("x ", 1000) + `"}`)})
	if !m.IsTrue(0) || err != nil || cap(m.words) >= 1000 {
		t.Errorf("match = %t, %v, retaining %d words", m.IsTrue(0), err, cap(m.words))
	}
}

func TestOnlyTimesInUTCAreTimes(t *testing.T) {
	for text, want := range map[string]bool{
		"2026-03-05": true, "2026-03-05t10:00:00z": true, "2026-03-05t10:00:00.123456+00:00": true,
		"": false, "never": false, "2026": false, "2026-03-05t10:00:00": false, "2026-03-05t10:00:00+09:00": false,
		"2026-03-05 10:00:00z": false, "2026-03-05t10:00:00+09:00z": false,
		"2027-01-04t99:99:99z": false, "2027-02-30": false, "2027-01-04t10:00:00.z": false, "2016-12-31t23:59:60z": true,
	} {
		if got := isUTCTime(text); got != want {
			t.Errorf("isUTCTime(%q) = %t, want %t", text, got, want)
		}
	}
}

// keysFor returns the number of keys that a query is charged for evaluating a condition once.
func keysFor(t *testing.T, condition, text string) int {
	t.Helper()
	q, err := ql.ParseStrict(condition)
	if err != nil {
		t.Fatal(err)
	}
	var b Builder
	b.Add(q.Where)
	var m Matcher
	m.Use(b.Build("item"))
	e := &entity.Entity{JSON: []byte(text)}
	if err := m.Read(e); err != nil {
		t.Fatal(err)
	}
	if _, err := m.Result(e); err != nil {
		t.Fatal(err)
	}
	return m.TakeWork()
}

func TestAnyIsChargedForEachValue(t *testing.T) {
	const values = 1000
	list := func(value string) string { return "[" + value + strings.Repeat(","+value, values-1) + "]" }
	for _, tc := range []struct {
		name, text string
		minSteps   int // per value
	}{
		{"empty objects", `{"e":` + list(`{}`) + `}`, 8},
		{"objects", `{"e":` + list(`{"x":1}`) + `}`, 10},
		{"numbers", `{"e":` + list(`1`) + `}`, 1},
		{"numbers in an object", `{"e":{"x":` + list(`1`) + `}}`, 1},
		{"escaped strings", `{"e":{"x":` + list(`"\n"`) + `}}`, 16},
	} {
		steps := keysFor(t, "not e any (x is null and not x is null)", tc.text) * KeySteps
		if steps < tc.minSteps*values {
			t.Errorf("%s: got %d steps per value, want at least %d", tc.name, steps/values, tc.minSteps)
		}
		// An ordinary query must examine a million values within its limit of a million keys.
		if keys := keysFor(t, "not e any (x = 2 and y = 3 and z is null)", tc.text); keys > values/2 {
			t.Errorf("%s: got %d keys for %d values", tc.name, keys, values)
		}
	}
}
