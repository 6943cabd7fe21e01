package setting

import (
	"fmt"
	"reflect"
	"strings"
	"testing"
	"time"
)

type limits struct {
	Bytes uint64        `key:"size-mb" unit:"MiB" default:"2" range:"1,64" help:"size"`
	TTL   time.Duration `key:"ttl" default:"1h" range:"1s," help:"lifetime"`
}

type config struct {
	Limits  limits
	Enabled bool     `key:"enabled" default:"true" help:"switch"`
	Ratio   float64  `key:"ratio" range:"0,1" requires:"enabled" help:"ratio"`
	Mode    string   `key:"mode,noflag" default:"a" choices:"a,b,c" help:"mode"`
	Hosts   []string `key:"hosts" default:"x,y" help:"hosts"`
	Secret  []byte   `key:"secret,noflag" help:"secret"`
	Entries counter  `key:"entries" help:"entries"`
}

type counter int

func (c *counter) ParseList(entries []string) error {
	*c = counter(len(entries))
	return nil
}

func TestWithDefaultsKeepsAssignedFields(t *testing.T) {
	want := config{Limits: limits{2 << 20, time.Hour}, Enabled: true, Mode: "b", Hosts: []string{"x", "y"}}
	if got := WithDefaults(config{Mode: "b"}); !reflect.DeepEqual(got, want) {
		t.Errorf("got %+v, want %+v", got, want)
	}
}

func TestApplyAndCheck(t *testing.T) {
	type values = map[string]any
	for want, values := range map[string]values{
		"{{2097152 1h0m0s} true 0 a [x y] [] 0}": {"ttl": nil, "other": 1},
		"{{67108864 1s} true 1 c [z] [65] 2}":    {"size-mb": "64", "ttl": "1s", "ratio": "1", "mode": "c", "hosts": "z,", "secret": "A", "entries": "p,q"},
		"{{1048576 1m0s} false 9 a [z] [] 0}":    {"size-mb": 1, "ttl": time.Minute, "enabled": false, "ratio": 9, "hosts": []any{"z"}},
		"{{2097152 1h0m0s} false 0 a [] [] 0}":   {"enabled": "", "size-mb": "", "ttl": "", "ratio": "", "hosts": ""},

		"--size-mb must be between 1 and 64 (got 65)":          {"size-mb": 65},
		"--size-mb must be between 1 and 64 (got -1)":          {"size-mb": -1},
		"--size-mb is invalid: 17592186044417 is out of range": {"size-mb": int64(1<<44 + 1)},
		"--ttl must be at least 1s (got 999ms)":                {"ttl": "999ms"},
		`--ttl is invalid: time: invalid duration "x"`:         {"ttl": "x"},
		"--ratio must be between 0 and 1 (got NaN)":            {"ratio": "NaN"},
		`mode must be a, b or c (got "")`:                      {"mode": ""},
	} {
		var c config
		err := Of(&c).Apply(values)
		if err == nil {
			err = Of(&c).Check()
		}
		got := fmt.Sprint(c)
		if err != nil {
			got = err.Error()
		}
		if got != want {
			t.Errorf("%v: got %s, want %s", values, got, want)
		}
	}
}

func TestInvalidDeclarationPanics(t *testing.T) {
	for _, tc := range []struct {
		zero any
		tag  reflect.StructTag
		want string
	}{
		{0, `key:"ttl" help:"h"`, "duplicate key"},
		{0, `key:"k"`, "missing help"},
		{0, `help:"h"`, "key must"},
		{0, `key:"k,flag" help:"h"`, "key must"},
		{0, `key:"k" limits:"1,2" help:"h"`, "unknown"},
		{0, `key:"k" default:"many" help:"h"`, "invalid default"},
		{0, `key:"k" default:"3" range:"1,2" help:"h"`, "invalid default"},
		{"", `key:"k" default:"c" choices:"a,b" help:"h"`, "invalid default"},
		{0, `key:"k" range:"2,1" help:"h"`, "range must"},
		{0, `key:"k" range:"1" help:"h"`, "range must"},
		{"", `key:"k" range:"1,2" help:"h"`, "range must"},
		{0, `key:"k" choices:"1,2" help:"h"`, "only a string"},
		{0, `key:"k" unit:"KiB" help:"h"`, "unit must"},
		{0, `key:"k" requires:"other" help:"h"`, "requires must"},
		{"", `key:"db-password" help:"h"`, "must not have a flag"},
		{[]int{}, `key:"k" help:"h"`, "supported type"},
	} {
		t.Run(string(tc.tag), func(t *testing.T) {
			defer func() {
				if got := fmt.Sprint(recover()); !strings.Contains(got, tc.want) {
					t.Errorf("got panic %q, want %q", got, tc.want)
				}
			}()
			field := reflect.StructField{Name: "Field", Type: reflect.TypeOf(tc.zero), Tag: tc.tag}
			Of(new(config), reflect.New(reflect.StructOf([]reflect.StructField{field})).Interface())
		})
	}
}
