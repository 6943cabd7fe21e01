package resttest_test

import (
	"slices"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/internal/auth"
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
