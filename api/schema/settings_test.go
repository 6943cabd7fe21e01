package schema

import (
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
)

// noGroup is a GroupFinder for an application without groups.
func noGroup(name string) (entity.ID, error) {
	return entity.ID{}, fault.New(fault.IllegalArgument, "there is no group %q", name)
}

func TestParseSettings(t *testing.T) {
	items, err := Of("item")
	if err != nil {
		t.Fatal(err)
	}
	async, strict, none := "async", "strict", ""
	for text, want := range map[string]command.PutSettings{
		`{}`:                                     {},
		`{"fields":"ALL"}`:                       {Fields: &command.Fields{All: true}},
		`{"fields":"none","queueIndex":"async"}`: {Fields: &command.Fields{None: true}, QueueIndex: &async},
		`{"fields":["a","b.c"]}`:                 {Fields: &command.Fields{List: []string{"a", "b.c"}, Declared: items.Declared()}},
		`{"indexes":[["A","b DESC"],["c asc","d"]],"indexConsistency":"odd","region":""}`: {
			Composites:       &[][]entity.CompositeKey{{{Property: "a"}, {Property: "b", Desc: true}}, {{Property: "c"}, {Property: "d"}}},
			IndexConsistency: &strict, Region: &none,
		},
	} {
		want.Collection = items.Collection
		got, err := items.ParseSettings([]byte(text), noGroup)
		if d := cmp.Diff(want, got); err != nil || d != "" {
			t.Errorf("%s: %v (-want +got):\n%s", text, err, d)
		}
	}
	for text, want := range map[string]fault.Code{
		``: fault.NullArgument, `[]`: fault.JSONMapping, `{"fields":7}`: fault.IllegalArgument, `{"fields":"some"}`: fault.IllegalArgument,
		`{"indexes":["a"]}`: fault.IllegalArgument, `{"indexes":[["a"]]}`: fault.IllegalArgument, `{"indexes":[["a","b","c","d","e"]]}`: fault.IllegalArgument,
		`{"indexes":[["a up","b"]]}`: fault.IllegalArgument, `{"region":"moon"}`: fault.NullArgument,
	} {
		var body []byte // A nil body represents a request without a body.
		if text != "" {
			body = []byte(text)
		}
		if got, err := items.ParseSettings(body, noGroup); !fault.Is(err, want) {
			t.Errorf("%s: %+v, %v, want %s", text, got, err, want)
		}
	}
}

// FuzzParseSettings verifies that any input is either rejected or parsed into settings that are
// within the limits.
func FuzzParseSettings(f *testing.F) {
	items, err := Of("item")
	if err != nil {
		f.Fatal(err)
	}
	f.Add([]byte(`{"fields":["a"],"indexes":[["a","b desc"]]}`))
	f.Add([]byte(`{"fields":null,"indexes":[[]]}`))
	f.Add([]byte(`{"rules":{"read":"owner = ${user}","update":null},"stamp":{"owner":"${user}"}}`))
	f.Fuzz(func(t *testing.T, text []byte) {
		op, err := items.ParseSettings(text, noGroup)
		if err == nil && op.Composites != nil && len(*op.Composites) > entity.MaxComposites {
			t.Errorf("%s: %d composite indexes", text, len(*op.Composites))
		}
	})
}

func TestParseRulesAndStamp(t *testing.T) {
	items, err := Of("item")
	if err != nil {
		t.Fatal(err)
	}
	op, err := items.ParseSettings([]byte(`{"rules": {"Read": "owner = ${user}", "delete": null}, "stamp": {"owner": "${user}", "NAMED" : true}}`), noGroup)
	if err != nil {
		t.Fatal(err)
	}
	if r := op.Rules; r[entity.RuleRead].Text != "owner = ${user}" || r[entity.RuleRead].Tree == "" || r[entity.RuleDelete] != (entity.RowRule{}) || *op.Stamp != `{"owner":"${user}","NAMED":true}` {
		t.Errorf("%+v %s", r, *op.Stamp)
	}
	if op, err = items.ParseSettings([]byte(`{"rules":null,"stamp":null}`), noGroup); err != nil || op.Rules == nil || *op.Rules != (entity.RowRules{}) || op.Stamp == nil || *op.Stamp != "" {
		t.Errorf("removed: %+v, %v", op, err)
	}
	if op, err = Default("users").ParseSettings([]byte(`{"stamp":{"activated":"TRUE"}}`), noGroup); err != nil || *op.Stamp != `{"activated":true}` {
		t.Errorf("a declared property: %+v, %v", op, err)
	}
	for _, tc := range []struct {
		typ  *Type
		text string
		want fault.Code
	}{
		{items, `{"rules":[]}`, fault.IllegalArgument},
		{items, `{"rules":{"write":"true"}}`, fault.IllegalArgument},
		{items, `{"rules":{"read":true}}`, fault.IllegalArgument},
		{items, `{"rules":{"read":""}}`, fault.QueryParse},
		{items, `{"rules":{"read":"${groups} = 'a'"}}`, fault.IllegalArgument},
		{items, `{"stamp":["owner"]}`, fault.IllegalArgument},
		{items, `{"stamp":{"name":"x"}}`, fault.IllegalArgument},
		{items, `{"stamp":{"UUID":"x"}}`, fault.IllegalArgument},
		{Default("users"), `{"stamp":{"password":"x"}}`, fault.IllegalArgument},
		{Default("users"), `{"stamp":{"activated":"${user}"}}`, fault.PropertyTypeConversion},
		{Default("roles"), `{"rules":{"read":"true"}}`, fault.IllegalArgument},
		{Default("events"), `{"stamp":{"a":1}}`, fault.IllegalArgument},
	} {
		if _, err := tc.typ.ParseSettings([]byte(tc.text), noGroup); !fault.Is(err, tc.want) {
			t.Errorf("%s of %s: %v, want %s", tc.text, tc.typ.Collection, err, tc.want)
		}
	}
}
