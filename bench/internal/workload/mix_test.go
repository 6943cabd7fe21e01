package workload

import (
	"strings"
	"testing"
)

func TestMixesAreValidated(t *testing.T) {
	all, err := parseMixes([]byte("b:\n  mix: {create: 1, update: 3}\n  bytes: 2000\n  rate: 500\na:\n  mix: {get-id: 1}\n  keys: zipfian\n"))
	if err != nil || len(all) != 2 || all[0].Name != "a" || all[0].Bytes != 255 || all[1].Rate != 500 || all[1].Keys != uniform {
		t.Errorf("%+v, %v", all, err)
	}
	for text, want := range map[string]string{
		"":                                 "no workload",
		"a: {mix: {}}":                     "mix must not be empty",
		"a: {mix: {get: 1}}":               "unknown workload",
		"a: {mix: {mixed: 1}}":             `invalid mix operation "mixed"`,
		"a: {mix: {get-id: -1}}":           "weight of mix operation get-id must be positive",
		"a: {mix: {get-id: .nan}}":         "weight of mix operation get-id must be positive",
		"a: {mix: {list: 1}, keys: all}":   "invalid key distribution",
		"a: {mix: {create: 1}, bytes: 10}": "invalid entity size 10",
		"a: {mix: {list: 1}, rate: -1}":    "rate must not be negative",
		"a: {mix: {list: 1}, speed: 1}":    "speed",
	} {
		if _, err := parseMixes([]byte(text)); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v, want %s", text, err, want)
		}
	}
}
