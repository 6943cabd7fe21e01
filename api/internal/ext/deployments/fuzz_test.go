package deployments

import (
	"bytes"
	"encoding/json"
	"fmt"
	"slices"
	"testing"

	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/jsontext"
	"github.com/trellisdb/trellis/storage/entity"
)

// FuzzParseParts verifies that an accepted body has only known parts, and that encoding/json finds
// the same values for them.
func FuzzParseParts(f *testing.F) {
	for _, body := range []string{
		`{"config":{"version":1},"functions":{"code":""},"site":3}`, ` { "s\u0069te" : 3 } `, `{"site":null}`,
		`{"site":1,"site":2}`, `{"Site":1}`, `{"other":1}`, `{}`, `[]`, `null`,
	} {
		f.Add([]byte(body))
	}
	f.Fuzz(func(t *testing.T, body []byte) {
		if wire.CheckJSON(body) != nil {
			return
		}
		in, err := parseParts(body)
		if err != nil {
			if fault.ClientError(err) == nil {
				t.Errorf("got %v, want a client error", err)
			}
			return
		}
		var want map[string]json.RawMessage
		if err := json.Unmarshal(body, &want); err != nil || len(want) == 0 {
			t.Fatalf("accepted a body without parts: %v", err)
		}
		for name, got := range map[string][]byte{"config": in.config, "functions": in.functions, "site": in.site} {
			if !bytes.Equal(got, want[name]) {
				t.Errorf("got %q for %s, want %q", got, name, want[name])
			}
			delete(want, name)
		}
		if len(want) > 0 {
			t.Errorf("ignored the keys %q", want)
		}
	})
}

// FuzzLeaves verifies that altering the leaves of an entity yields valid JSON with the same paths,
// and that renaming any hidden value is detected.
func FuzzLeaves(f *testing.F) {
	for _, object := range []string{`{"a":1}`, `{"A":[{"b.c":"x\\"},[true,null],{}],"":-0.5}`, `{"\u0061":{"b":""}}`, `{"a":1e999}`, `{}`} {
		f.Add([]byte(object))
	}
	f.Fuzz(func(t *testing.T, object []byte) {
		if wire.CheckJSON(object) != nil || jsontext.First(object) != '{' {
			return
		}
		all := func(*leaf) bool { return true }
		paths := func(object []byte) (list []string) {
			eachLeaf(object, func(l *leaf) { list = append(list, string(l.path)) })
			return list
		}
		altered := alterLeaves(object, all, otherValue)
		if !json.Valid(altered) || !slices.Equal(paths(altered), paths(object)) {
			t.Fatalf("got %s, want valid JSON with the same paths", altered)
		}
		hidden := &entity.Settings{Model: entity.Model{Hidden: []string{"a"}}}
		rename := func(properties []byte) ([]byte, error) {
			return bytes.Replace(properties, []byte(`"a"`), []byte(`"b"`), 1), nil
		}
		before := fmt.Appendf(nil, `{"a":%s}`, object)
		after, _ := rename(before)
		reason, err := settingGuards(hidden, hidden).check(before, after, rename)
		if err != nil {
			t.Fatal(err)
		}
		hasScalars := !bytes.Equal(altered, object)
		if hasScalars && reason == "" {
			t.Errorf("the rename of %s was accepted", before)
		}
	})
}
