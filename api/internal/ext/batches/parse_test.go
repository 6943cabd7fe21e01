package batches

import (
	"encoding/json"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/storage/entity"
)

func TestReferences(t *testing.T) {
	id, _ := entity.ParseID("01920000-0000-7000-8000-000000000001")
	known := references{"o": id}
	for text, want := range map[string]string{
		`"{o}"`: `"ID"`, `{"a":"{o}","{o}" : 1,"b":["x{o}","{p}","{O}"," {o}"]}`: `{"a":"ID","{o}" : 1,"b":["x{o}","{p}","{O}"," {o}"]}`,
		`["\u007bo}","\"{o}","{o}"]`: `["ID","\"{o}","ID"]`, `{}`: `{}`, `"{}"`: `"{}"`,
	} {
		if got, err := known.resolveBody([]byte(text), unlimited); err != nil || string(got) != strings.ReplaceAll(want, "ID", id.String()) {
			t.Errorf("%s became %s", text, got)
		}
	}
}

// FuzzBatch verifies that every body is either parsed or rejected, and that replacing references
// with UUIDs yields valid JSON.
func FuzzBatch(f *testing.F) {
	for _, s := range []string{
		`{"operations":[{"id":"o","method":"POST","path":"/orders","body":{"total":12.5,"a":["{o}",{"{o}":"\u007bo}"}]}}]}`,
		`{"operations":[{"method":"PUT","path":"/items/milk","add":{"stock":-1,"x.y":1e30,"s":{"a.b":0.1,"c":{}}},"if":"stock >= 1 and not (a = 'x')"}]}`,
		`{"operations":[{"method":"GET","path":"/items/%7Bo%7D","ifMatch":["h.mxtl1jdc","*",1]},{"ifNoneMatch":"*"},7]}`,
		`{"operations":[{"\u006dethod":"PUT","path":"/a/b/c/{o}/e","ifMatch":"W/\"1.1\""}], "operations":[]}`,
	} {
		f.Add(s)
	}
	f.Fuzz(func(t *testing.T, text string) {
		if wire.CheckJSON([]byte(text)) != nil {
			return
		}
		list, err := splitOperations([]byte(text))
		if err != nil && fault.ClientError(err) == nil {
			t.Fatalf("%s: %v", text, err)
		}
		known := references{"o": entity.NewID()}
		for _, element := range list {
			o, err := parse(element)
			if err != nil {
				if fault.ClientError(err) == nil {
					t.Fatalf("%s: %v", element, err)
				}
				continue
			}
			_ = known.resolvePath(o.Segments)
			if body, err := known.resolveBody(o.Body, unlimited); err != nil || o.Body != nil && !json.Valid(body) {
				t.Fatalf("%s became %s", o.Body, body)
			}
		}
	})
}

func unlimited(int) error { return nil }

func TestGrowthOfReferencesIsLimitedAndReserved(t *testing.T) {
	reserved, known := 0, references{"o": entity.NewID()}
	grow := limitGrowth(func(n int) error { reserved += n; return nil })
	body := []byte("[" + strings.Repeat(`"{o}",`, 40_000) + "0]")
	if got, err := known.resolveBody(body, grow); err != nil || reserved < len(got) {
		t.Errorf("reserved %d bytes for %d: %v", reserved, len(got), err)
	}
	if _, err := known.resolveBody(body, grow); !fault.Is(err, fault.RequestTooLarge) {
		t.Errorf("second body: %v", err)
	}
}
