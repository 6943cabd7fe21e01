package transfer

import (
	"net/netip"
	"slices"
	"testing"

	"github.com/trellisdb/trellis/internal/fairshare"
	"github.com/trellisdb/trellis/storage/entity"
)

func TestExportDisplacesOnlyClientsThatHaveSeveral(t *testing.T) {
	// Each byte of a string is the organization or the address of one export. The last export
	// arrives when all slots are in use.
	for name, tc := range map[string]struct {
		organizations, addresses string
		aborted                  []int
	}{
		"four organizations":         {"aaaabbcde", "123456789", []int{3}},
		"everyone behind a proxy":    {"aaaabbcde", "111111111", []int{3}},
		"one address":                {"abcdefghi", "111111123", []int{6}},
		"caller has an export":       {"aaaabbcdd", "123456789", nil},
		"caller has the same number": {"abcdefghi", "111122222", nil},
		"caller's address has more":  {"aabcdefgh", "112222222", nil},
		"one export each":            {"abcdefghi", "123456789", nil},
	} {
		slots := &exportSlots{pool: fairshare.NewPool(8)}
		var aborted []int
		for i := range 9 {
			s := &exportSlot{
				organization: fairshare.ID(entity.ID{tc.organizations[i]}),
				site:         fairshare.Site(netip.AddrFrom4([4]byte{192, 0, 2, tc.addresses[i]})),
			}
			if got, want := slots.take(s), i < 8 || tc.aborted != nil; got != want {
				t.Fatalf("%s: take %d = %t, want %t", name, i, got, want)
			}
			slots.started(s, func() { aborted = append(aborted, i); slots.release(s) })
		}
		if !slices.Equal(aborted, tc.aborted) || slots.pool.Used() != 8 || len(slots.mu.held) != 8 {
			t.Errorf("%s: aborted %v, want %v; %d slots are in use", name, aborted, tc.aborted, slots.pool.Used())
		}
	}
}
