package routes_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/internal/base/auth"
	"github.com/trellisdb/trellis/api/internal/base/cluster"
	"github.com/trellisdb/trellis/api/internal/resttest"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/tables"
)

func TestSmallInputsDoNotExpandWithoutLimit(t *testing.T) {
	t.Parallel()
	w := apitest.NewWorldWith(t, apitest.Options{})
	post := func(path string, body any) apitest.Call {
		return apitest.Call{Method: "POST", Path: "/acme/shop" + path, Token: w.Acme.Owner, Body: body}
	}
	target := "/devices;ql=a='" + strings.Repeat("%01", 3900) + "'/notifications"
	notifications := slices.Repeat([]apitest.Object{{"payloads": apitest.Object{}}}, 1000)
	w.OK(post(target, notifications[:1]))
	if a := w.Rejected("413 request_too_large", post(target, notifications)); !strings.Contains(a.Text, "server would add") {
		t.Error(a.Text)
	}

	deep := strings.Repeat("a/", 10_000) + "a"
	w.OK(post("/groups", apitest.Object{"path": deep}))
	w.Rejected("400 illegal_argument", post("/groups/_rules/try", apitest.Object{"as": "lee", "entity": deep}))
	if segments := auth.SplitPath(deep); len(segments) != auth.MaxPathSegments || strings.Join(segments, "/") != deep {
		t.Errorf("a deep path has %d segments", len(segments))
	}
}

func TestArraysAreLimitedBeforeDecoding(t *testing.T) {
	t.Parallel()
	w := apitest.NewWorldWith(t, apitest.Options{})
	zeros := make([]int, 70_000) // Decoding would report the type of the elements instead.
	for _, c := range []apitest.Call{
		{Method: "POST", Path: "/roles/guest/permissions", Body: apitest.Object{"permissions": zeros}},
		{Method: "PUT", Path: "/items/_settings", Body: apitest.Object{"fields": zeros}},
		{Method: "PUT", Path: "/items/_settings", Body: apitest.Object{"indexes": zeros}},
		{Method: "PUT", Body: apitest.Object{"redirect_uris": zeros}},
		{Method: "PUT", Body: apitest.Object{"sign_in_settings": apitest.Object{"trustedEmailIssuers": zeros}}},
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
	reset := apitest.Call{Method: "POST", Path: "/acme/shop/resetroles", Token: w.Acme.Owner}
	w.OK(apitest.Call{Method: "POST", Path: "/acme/shop/notes", Token: w.Acme.Owner, Body: apitest.Object{"name": "big", "text": strings.Repeat("x", 100<<10)}})
	w.OK(apitest.Call{Method: "PUT", Path: "/management/orgs/acme/apps/shop/quota", Token: w.Super, Body: apitest.Object{"bytes": 1}})
	w.OK(reset)
	w.OK(apitest.Call{Method: "DELETE", Path: "/acme/shop/roles/guest", Token: w.Acme.Owner})
	w.Rejected("403 quota_exceeded", reset)
	w.OK(apitest.Call{Method: "DELETE", Path: "/acme/shop/notes/big", Token: w.Acme.Owner})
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
	if sum := (&resttest.TransferEnv{Server: w.Server, T: t}).Load("shop", w.Acme.Owner, lines.String(), "&replace=true"); sum.Failed != 0 {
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
