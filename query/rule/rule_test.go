package rule_test

import (
	"encoding/json"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/query/ql"
	"github.com/trellisdb/trellis/query/rule"
	"github.com/trellisdb/trellis/storage/entity"
)

func id(b byte) entity.ID { return entity.ID{0: 0xab, 6: 0x70, 8: 0x80, 15: b} }

// groups maps the paths of the test groups to their IDs.
var groups = map[string]entity.ID{"mods": id(1), "it's": id(2), "red": id(3)}

func group(name string) (entity.ID, error) {
	if g, ok := groups[name]; ok {
		return g, nil
	}
	for _, g := range groups {
		if g.String() == name {
			return g, nil
		}
	}
	return entity.ID{}, fault.New(fault.IllegalArgument, "no group %q", name)
}

func parse(t testing.TB, text string) *rule.Rule {
	t.Helper()
	r, _, err := rule.Parse(text, group)
	if err != nil {
		t.Fatalf("%s: %v", text, err)
	}
	return r
}

func TestRuleMatches(t *testing.T) {
	ana, in, guest := rule.Caller{User: id(9)}, rule.Caller{User: id(9), Groups: []entity.ID{id(1), id(3)}}, rule.Caller{}
	owned := `{"Owner":"` + strings.ToUpper(id(9).String()) + `","price":3,"tags":["A","b"],"team":["` + id(1).String() + `","` + id(2).String() + `"]}`
	for _, tc := range []struct {
		rule    string
		caller  rule.Caller
		json    string
		version rule.Version
		want    bool
	}{
		{"owner = ${user}", ana, owned, rule.Stored, true},
		{"OWNER = ${USER}", ana, owned, rule.Written, true},
		{"owner = ${user}", guest, owned, rule.Stored, false},
		{"owner = ${user}", guest, `{"owner":"00000000-0000-0000-0000-000000000000"}`, rule.Stored, false},
		{"owner = ${user}", ana, `{}`, rule.Stored, false},
		{"uuid = ${user}", ana, `{"uuid":"x"}`, rule.Stored, true},
		{"created > 5 and modified = 7", ana, `{"created":1}`, rule.Stored, true},
		{"team = ${groups}", in, owned, rule.Stored, true},
		{"team = ${groups}", in, owned, rule.Written, false},
		{"team = ${groups}", in, `{"team":["` + id(1).String() + `",null,"` + id(3).String() + `"]}`, rule.Written, true},
		{"team = ${groups}", in, `{"team":["` + id(1).String() + `",7]}`, rule.Written, false},
		{"team = ${groups}", ana, owned, rule.Stored, false},
		{"${groups} = 'Mods'", in, `{}`, rule.Stored, true},
		{"${groups} = 'it\\'s'", in, `{}`, rule.Stored, false},
		{"tags = 'a' and not tags = 'c'", guest, owned, rule.Stored, true},
		{"price >= 3 and price < 4", guest, owned, rule.Stored, true},
		{"price = '3'", guest, owned, rule.Stored, false},
		{"false or price = 4", guest, owned, rule.Stored, false},
		{"true", guest, owned, rule.Stored, true},
		{"false", in, owned, rule.Stored, false},
	} {
		e := entity.Entity{ID: id(9), Created: 6, Modified: 7, JSON: []byte(tc.json)}
		got, err := parse(t, tc.rule).Matches(&tc.caller, &e, tc.version)
		if err != nil || got != tc.want {
			t.Errorf("%s of %s for %v, version %d: %v, %v", tc.rule, tc.json, tc.caller, tc.version, got, err)
		}
	}
	if _, err := parse(t, "a = 1").Matches(&guest, &entity.Entity{JSON: []byte(`{"a"`)}, rule.Stored); !fault.Is(err, fault.Corrupt) {
		t.Errorf("corrupt entity: unexpected result %v", err)
	}
}

func TestInvalidRulesAreRejected(t *testing.T) {
	for text, want := range map[string]string{
		"":                      "ends at column 1 on line 1",
		"owner = ":              "ends at column 8 on line 1",
		"a = 1 or\nname = 'x*'": "'x*'' at column 8 on line 2 is a pattern",
		"a contains 'b'":        "'contains' at column 3",
		"a within 5 of 1, 2":    "'within' at column 3",
		"owner > ${user}":       "'${user}' at column 9",
		"${user} = 'a'":         "'${user}' at column 1",
		"${groups} = 5":         "'5' at column 13",
		"owner = ${users}":      "'$' at column 9",
		"owner = '${User}'":     "at column 9 on line 1 is a string; write the variable without quotes",
		"search('a', b)":        "'search' at column 1",
		"a != 'x*'":             "is a pattern",
		"a = ${user.b.c}":       "top-level property",
		"${user.a} is null":     "with a property or with constants",
		"${now} > 5":            "must be compared with a property",
		"a < ${now - 1h}":       "offset in milliseconds",
		"a < ${now 5}":          "offset in milliseconds",
		"a = 1 order by a":      "'order by' at column 7",
		"${groups} = 'nosuch'":  `no group "nosuch"`,
		"type = 'a'":            "same type",
		strings.Repeat("a = 1 or ", 16) + "a = 1": "'a' at column 145 on line 1 exceeds the limit of 16 comparisons",
		"a = '" + strings.Repeat("x", 1020):       "at most 1024 bytes",
	} {
		_, _, err := rule.Parse(text, group)
		if fault.ClientError(err) == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%.40s: %v, want %s", text, err, want)
		}
	}
	if _, err := ql.Parse("owner = ${user}"); !fault.Is(err, fault.QueryParse) {
		t.Errorf("in a query: %v", err)
	}
}

func TestDisplayUsesCurrentGroupPaths(t *testing.T) {
	_, kept, err := rule.Parse(`Owner = ${user} or ${groups}='Mods' or ${groups} = 'it\'s' or `+"${groups} = "+id(3).String(), group)
	if err != nil {
		t.Fatal(err)
	}
	displayed, err := rule.Display(kept, func(g entity.ID) (string, bool, error) {
		return map[entity.ID]string{id(1): `a\b`, id(2): "it's"}[g], g != id(3), nil
	})
	want := `Owner = ${user} or ${groups}='a\\b' or ${groups} = 'it\'s' or ${groups} = '` + id(3).String() + `'`
	if err != nil || displayed != want {
		t.Errorf("%s, %v\nwant %s", displayed, err, want)
	}
	displayed, err = rule.Display(kept, func(entity.ID) (string, bool, error) {
		return strings.Repeat("g", rule.MaxDisplayedPath+1), true, nil
	})
	if err != nil || displayed != kept {
		t.Errorf("with long paths: %s, %v\nwant %s", displayed, err, kept)
	}
}

func TestCondition(t *testing.T) {
	ana := rule.Caller{User: id(9), Groups: []entity.ID{id(1), id(3)}}
	for text, want := range map[string][2]string{
		"owner = ${user}":                        {"owner = '" + id(9).String() + "'", "false"},
		"owner = ${user} or shared = true":       {"owner = '" + id(9).String() + "' or shared = true", "shared = true"},
		"${groups} = 'mods' or a = 1":            {"", "a = 1"},
		"${groups} = 'mods' and (a = 1 or true)": {"", "false"},
		"a = ${groups} and b = 2":                {"(a = '" + id(1).String() + "' or a = '" + id(3).String() + "') and b = 2", "false"},
		"not a = 1":                              {"not a = 1", "not a = 1"},
		"not false":                              {"", ""},
	} {
		for i, c := range []rule.Caller{ana, {}} {
			got := ""
			if n := parse(t, text).Condition(&c); n != nil {
				got = ql.Format(n)
			}
			if got != want[i] {
				t.Errorf("%s for %v: %s, want %s", text, c, got, want[i])
			}
		}
	}
}

func TestStamp(t *testing.T) {
	s, err := rule.ParseStamp(`{"Owner":"${user}","approved":false,"n":1}`)
	if err != nil {
		t.Fatal(err)
	}
	ana, guest := rule.Caller{User: id(9)}, rule.Caller{}
	own := `"` + id(9).String() + `"`
	for _, tc := range []struct {
		json, want string // input and expected output; an empty want means that the input is rejected
		caller     rule.Caller
	}{
		{`{}`, `{"Owner":` + own + `,"approved":false,"n":1}`, ana},
		{`{}`, `{"approved":false,"n":1}`, guest},
		{`{"owner":null,"a":1}`, `{"a":1,"Owner":` + own + `,"approved":false,"n":1}`, ana},
		{`{"n":1.0,"OWNER":` + strings.ToUpper(own) + `,"approved":false}`, `{"n":1.0,"OWNER":` + strings.ToUpper(own) + `,"approved":false}`, ana},
		{`{"owner":"someone"}`, "", ana},
		{`{"owner":` + own + `}`, "", guest},
		{`{"owner":` + own + `,"OWNER":"x"}`, "", ana},
		{`{"approved":true}`, "", ana},
		{`{"approved":"false"}`, "", ana},
	} {
		got, err := s.Apply([]byte(tc.json), &tc.caller)
		if string(got) != tc.want || fault.Is(err, fault.Unauthorized) != (tc.want == "") {
			t.Errorf("%s: %s, %v", tc.json, got, err)
		}
	}
	stored := []byte(`{"owner":"ana","n":1,"a":2}`)
	for json, keeps := range map[string]bool{
		`{"OWNER":"ana","n":1}`:                               true,
		`{"owner":"ana","n":1.0,"approved":null}`:             true,
		`{"owner":"Ana","n":1}`:                               false,
		`{"n":1}`:                                             false,
		`{"owner":"ana","n":1,"approved":false}`:              false,
		`{"owner":"ana","OWNER":"bob","n":1}`:                 false,
		`{"owner":["ana"],"n":1}`:                             false,
		`{"owner":"ana","n":2,"a":2}`:                         false,
		"{\"\\u006fwner\":\"\\u0061na\",\"n\":1,\"other\":5}": true,
	} {
		err := s.ValidateUpdate(stored, []byte(json))
		if (err == nil) != keeps || err != nil && (!fault.Is(err, fault.Unauthorized) || !strings.Contains(err.Error(), "property")) {
			t.Errorf("%s: %v", json, err)
		}
	}
	for _, text := range []string{`{"a":null}`, `{"a":""}`, `{"a":[1]}`, `{"a":{}}`, `{"a.b":1}`, `{"":1}`, `{"a":1,"A":2}`, `{"a":"${groups}"}`, `[]`,
		`{"1":1,"2":1,"3":1,"4":1,"5":1,"6":1,"7":1,"8":1,"9":1}`, `{"a":"` + strings.Repeat("x", 5000) + `"}`} {
		if _, err := rule.ParseStamp(text); !fault.Is(err, fault.IllegalArgument) {
			t.Errorf("%.50s: %v", text, err)
		}
	}
	if none, err := rule.ParseStamp(""); err != nil || !none.Empty() {
		t.Errorf("no stamp: %v", err)
	}
}

// FuzzDecode verifies that evaluating a decoded rule never panics, and that encoding it reproduces
// the input.
func FuzzDecode(f *testing.F) {
	f.Add(parse(f, "owner = ${user} or team = ${groups} and not (a > 1.5 or b = 'x') or ${groups} = 'mods' or c = true").Tree(), []byte(`{"a":[1,"x"]}`))
	f.Add(parse(f, "a not in (select b from cs where d = ${user})").Tree(), []byte(`{}`))
	f.Add(parse(f, "not a any (b = ${user} and c any (d < ${now}))").Tree(), []byte(`{"a":[{"c":{"d":1}},[1],{`))
	f.Add(parse(f, "false").Tree(), []byte(`{}`))
	f.Fuzz(func(t *testing.T, tree string, text []byte) {
		r, err := rule.Decode(tree)
		if err != nil {
			if !fault.Is(err, fault.Corrupt) {
				t.Fatal(err)
			}
			return
		}
		if again := r.Tree(); again != tree {
			t.Fatalf("%x was re-encoded as %x", tree, again)
		}
		c := rule.Caller{User: id(1), Groups: []entity.ID{id(2)}}
		_, _ = r.Matches(&c, &entity.Entity{JSON: text}, rule.Written)
		_ = r.Condition(&c)
	})
}

// FuzzParse verifies that Parse never panics, and that a parsed rule can be stored and displayed
// without change.
func FuzzParse(f *testing.F) {
	f.Add("owner = ${user} or not (a > 1.5 and b = 'x') or ${groups} = 'mods'")
	f.Add("a in (select b from cs where ${groups} = 'mods' and d not in (select uuid from es))")
	f.Add("readable(a) and b in (select c from ds where updatable(\"e f\"))")
	f.Add("true or readable(a)")
	f.Add("a any (b = ${user} and not c any (${groups} = 'mods' or d != 1))")
	f.Add("true and ${groups} = 'it\\u0027s'")
	f.Fuzz(func(t *testing.T, text string) {
		r, kept, err := rule.Parse(text, group)
		if err != nil {
			if fault.ClientError(err) == nil {
				t.Fatal(err)
			}
			return
		}
		decoded, err := rule.Decode(r.Tree())
		if err != nil || decoded.Tree() != r.Tree() {
			t.Fatalf("%q: tree %x is read as %v, %v", text, r.Tree(), decoded, err)
		}
		displayed, err := rule.Display(kept, func(g entity.ID) (string, bool, error) {
			for path, known := range groups {
				if known == g {
					return path, true, nil
				}
			}
			return "", false, nil
		})
		if err != nil {
			t.Fatalf("%q: kept as %q: %v", text, kept, err)
		}
		again, _, err := rule.Parse(displayed, group)
		if err != nil || again.Tree() != r.Tree() {
			t.Fatalf("%q: shown as %q: %v, %s", text, displayed, err, cmp.Diff(r.Tree(), again.Tree()))
		}
	})
}

// FuzzParseStamp verifies that ParseStamp never panics, and that the output of Stamp.Apply passes
// the stamp's own validation.
func FuzzParseStamp(f *testing.F) {
	f.Add(`{"owner":"${user}","approved":false}`, `{"a":1}`)
	f.Fuzz(func(t *testing.T, text, object string) {
		s, err := rule.ParseStamp(text)
		if err != nil || !json.Valid([]byte(object)) || !json.Valid([]byte(text)) || object[0] != '{' || object[len(object)-1] != '}' {
			return
		}
		c := rule.Caller{User: id(1)}
		stamped, err := s.Apply([]byte(object), &c)
		if err != nil {
			return
		}
		if !json.Valid(stamped) {
			t.Fatalf("%q on %q is %q", text, object, stamped)
		}
		if again, err := s.Apply(stamped, &c); err != nil || string(again) != string(stamped) {
			t.Fatalf("%q on %q is %q, and again %q, %v", text, object, stamped, again, err)
		}
	})
}
