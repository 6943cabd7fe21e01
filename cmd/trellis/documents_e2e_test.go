//go:build e2e

package main

import (
	"strings"
	"testing"

	"github.com/trellisdb/trellis/storage/objects/objectstest"
	"github.com/trellisdb/trellis/storage/waittest"
)

// TestExportDocument runs the command in docs/guides/import-export.md that exports an application
// to an object store.
func TestExportDocument(t *testing.T) {
	t.Parallel()
	store := objectstest.Start(t, "backups")
	url := startServer(t, t.TempDir(), "TRELLIS_SUPERUSER_PASSWORD="+clusterPassword, "TRELLIS_EXPORT_ENDPOINT="+store.URL,
		"TRELLIS_EXPORT_REGION="+objectstest.Region, "TRELLIS_EXPORT_PATH_STYLE=true")
	script := guideSetup + `
curl -sf -H "Authorization: Bearer $TOKEN" http://localhost:8080/management/orgs/acme/apps -d '{"name":"demo"}'
` + shellBlocks(t, "guides/import-export.md")
	out := runScript(t, t.TempDir(), strings.NewReplacer(documentURL, url,
		`"s3_access_id": "…`, `"s3_access_id": "`+objectstest.AccessKey,
		`"s3_key": "…`, `"s3_key": "`+objectstest.SecretKey).Replace(script))
	if !strings.Contains(out, `"Export Entity"`) {
		t.Errorf("no export to the store:\n%s", out)
	}
	waittest.Until(t, "the export to the object store has finished", func() bool { return len(store.Keys(t, "backups")) > 0 })
}
