package functions_test

import (
	"maps"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/internal/resttest"
)

func TestStrictWriteRejectsEditedCopy(t *testing.T) {
	s := resttest.NewShop(t, `
export const update = mutation((ctx, clip) => ctx.collection('clips').update('intro', clip))
export const upsert = mutation((ctx, clip) => ctx.collection('clips').upsert('intro', clip))`)
	s.AsAdmin("POST", "/clips", `{"name":"intro"}`)
	s.OK(apitest.Call{Method: "PUT", Path: clipPath, Token: s.AdminToken, Type: "video/mp4", Body: "first"})
	clip := s.AsAdmin("GET", "/clips/intro", nil).Get("entities", 0).(map[string]any)
	delete(clip, "metadata") // A mutation rejects it.
	for _, tc := range []struct{ method, path, want string }{
		{"PUT", "/clips/intro?strict=true", "400 illegal_argument"},
		{"POST", "/_functions/update", "500 function_failed"},
		{"POST", "/_functions/upsert", "500 function_failed"},
	} {
		for name, value := range (apitest.Object{"created": 5, "modified": 5, "file-metadata": apitest.Object{"filename": "b.mp4"}}) {
			edited := maps.Clone(clip)
			edited[name] = value
			s.Fails(tc.want, name, resttest.ShopRequest(s.AdminToken, tc.method, tc.path, edited))
		}
		clip["title"] = tc.path // The later writes have an outdated copy.
		s.AsAdmin(tc.method, tc.path, clip)
	}

	me := s.OK(resttest.ShopRequest(s.LeeToken, "GET", "/users/me", nil)).Get("entities", 0).(map[string]any)
	me["city"] = "Lugo"
	write := resttest.ShopRequest(s.LeeToken, "PUT", "/users/me?strict=true", me)
	s.OK(write)
	me["disabled"] = true
	s.Fails("400 illegal_argument", "disabled", write)
}
