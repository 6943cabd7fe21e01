package raftfsm

import (
	"testing"

	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
)

// TestEnablingDoesNotReviveTokens includes a user who was disabled before the upgrade.
func TestEnablingDoesNotReviveTokens(t *testing.T) {
	for _, c := range []struct {
		disabledIn, enabledIn uint32
		valid                 bool
	}{{14, 14, true}, {14, 15, false}, {15, 14, false}} {
		f := newFixture(t, 3, 4)
		rules := command.Rules{Collection: "users", Type: "user"}
		user := command.NewEntity{ID: idOf(1), Created: 1, Modified: 1, JSON: []byte(`{"username":"ana","activated":true}`)}
		hash := [32]byte{1}
		f.must(command.CreateEntities{Rules: rules, Items: []command.NewEntity{user}})
		f.must(command.PutToken{Hash: hash, Token: entity.Token{Kind: entity.PrincipalAppUser, Principal: user.ID, Purpose: entity.TokenAccess, Created: 2}})
		f.protocol = c.disabledIn
		f.must(command.UpdateEntity{Rules: rules, Target: command.Target{ID: user.ID}, Patch: []byte(`{"disabled":true}`)})
		f.protocol = c.enabledIn
		f.must(command.UpdateEntity{Rules: rules, Target: command.Target{ID: user.ID}, Patch: []byte(`{"disabled":false}`)})
		v := f.state.View(3)
		_, valid, err := storage.ReadSessionToken(v, entity.FirstApp, hash)
		if err != nil || valid != c.valid {
			t.Errorf("%+v: token is valid: %t, error: %v", c, valid, err)
		}
		if err := v.Close(); err != nil {
			t.Fatal(err)
		}
		f.mustVerify()
	}
}
