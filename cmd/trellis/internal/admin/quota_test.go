package admin

import (
	"testing"

	"github.com/trellisdb/trellis/storage/entity"
)

func FuzzParseQuotaSize(f *testing.F) {
	for text, want := range map[string]int64{"0": 0, "512": 512, "10GiB": 10 << 30, "8191TiB": 8191 << 40, "8192TiB": -1, "1.5GiB": -1, "1GB": -1, "-1": -1, "": -1} {
		if size, ok := parseQuotaSize(text); ok != (want >= 0) || ok && size != uint64(want) {
			f.Errorf("%q: got %d, %v; want %d", text, size, ok, want)
		}
		f.Add(text)
	}
	f.Fuzz(func(t *testing.T, text string) {
		if size, ok := parseQuotaSize(text); ok && size > entity.MaxQuota {
			t.Errorf("%q: accepted %d", text, size)
		}
	})
}
