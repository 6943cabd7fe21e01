package extensions_test

import (
	"context"
	"crypto/rand"
	"io"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/internal/base/auth"
	"github.com/trellisdb/trellis/api/internal/base/cluster"
	"github.com/trellisdb/trellis/api/internal/resttest"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/tables"
)

// propose applies an operation directly to the management application, bypassing the API.
func propose(w *apitest.World, op command.Op) {
	w.T.Helper()
	if _, err := cluster.Do(context.Background(), w.Node, command.Unrestricted(), entity.Management, op); err != nil {
		w.T.Fatal(err)
	}
}

// legacyToken stores an OAuth client's access token in the format of version 0.1.0, and returns the
// token.
func legacyToken(w *apitest.World, kind entity.PrincipalKind, client string, created time.Time) string {
	w.T.Helper()
	var entropy [auth.TokenEntropy]byte
	rand.Read(entropy[:])
	token, text := auth.NewToken(auth.DeriveKey(w.Node.Cluster().Key, "token"), entity.Management, created.UnixMilli(), 0, entropy)
	id, _ := entity.ParseID(client)
	propose(w, command.PutToken{Hash: token.Hash, Token: entity.Token{Kind: kind, Principal: id, Created: created.UnixMilli()}})
	return text
}

func TestRotationRevokesTokensAndStreams(t *testing.T) {
	t.Parallel()
	w := apitest.NewClusterWorld(t)
	const me = "/acme/shop/users/lee"
	w.OK(apitest.Call{Method: "POST", Path: "/acme/shop/notes", Token: w.Acme.Owner, Body: apitest.Object{"n": 1}})
	for _, tc := range []struct {
		path, id, token, unaffected string
		kind                        entity.PrincipalKind
	}{
		{"/acme/shop/credentials", w.Acme.AppID, w.Acme.AppToken, w.Acme.ClientToken, entity.PrincipalAppClient},
		{"/management/orgs/acme/credentials", w.Acme.ID, w.Acme.ClientToken, w.Acme.Owner, entity.PrincipalOrgClient},
	} {
		derived := w.OK(apitest.Call{Path: me + "/token", Token: tc.token}).Str("access_token")
		// Use a creation time in the future to simulate a token issued by a node whose clock runs
		// ahead.
		legacy := legacyToken(w, tc.kind, tc.id, time.Now().Add(time.Hour))
		tokens := map[string]string{
			"client": tc.token, "derived": derived, "legacy": legacy,
			"renewed":             w.OK(apitest.Call{Method: "POST", Path: "/acme/shop/token", Token: derived, Body: apitest.Object{}}).Str("access_token"),
			"derived from legacy": w.OK(apitest.Call{Path: me + "/token", Token: legacy}).Str("access_token"),
		}
		var streams []io.Reader
		for _, token := range tokens {
			for range 3 { // Fill the cache on every node.
				w.Usable(token, me)
			}
			streams = append(streams, resttest.OpenStream(w, token))
		}
		fresh := resttest.ClientOf(w.OK(apitest.Call{Method: "POST", Path: tc.path, Token: tc.token}))
		for name, token := range tokens {
			for range 3 {
				if a := w.Request(apitest.Call{Path: me, Token: token}); a.Error() != resttest.AuthInvalid {
					t.Fatalf("%s: %s token after the rotation: %s", tc.path, name, a.Error())
				}
			}
		}
		w.OK(apitest.Call{Method: "POST", Path: "/acme/shop/notes", Token: w.Acme.Owner, Body: apitest.Object{"text": "after " + tc.id}})
		for _, stream := range streams {
			if rest, err := io.ReadAll(stream); err != nil || strings.Contains(string(rest), "after "+tc.id) {
				t.Errorf("%s: stream after the rotation: %q, %v", tc.path, rest, err)
			}
		}
		for _, token := range []string{w.TokenOf("/acme/shop/token", fresh), w.Acme.User, tc.unaffected} {
			w.Usable(token, me)
		}
	}
}

func TestRotationByEarlierReleaseRevokesTokens(t *testing.T) {
	t.Parallel()
	w := apitest.NewWorld(t)
	id, _ := entity.ParseID(w.Acme.ID)
	issued := time.Now()
	token := legacyToken(w, entity.PrincipalOrgClient, w.Acme.ID, issued)
	w.Usable(token, "/management/orgs/acme")
	v, err := w.Node.View(context.Background(), entity.Management)
	if err != nil {
		t.Fatal(err)
	}
	defer v.Close()
	stored, _, err := tables.Credentials.In(entity.Management).Of(id).Get(v, entity.CredentialSecret)
	if err != nil {
		t.Fatal(err)
	}
	_, err = cluster.Run(context.Background(), w.Node, command.Unrestricted(), command.Command{App: entity.Management, Time: issued.UnixMilli() + 1, Op: command.SetCredential{
		Collection: command.Organizations().Collection, Owner: id, Credential: command.Credential{Kind: entity.CredentialSecret, Value: stored.Value},
	}})
	if err != nil {
		t.Fatal(err)
	}
	w.Rejected(resttest.AuthInvalid, apitest.Call{Path: "/management/orgs/acme", Token: token})
	// Rewriting the same secret, as happens during re-encryption, keeps existing tokens valid.
	w.Usable(w.Acme.ClientToken, "/management/orgs/acme")
}

// TestRotationWinsRaces sends requests that authenticate with a client secret while that secret is
// being rotated. Any token or secret that these requests obtain must be invalid after the rotation.
func TestRotationWinsRaces(t *testing.T) {
	t.Parallel()
	w := apitest.NewWorld(t)
	const path = "/acme/shop/credentials"
	client := w.Acme.App
	for range 10 {
		requests := []apitest.Call{
			{Method: "POST", Path: "/acme/shop/token", Basic: client, Body: apitest.Object{"grant_type": "client_credentials"}},
			{Path: "/acme/shop/users/lee/token", Basic: client},
			{Path: path, Basic: client},
		}
		last := make([]apitest.Result, len(requests))
		stop := make(chan struct{})
		var racers sync.WaitGroup
		for i, request := range requests {
			last[i] = w.OK(request)
			racers.Go(func() {
				for {
					select {
					case <-stop:
						return
					default:
					}
					if a, err := w.Try(request); err == nil && a.Status == 200 {
						last[i] = a
					}
				}
			})
		}
		rotated := w.Request(apitest.Call{Method: "POST", Path: path, Token: w.Acme.Owner})
		close(stop)
		racers.Wait()
		if client = resttest.ClientOf(rotated); rotated.Status != 200 || resttest.ClientOf(last[2]) == client {
			t.Fatalf("the rotation failed, or the old secret read the new one: %s", rotated.Text)
		}
		for _, a := range last[:2] {
			w.Rejected(resttest.AuthInvalid, apitest.Call{Path: "/acme/shop/users/lee", Token: a.Str("access_token")})
		}
	}
}
