package extensions_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/api/internal/resttest"
	"github.com/trellisdb/trellis/storage/entity"
)

const (
	// storeJobBody is the body of Usergrid's requests for an export to S3 and an import from S3.
	storeJobBody = `{"properties":{"storage_provider":"s3","storage_info":{"bucket_location":"b","s3_access_id":"id","s3_key":"key"}}}`

	storeJobAlternative = `use "trellis export" and "trellis import"`
)

func TestJobsOnS3AreRejected(t *testing.T) {
	t.Parallel()
	w := resttest.NewTransferEnv(t)
	for _, path := range []string{"/export", "/apps/shop/export", "/apps/shop/collection/items/export", "/apps/shop/imports"} {
		a, err := w.Do("POST", "/management/orgs/acme"+path, w.Admin, storeJobBody)
		if err != nil || a.Status != 501 || !strings.Contains(fmt.Sprint(a.Fields["error_description"]), storeJobAlternative) {
			t.Errorf("POST %s: %v %d %s, want 501 and the alternative", path, err, a.Status, a.Body)
		}
	}
	if a, err := w.Do("GET", "/management/orgs/acme/export/"+entity.NewID().String(), w.Admin, ""); err != nil || a.Status != 501 {
		t.Errorf("state of an export: %v %d %s, want 501", err, a.Status, a.Body)
	}
}
