package command

import (
	"testing"

	"github.com/trellisdb/trellis/internal/protocol"
	"github.com/trellisdb/trellis/storage/entity"
)

func TestOnlyGuestReadNeedsItsProtocol(t *testing.T) {
	for _, c := range []struct {
		change CollectionChange
		needed bool
	}{
		{CollectionChange{Changed: AllModelFields}, false},
		{CollectionChange{Changed: ModelHidden}, false},
		{CollectionChange{Changed: AllModelFields, Model: entity.Model{GuestRead: true}}, true},
		{CollectionChange{Changed: AllModelFields &^ ModelGuestRead}, true},
		{CollectionChange{Changed: ModelGuestRead}, true},
	} {
		cmd := Command{Op: SubmitDeployment{Ops: []Op{Configure{Collections: []CollectionChange{c.change}}}}}
		if got := cmd.MinProtocol(); (got == uint32(protocol.GuestRead)) != c.needed {
			t.Errorf("%+v needs protocol %d", c.change, got)
		}
		decoded, err := DecodeEntry(AppendEntry(nil, []Command{{App: 16, Op: Configure{Collections: []CollectionChange{c.change}}}}))
		if err != nil {
			t.Fatal(err)
		}
		if got := decoded[0].Op.(Configure).Collections[0]; got.Changed != c.change.Changed || got.Model.GuestRead != c.change.Model.GuestRead {
			t.Errorf("decoded %+v, want %+v", got, c.change)
		}
	}
}

func TestBypassingRulesNeedsItsProtocol(t *testing.T) {
	for _, cmd := range []Command{
		{Op: CreateAPIKey{Key: entity.APIKey{BypassRules: true}}},
		{By: Caller{SubjectToRules: true, BypassRules: true}, Op: DeleteEntity{Collection: "posts"}},
	} {
		if got := cmd.MinProtocol(); got != uint32(protocol.BypassRules) {
			t.Errorf("%+v needs protocol %d, want %d", cmd, got, uint32(protocol.BypassRules))
		}
	}
}
