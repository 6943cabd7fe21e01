package resttest_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/internal/auth"
	"github.com/trellisdb/trellis/api/internal/cluster"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/tables"
)

func TestSmallInputsDoNotExpandWithoutLimit(t *testing.T) {
	t.Parallel()
	w := apitest.NewWorldWith(t, apitest.Options{})
	post := func(path string, body any) call {
		return call{Method: "POST", Path: "/acme/shop" + path, Token: w.Acme.Owner, Body: body}
	}
	target := "/devices;ql=a='" + strings.Repeat("%01", 3900) + "'/notifications"
	notifications := slices.Repeat([]object{{"payloads": object{}}}, 1000)
	w.OK(post(target, notifications[:1]))
	if a := w.Rejected("413 request_too_large", post(target, notifications)); !strings.Contains(a.Text, "server would add") {
		t.Error(a.Text)
	}

	deep := strings.Repeat("a/", 10_000) + "a"
	w.OK(post("/groups", object{"path": deep}))
	w.Rejected("400 illegal_argument", post("/groups/_rules/try", object{"as": "lee", "entity": deep}))
	if segments := auth.SplitPath(deep); len(segments) != auth.MaxPathSegments || strings.Join(segments, "/") != deep {
		t.Errorf("a deep path has %d segments", len(segments))
	}
}

func TestArraysAreLimitedBeforeDecoding(t *testing.T) {
	t.Parallel()
	w := apitest.NewWorldWith(t, apitest.Options{})
	zeros := make([]int, 70_000) // Decoding would report the type of the elements instead.
	for _, c := range []call{
		{Method: "POST", Path: "/roles/guest/permissions", Body: object{"permissions": zeros}},
		{Method: "PUT", Path: "/items/_settings", Body: object{"fields": zeros}},
		{Method: "PUT", Path: "/items/_settings", Body: object{"indexes": zeros}},
		{Method: "PUT", Body: object{"redirect_uris": zeros}},
		{Method: "PUT", Body: object{"sign_in_settings": object{"trustedEmailIssuers": zeros}}},
	} {
		c.Path, c.Token = "/acme/shop"+c.Path, w.Acme.Owner
		if a := w.Rejected("400 illegal_argument", c); !strings.Contains(a.Text, "at most") {
			t.Error(a.Text)
		}
	}
}

func TestResetOfRolesExceedsTheQuotaOnlySlightly(t *testing.T) {
	t.Parallel()
	w := apitest.NewWorldWith(t, apitest.Options{})
	reset := call{Method: "POST", Path: "/acme/shop/resetroles", Token: w.Acme.Owner}
	w.OK(call{Method: "POST", Path: "/acme/shop/notes", Token: w.Acme.Owner, Body: object{"name": "big", "text": strings.Repeat("x", 100<<10)}})
	w.OK(call{Method: "PUT", Path: "/management/orgs/acme/apps/shop/quota", Token: w.Super, Body: object{"bytes": 1}})
	w.OK(reset)
	w.OK(call{Method: "DELETE", Path: "/acme/shop/roles/guest", Token: w.Acme.Owner})
	w.Rejected("403 quota_exceeded", reset)
	w.OK(call{Method: "DELETE", Path: "/acme/shop/notes/big", Token: w.Acme.Owner})
	w.OK(reset)
}

func TestReimportsReplaceTheAddressRecord(t *testing.T) {
	t.Parallel()
	w, id := apitest.NewWorldWith(t, apitest.Options{}), entity.NewID()
	var lines strings.Builder
	for i := range 5 {
		fmt.Fprintf(&lines, `{"kind":"entity","collection":"users","uuid":"%s","created":1,"modified":1,`+
			`"data":{"username":"u","email":"u@example.org"},"credentials":[{"kind":"proven","value":"p%d@example.org"}]}`+"\n", id, i)
	}
	if sum := (&testEnv{Server: w.Server, T: t}).load("shop", w.Acme.Owner, lines.String(), "&replace=true"); sum.Failed != 0 {
		t.Fatal(sum)
	}
	app, err := w.Directory.Application(t.Context(), "acme", "shop")
	if err != nil {
		t.Fatal(err)
	}
	var records int
	err = cluster.Read(t.Context(), w.Node, app.Number, func(v *storage.View) (err error) {
		records, err = tables.OwnedRecords.In(app.Number).Of(id).Count(v)
		return err
	})
	if err != nil || records != 1 {
		t.Errorf("got %d records and %v, want 1", records, err)
	}
}
