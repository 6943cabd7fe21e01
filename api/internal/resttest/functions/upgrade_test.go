package functions_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/api/internal/resttest"
	"github.com/trellisdb/trellis/internal/protocol"
)

func TestRestoreOfNewSettingsLocksNothingDuringAnUpgrade(t *testing.T) {
	t.Parallel()
	s := newRacingShopAt(t, protocol.OldestPeer)
	w := &resttest.TransferEnv{Server: s.Server, T: t}
	s.AsAdmin("POST", "/posts", `{"name": "a"}`)
	export := w.Export("shop", s.AdminToken, "")
	header, _, _ := strings.Cut(export, "\n")
	// The settings of these collections need more than one command.
	var lines strings.Builder
	for i := range 40 {
		fmt.Fprintf(&lines, `{"kind":"collection","name":"list%ds"}`+"\n", i)
	}
	before := s.config()
	body := header + "\n" + lines.String() + `{"kind":"collection","name":"photos","settings":{"model":{"guestRead":true},"rules":{"read":"true"}}}` + "\n"
	s.Fails("412 precondition_failed", "protocol 15", s.manage("POST", "/import?part=entities&replace=true", body))
	if after := s.config(); after != before {
		t.Errorf("the rejected restores have changed the settings from %s to %s", before, after)
	}
	if sum := w.Load("shop", s.AdminToken, export, "&replace=true"); sum.Failed > 0 {
		t.Errorf("restore of older settings: %s", sum)
	}
}
