package functions

import (
	"bytes"
	"encoding/json"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/api/internal/base/document"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/api/internal/usergrid/entities"
	"github.com/trellisdb/trellis/api/schema"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/jsontext"
	"github.com/trellisdb/trellis/storage/entity"
)

func FuzzGuestInput(f *testing.F) {
	f.Add(`{"collection":"items","bodies":[{"a":1}],"limit":3}`)
	f.Add(`{"a":{"b":1.5}}`)
	f.Add("*/5 3 * * MON")
	f.Fuzz(func(t *testing.T, text string) {
		_, _ = parseRequest(text)
		_, _, _ = parseAllow([]byte(text))
		if next, err := nextCron(text, 1e12); err == nil && next <= 1e12 {
			t.Errorf("next time is %d", next)
		}
	})
}

func FuzzActionInput(f *testing.F) {
	f.Add(`"/api/*"`)
	f.Add(`{"status":200,"headers":[["location","a\r\nb: c"]],"body":"AA=="}`)
	f.Add(`{"status":200,"headers":[["content-encoding","gzip"]],"more":true}`)
	f.Add(`{"app":true,"method":"GET","url":"/items?a=b","headers":[["accept","*/*"]]}`)
	f.Fuzz(func(t *testing.T, payload string) {
		for _, onSite := range []bool{false, true} {
			_, _, _ = (&endpointCall{onSite: onSite}).parseResponse(payload, func([]byte) wire.LiveBody { return nil })
		}
		if paths, err := parsePaths([]byte(payload)); err == nil && len(paths) == 1 && matchRank(paths, paths[0]) == 0 {
			t.Errorf("path %q does not match itself", paths[0])
		}
		if got := safeContentType(payload); strings.ContainsAny(got, ",\r\n") {
			t.Errorf("content type %q", got)
		}
		if got := maskSecrets(payload+"secret"+payload, []string{"secret"}); strings.Contains(got, "secret") {
			t.Errorf("masked text %q", got)
		}
		var out outgoing
		if decode([]byte(payload), &out) != nil || !out.App {
			return
		}
		if req, err := out.request("/apps/x"); err == nil && (!strings.HasPrefix(req.URL.RequestURI(), "/apps/x") || strings.ContainsAny(req.URL.RequestURI(), " \r\n")) {
			t.Errorf("target %q", req.URL.RequestURI())
		}
	})
}

// storedForm returns an entity with the given properties as a write would store it, or nil if a
// write would fail.
func storedForm(typ *schema.Type, properties []byte) *entity.Entity {
	if wire.CheckJSON(properties) != nil || jsontext.First(properties) != '{' {
		return nil
	}
	doc, err := document.Normalize(typ, properties, document.ForCreate, 1)
	if err != nil {
		return nil
	}
	text, err := doc.JSON(document.ForCreate)
	if err != nil {
		return nil
	}
	return &entity.Entity{JSON: text, Modified: 1}
}

// checkPatch applies a patch to e, and reports whether it was accepted. The result must be in the
// stored form, and keep the properties that the patch does not name.
func checkPatch(t *testing.T, typ *schema.Type, e *entity.Entity, patch []byte) bool {
	before := bytes.Clone(e.JSON)
	if err := applyPatch(typ, e, patch); err != nil {
		if fault.ClientError(err) == nil {
			t.Errorf("patch %s: got %v, want a client error", patch, err)
		}
		return false
	}
	if again := storedForm(typ, e.JSON); again == nil || !bytes.Equal(again.JSON, e.JSON) {
		t.Errorf("patch %s turns %s into %s, which a write would not store", patch, before, e.JSON)
	}
	for m := range jsontext.Members(before) {
		_, named := jsontext.Find(patch, m.Name())
		if kept, _ := jsontext.Find(e.JSON, m.Name()); !named && !bytes.Equal(kept.Value, m.Value) {
			t.Errorf("patch %s turns %s into %s, which changes %s", patch, before, e.JSON, m.Key)
		}
	}
	return true
}

// FuzzApplyPatch applies arbitrary results of a migration's handler.
func FuzzApplyPatch(f *testing.F) {
	f.Add([]byte(`{"price":3,"Note":"a","n":12345678901234567890}`), []byte(`{"price":null,"amount":3,"note":"b"}`))
	f.Add([]byte(`{"a":1,"A":2,"b":{"a":1,"A":2}}`), []byte(`{"a":"","c":1,"C":2}`))
	f.Add([]byte(`{"name":"a"}`), []byte(`{"uuid":"x","created":1,"password":"p","timestamp":0,"location":{"lat":1,"lon":2}}`))
	f.Fuzz(func(t *testing.T, properties, patch []byte) {
		if wire.CheckJSON(patch) != nil || jsontext.First(patch) != '{' {
			return
		}
		for _, collection := range []string{"items", "users"} {
			typ, err := schema.Of(collection)
			if err != nil {
				t.Fatal(err)
			}
			if e := storedForm(typ, properties); e != nil {
				checkPatch(t, typ, e, patch)
			}
		}
	})
}

// FuzzEdits parses the options of a declarative migration, and applies them to an entity.
func FuzzEdits(f *testing.F) {
	f.Add([]byte(`{"rename":{"price":"amount"},"set":{"v":2},"remove":["old"]}`), []byte(`{"Price":3,"old":1,"other":[1]}`))
	f.Add([]byte(`{"rename":{"a":"b","b":"a"}}`), []byte(`{"a":1,"b":2}`))
	f.Add([]byte(`{"rename":{"a":"A","c":"d"},"set":{"c":null}}`), []byte(`{"a":1,"d":2}`))
	f.Add([]byte(`{"rename":{"a":"b"},"remove":["B"]}`), []byte(`{}`))
	f.Add([]byte(`{"set":{"a.b":1,"uuid":1}}`), []byte(`{}`))
	s := &Service{parts: Parts{Data: entities.New(entities.Parts{})}}
	typ, err := s.parts.Data.Type("items", 0)
	if err != nil {
		f.Fatal(err)
	}
	f.Fuzz(func(t *testing.T, options, properties []byte) {
		declared := export{Declarative: true}
		if json.Unmarshal(options, &declared.Options) != nil {
			return
		}
		text, err := s.parseEdits(typ.Collection, 0, &declared)
		if err != nil {
			if fault.ClientError(err) == nil {
				t.Errorf("got %v, want a client error", err)
			}
			return
		}
		var parsed edits
		if err := json.Unmarshal([]byte(text), &parsed); err != nil {
			t.Fatalf("cannot decode %s: %v", text, err)
		}
		e := storedForm(typ, properties)
		if e == nil {
			return
		}
		before := bytes.Clone(e.JSON)
		patch := parsed.patchFor(e.JSON, parsed.written())
		if err := wire.CheckJSON(patch); err != nil {
			t.Fatalf("invalid patch %q: %v", patch, err)
		}
		if !checkPatch(t, typ, e, patch) {
			return
		}
		for _, name := range parsed.Remove {
			if _, found := jsontext.Find(e.JSON, name); found {
				t.Errorf("result %s still has the property %q", e.JSON, name)
			}
		}
		for from, to := range parsed.Rename {
			_, existed := jsontext.Find(before, from)
			if _, exists := jsontext.Find(e.JSON, to); exists != existed {
				t.Errorf("renaming %q to %q turns %s into %s", from, to, before, e.JSON)
			}
		}
	})
}
