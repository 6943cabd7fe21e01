package quotas

import (
	"encoding/json"
	"testing"

	"github.com/trellisdb/trellis/storage/entity"
)

func FuzzParseQuota(f *testing.F) {
	for _, body := range []string{`{"bytes":1,"userBytes":null}`, `{"bytes":-1}`, `{"bytes":9007199254740992}`, `{"userBytes":"1"}`, `{"used":1}`} {
		f.Add([]byte(body))
	}
	f.Fuzz(func(t *testing.T, body []byte) {
		if !json.Valid(body) {
			return
		}
		op, err := parseQuota(body)
		for _, quota := range []*int64{op.Bytes, op.UserBytes} {
			if err == nil && quota != nil && (*quota < 0 || *quota > entity.MaxQuota) {
				t.Errorf("%s: accepted the quota %d", body, *quota)
			}
		}
	})
}
