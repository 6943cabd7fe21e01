package query

import (
	"encoding/base64"
	"fmt"
	"math/rand/v2"
	"testing"

	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
)

func randomVectorText(seed uint64) string {
	data := make([]byte, 1536)
	_, _ = rand.NewChaCha8([32]byte{byte(seed), byte(seed >> 8)}).Read(data)
	return base64.RawURLEncoding.EncodeToString(data)
}

// examineNear returns the number of keys that a search for vector 0 examines. searchOwner owns
// every second entity, and the others have the vector with the given seed.
func examineNear(t *testing.T, rule string, isIndexed bool, hiddenSeed uint64) int {
	const count = 400
	k := newFixture(t).notesWithRule(rule)
	if isIndexed {
		k.settings.Plan.Constraints = []entity.Constraint{{Number: 1, Kind: entity.VectorConstraint, Properties: []string{"v"}}}
	}
	k.w.commit(func(b *storage.Batch) {
		k.putSettings(b)
		for i := range uint64(count) {
			seed := []uint64{1 + i, hiddenSeed}[i%2]
			k.add(b, entity.ID{3, byte(i >> 8), byte(i)}, 1, 1,
				fmt.Sprintf(`{"owner":%q,"level":%d,"text":"%08000d","v":%q}`, entity.ID{byte(1 + i%2)}, i%2, 0, randomVectorText(seed)))
		}
	})
	page, err := k.w.page(&Request{From: k.source(), For: searchOwner, Limit: 3, Query: mustParse(t, "v near '"+randomVectorText(0)+"'")})
	if err != nil || len(page.Rows) != 3 || page.Rows[0].Distance < 0.5 {
		t.Fatalf("got %v, %v", page, err)
	}
	return page.Examined
}

// Each comparison and each loaded entity counts as examined keys.
func TestHiddenVectorsDoNotAffectWork(t *testing.T) {
	for _, rule := range []string{"owner = ${user}", "level < 1", "owner = ${user} or level < 0", "level >= 0 and level != 1"} {
		equal, far := examineNear(t, rule, true, 0), examineNear(t, rule, true, 9999)
		if equal != far {
			t.Errorf("rule %s: examined %d keys if hidden vectors equal the query, and %d if they are far", rule, equal, far)
		}
	}
}

func TestVectorIndexSkipsEntities(t *testing.T) {
	with, without := examineNear(t, "owner = ${user}", true, 0), examineNear(t, "owner = ${user}", false, 0)
	if with > without/2 {
		t.Errorf("examined %d keys with the index and %d without", with, without)
	}
}
