package spelling

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/internal/jsontext"
	"github.com/trellisdb/trellis/query/model"
	"github.com/trellisdb/trellis/storage/entity"
)

func declaredBy(schema string) Declared {
	return func() (*model.Paths, error) {
		return model.CompilePaths("devices", &entity.Settings{Schema: schema}), nil
	}
}

func TestCheck(t *testing.T) {
	for _, c := range []struct{ source, schema, object, conflict string }{
		{`delete x.approved`, "", `{"approved":1,"Other":{"APPROVED":1}}`, ""},
		{`delete x.approved`, "", `{"Approved":1}`, "Approved"},
		{`delete x.approved`, "", `{"\u0041pproved":1}`, "Approved"},
		{`delete x.approved`, "", `{"Approved":null}`, ""},
		{`delete x.approved`, "", `{"approved.by":1}`, "approved.by"},
		{`delete x.approved`, `{"properties":{"Approved":{}}}`, `{"Approved":1}`, ""},
		{`delete x.Approved`, "", `{"approved":1}`, "approved"},
		{`const {IsAdmin, ...rest} = x`, "", `{"isAdmin":1}`, "isAdmin"},
		{`/^(isAdmin|role)$/.test(key)`, "", `{"isadmin":1}`, "isadmin"},
		{`omit(x, ['Is admin'])`, "", `{"is Admin":1}`, "is Admin"},
		{`x.gr\u00F6\xDFe`, "", `{"GRÖße":1}`, "GRÖße"},
		{`x.Status; y.status`, "", `{"status":1}`, "status"},
		{`x['Status']; y.status`, "", `{"Status":1}`, "Status"},
		{`label = 'Done'; x.done`, "", `{"done":1}`, ""},
		{`new Date(); Date.now(); new Intl.Locale(); f('POST', "Title is missing", ...Rest)`, "", `{"date":1,"locale":1,"post":1,"title":1,"rest":1}`, ""},
		{`x.shop?.ok`, "", `{"shop":{"a":[{"OK":1}]}}`, "shop.a.OK"},
		{`x.shop?.ok`, "", `{"shop":[1,{"ok":1}]}`, "shop"},
		{`x.shop?.ok`, "", `{"shop":[[{"OK":1}],{"n":1}]}`, ""},
		{`x.shop?.ok`, `{"properties":{"shop":{"type":"array"}}}`, `{"shop":[{"ok":1}]}`, ""},
		{`x.shop?.ok`, `{"properties":{"shop":{"additionalProperties":true}}}`, `{"shop":{"OK":1,"ok.x":1}}`, ""},
		{`x.shop?.ok`, `{"additionalProperties":true}`, `{"OK":1}`, "OK"},
		{`x.clips.length; x.clips.map(c => c.map)`, "", `{"clips":[{"length":1,"map":1}]}`, ""},
		{`x.apple`, "", `{"apple.notifier.id":"a"}`, ""},
	} {
		names, err := Scan(c.source)
		if err != nil {
			t.Fatal(err)
		}
		err = names.Check([]byte(c.object), declaredBy(c.schema))
		got := ""
		if conflict, ok := errors.AsType[*Conflict](err); ok {
			got = conflict.Path
		} else if err != nil {
			t.Fatal(err)
		}
		if got != c.conflict {
			t.Errorf("code %s, schema %s, object %s: got the conflict %q, want %q", c.source, c.schema, c.object, got, c.conflict)
		}
	}
}

func TestScanLimitsItsMemory(t *testing.T) {
	var source strings.Builder
	for i := range 300_000 {
		fmt.Fprintf(&source, "w%d ", i)
	}
	if _, err := Scan(source.String()); !errors.Is(err, ErrTooManyNames) {
		t.Errorf("got %v", err)
	}
}

func FuzzCheck(f *testing.F) {
	f.Add(`const {a} = x?.b['C']; "\u{1F600}"`, `{"A":[{"b.c":{"c":[[]]}}]}`)
	f.Fuzz(func(t *testing.T, source, text string) {
		names, err := Scan(source)
		var object bytes.Buffer
		if err != nil || json.Compact(&object, []byte(text)) != nil {
			return
		}
		if jsontext.First(object.Bytes()) != '{' {
			return
		}
		respelled, err := names.Respell(object.Bytes(), declaredBy(""))
		if err != nil {
			t.Fatal(err)
		}
		err = names.Check(respelled, declaredBy(""))
		if err != nil && !errors.As(err, new(*Conflict)) {
			t.Errorf("%s: %v", respelled, err)
		}
	})
}
