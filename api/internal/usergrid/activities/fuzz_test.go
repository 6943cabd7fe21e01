package activities

import (
	"encoding/json"
	"errors"
	"testing"

	"github.com/trellisdb/trellis/api/internal/base/document"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/api/schema"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/storage/entity"
)

// FuzzActivity verifies that every accepted body yields valid JSON with an actor, a verb and a
// publication time, and that normalization is idempotent. Every other body must be rejected with a
// client error.
func FuzzActivity(f *testing.F) {
	f.Add(`{"verb":"post","actor":{"displayName":"Ana","image":{"url":"u","width":80},"uuid":null}}`, false)
	f.Add(`{"verb":"go","displayName":"x","uuid":"0a070000-5e11-11e7-8000-0242ac110002","image":{"url":"v"}}`, true)
	f.Add(`{"verb":1,"published":"5","attachments":[{"author":{"image":{}},"uuid":"0a070000-5e11-11e7-8000-0242ac110002"},7,null],"object":"x","icon":[]}`, true)
	f.Add(`{"Verb":"a","ACTOR":{"a":{},"a":null},"generator":{"attachments":[[{"uuid":3}]]}}`, false)
	typ, err := schema.Of("activities")
	if err != nil {
		f.Fatal(err)
	}
	user := &entity.Entity{ID: entity.ID{1}, JSON: []byte(`{"username":"ana","email":"a@b.cd","picture":"p"}`)}
	make := func(text []byte, owned bool) ([]byte, error) {
		poster := user
		if !owned {
			poster = nil
		}
		doc, err := document.Normalize(typ, text, document.ForCreate, 7)
		if err == nil {
			err = prepareNewActivity(doc, 7, poster)
		}
		if err == nil {
			err = doc.RequireAll(typ)
		}
		if err != nil {
			return nil, err
		}
		return doc.JSON(document.ForCreate)
	}
	f.Fuzz(func(t *testing.T, body string, owned bool) {
		if body == "" || body[0] != '{' || wire.CheckJSON([]byte(body)) != nil {
			return
		}
		first, err := make([]byte(body), owned)
		if err != nil {
			var rejected *fault.Error
			if !errors.As(err, &rejected) || wire.Status(rejected.Code) != 400 && wire.Status(rejected.Code) != 413 {
				t.Errorf("%s: %v", body, err)
			}
			return
		}
		var rendered struct {
			Actor     map[string]any
			Verb      *string
			Published *int64
		}
		if err := json.Unmarshal(first, &rendered); err != nil || rendered.Actor == nil || rendered.Verb == nil || rendered.Published == nil {
			t.Fatalf("%s became %s: %v", body, first, err)
		}
		again, err := make(first, owned)
		if err != nil || string(again) != string(first) {
			t.Errorf("%s was normalized to %s, but a second pass returned %s, %v", body, first, again, err)
		}
	})
}
