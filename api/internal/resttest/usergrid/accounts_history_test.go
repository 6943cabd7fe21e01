package usergrid_test

import (
	"bytes"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/trellisdb/trellis/api/internal/usergrid/accounts/passwords"
)

func TestHistory(t *testing.T) {
	var hashes [][]byte
	for i := range passwords.MaxHistory + 3 {
		hashes = append(hashes, bytes.Repeat([]byte{byte(i)}, i*20))
	}
	b := passwords.AppendHistory(nil, hashes)
	if diff := cmp.Diff(hashes[:passwords.MaxHistory], passwords.DecodeHistory(b)); diff != "" {
		t.Error(diff)
	}
	// DecodeHistory must return the entries that precede a truncated or corrupt one, so that a bad
	// entry cannot prevent a password change.
	if got := passwords.DecodeHistory(passwords.AppendHistory(nil, hashes[1:3])[:30]); len(got) != 1 || !bytes.Equal(got[0], hashes[1]) {
		t.Errorf("truncated history decoded to %v", got)
	}
	if got := passwords.DecodeHistory([]byte{0xff, 0xff}); got != nil {
		t.Errorf("malformed history decoded to %v, want nil", got)
	}
}
