package raftfsm

import (
	"testing"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/tables"
)

// codes is a fixture for testing the authorization codes of one user. Tests identify each code by
// the first byte of its key.
type codes struct{ *fixture }

func newCodes(t *testing.T) codes {
	f := codes{newFixture(t, 3, 0)}
	f.mustApply(grantsApp, command.CreateEntities{
		Rules: command.Rules{Collection: "users", Type: "user", Unique: []string{"username"}},
		Items: []command.NewEntity{{ID: idOf(1), Created: 5, JSON: []byte(`{"username":"ann"}`)}},
	})
	return f
}

func (f codes) put(code byte, created int64) {
	f.t.Helper()
	f.mustApply(grantsApp, command.PutToken{Hash: [32]byte{code}, Token: entity.Token{
		Kind: entity.PrincipalAppUser, Principal: idOf(1), Seq: 7, Created: created, Expires: created + 60, Purpose: entity.TokenCode,
	}})
}

// redeem exchanges an authorization code for a token and reports whether a token was created.
func (f codes) redeem(code, token byte, at int64) bool {
	f.t.Helper()
	out := f.apply(command.Command{App: grantsApp, Time: at, Op: command.TakeCode{Code: [32]byte{code}, Token: [32]byte{token}, Expires: 9000}})[0]
	if out.Fault != nil {
		f.t.Fatal(out.Fault)
	}
	got, ok := f.token(token)
	if want := (entity.Token{Kind: entity.PrincipalAppUser, Principal: idOf(1), Seq: 7, Created: at, Expires: 9000}); ok && got != want {
		f.t.Errorf("the token is %+v, want %+v", got, want)
	}
	if ok != out.Created {
		f.t.Errorf("code %d: outcome %v, but there is a token: %v", code, out.Created, ok)
	}
	return ok
}

func (f codes) token(hash byte) (entity.Token, bool) {
	f.t.Helper()
	v := f.state.View(3)
	got, ok, err := tables.Tokens.In(grantsApp).Get(v, [32]byte{hash})
	if err != nil {
		f.t.Fatal(err)
	}
	if err := v.Close(); err != nil {
		f.t.Fatal(err)
	}
	return got, ok
}

func TestCodeIsRedeemedOnce(t *testing.T) {
	f := newCodes(t)
	f.put(1, 2000)
	if f.redeem(9, 100, 2010) {
		t.Error("an unknown code became a token")
	}
	if !f.redeem(1, 101, 2010) {
		t.Fatal("the code was rejected")
	}
	before := f.machine.Version(grantsApp)
	if f.redeem(1, 102, 2011) {
		t.Error("code was redeemed twice")
	}
	if _, ok := f.token(101); ok {
		t.Error("reusing the code did not revoke the first token")
	}
	if f.machine.Version(grantsApp) == before {
		t.Error("the version is the same, so caches keep the token")
	}
	if f.redeem(1, 103, 5000) {
		t.Error("code was redeemed on the third attempt")
	}
	if f.redeem(101, 104, 2012) || f.redeem(102, 104, 2012) {
		t.Error("token was accepted as a code")
	}
	f.mustVerify()
}

func TestCodesExpire(t *testing.T) {
	f := newCodes(t)
	f.put(1, 2000)
	if f.redeem(1, 101, 2060) {
		t.Error("expired code was accepted")
	}
	f.put(2, 3000)
	f.apply(command.Command{App: grantsApp, Time: 3001, Op: command.SetCredential{
		Collection: "users", Owner: idOf(1), Credential: command.Credential{Kind: entity.CredentialPassword}, RevokeTokens: true,
	}})
	if f.redeem(2, 102, 3002) {
		t.Error("a code was accepted after its user's tokens were revoked")
	}
	f.put(3, 3002)
	if !f.redeem(3, 103, 3003) {
		t.Error("a code issued after the revocation was rejected")
	}
	f.mustVerify()
}

// TestRefreshedTokensAreRevokedTogether verifies that a session's first token does not expire
// before the tokens obtained by refreshing it, and that revoking one token revokes the whole
// session.
func TestRefreshedTokensAreRevokedTogether(t *testing.T) {
	f := newCodes(t)
	put := func(hash, first byte, expires int64) command.PutToken {
		return command.PutToken{Hash: [32]byte{hash}, Token: entity.Token{
			Kind: entity.PrincipalAppUser, Principal: idOf(1), Seq: 7, Created: 2000, Expires: expires, First: [32]byte{first},
		}}
	}
	f.mustApply(grantsApp, put(1, 0, 3000))
	f.mustApply(grantsApp, put(2, 1, 5000))
	f.mustApply(grantsApp, put(3, 1, 4000))
	if first, ok := f.token(1); !ok || first.Expires != 5000 {
		t.Errorf("first token expires at %d, want 5000", first.Expires)
	}
	f.mustApply(grantsApp, command.RevokeToken{Hash: [32]byte{2}})
	if _, ok := f.token(1); ok {
		t.Error("first token was not revoked")
	}
	f.wantRejected(grantsApp, fault.InvalidGrant, put(4, 1, 6000))
	v := f.state.View(3)
	if _, ok, err := storage.ReadSessionToken(v, grantsApp, [32]byte{3}); ok || err != nil {
		t.Errorf("another token of the same session is still valid (error: %v)", err)
	}
	if err := v.Close(); err != nil {
		t.Fatal(err)
	}
}
