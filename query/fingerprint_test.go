package query

import (
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"testing"

	"github.com/trellisdb/trellis/query/ql"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
)

// TestFingerprintsAreStable pins the hashes to which release 0.2 binds its cursors and the
// positions of its live queries.
func TestFingerprintsAreStable(t *testing.T) {
	w := newFixture(t)
	v := w.state.View(testPartition)
	defer v.Close()
	for text, want := range map[string]string{
		"a.b is null":         "8ad5d26d7db0739c fef7f6158b1516c2",
		"not a.b is null":     "39e502fe35ad4eb6 f48c526a586b6b9c",
		"a.b not in (1, 'x')": "a58c5fd0ae699c49 a163f6fa9dbe460e",
		"not a.b not in (1)":  "5932c2dcbb3d0a8e 04e3e562e4f718e5",
		"a.b != 'x '":         "0af08f95f4a7acac 16b72752e35b397e",
		"not a.b != 1":        "b17128bdbce4ee31 8fd84ed24bfd022b",
	} {
		req := &Request{App: testApp, From: Collection{ID: 99}, Query: mustParse(t, text)}
		scope, err := NewScope(v, req.App, req.From, req.Query, Unrestricted)
		if err != nil {
			t.Fatal(err)
		}
		if got := fmt.Sprintf("%x %.8x", (&search{req: req, order: new(order)}).fingerprint(), sha256.Sum256(scope.Fingerprint())); got != want {
			t.Errorf("%q: got %q, want %q", text, got, want)
		}
	}
}

// TestLegacyFingerprints pins the fingerprints of release 0.3 for a collection with index settings.
func TestLegacyFingerprints(t *testing.T) {
	w := newFixture(t)
	k := w.addCollection("things", "thing")
	w.commit(func(b *storage.Batch) { k.setPlan(b, entity.IndexPlan{Fields: []string{"a"}}) })
	v := w.state.View(testPartition)
	defer v.Close()
	for _, tc := range []struct {
		text        string
		indexedOnly bool
		suffix      string
	}{{"a = 1", false, ""}, {"b = 1", true, ""}, {"b = 1", false, "\x02"}} {
		q := mustParse(t, tc.text)
		q.IndexedOnly = tc.indexedOnly
		scope, err := NewScope(v, testApp, k.source(), q, Unrestricted)
		if err != nil {
			t.Fatal(err)
		}
		want := string(binary.BigEndian.AppendUint32(nil, uint32(k.id))) + "\x00\x00\x00\x02" + ql.Format(q.Where) + tc.suffix
		if got := string(scope.LegacyFingerprint(0)); got != want {
			t.Errorf("%+v: got %q, want %q", tc, got, want)
		}
	}
}
