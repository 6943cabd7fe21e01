package notifications

import (
	"bytes"
	"testing"

	"github.com/trellisdb/trellis/api/internal/base/document"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/api/internal/usergrid/entities"
	"github.com/trellisdb/trellis/api/schema"
	"github.com/trellisdb/trellis/internal/jsontext"
	"github.com/trellisdb/trellis/query"
	"github.com/trellisdb/trellis/storage/entity"
)

// FuzzPlaces verifies that every traversal position that decodes successfully survives an encoding
// round trip.
func FuzzPlaces(f *testing.F) {
	f.Add(appendPositions(nil, []stepPosition{{}, {cursor: "abc", at: rank{created: -5, number: 7}, past: true}}))
	f.Add([]byte{1, 0, 0, 0, 0})
	f.Add([]byte{})
	f.Fuzz(func(t *testing.T, b []byte) {
		positions, err := decodePositions(b, 2)
		if err != nil || len(b) == 0 {
			return
		}
		again, err := decodePositions(appendPositions(nil, positions), 2)
		if err != nil || len(again) != 2 || again[0] != positions[0] || again[1] != positions[1] {
			t.Errorf("%x: %+v, %+v, %v", b, positions, again, err)
		}
	})
}

// FuzzTarget verifies that a notification's recipient path survives an encoding round trip, and
// that parsing arbitrary input does not panic.
func FuzzTarget(f *testing.F) {
	f.Add("devices;ql=location within 500 of 37.5,-122.2", []byte(`{"pathTokens":[{"collection":"users","identifier":{"type":"UUID","value":"x"}}]}`))
	f.Add("users;ql=a+=+1;limit=3", []byte(`{"pathTokens":[{"collection":"groups"},{"collection":"users","query":"a='"}]}`))
	f.Add("groups;ql=", []byte(`[]`))
	f.Fuzz(func(t *testing.T, segment string, stored []byte) {
		_, _, _ = parseTarget(stored)
		path, err := wire.SplitPath(segment)
		if err != nil || len(path) == 0 {
			return
		}
		_, own := entities.CutParams(path[0])
		token, err := queryToken("devices", &entities.Params{Segment: own})
		if err != nil {
			return
		}
		by := []query.Viewer{{}, query.Unrestricted, {User: entity.ID{1, 2}}}[len(stored)%3]
		text := appendPathQuery(nil, []pathToken{{Collection: "users", Query: ""}, token}, by)
		if err := wire.CheckJSON(text); err != nil {
			t.Fatalf("%q: %s: %v", segment, text, err)
		}
		steps, of, err := parseTarget(text)
		if err != nil || of != by || len(steps) != 2 || steps[1].collection != "devices" || steps[1].query == nil {
			t.Errorf("%q: %s: %+v, %v", segment, text, steps, err)
		}
	})
}

// FuzzNotifierForm verifies that arbitrary forms are parsed safely and that text parts become valid
// JSON.
func FuzzNotifierForm(f *testing.F) {
	f.Add("multipart/form-data; boundary=x", []byte("--x\r\nContent-Disposition: form-data; name=\"name\"\r\n\r\n ios \r\n--x\r\nContent-Disposition: form-data; name=\"p12Certificate\"; filename=\"a.p12\"\r\n\r\n\x00\xff\r\n--x--\r\n"))
	f.Add("multipart/form-data", []byte("--x--"))
	f.Fuzz(func(t *testing.T, contentType string, body []byte) {
		in, err := formInput(nil, contentType, body)
		if err != nil {
			return
		}
		total := 0
		for _, m := range in.Members {
			if wire.CheckJSON(m.Value) != nil || m.Value[0] != '"' || !bytes.HasSuffix(m.Value, []byte(`"`)) {
				t.Errorf("%s is %s", m.Name, m.Value)
			}
		}
		for _, file := range in.Files {
			total += len(file.Content)
		}
		if total > len(body) || len(in.Members)+len(in.Files) > maxNotifierParts {
			t.Errorf("%d bytes of %d, %d members", total, len(body), len(in.Members))
		}
	})
}

// FuzzRegistrations verifies that for any device JSON, the server records a registration for each
// push token. The registration must be valid JSON and must not be a value that the client supplied.
func FuzzRegistrations(f *testing.F) {
	for _, body := range []string{
		`{"ios.notifier.id":"ab12","IOS.notifier.registration":{"at":1}}`,
		`{"web.notifier.id":"{\"endpoint\":\"https:\\/\\/push.example.test\\/1\"}","x.notifier.registration":7}`,
		`{"web.notifier.id":{"endpoint":"https://push.example.test/1"},"b.notifier.id":null,".notifier.id":"x"}`,
	} {
		f.Add([]byte(body))
	}
	typ, err := schema.Of("devices")
	if err != nil {
		f.Fatal(err)
	}
	f.Fuzz(func(t *testing.T, body []byte) {
		if wire.CheckJSON(body) != nil || jsontext.First(body) != '{' {
			return
		}
		doc, err := document.Normalize(typ, body, document.ForUpdate, 5)
		if err != nil || recordRegistrations(doc, 5) != nil {
			return
		}
		text, err := doc.JSON(document.ForUpdate)
		if err != nil {
			return
		}
		if err := wire.CheckJSON(text); err != nil {
			t.Fatalf("%s: %v", text, err)
		}
		for i := range doc.Properties {
			p := &doc.Properties[i]
			if _, ok := notifierOfToken(p.Key); ok && p.Value != nil {
				note := doc.Value(registrationProperty(p.Key))
				if p.Empty != (string(note) == "null") || !p.Empty && !bytes.HasPrefix(note, []byte(`{"at":5`)) {
					t.Errorf("%s has unexpected registration %s", p.Key, note)
				}
				if !p.Empty {
					tokenIdentity(p.Value)
				}
			}
		}
	})
}
