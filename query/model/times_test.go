package model

import (
	"bytes"
	"encoding/json"
	"slices"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/internal/work"
	"github.com/trellisdb/trellis/query/ql"
	"github.com/trellisdb/trellis/query/rule"
	"github.com/trellisdb/trellis/storage/entity"
)

// withTimes replaces $W with a time as it was written, and $S with its stored form.
var withTimes = strings.NewReplacer("$W", "2027-02-01T10:00:00+02:00", "$S", "2027-02-01T08:00:00.000Z").Replace

func TestDeclaredTimesIncludeEveryBranch(t *testing.T) {
	const schema = `{"$defs": {"t": {"format": "date-time"}, "span": {"properties": {"To": {"$ref": "#/$defs/t"}}}}, "properties": {
		"at": {"anyOf": [{"type": "null"}, {"$ref": "#/$defs/t"}]}, "log": {"items": {"$ref": "#/$defs/t"}}, "day": {"format": "date"},
		"a": {"$ref": "#/$defs/span"}, "b": {"items": {"$ref": "#/$defs/span"}}, "c.d": {"$ref": "#/$defs/t"}, "name": {"$ref": "#/$defs/t"}}}`
	got := DeclaredTimes(nil, schema)
	if want := []string{"a.to", "at", "b.to", "c.d", "log"}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
	got = DeclaredTimes(nil, `{"properties": {"at": {"format": "date\u002dtime"}, "l": {"$ref": "#"}, "r": {"$ref": "#"}}}`)
	if size := len(strings.Join(got, "")); size > entity.MaxTimeBytes || !HasTime(got, "at") || !HasTime(got, "r.l.r.r.at") {
		t.Errorf("a recursive schema has %d paths in %d bytes, or lacks a short one", len(got), size)
	}
}

func FuzzConvertTimes(f *testing.F) {
	times := []string{"a.to", "at"}
	for object, want := range map[string]string{
		`{"at":"$W","other":"$W","a":"$W"}`:           `{"at":"$S","other":"$W","a":"$W"}`,
		`{"At":["$W",1,["$W"],"soon",{"x":"$W"}]}`:    `{"At":["$S",1,["$S"],"soon",{"x":"$W"}]}`,
		`{"a":[{"to":"$W","at":"$W"},{},[]],"n":1.0}`: `{"a":[{"to":"$S","at":"$W"},{},[]],"n":1.0}`,
		`{"a.to":"2027-02-01T10:00:00\u002b02:00"}`:   `{"a.to":"$S"}`,
		`{"a":{"To":"9999-12-31T23:59:59-01:00"}}`:    "a.To: time must be within the years 0000 to 9999 in UTC",
	} {
		f.Add([]byte(withTimes(object)))
		got, err := ConvertTimes(nil, times, []byte(withTimes(object)))
		if err != nil && strings.Contains(err.Error(), want) {
			continue
		}
		if string(got) != withTimes(want) {
			f.Errorf("%s: got %s, %v; want %s", object, got, err, want)
		}
	}
	f.Fuzz(func(t *testing.T, object []byte) {
		converted, err := ConvertTimes(work.NewMeter(work.Microsecond*10_000), times, object)
		if err != nil || !json.Valid(object) {
			return
		}
		again, err := ConvertTimes(nil, times, converted)
		if err != nil || !json.Valid(converted) || !bytes.Equal(again, converted) {
			t.Errorf("%s became %s, and then %s, %v", object, converted, again, err)
		}
	})
}

func TestQueriesConvertOnlyListedTimes(t *testing.T) {
	s := &entity.Settings{Times: []string{"at"}}
	for condition, want := range map[string]string{
		`at = '$W' and not (at < '$W' or other = '$W')`:      `at = '$S' and not (at < '$S' or other = '$W')`,
		`at in ('$W', '2027') and at == '$W' and at != '$W'`: `at in ('$S', '2027') and at == '$S' and at != '$S'`,
		`at > '2027-02-01' and at = '2027-02-01T10:00:*'`:    `at > '2027-02-01' and at = '2027-02-01T10:00:*'`,
	} {
		parse := func(condition string) *ql.Query {
			q, err := ql.ParseStrict("select * where " + withTimes(condition))
			if err != nil {
				t.Fatal(err)
			}
			return q
		}
		q := parse(condition)
		got, err := ResolveQuery(q, s, nil, nil)
		if err != nil {
			t.Fatal(err)
		}
		if got.String() != parse(want).String() || q.String() != parse(condition).String() {
			t.Errorf("%s: got %s, and the input is %s", condition, got, q)
		}
	}
}

func TestRuleReturnsToItsWrittenTime(t *testing.T) {
	for _, text := range []string{`at = '$W'`, `at = '$W' or other = '$W'`, `at == '2027-02-01t08:00:00.000z'`} {
		text = withTimes(text)
		written, err := rule.ParseStored(text)
		if err != nil {
			t.Fatal(err)
		}
		converted := ConvertRuleTimes(written, text, &entity.Settings{Times: []string{"at"}})
		reverted := ConvertRuleTimes(converted, text, &entity.Settings{})
		if converted.String() == written.String() || reverted.Tree() != written.Tree() {
			t.Errorf("%s became %s, and then %s", text, converted, reverted)
		}
	}
}
