package functions_test

import (
	"strings"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/internal/resttest"
)

func TestHookSeesOnlyTheFinishOfAResumableUpload(t *testing.T) {
	t.Parallel()
	s := resttest.ShopIn(apitest.NewWorld(t))
	s.AsAdmin("PUT", "/clips/_settings", `{"schema":{"required":["kind"]},"rules":{"create":"ok = true"}}`)
	s.Deploy(`export const classify = before('clips', ({ entity }) => {
		const [kind] = entity['file-metadata']['content-type'].split('/')
		if (kind !== 'text') throw new Rejection('type', 'Only text is allowed')
		return { ...entity, kind }
	})`)
	lee := &apitest.Rest{T: t, Server: s.Server, Token: s.LeeToken}
	const path = resttest.ShopPath + "/clips"
	if a := resttest.PostUpload(lee, path, 5); a.Status != 401 {
		t.Errorf("upload that the rule denies: got %d %s", a.Status, a.Body)
	}
	if clip := resttest.CreateUpload(lee, path, "hello", "properties", `{"ok":true}`).Resume(); clip["kind"] != "text" {
		t.Errorf("hook has not changed %v", clip)
	}
	u := resttest.CreateUpload(lee, path, "%PDF-1.4", "properties", `{"ok":true}`)
	if a := u.Patch(0, len(u.Content)); !strings.Contains(a.Body, "Only text is allowed") {
		t.Errorf("got %d %s, want the hook's rejection", a.Status, a.Body)
	}
	if status := u.Head().Status; status != 404 {
		t.Errorf("rejected upload: got %d, want 404", status)
	}
}
