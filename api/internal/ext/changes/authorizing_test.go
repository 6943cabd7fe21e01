package changes

import (
	"context"
	"net/netip"
	"testing"

	"github.com/trellisdb/trellis/internal/fairshare"
	"github.com/trellisdb/trellis/storage/entity"
)

func TestOneClientCannotTakeAllAuthorizationSlots(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	cancel() // Fail instead of waiting.
	q := newAuthorizationQueue()
	for i := range byte(255) {
		app := 5 + entity.AppID(i)
		q.Enter(ctx, fairshare.Address(netip.MustParseAddr("192.0.2.1")).In(uint32(app)), 1)
		q.Enter(ctx, fairshare.Address(netip.AddrFrom16([16]byte{0: 0x20, 7: i})).In(uint32(app)), 1)
	}
	if !q.Enter(ctx, fairshare.Address(netip.MustParseAddr("198.51.100.1")).In(1000), 1) {
		t.Error("another client has to wait")
	}
}
