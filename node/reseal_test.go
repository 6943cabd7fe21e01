package node

import (
	"testing"

	"github.com/trellisdb/trellis/storage/entity"
)

func TestKeyEpochRequiresOneClusterSecret(t *testing.T) {
	for secret, want := range map[string]string{"new": "", "old": "nodes a and b use different cluster secrets"} {
		reports := []Report{{Node: "a", Keys: &KeyReport{SecretID: "new"}}, {Node: "b", Keys: &KeyReport{SecretID: secret}}}
		if _, reason := keyEpoch([]entity.Member{{ID: "a"}, {ID: "b"}}, reports); reason != want {
			t.Errorf("got reason %q, want %q", reason, want)
		}
	}
}
