package usergrid_test

import (
	"encoding/json"
	"flag"
	"fmt"
	"math/big"
	"math/rand/v2"
	"net/url"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/internal/casefold"
	"github.com/trellisdb/trellis/internal/testutil/testscale"
	"github.com/trellisdb/trellis/query/ql"
	"github.com/trellisdb/trellis/storage/entity"
)

var numRandomEntities = flag.Int("anything", testscale.Pick(20, 60), "number of random entities to store and query")

// TestRandomJSONRoundTrip verifies that arbitrary JSON entities are stored, returned unchanged, and
// found by each of their queryable values.
func TestRandomJSONRoundTrip(t *testing.T) {
	r, queries := newRest(t), 0
	// Use a new collection for every 60 entities, so that each query result fits in one page.
	for at := 0; at < *numRandomEntities; at += 60 {
		things := fmt.Sprintf("/things%dx", at)
		for seed := at; seed < min(at+60, *numRandomEntities); seed++ {
			g := &generator{rand.New(rand.NewPCG(uint64(seed), 0)), 0}
			sent := g.entity()
			body := mustMarshal(sent)
			a := r.Request("POST", things, body)
			if a.Status != 200 {
				t.Fatalf("seed %d: %d %.300s\n%.2000s", seed, a.Status, a.Body, body)
			}
			id := a.Entity()["uuid"].(string)
			_, _, text := r.Exchange("GET", r.App+things+"/"+id, "", "Authorization", "Bearer "+r.Token)
			if want, got := expectedProperties(sent), clientProperties(t, text); !reflect.DeepEqual(want, got) {
				t.Fatalf("seed %d: entity did not round-trip; got\n%.2000s\nwant\n%.2000s", seed, mustMarshal(got), mustMarshal(want))
			}
			atoms := scalarConditions(nil, nil, sent)
			g.Shuffle(len(atoms), func(i, j int) { atoms[i], atoms[j] = atoms[j], atoms[i] })
			for _, atom := range atoms[:min(len(atoms), 12)] {
				queries++
				a := r.Request("GET", things+"?limit=1000&ql="+url.QueryEscape(atom), "")
				found := slices.ContainsFunc(a.Entities(), func(e map[string]any) bool { return e["uuid"] == id })
				if a.Status != 200 || !found {
					t.Errorf("seed %d is not found by %s: %d, %d entities, %.200s", seed, atom, a.Status, len(a.Entities()), a.Fields["error_description"])
				}
			}
		}
	}
	if queries < *numRandomEntities { // Fail if the test ran too few queries to be meaningful.
		t.Errorf("%d conditions", queries)
	}
	r.CheckConsistency()
}

// clientProperties returns the client-supplied properties of the entity in a response.
func clientProperties(t *testing.T, resp string) map[string]any {
	d := json.NewDecoder(strings.NewReader(resp))
	d.UseNumber()
	var a struct{ Entities []map[string]any }
	if err := d.Decode(&a); err != nil || len(a.Entities) != 1 {
		t.Fatalf("%v in %.300s", err, resp)
	}
	for _, name := range []string{"uuid", "type", "created", "modified", "metadata"} {
		delete(a.Entities[0], name)
	}
	return normalizeNumbers(a.Entities[0]).(map[string]any)
}

// expectedProperties returns the properties that the server should store. Properties that are null
// or an empty string are omitted.
func expectedProperties(sent map[string]any) map[string]any {
	all := map[string]any{}
	for name, v := range sent {
		if v != nil && v != "" {
			all[name] = normalizeNumbers(v)
		}
	}
	return all
}

// normalizeNumbers converts numbers to a canonical form so that equal numbers compare equal.
func normalizeNumbers(v any) any {
	switch v := v.(type) {
	case json.Number:
		n, _, err := big.ParseFloat(string(v), 10, 200, big.ToNearestEven)
		if err != nil {
			panic(err)
		}
		return "number " + n.Text('g', 40)
	case []any:
		list := make([]any, len(v))
		for i := range v {
			list[i] = normalizeNumbers(v[i])
		}
		return list
	case map[string]any:
		all := make(map[string]any, len(v))
		for name := range v {
			all[name] = normalizeNumbers(v[name])
		}
		return all
	}
	return v
}

// scalarConditions appends to dst one query condition for each scalar in the JSON value v that a
// query can match.
func scalarConditions(dst, names []string, v any) []string {
	path := strings.Join(names, ".")
	switch v := v.(type) {
	case map[string]any:
		for _, name := range sortedKeys(v) {
			dst = scalarConditions(dst, append(slices.Clip(names), name), v[name])
		}
	case []any:
		for _, item := range v {
			if _, is := item.([]any); !is { // Nested arrays are stored but not indexed.
				dst = scalarConditions(dst, names, item)
			}
		}
	case nil:
	case string:
		if v != "" && len(v) < 500 && !strings.Contains(v, "\x00") && isQueryablePath(path) {
			dst = append(dst, path+" = '"+strings.NewReplacer(`\`, `\\`, `'`, `\'`).Replace(v)+"'")
		}
	default:
		literal := fmt.Sprint(v)
		if entity.IsAmbiguousInteger(literal) { // It can be compared only approximately.
			literal += ".0"
		}
		if isQueryablePath(path) {
			dst = append(dst, path+" = "+literal)
		}
	}
	return dst
}

func sortedKeys(v map[string]any) []string {
	names := make([]string, 0, len(v))
	for name := range v {
		names = append(names, name)
	}
	slices.Sort(names)
	return names
}

// isQueryablePath reports whether a property path can be used in a query.
func isQueryablePath(path string) bool {
	q, err := ql.Parse("select * where " + path + " = 1")
	if err != nil || len(path) > 512 {
		return false
	}
	c, is := q.Where.(*ql.Compare)
	return is && c.Property == casefold.String(path)
}

type generator struct {
	*rand.Rand
	size int // number of values generated so far
}

var oddNames = []string{
	"", " ", "a b", "é", "имя", "名前", "$ref", "a.b", "a-b", "0", "a'b", `a"b`, `\`, "x\x00y", "select", "order", "CONTAINS", "__proto__", "🎉", "ß", "İ", "\u212a", ".", "a.", "..b",
	"name ", "true", "of", "asc", "within", "a/b", "a;limit=5", "%41", "\ufeff", "\u2028", "_id", "Uuid2", strings.Repeat("n", 300), strings.Repeat("long", 400), "lat", "lng", "size", "geo",
}

var oddStrings = []string{
	"", " ", "Oslo ", " Oslo", "a+b", "a%2Bb", "100%", "%", "*", "a*", "*b", "?", "'", `\`, `\'`, `"`, "a\nb", "\t", "null", "true", "1", "1e5", "2020-01-01T00:00:00Z", "🎉🎉", "e\u0301", "é", "ß", "SS", "İstanbul",
	"กรุงเทพมหานคร", "北京市", "\u200b", "\ufeff", "\u2028", "x\x00y", "\x01", "0a1b2c30-ad85-11e4-8a6f-0242ac110002", "select * where a = 'b'", "ﬁ", "\ufffd", "\U0010ffff", "a;limit=5", "%00", "%zz", "<b>", "&amp;",
}

var oddNumbers = []string{
	"0", "-0", "1", "-1", "0.1", "1e3", "1E+2", "9007199254740993", "9223372036854775807", "-9223372036854775808", "9223372036854775808", "123456789012345678901234567890", "1e300", "-1e-300", "5e-324", "1.7976931348623157e308",
	"3.141592653589793238462643383279", "100000000000000000000000", "0.30000000000000004", "1.0", "1e0",
}

func (g *generator) name() string {
	if g.IntN(3) == 0 {
		return oddNames[g.IntN(len(oddNames))]
	}
	b := make([]byte, 1+g.IntN(6))
	for i := range b {
		b[i] = "abcdefgXYZ_"[g.IntN(11)]
	}
	return string(b)
}

func (g *generator) text() string {
	if g.IntN(2) == 0 {
		return oddStrings[g.IntN(len(oddStrings))]
	}
	runes := make([]rune, g.IntN(12))
	for i := range runes {
		if runes[i] = rune(g.IntN(1 << g.IntN(21))); runes[i] >= 0xd800 && runes[i] < 0xe000 {
			runes[i] = 'x'
		}
	}
	return string(runes)
}

func (g *generator) entity() map[string]any {
	e, folded := map[string]any{}, map[string]bool{}
	for range 1 + g.IntN(12) {
		name := g.name()
		if folded[casefold.String(name)] {
			continue // Property names are case-insensitive, so skip duplicates.
		}
		folded[casefold.String(name)] = true
		e[name] = g.value(g.IntN(5))
	}
	switch g.IntN(8) {
	case 0: // Generate a deeply nested value.
		v := g.scalar()
		for range g.IntN(90) {
			if g.IntN(4) == 0 {
				v = []any{v}
			} else {
				v = map[string]any{"d": v}
			}
		}
		e["deep"] = v
	case 1: // Generate a value with many elements.
		wide := map[string]any{}
		for i := range 900 + g.IntN(300) {
			wide[fmt.Sprint("w", i)] = g.scalar()
		}
		e["wide"] = wide
	}
	return e
}

func (g *generator) value(depth int) any {
	g.size++
	switch kind := g.IntN(6); {
	case depth == 0 || kind < 3 || g.size > 300:
		return g.scalar()
	case kind == 3:
		list := make([]any, g.IntN(5))
		for i := range list {
			list[i] = g.value(depth - 1)
		}
		return list
	}
	o := map[string]any{}
	for range g.IntN(6) {
		o[g.name()] = g.value(depth - 1)
	}
	return o
}

func (g *generator) scalar() any {
	switch g.IntN(6) {
	case 0:
		return nil
	case 1:
		return g.IntN(2) == 0
	case 2, 3:
		return json.Number(oddNumbers[g.IntN(len(oddNumbers))])
	}
	return g.text()
}
