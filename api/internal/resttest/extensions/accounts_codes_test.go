package extensions_test

import (
	"encoding/json"
	"fmt"
	"net/url"
	"strings"
	"sync"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/internal/base/auth"
	"github.com/trellisdb/trellis/api/internal/resttest"
)

const (
	verifier = "a-verifier-of-forty-three-characters-or-more-0"
)

// oauthApp is a test application whose redirect allowlist contains the test's callback URL. It has
// one user, an application client and an organization client.
type oauthApp struct {
	*apitest.Rest
	own, org clientCredentials
}

type clientCredentials struct{ ID, Secret string }

// newOAuthApp sets up the application and creates the user ana with the password sunny-day-1.
func newOAuthApp(r *apitest.Rest) *oauthApp {
	s := &oauthApp{Rest: r}
	organization := strings.Split(r.App, "/")[1]
	admin := r.As(r.Admin)
	admin.OK("PUT", "", `{"redirect_uris":["`+resttest.CallbackURL+`"]}`)
	admin.OK("POST", "/users", `{"username":"ana","password":"sunny-day-1"}`)
	credentials := func(path string) clientCredentials {
		a, err := r.Do("GET", path, r.Admin, "")
		if err != nil {
			r.Fatal(err)
		}
		got, _ := a.Fields["credentials"].(map[string]any)
		return clientCredentials{fmt.Sprint(got["client_id"]), fmt.Sprint(got["client_secret"])}
	}
	s.own, s.org = credentials(r.App+"/credentials"), credentials("/management/orgs/"+organization+"/credentials")
	return s
}

// code signs in the user ana on behalf of a client and returns the authorization code.
func (s *oauthApp) code(client, challenge string) string {
	s.Helper()
	form := apitest.Form("response_type", "code", "client_id", client, "redirect_uri", resttest.CallbackURL, "username", "ana", "password", "sunny-day-1")
	if challenge != "" {
		form += "&" + apitest.Form("code_challenge", challenge, "code_challenge_method", "S256")
	}
	status, header, text := s.Exchange("POST", s.App+"/authorize", form, "Content-Type", resttest.FormType)
	to, err := url.Parse(header.Get("Location"))
	if err != nil || status != 302 || to.Query().Get("code") == "" {
		s.Fatalf("%d %v %s", status, header, text)
	}
	return to.Query().Get("code")
}

// exchange requests a token for a code. pairs holds additional parameter names and values; empty
// values are omitted.
func (s *oauthApp) exchange(code string, pairs ...string) apitest.Response {
	s.Helper()
	body := map[string]string{"grant_type": "authorization_code", "code": code, "redirect_uri": resttest.CallbackURL}
	for i := 0; i < len(pairs); i += 2 {
		if body[pairs[i]] = pairs[i+1]; pairs[i+1] == "" {
			delete(body, pairs[i])
		}
	}
	text, err := json.Marshal(body)
	if err != nil {
		s.Fatal(err)
	}
	a, err := s.Do("POST", s.App+"/token", "", string(text))
	if err != nil {
		s.Error(err)
	}
	return a
}

func (s *oauthApp) wantRejected(what string, a apitest.Response) {
	s.Helper()
	if a.Status != 400 || a.Code() != "invalid_grant" || !strings.HasPrefix(fmt.Sprint(a.Fields["error_description"]), "invalid or expired authorization code") {
		s.Errorf("%s: %d %s", what, a.Status, a.Body)
	}
}

// token returns the access token in a response, and checks that it belongs to ana.
func (s *oauthApp) token(a apitest.Response) string {
	s.Helper()
	token, _ := a.Fields["access_token"].(string)
	if a.Status != 200 || token == "" {
		s.Fatalf("%d %s", a.Status, a.Body)
	}
	if me := s.As(token).OK("GET", "/users/me", "").Entity(); me["username"] != "ana" {
		s.Errorf("token belongs to %v, want ana", me["username"])
	}
	return token
}

func TestCodeWorksOnceAndForOneClient(t *testing.T) {
	apitest.RunOnNodeAndCluster(t, func(_ *testing.T, r *apitest.Rest) {
		s := newOAuthApp(r)
		code := s.code(s.own.ID, "")
		s.wantRejected("another client", s.exchange(code, "client_id", s.org.ID, "client_secret", s.org.Secret))
		s.wantRejected("another secret", s.exchange(code, "client_id", s.own.ID, "client_secret", s.org.Secret))
		s.wantRejected("no secret", s.exchange(code, "client_id", s.own.ID))
		s.wantRejected("a verifier instead of the secret", s.exchange(code, "client_id", s.own.ID, "code_verifier", verifier))
		s.wantRejected("another address", s.exchange(code, "client_id", s.own.ID, "client_secret", s.own.Secret, "redirect_uri", resttest.CallbackURL+"/"))
		s.wantRejected("no address", s.exchange(code, "client_id", s.own.ID, "client_secret", s.own.Secret, "redirect_uri", ""))
		if a, err := s.Do("POST", "/management/token", "", `{"grant_type":"authorization_code","code":"`+code+`","redirect_uri":"`+resttest.CallbackURL+
			`","client_id":"`+s.own.ID+`","client_secret":"`+s.own.Secret+`"}`); err != nil || a.Code() != "invalid_grant" {
			s.Errorf("for an admin user: %v %d %s", err, a.Status, a.Body)
		}
		token := s.token(s.exchange(code, "client_id", s.own.ID, "client_secret", s.own.Secret))
		s.wantRejected("the second use", s.exchange(code, "client_id", s.own.ID, "client_secret", s.own.Secret))
		s.As(token).Fails("GET", "/users/me", "", 401, "auth_invalid")
	})
}

func TestCodeWithVerifier(t *testing.T) {
	apitest.RunOnNodeAndCluster(t, func(_ *testing.T, r *apitest.Rest) {
		s := newOAuthApp(r)
		code := s.code(s.own.ID, auth.CodeChallenge(verifier))
		s.wantRejected("another verifier", s.exchange(code, "client_id", s.own.ID, "code_verifier", verifier+"1"))
		s.wantRejected("secret without verifier", s.exchange(code, "client_id", s.own.ID, "client_secret", s.own.Secret))
		s.wantRejected("another client", s.exchange(code, "client_id", s.org.ID, "code_verifier", verifier))
		s.wantRejected("no client", s.exchange(code, "code_verifier", verifier))
		token := s.token(s.exchange(code, "client_id", s.own.ID, "code_verifier", verifier, "ttl", "60000"))
		s.wantRejected("the second use", s.exchange(code, "client_id", s.own.ID, "code_verifier", verifier))
		s.As(token).Fails("GET", "/users/me", "", 401, "auth_invalid")

		s.token(s.exchange(s.code(s.own.ID, auth.CodeChallenge(verifier)), "client_id", s.own.ID, "client_secret", s.own.Secret, "code_verifier", verifier))
	})
}

func TestConcurrentCodeExchangeSucceedsOnce(t *testing.T) {
	apitest.RunOnNodeAndCluster(t, func(_ *testing.T, r *apitest.Rest) {
		s := newOAuthApp(r)
		code := s.code(s.own.ID, auth.CodeChallenge(verifier))
		answers := make([]apitest.Response, 8)
		var all sync.WaitGroup
		for i := range answers {
			all.Go(func() { answers[i] = s.exchange(code, "client_id", s.own.ID, "code_verifier", verifier) })
		}
		all.Wait()
		var tokens []string
		for _, a := range answers {
			if token, ok := a.Fields["access_token"].(string); ok {
				tokens = append(tokens, token)
			} else {
				s.wantRejected("a later use", a)
			}
		}
		if len(tokens) != 1 {
			s.Fatalf("one code was exchanged for %d tokens, want 1", len(tokens))
		}
		s.As(tokens[0]).Fails("GET", "/users/me", "", 401, "auth_invalid")
	})
}

func TestRevokingTokensInvalidatesCodes(t *testing.T) {
	apitest.RunOnNodeAndCluster(t, func(_ *testing.T, r *apitest.Rest) {
		s := newOAuthApp(r)
		admin := r.As(r.Admin)
		use := func(code string) apitest.Response {
			return s.exchange(code, "client_id", s.own.ID, "client_secret", s.own.Secret)
		}
		code := s.code(s.own.ID, "")
		if a := admin.Request("PUT", "/users/ana/revoketokens", ""); a.Status != 200 {
			s.Fatal(a.Body)
		}
		s.wantRejected("after revocation", use(code))
		s.token(use(s.code(s.own.ID, "")))
		code = s.code(s.own.ID, "")
		id := apitest.UUIDOf(s.T, admin.OK("DELETE", "/users/ana", ""))
		s.wantRejected("without a user", use(code))
		admin.OK("PUT", "/users/"+id, `{"username":"ana","password":"sunny-day-1"}`)
		s.wantRejected("new user with the same UUID", use(code))
		s.token(use(s.code(s.own.ID, "")))
	})
}

// TestRedirectURIs verifies that only administrators can read or change the redirect allowlist.
func TestRedirectURIs(t *testing.T) {
	guest := apitest.NewSharedRest(t) // Use a sandbox application, whose guests may change any property except redirect_uris.
	admin := guest.As(guest.Admin)
	guest.Fails("PUT", "", `{"color":"red","redirect_uris":["evil.example"]}`, 401, "unauthorized")
	guest.Fails("PUT", "", `{"Redirect_URIs":[]}`, 401, "unauthorized")
	for _, bad := range []string{`"todo.example"`, `{"a":1}`, `[1]`, `[null]`, `["javascript:"]`, `["todo.example/path"]`, `["https://a.example/../b"]`, `[` + strings.Repeat(`"todo.example",`, 20) + `"x"]`} {
		admin.Fails("PUT", "", `{"redirect_uris":`+bad+`}`, 400, "illegal_argument")
	}
	if a := admin.Fails("PUT", "", `{"redirect_uri":["todo.example"]}`, 400, "illegal_argument"); !strings.Contains(a.Body, "did you mean") {
		t.Error(a.Body)
	}
	if e := admin.OK("GET", "", "").Entity(); e["redirect_uris"] != nil || e["color"] != nil {
		t.Errorf("rejected request changed the application: %v", e)
	}
	set := admin.OK("PUT", "", `{"Redirect_URIs":["todo.example","myapp:","https://a.example/b"]}`).Entity()
	if got := fmt.Sprint(set["Redirect_URIs"]); got != "[todo.example myapp: https://a.example/b]" {
		t.Errorf("set to %s", got)
	}
	guest.OK("PUT", "", `{"color":"red"}`)
	if a := guest.OK("GET", "", ""); strings.Contains(strings.ToLower(a.Body), "redirect_uris") || a.Entity()["color"] != "red" {
		t.Errorf("response to a guest contains the allowlist: %s", a.Body)
	}
	if e := admin.OK("PUT", "", `{"redirect_uris":null}`).Entity(); e["redirect_uris"] != nil || e["Redirect_URIs"] != nil {
		t.Errorf("redirect_uris was not removed: %v", e)
	}
}
