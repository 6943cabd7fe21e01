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
	const declaredMap = `{"properties":{"shop":{"additionalProperties":true}}}`
	for _, c := range []struct{ source, schema, object, conflict string }{
		{`delete x.approved`, "", `{"approved":1,"other":{"dueDate":[1,"A"],"first name":1}}`, ""},
		{``, "", `{"Approved":1}`, "Approved"},
		{``, "", `{"a":{"\u0041pproved":null}}`, "a.Approved"},
		{``, "", `{"approved.by":1}`, "approved.by"},
		{``, "", `{"shop":[1,{"ok":1}]}`, "shop"},
		{`x.approved`, "", `{"aPproved":1}`, "aPproved"},
		{`/^(isAdmin|role)$/.test(key)`, "", `{"isadmin":1}`, "isadmin"},
		{`omit(x, ['is admin'])`, "", `{"is Admin":1}`, "is Admin"},
		{`x.gr\u00F6\xDFe`, "", `{"grÖße":1}`, "grÖße"},
		{`x.userId; y.userid`, "", `{"userId":1}`, "userId"},
		{`new Date(); x.DONE; z.Email; x.done`, "", `{"date":1,"done":1,"email":1}`, ""},
		{`x.approved`, `{"properties":{"Approved":{}}}`, `{"Approved":1}`, ""},
		{``, `{"properties":{"shop":{"type":"array"}}}`, `{"shop":[{"ok":1}]}`, ""},
		{``, `{"properties":{"shop":{"type":"array"}}}`, `{"shop":[{"OK":1}]}`, "shop.OK"},
		{`x.ok`, declaredMap, `{"shop":{"OK":[{"A":1}],"ok.x":1}}`, ""},
		{``, `{"properties":{"shop":{"properties":{"a":{}},"additionalProperties":true}}}`, `{"shop":{"OK":1}}`, "shop.OK"},
		{``, `{"additionalProperties":true}`, `{"OK":1}`, "OK"},
		{``, "", `{"apple.notifier.id":"a"}`, ""},
	} {
		names, err := Scan(c.source)
		if err != nil {
			t.Fatal(err)
		}
		input, err := names.InputOf([]byte(c.object), declaredBy(""), false)
		if err == nil {
			err = input.Check([]byte(c.object), declaredBy(c.schema))
		}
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
		respelled, err := names.Respell(object.Bytes(), declaredBy(""), nil)
		if err != nil {
			t.Fatal(err)
		}
		input, err := names.InputOf(respelled, declaredBy(""), len(source)%2 == 0)
		if err == nil {
			err = input.Check(respelled, declaredBy(""))
		}
		if err != nil && !errors.As(err, new(*Conflict)) {
			t.Errorf("%s: %v", respelled, err)
		}
	})
}
