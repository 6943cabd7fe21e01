package model

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/index"
	"github.com/trellisdb/trellis/internal/jsontext"
	"github.com/trellisdb/trellis/internal/work"
	"github.com/trellisdb/trellis/storage/entity"
)

func withRule(text string) *entity.Settings {
	return &entity.Settings{Rules: entity.RowRules{entity.RuleCreate: {Text: text}}}
}

func TestEverySourceDeclaresItsPaths(t *testing.T) {
	const nested = `{"properties":{"isOk":{}}}`
	all := []*entity.Settings{withRule("a = 1 and not review.isOk = true")}
	for _, schema := range []string{
		`{"properties":{"review":` + nested + `}}`,
		`{"properties":{"review":{"items":[{"required":["isOk"]}]}}}`,
		`{"anyOf":[{"if":{"properties":{"review":{"dependentRequired":{"a":["isOk"]}}}}}]}`,
		`{"$defs":{"a/b c":[` + nested + `]},"properties":{"review":{"$ref":"#/$defs/a~1b%20c/0"}}}`,
		`{"$defs":{"n":` + nested + `},"properties":{"review":{"id":"ignored","$ref":"#/$defs/n"}}}`,
		`{"$defs":{"r":{"$anchor":"x","allOf":[` + nested + `]}},"properties":{"review":{"$ref":"#x"}}}`,
		`{"$defs":{"r":{"$id":"https://example.com/r","$defs":{"n":` + nested + `},"$ref":"#/$defs/n"}},"properties":{"review":{"$ref":"r"}}}`,
	} {
		all = append(all, &entity.Settings{Schema: schema})
	}
	for _, s := range all {
		p := CompilePaths("items", s)
		for document, valid := range map[string]bool{
			`{"review":{"isOk":true,"Other":1},"other.isOk":1}`: true, `{"review":{"\u0069sOk":true}}`: true, `{"REVIEW":null,"review.isOk":""}`: true,
			`{"review":{"isok":true}}`: false, `{"review":{"İsOk":true}}`: false, `{"review":[1,{"isO\u212a":null}]}`: false,
			`{"Review":{}}`: false, `{"review.isOk":true}`: false, `{"review.isok.x":true}`: false, `{"review":{"isOk.":true}}`: false,
		} {
			if _, err := p.Check(nil, []byte(document)); (err == nil) != valid || len(p.Conflicts) > 0 {
				t.Errorf("%s%s: got %v and the conflicts %q for %s", s.Schema, s.Rules[entity.RuleCreate].Text, err, p.Conflicts, document)
			}
		}
	}
}

func TestSpecialSpellings(t *testing.T) {
	for _, c := range []struct {
		collection     string
		settings       *entity.Settings
		document, want string
		conflicts      int
	}{
		{"users", withRule(""), `{"EMAIL":"a","Name":null,"name.first":"b"}`, `{"email":"a","name":null,"name.first":"b"}`, 0},
		{"users", withRule("Email = 'a'"), `{"Email":"a"}`, `{"email":"a"}`, 1},
		{"items", &entity.Settings{Schema: `{"required":["Name"]}`}, `{"name":"a"}`, `{"Name":"a"}`, 0},
		{"items", &entity.Settings{Schema: `{"required":["a","A"]}`}, `{"A":1}`, `{"A":1}`, 1},
		{"items", &entity.Settings{Schema: `{"required":["a.b"]}`, Rules: withRule("a.b = 1").Rules}, `{"a.b":1}`, `{"a.b":1}`, 0},
		{"items", &entity.Settings{Schema: `{"required":["a.b"]}`}, `{"a":{"b":1}}`, ``, 0},
		{"items", &entity.Settings{Schema: `{"required":["isOk"]}`, Rules: withRule("isok = true").Rules}, `{"isOk":1}`, `{"isOk":1}`, 1},
		{"items", &entity.Settings{Model: entity.Model{Defaults: `{"a":{"B":1}}`}, Rules: withRule("a.b = 1").Rules}, `{}`, `{}`, 1},
		{"items", &entity.Settings{Schema: `{"$ref":"#/missing"}`}, `{}`, `{}`, 1},
		// The prefix of a name with dots gets its spelling from the other settings.
		{"items", &entity.Settings{Schema: `{"required":["a.b.c"]}`, Rules: withRule("a.b.d = 1").Rules}, `{"a":{"B":{"d":1}}}`, ``, 0},
		{"items", &entity.Settings{Schema: `{"required":["a.b.c"]}`, Rules: withRule("a.b.d = 1").Rules}, `{"a.b":{"d":1}}`, ``, 0},
		{"items", &entity.Settings{Schema: `{"required":["a.b"]}`, Stamp: `{"a":1}`}, `{"A":1}`, ``, 0},
		{"items", &entity.Settings{Schema: `{"required":["File-Metadata"]}`}, `{}`, `{}`, 1},
		{"items", &entity.Settings{Schema: `{"required":["file-metadata.etag"]}`}, `{}`, `{}`, 1},
		// A rule must not reject the names that the server writes.
		{"devices", withRule("apple = true and apple.notifier.id = 'x'"), `{"apple.notifier.id":"x"}`, `{"apple.notifier.id":"x"}`, 0},
		{"items", withRule("File-Metadata.Content-Type = 'x'"), `{"file-metadata":{"content-type":"x"}}`, `{"file-metadata":{"content-type":"x"}}`, 0},
		{"activities", withRule("actor.UUID = ${user}"), `{"actor":{"uuid":"x","Email":"y"}}`, `{"actor":{"uuid":"x","Email":"y"}}`, 1},
		{"activities", withRule("actor.uuid = ${user}"), `{"actor":{"UUID":"x"}}`, ``, 0},
	} {
		p := CompilePaths(c.collection, c.settings)
		if got, err := p.Check(nil, []byte(c.document)); string(got) != c.want || len(p.Conflicts) != c.conflicts {
			t.Errorf("%s: got %s, %v and the conflicts %q; want %s", c.document, got, err, p.Conflicts, c.want)
		}
	}
}

func TestPathsAreBounded(t *testing.T) {
	var definitions []string
	for i := range 40 { // The references describe 2^40 paths.
		definitions = append(definitions, fmt.Sprintf(`"%d":{"properties":{"a":{"$ref":"#/$defs/%d"},"b":{"$ref":"#/$defs/%[2]d"}}}`, i, i+1))
	}
	// The subschemas at a path depend on its last 40 segments, so few paths are equivalent.
	p := SchemaPaths(`{"properties":{"a":{"allOf":[{"$ref":"#"},{"$ref":"#/$defs/0"}]},"b":{"$ref":"#"}},"$defs":{` + strings.Join(definitions, ",") + `}}`)
	if p.Size > maxSchemaPaths+100 || len(p.Conflicts) != 1 {
		t.Errorf("got the size %d and the conflicts %q", p.Size, p.Conflicts)
	}
	document := `{"a":[` + strings.Repeat(`{},`, 10_000) + `{}]}`
	if _, err := p.Check(work.NewMeter(work.Millisecond), []byte(document)); !errors.Is(err, work.ErrExceeded) {
		t.Errorf("got %v, want %v", err, work.ErrExceeded)
	}
}

// BenchmarkCompilePaths reports the CPU time per charged unit, which must not be far above 1 ns.
func BenchmarkCompilePaths(b *testing.B) {
	repeat := func(n int, format string) string {
		list := make([]string, n)
		for i := range list {
			list[i] = strings.ReplaceAll(format, "@", fmt.Sprint(i))
		}
		return strings.Join(list, ",")
	}
	references := `{"properties":{` + repeat(500, `"p@":{"$ref":"#/$defs/a"}`) + `},"$defs":{"a":`
	for name, schema := range map[string]string{
		"typical":   `{"properties":{` + repeat(20, `"property@":{"type":"string","maxLength":100}`) + `}}`,
		"objects":   `{"x":[` + repeat(8000, `{"a":{}}`) + `]}`,
		"lists":     references + `{"additionalItems":[` + repeat(5000, `[[1]]`) + `]}}}`,
		"names":     references + `{"required":[` + repeat(5000, `"É@"`) + `]}}}`,
		"dots":      references + `{"required":["` + strings.Repeat("a.", 10_000) + `"]}}}`,
		"conflicts": references + `{"required":[` + repeat(2000, `"a@","A@"`) + `]}}}`,
		"branches":  references + `{"allOf":[` + repeat(9000, `{}`) + `]}}}`,
	} {
		b.Run(name, func(b *testing.B) {
			var p *Paths
			for b.Loop() {
				p = CompilePaths("items", &entity.Settings{Schema: schema})
			}
			b.ReportMetric(float64(b.Elapsed().Nanoseconds())/float64(b.N)/float64(p.Cost), "ns/unit")
		})
	}
}

// pathCounter counts the values that rules find at a path.
type pathCounter struct {
	path string
	n    int
}

func (c *pathCounter) Point([]byte, float64, float64) {}

func (c *pathCounter) Scalar(path []byte, _ *entity.Value) {
	if string(path) == c.path {
		c.n++
	}
}

// lookUpExactly returns an object that has only the members of an exact path.
func lookUpExactly(value []byte, path []string) []byte {
	if len(path) == 0 {
		return value
	}
	b := jsontext.BuildObject(nil)
	if value[0] == '[' {
		b = jsontext.BuildArray(nil)
		for element := range jsontext.Elements(value) {
			b.Raw(lookUpExactly(element, path))
		}
	}
	for m := range jsontext.Members(value) {
		if m.IsExactly(path[0]) {
			b.Key(m.Key).Raw(lookUpExactly(m.Value, path[1:]))
		}
	}
	return b.Finish()
}

func FuzzPaths(f *testing.F) {
	f.Add(`{"review":{"isOk":[1,true]},"a.b":1}`, `{"$ref":"#/a","a":{"$ref":"#"},"required":["x.y"]}`)
	f.Add(`{"review":[{"isO\u212a":1}],"":{"review.isok":1}}`, `{"$id":"a","$ref":"a#/items/0","items":[{}]}`)
	f.Add(`{"name":"a ","at":[{"lat":1,"lng":"2"},{"type":"Point","coordinates":[1],"lat":{}}]}`, `{}`)
	p := CompilePaths("items", withRule("review.isOk = true"))
	for _, path := range []string{"name", "at.lat"} {
		p.addAmbiguous(RulePath{RulePath: entity.RulePath{Path: path}, Collection: "items"}, &entity.Model{})
	}
	f.Fuzz(func(t *testing.T, text, schema string) {
		var document bytes.Buffer
		if json.Compact(&document, []byte(text)) != nil || document.Bytes()[0] != '{' {
			return
		}
		_, _ = CompilePaths("items", &entity.Settings{Schema: schema}).Check(nil, document.Bytes())
		accepted, err := p.Check(nil, document.Bytes())
		if err != nil {
			return
		}
		_, _ = p.CheckUnambiguous(nil, accepted, nil, nil)
		var found [2]pathCounter
		for i, object := range [][]byte{accepted, lookUpExactly(accepted, []string{"review", "isOk"})} {
			if found[i].path = "review.isok"; index.FlattenPaths(object, []string{found[i].path}, &found[i], nil) != nil {
				return
			}
		}
		if found[0] != found[1] {
			t.Errorf("rules find %d values in %s, but an exact lookup finds %d", found[0].n, accepted, found[1].n)
		}
	})
}

func TestRecursiveSchemaDeclaresPathsAtEveryDepth(t *testing.T) {
	s := withRule("left.left.extra = 1")
	s.Schema = `{"properties":{"isOk":{},"x.y":{},"left":{"$ref":"#"},"right":{"anyOf":[{"$ref":"#"},{"items":{"$ref":"#/properties/right"}}]}}}`
	p := CompilePaths("items", s)
	if p.Size > 500 || len(p.Conflicts) > 0 {
		t.Errorf("got the size %d and the conflicts %q", p.Size, p.Conflicts)
	}
	for document, want := range map[string]string{
		`{"right":[{"left":{"right":{"isOk":1,"x.y":1,"Name":1}}}]}`: "<nil>",
		`{"right":[{"left":{"right":{"isok":1}}}]}`:                  "right.left.right.isok: must be spelled",
		`{"left":{"left":{"left":{"left.isOk":1}}}}`:                 "must be nested",
		`{"left":{"left":{"Extra":1}}}`:                              "left.left.Extra: must be spelled",
		`{"right":{"left":{"Extra":1}}}`:                             "<nil>",
		`{"left":{"left":{"left":{"Extra":1}}}}`:                     "<nil>",
	} {
		if _, err := p.Check(nil, []byte(document)); !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("%s: got %v, want %s", document, err, want)
		}
	}
	s.Rules[entity.RuleCreate].Text = "left.right.left.right.isok = 1"
	if got := CompilePaths("items", s).Conflicts; len(got) != 1 {
		t.Errorf("got the conflicts %q for a rule with another spelling", got)
	}
}
