package extensions_test

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/internal/base/auth"
	"github.com/trellisdb/trellis/api/internal/resttest"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
)

const mySessions = "/acme/shop/users/me/_sessions"

func signInWith(w *apitest.World, agent string) string {
	w.T.Helper()
	return w.OK(apitest.Call{
		Method: "POST", Path: "/acme/shop/token", Header: map[string]string{"User-Agent": agent},
		Body: apitest.Object{"grant_type": "password", "username": "lee", "password": "pw4lee"},
	}).Str("access_token")
}

// sessionsOf returns the number of sessions in a list, and the ID and user agent of the current
// one.
func sessionsOf(w *apitest.World, path, token string) (count int, id, agent string) {
	w.T.Helper()
	a := w.OK(apitest.Call{Path: path, Token: token})
	count = len(a.Each("data", "id"))
	for i := range count {
		if a.Get("data", i, "current") == true {
			id, agent = a.Str("data", i, "id"), a.Str("data", i, "userAgent")
		}
	}
	return count, id, agent
}

func TestUserSessions(t *testing.T) {
	t.Parallel()
	w := apitest.NewWorld(t)
	wantCount := func(want int) {
		t.Helper()
		if got, current, _ := sessionsOf(w, "/acme/shop/users/lee/_sessions", w.Acme.Owner); got != want || current != "" {
			t.Errorf("got %d sessions and the current session %q, want %d and none", got, current, want)
		}
	}
	phone, laptop := signInWith(w, "phone"), signInWith(w, strings.Repeat("x", 1000))
	refreshed := w.OK(apitest.Call{Path: "/acme/shop/token", Token: phone}).Str("access_token")
	_, phoneID, _ := sessionsOf(w, mySessions, phone)
	if count, id, agent := sessionsOf(w, mySessions, refreshed); count != 3 || id != phoneID || agent != "phone" {
		t.Errorf("after a refresh: %d sessions, current %s (%s), want 3 and %s", count, id, agent, phoneID)
	}
	first := w.OK(apitest.Call{Path: mySessions + "?limit=2", Token: phone})
	second := w.OK(apitest.Call{Path: mySessions + "?limit=2&cursor=" + first.Str("cursor"), Token: phone})
	ids := append(first.Each("data", "id"), second.Each("data", "id")...)
	if slices.Sort(ids); len(ids) != 3 || len(slices.Compact(ids)) != 3 || second.Get("cursor") != nil {
		t.Errorf("pages: %s %s", first.Text, second.Text)
	}

	// The default role has every path permission.
	w.OK(apitest.Call{Method: "POST", Path: "/acme/shop/users", Body: apitest.Object{"username": "eve", "password": "pw4eve"}})
	eve := w.UserToken("acme/shop", "eve", "pw4eve")
	w.Rejected(resttest.Unauthorized, apitest.Call{Path: "/acme/shop/users/lee/_sessions", Token: eve})
	w.Rejected(resttest.Unauthorized, apitest.Call{Path: "/acme/shop/users/nobody/_sessions", Token: eve})
	w.Rejected(resttest.Unauthorized, apitest.Call{Method: "DELETE", Path: "/acme/shop/users/lee/_sessions/others", Token: eve})
	w.Rejected(resttest.EntityNotFound, apitest.Call{Method: "DELETE", Path: mySessions + "/" + phoneID, Token: eve})

	awaitEnd := watchNotes(w, refreshed)
	w.OK(apitest.Call{Method: "DELETE", Path: mySessions + "/" + phoneID, Token: laptop})
	awaitEnd()
	w.Rejected(resttest.AuthInvalid, apitest.Call{Path: mySessions, Token: phone})
	w.Rejected(resttest.AuthInvalid, apitest.Call{Path: mySessions, Token: refreshed})
	wantCount(2)

	awaitEnd = watchNotes(w, w.Acme.User)
	refreshed = w.OK(apitest.Call{Path: "/acme/shop/token", Token: laptop}).Str("access_token")
	w.OK(apitest.Call{Method: "DELETE", Path: mySessions + "/others", Token: refreshed})
	awaitEnd()
	w.Usable(laptop, mySessions)
	w.Usable(eve, mySessions)
	w.Usable(signInWith(w, "new"), mySessions)
	wantCount(2)

	// A password change keeps only the token that made it.
	w.OK(apitest.Call{Method: "PUT", Path: "/acme/shop/users/me/password", Token: refreshed, Body: apitest.Object{"oldpassword": "pw4lee", "newpassword": "pw4lee"}})
	wantCount(1)
	w.Usable(refreshed, mySessions)

	w.OK(apitest.Call{Method: "DELETE", Path: "/acme/shop/users/lee/_sessions/others", Token: w.Acme.AppToken})
	w.Rejected(resttest.AuthInvalid, apitest.Call{Path: mySessions, Token: refreshed})
	wantCount(0)

	signInWith(w, "last")
	w.OK(apitest.Call{Method: "DELETE", Path: "/acme/shop/users/lee", Token: w.Acme.Owner})
	app, err := w.Directory.Application(t.Context(), "acme", "shop")
	if err != nil {
		t.Fatal(err)
	}
	checkStored(w, app.Number)
}

func TestSessionsFromBeforeTheUpgrade(t *testing.T) {
	t.Parallel()
	w := apitest.NewWorld(t)
	const path = "/management/users/me/sessions"
	owner, _ := entity.ParseID(w.Acme.OwnerID)
	// The tokens are from the future, as if a node with a fast clock had issued them.
	created := time.Now().Add(time.Hour).UnixMilli()
	oldToken := func(n byte) (auth.Token, string) {
		token, text := auth.NewToken(auth.DeriveKey(w.Node.Cluster().Key, "token"), entity.Management, created, 0, [auth.TokenEntropy]byte{n})
		applyOp(w, entity.Management, command.PutToken{Hash: token.Hash, Token: entity.Token{Kind: entity.PrincipalAdmin, Principal: owner, Created: created}})
		return token, text
	}
	_, used := oldToken(1)
	dormantToken, dormant := oldToken(2)
	count, id, _ := sessionsOf(w, path, used)
	if count != 2 || id == "" {
		t.Errorf("got %d sessions and the current session %q", count, id)
	}
	w.OK(apitest.Call{Method: "DELETE", Path: path + "/others", Token: used})

	// Neither a delayed record of a use nor a concurrent revocation makes a session valid again.
	applyOp(w, entity.Management, command.RecordUses{Uses: []command.Use{{Hash: dormantToken.Hash}}})
	if out := applyOp(w, entity.Management, command.RevokeSessions{Account: owner, Others: true, Keep: dormantToken.Hash}); out.Fault == nil {
		t.Error("a revoked session revoked the others")
	}
	w.Rejected(resttest.AuthInvalid, apitest.Call{Path: path, Token: dormant})
	w.Rejected(resttest.AuthInvalid, apitest.Call{Path: path, Token: w.Acme.Owner})
	if count, after, _ := sessionsOf(w, path, used); count != 1 || after != id {
		t.Errorf("got %d sessions and the current session %q, want 1 and %q", count, after, id)
	}

	// The record of a session is deleted with its expired token.
	expired := command.PutToken{Hash: [32]byte{1}, Token: entity.Token{Kind: entity.PrincipalAdmin, Principal: owner, Created: created, Expires: 1}}
	applyOp(w, entity.Management, expired)
	applyOp(w, entity.Management, command.ExpireTokens{Before: 2, Tokens: []command.TokenRef{{App: entity.Management, Hash: expired.Hash}}})
	checkStored(w, entity.Management)
}

func TestRecordingSessionsKeepsCaches(t *testing.T) {
	t.Parallel()
	cmd := command.Command{Op: command.Together{First: command.PutToken{}, Then: []command.Op{command.RecordUses{}}}}
	if !cmd.KeepsVersion() {
		t.Error("a sign-in invalidates the authentication caches")
	}
}
