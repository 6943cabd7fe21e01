package validation

import (
	"strings"
	"testing"
)

func TestUnionReportsTheErrorOfTheSelectedBranch(t *testing.T) {
	const text = `{"type":"object","properties":{"next":{"anyOf":[{"$ref":"#"},{"type":"null"}]},"at":{"format":"date-time"},
		"pet":{"oneOf":[{"properties":{"kind":{"const":"cat"}},"required":["lives"]},{"properties":{"kind":{"enum":["dog"]}},"required":["breed"]}]}}}`
	v := NewValidator(DefaultConfig(), nil)
	for entity, want := range map[string]string{
		`{"next":{"next":{"pet":{"kind":"cat"}}}}`: "next.next.pet: missing property 'lives'",
		`{"pet":{"kind":"dog"}}`:                   "pet: missing property 'breed'",
		`{"pet":{}}`:                               "pet: 'oneOf' failed",
		`{"next":1}`:                               "next: 'anyOf' failed",
		`{"next":{"at":"2030-01-01T00:00:00"}}`:    "an offset",
	} {
		if got := validate(t, v, text, entity); !strings.Contains(got, want) {
			t.Errorf("%s: got %q, want %q", entity, got, want)
		}
	}
}

func TestTypesCanBeUsedManyTimes(t *testing.T) {
	const anything = `{"$id":"/schemas/any"}`
	const tree = `{"$id":"T0","type":"object","properties":{"x":` + anything + `,"y":` + anything + `,"next":{"$ref":"T0"}}}`
	for _, c := range []struct{ schema, valid, invalid string }{
		{`{"properties":{"a":` + tree + `,"default":` + tree + `}}`, `{"default":{"next":{}}}`, `{"default":{"next":1}}`},
		{`{"properties":{"a":` + anything + `,"b":` + anything + `,"c":{"const":` + anything + `}}}`, `{"c":` + anything + `}`, `{"c":{}}`},
		{`{"$defs":{"country":{"enum":[` + list(250, "§") + `]}},"properties":{` + list(30, `"p§":{"$ref":"#/$defs/country"}`) + `}}`, `{"p9":1}`, `{"p9":250}`},
	} {
		v := NewValidator(DefaultConfig(), nil)
		if got := validate(t, v, c.schema, c.valid); got != "" || validate(t, v, c.schema, c.invalid) == "" {
			t.Errorf("%s must be valid (got %q), and %s invalid", c.valid, got, c.invalid)
		}
	}
}
