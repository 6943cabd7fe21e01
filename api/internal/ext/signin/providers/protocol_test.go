package providers

import (
	"testing"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/protocol"
)

func TestAuthMethodWaitsForTheUpgrade(t *testing.T) {
	s := Settings{protocol: func() uint32 { return uint32(protocol.TokenAuthMethod) - 1 }}
	if err := s.CheckProvider(t.Context(), &Provider{}); err != nil {
		t.Errorf("without the setting: %v", err)
	}
	err := s.CheckProvider(t.Context(), &Provider{AuthMethod: "client_secret_post"})
	if !fault.Is(err, fault.NotImplemented) {
		t.Errorf("got %v, want a NotImplemented error", err)
	}
}
