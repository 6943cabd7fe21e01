package validation

import (
	"context"
	"fmt"
	"runtime"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/storage/entity"
)

func liveHeap() int {
	runtime.GC()
	runtime.GC() // The second collection empties each sync.Pool.
	var stats runtime.MemStats
	runtime.ReadMemStats(&stats)
	return int(stats.HeapAlloc)
}

func TestCompiledSchemasRetainAtMostTheirCharge(t *testing.T) {
	if testing.Short() {
		t.Skip("measures the heap for each of many large schemas")
	}
	repeat := strings.Repeat
	all := func(n int, item string) string { return `"allOf":[` + list(n, item) + `]` }
	named := func(name string) string { return `"properties":{"` + name + `":{` + all(100, `{}`) + `}}` }
	var class []rune
	for i := range rune(5000) {
		class = append(class, 0x4e00+2*i)
	}
	tree := `"d0":{}`
	for i := range 10 {
		tree += fmt.Sprintf(`,"d%d":{"properties":{"A%[3]s":{"$ref":"#/$defs/d%[2]d"},"B.C":{"$ref":"#/$defs/d%[2]d"}}}`, i+1, i, repeat("Ⱥ", 100))
	}
	for name, members := range map[string]string{
		"minimal":               `"type":"object"`,
		"empty subschemas":      all(1000, `{}`),
		"small enums":           all(500, `{"enum":[1]}`),
		"small maps":            all(200, `{"properties":{"a":true},"dependentRequired":{"a":[]},"dependencies":{"a":[]}}`),
		"extreme numbers":       all(200, `{"minimum":5e-324,"maximum":1e308,"multipleOf":5e-324,"exclusiveMinimum":5e-324,"exclusiveMaximum":5e-324}`),
		"large enum":            `"enum":[` + list(4000, `§`) + `]`,
		"nested constant":       `"const":[` + list(500, `[[{"":[]}]]`) + `]`,
		"overlapping constants": `"x":` + repeat(`{"const":`, 40) + `"` + repeat("x", 40_000) + `"` + repeat("}", 40) + `,"allOf":[` + nestedRefs(40) + `]`,
		"escaped pointers":      named(repeat("é", 5500)),
		"pointers with tildes":  named(repeat("~", 4100)),
		"long base URL":         `"$id":"http://a/` + repeat("é", 1000) + `/",` + all(200, `{"$id":"§"}`),
		"dynamic anchors":       all(200, `{"$id":"urn:§","$dynamicAnchor":"a"}`),
		"draft 4 metaschema":    `"$ref":"http://json-schema.org/draft-04/schema#/definitions/positiveInteger"`,
		"draft 2020 metaschema": `"$ref":"https://json-schema.org/draft/2020-12/schema#/properties/$recursiveAnchor"`,
		"all metaschemas": `"allOf":[{"$ref":"http://json-schema.org/draft-04/schema#/properties/title"},{"$ref":"http://json-schema.org/draft-06/schema#/properties/title"},` +
			`{"$ref":"http://json-schema.org/draft-07/schema#/properties/title"},{"$ref":"https://json-schema.org/draft/2019-09/schema#/properties/dependencies/additionalProperties/anyOf/1"},` +
			`{"$ref":"https://json-schema.org/draft/2020-12/schema#/properties/$recursiveAnchor"}]`,
		"expanding paths":         `"$defs":{` + tree + `},"$ref":"#/$defs/d10"`,
		"dotted names":            `"properties":{` + list(50, `"§`+repeat(".A", 90)+`":{}`) + `}`,
		"one-pass pattern":        `"pattern":"^` + repeat("()", 100) + "[" + string(class) + `]$"`,
		"merged classes":          `"pattern":"[` + repeat(`\\pC`, 100) + `\\s\\S]x"`,
		"discarded pattern nodes": `"pattern":"(?:` + repeat("ab|", 5000) + `ac)x"`,
		"counted repetition":      `"pattern":"^.{1,20000}$"`,
		"recursion":               all(200, `{"items":{"$ref":"#"}}`),
		"recursive metaschema":    `"$ref":"http://json-schema.org/draft-07/schema#"`,
		"many patterns":           all(80, `{"pattern":"§","format":"regex"}`),
	} {
		t.Run(name, func(t *testing.T) {
			v := NewValidator(DefaultConfig(), nil)
			add := func(i int) {
				if err := declare(v, fmt.Sprintf(`{"title":"%d",%s}`, i, members)); err != nil {
					t.Fatal(err)
				}
			}
			add(0) // The first compilation also initializes the library.
			heap, charge := liveHeap(), v.schemas.Bytes()
			for i := 1; i <= 200 && v.schemas.Bytes()-charge < 1<<20; i++ {
				add(i)
			}
			heap = liveHeap() - heap
			charge = v.schemas.Bytes() - charge
			if t.Logf("retained %d bytes, charged %d", heap, charge); heap > charge {
				t.Error("the charge is too low")
			}
		})
	}
}

// nestedRefs returns references to n nested constants.
func nestedRefs(n int) string {
	refs := make([]string, n)
	for i := range refs {
		refs[i] = `{"$ref":"#/x` + strings.Repeat("/const", i) + `"}`
	}
	return strings.Join(refs, ",")
}

func TestArrayIndexesHaveOneSpelling(t *testing.T) {
	for pointer, valid := range map[string]bool{
		"a~1b/0/0": true, "$defs/01": true, "a~1b/00/0": false, "a~1b/0/+0": false, "a~1b/0/-0": false, "%61~1b%2F%300/0": false,
	} {
		if err := declare(NewValidator(DefaultConfig(), nil), `{"a/b":[[{}]],"$defs":{"01":{}},"$ref":"#/`+pointer+`"}`); (err == nil) != valid {
			t.Errorf("%s: got %v", pointer, err)
		}
	}
}

func TestPatchIsMergedOnlyWithinAReservation(t *testing.T) {
	v := NewValidator(DefaultConfig(), nil)
	validate(t, v, `{}`, `{}`)
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	s, patch := v.Start(ctx), []byte("{"+list(100_000, `"§":1`)+"}")
	defer s.Close()
	var err error
	allocated := allocatedBy(func() { _, err = s.verdict(&entity.Settings{Schema: `{}`}, []byte(`{}`), patch) })
	if !fault.Is(err, fault.Overloaded) || allocated > 1<<20 {
		t.Errorf("allocated %d bytes, error %v", allocated, err)
	}
}
