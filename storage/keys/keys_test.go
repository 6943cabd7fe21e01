package keys_test

import (
	"bytes"
	"strings"
	"testing"

	"pgregory.net/rapid"

	"github.com/trellisdb/trellis/internal/casefold"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
)

// FuzzDecode verifies that encoding a decoded key reproduces the input.
func FuzzDecode(f *testing.F) {
	id := entity.ID{1, 2, 3}
	f.Add(keys.AppendEntity(nil, 1, 16, 2, 3))
	f.Add(keys.AppendUUID(nil, 1, 16, id))
	f.Add(keys.AppendUnique(nil, 1, 16, 2, 3, "a\x00b"))
	f.Add(keys.AppendName(nil, 1, 16, 0, "items"))
	f.Add(keys.AppendCollection(nil, 1, 16, 2))
	f.Add(keys.AppendSettings(nil, 1, 16, 2))
	f.Add(keys.AppendPresent(nil, 1, 16, 2, 3, 5000))
	f.Add(keys.AppendDedup(nil, 1, 7, [16]byte{9}))
	f.Add(keys.AppendListed(nil, 1, 16, entity.End{Collection: 2, Seq: 3}, keys.Feed, -4, 5))
	f.Add(keys.AppendListedIn(nil, 1, 16, 5, entity.End{Collection: 2, Seq: 3}, keys.Outbox))
	f.Add(keys.AppendChunk(nil, 1, 16, id, 7))
	f.Fuzz(func(t *testing.T, k []byte) {
		p, ok := keys.PartitionOf(k)
		if !ok || len(k) < 9 {
			return
		}
		app, _ := keys.AppOf(k)
		var again [][]byte
		if c, seq, ok := keys.DecodeEntity(k); ok {
			again = append(again, keys.AppendEntity(nil, p, app, c, seq))
		}
		if id, ok := keys.DecodeUUID(k); ok {
			again = append(again, keys.AppendUUID(nil, p, app, id))
		}
		if c, ok := keys.DecodeCollection(k); ok {
			again = append(again, keys.AppendCollection(nil, p, app, c))
		}
		if c, ok := keys.DecodeSettings(k); ok {
			again = append(again, keys.AppendSettings(nil, p, app, c))
		}
		if c, property, first, ok := keys.DecodePresent(k); ok {
			again = append(again, keys.AppendPresent(nil, p, app, c, property, first), keys.AppendPresent(nil, p, app, c, property, first+keys.PresentBlock-1))
		}
		if id, number, ok := keys.DecodeChunk(k); ok {
			again = append(again, keys.AppendChunk(nil, p, app, id, number))
		}
		if owner, name, ok := keys.DecodeName(k); ok {
			again = append(again, keys.AppendName(nil, p, app, owner, name))
		}
		if epoch, request, ok := keys.DecodeDedup(k); ok && app == entity.NoApp {
			again = append(again, keys.AppendDedup(nil, p, epoch, request))
		}
		if owner, list, published, seq, ok := keys.DecodeListed(k); ok {
			again = append(again, keys.AppendListed(nil, p, app, owner, list, published, seq))
		}
		if seq, owner, list, ok := keys.DecodeListedIn(k); ok {
			again = append(again, keys.AppendListedIn(nil, p, app, seq, owner, list))
		}
		for _, a := range again {
			if !bytes.Equal(a, k) {
				t.Errorf("%x became %x", k, a)
			}
		}
	})
}

// TestKeyOrder verifies that keys sort in tuple order, with the newest entity first.
func TestKeyOrder(t *testing.T) {
	type tuple struct {
		p   entity.Partition
		app entity.AppID
		c   entity.CollectionID
		seq entity.Seq
	}
	draw := func(t *rapid.T, name string) tuple {
		small := rapid.Uint32Range(0, 2)
		return tuple{
			entity.Partition(small.Draw(t, name)), entity.AppID(small.Draw(t, name)),
			entity.CollectionID(small.Draw(t, name)), entity.Seq(rapid.Uint64().Draw(t, name)),
		}
	}
	less := func(a, b tuple) bool {
		switch {
		case a.p != b.p:
			return a.p < b.p
		case a.app != b.app:
			return a.app < b.app
		case a.c != b.c:
			return a.c < b.c
		}
		return a.seq > b.seq
	}
	rapid.Check(t, func(t *rapid.T) {
		a, b := draw(t, "a"), draw(t, "b")
		ka, kb := keys.AppendEntity(nil, a.p, a.app, a.c.FirstStorage(), a.seq), keys.AppendEntity(nil, b.p, b.app, b.c.FirstStorage(), b.seq)
		if got, want := bytes.Compare(ka, kb) < 0, less(a, b); got != want {
			t.Errorf("%+v before %+v: %v, want %v", a, b, got, want)
		}
		lower, upper := keys.EntityRange(a.p, a.app, a.c.FirstStorage())
		inside := bytes.Compare(lower, kb) <= 0 && bytes.Compare(kb, upper) < 0
		if same := a.p == b.p && a.app == b.app && a.c == b.c; inside != same {
			t.Errorf("%+v in the range of %+v: %v", b, a, inside)
		}
	})
}

// FuzzUniqueStrings verifies that two strings have the same encoding if and only if they are equal
// after trimming and folding, and that no encoding is a prefix of another.
func FuzzUniqueStrings(f *testing.F) {
	f.Add("Hammer", " hammer ")
	f.Add("a\x00", "a")
	f.Add(strings.Repeat("ä", 130), strings.Repeat("ä", 131))
	f.Fuzz(func(t *testing.T, a, b string) {
		ka, kb := keys.AppendUniqueString(nil, a), keys.AppendUniqueString(nil, b)
		same := casefold.String(strings.TrimSpace(a)) == casefold.String(strings.TrimSpace(b))
		if bytes.Equal(ka, kb) != same {
			t.Errorf("%q and %q: encodings equal = %v, want %v", a, b, !same, same)
		}
		if !same && (bytes.HasPrefix(ka, kb) || bytes.HasPrefix(kb, ka)) {
			t.Errorf("%q and %q: one encoding is a prefix of the other", a, b)
		}
	})
}
