package api

import (
	"net/netip"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/api/internal/auth"
	"github.com/trellisdb/trellis/storage/entity"
)

func TestForwardedActionsAreAuthenticated(t *testing.T) {
	key, app := auth.Key{1}, entity.NewID()
	for _, addr := range []netip.Addr{{}, netip.MustParseAddr("192.0.2.1"), netip.MustParseAddr("fe80::1%a;b")} {
		valid := forwardedClient(key, addr, app)
		if gotAddr, gotApp, ok := parseForwardedAction(key, valid); !ok || gotApp != app || gotAddr != addr.WithZone("") {
			t.Errorf("parseForwardedAction(%q) = %v, %v, %t", valid, gotAddr, gotApp, ok)
		}
		for _, forged := range []string{
			"192.0.2.1;" + app.String(),
			forwardedClient(auth.Key{2}, addr, app),
			strings.Replace(valid, app.String(), entity.NewID().String(), 1),
			valid[:len(valid)-1],
		} {
			if _, _, ok := parseForwardedAction(key, forged); ok {
				t.Errorf("forged header %q was accepted", forged)
			}
		}
	}
}
