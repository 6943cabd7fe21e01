package extensions_test

import (
	"archive/zip"
	"io"
	"regexp"
	"strings"
	"sync"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/internal/resttest"
)

func mfaGrant(token, code string) apitest.Call {
	return apitest.Call{Method: "POST", Path: resttest.ShopToken, Body: apitest.Object{"grant_type": "mfa", "mfa_token": token, "mfa_code": code}}
}

// countStatuses sends a request n times concurrently and counts the responses by status.
func countStatuses(w *apitest.World, n int, c apitest.Call) map[int]int {
	statuses := make([]int, n)
	var wg sync.WaitGroup
	for i := range n {
		wg.Go(func() {
			if a, err := w.Try(c); err == nil {
				statuses[i] = a.Status
			}
		})
	}
	wg.Wait()
	counts := map[int]int{}
	for _, status := range statuses {
		counts[status]++
	}
	return counts
}

// exportedUsers returns the lines of an export archive that contain users.
func exportedUsers(t *testing.T, archive string) string {
	t.Helper()
	z, err := zip.NewReader(strings.NewReader(archive), int64(len(archive)))
	if err != nil {
		t.Fatal(err)
	}
	var users strings.Builder
	for _, f := range z.File {
		r, err := f.Open()
		if err != nil {
			t.Fatal(err)
		}
		text, err := io.ReadAll(r)
		if err != nil {
			t.Fatal(err)
		}
		for line := range strings.Lines(string(text)) {
			if strings.Contains(line, `"username"`) {
				users.WriteString(line)
			}
		}
	}
	return users.String()
}

func TestSecondFactorOfUser(t *testing.T) {
	t.Parallel()
	w := apitest.NewWorld(t)
	w.OK(apitest.Call{Method: "POST", Path: "/acme/shop/users/lee/setpin", Token: w.Acme.Owner, Body: apitest.Object{"pin": "1234"}})
	w.Rejected("403 reauth_required", apitest.Call{Method: "POST", Path: resttest.MyFactor, Token: w.Acme.User, Body: apitest.Object{}})
	secret, enabled := resttest.Enroll(w, resttest.MyFactor, w.Acme.User, "pw4lee")
	session := enabled.Str("access_token")
	recovery := func(i int) string { return enabled.Str("recovery_codes", i) }
	w.Emails.Take(t, "user-mfa-changed", "lee@example.org")
	w.Rejected("401 auth_invalid", apitest.Call{Path: "/acme/shop/users/me", Token: w.Acme.User})
	w.Usable(session, "/acme/shop/users/me")
	start := func() string {
		return w.Rejected("403 mfa_required", resttest.PasswordGrant(resttest.ShopToken, "lee", "pw4lee", "")).Str("mfa_token")
	}

	// No first factor is sufficient, and an mfa_token grants nothing else.
	w.Rejected("403 mfa_required", apitest.Call{Method: "POST", Path: resttest.ShopToken, Body: apitest.Object{"grant_type": "pin", "username": "lee", "pin": "1234"}})
	change := apitest.Object{"oldpassword": "pw4lee", "newpassword": "pw4lee"}
	w.Rejected("403 mfa_required", apitest.Call{Method: "PUT", Path: "/acme/shop/users/lee/password", Body: change})
	w.Rejected("403 mfa_required", apitest.Call{Method: "DELETE", Path: resttest.MyFactor, Token: session})
	w.Rejected("403 mfa_required", apitest.Call{Method: "POST", Path: resttest.MyFactor, Token: session, Body: apitest.Object{"password": "pw4lee"}})
	pending := start()
	w.Rejected("400 invalid_grant", apitest.Call{Method: "POST", Path: resttest.MyFactor, Body: apitest.Object{"mfa_token": pending}})

	// Codes and mfa_tokens are accepted once.
	code := resttest.OneTimeCode(t, secret, 1)
	if got := countStatuses(w, 4, mfaGrant(pending, code)); got[200] != 1 {
		t.Errorf("concurrent uses of one code: %v", got)
	}
	w.Rejected("400 invalid_grant", mfaGrant(pending, recovery(0)))
	w.Rejected("400 mfa_invalid_code", mfaGrant(start(), code))
	w.OK(resttest.PasswordGrant(resttest.ShopToken, "lee", "pw4lee", recovery(0)))
	w.Rejected("400 mfa_invalid_code", mfaGrant(start(), recovery(0)))

	// Concurrent guesses count one by one, and a recovery code ends the lockout.
	pending = start()
	if got := countStatuses(w, 12, mfaGrant(pending, "wrong")); got[400] != 5 || got[429] != 7 {
		t.Errorf("concurrent guesses: %v", got)
	}
	w.OK(mfaGrant(pending, recovery(1)))

	// A password change ends a pending sign-in.
	pending = start()
	w.OK(apitest.Call{Method: "PUT", Path: "/acme/shop/users/me/password", Token: session, Body: change})
	w.Rejected("400 invalid_grant", mfaGrant(pending, recovery(2)))

	// Path permissions do not cover another user's factor.
	w.OK(apitest.Call{Method: "POST", Path: "/acme/shop/users", Token: w.Acme.Owner, Body: apitest.Object{"username": "eve", "password": "pw4eve"}})
	w.OK(apitest.Call{Method: "POST", Path: "/acme/shop/users/eve/permissions", Token: w.Acme.Owner, Body: apitest.Object{"permission": "get,put,post,delete:/**"}})
	eve := w.UserToken("acme/shop", "eve", "pw4eve")
	for _, method := range []string{"GET", "POST", "PUT", "DELETE"} {
		w.Rejected("401 unauthorized", apitest.Call{Method: method, Path: "/acme/shop/users/lee/_mfa", Token: eve})
	}

	w.OK(apitest.Call{Path: "/acme/shop/users/lee/token", Token: w.Acme.Owner})
	fresh := w.OK(apitest.Call{Method: "POST", Path: "/acme/shop/users/me/_recoverycodes", Token: session, Body: apitest.Object{"mfa_code": recovery(2)}})
	w.Rejected("400 mfa_invalid_code", mfaGrant(start(), recovery(3)))
	w.OK(mfaGrant(start(), fresh.Str("recovery_codes", 0)))

	// An import disables the account, because the export omits the secret.
	export := exportedUsers(t, w.OK(apitest.Call{Path: "/acme/shop/export?credentials=true", Token: w.Super}).Text)
	w.OK(apitest.Call{Method: "POST", Path: "/management/orgs/other/apps", Token: w.Other.Owner, Body: apitest.Object{"name": "copy"}})
	w.OK(apitest.Call{Method: "POST", Path: "/management/orgs/other/apps/copy/import?part=entities&credentials=true", Token: w.Super, Type: "application/x-ndjson", Body: export})
	w.OK(resttest.PasswordGrant("/other/copy/token", "eve", "pw4eve", ""))
	w.Rejected("400 invalid_grant", resttest.PasswordGrant("/other/copy/token", "lee", "pw4lee", ""))

	// A new user with the same UUID does not inherit the factor.
	w.OK(apitest.Call{Method: "DELETE", Path: "/acme/shop/users/lee", Token: w.Acme.Owner})
	w.OK(apitest.Call{Method: "PUT", Path: "/acme/shop/users/" + w.Acme.UserID, Token: w.Acme.Owner, Body: apitest.Object{"username": "lee", "password": "pw4lee"}})
	w.UserToken("acme/shop", "lee", "pw4lee")
}

func TestApplicationRequiresSecondFactor(t *testing.T) {
	t.Parallel()
	w := apitest.NewWorld(t)
	w.Usable(w.Acme.User, "/acme/shop/users/me")
	w.Rejected("400 illegal_argument", apitest.Call{Method: "PUT", Path: "/acme/shop", Token: w.Acme.Owner, Body: apitest.Object{"sign_in_settings": apitest.Object{"require": true}}})
	w.OK(apitest.Call{Method: "PUT", Path: "/acme/shop", Token: w.Acme.Owner, Body: apitest.Object{"sign_in_settings": apitest.Object{"requireMfa": true}, "redirect_uris": []string{"app.example"}}})
	if a := w.OK(apitest.Call{Path: "/management/orgs/acme/apps/shop/config", Token: w.Acme.Owner}); a.Get("data", "auth", "signIn", "requireMfa") != true {
		t.Error(a.Text)
	}
	w.Rejected("403 mfa_enrollment_required", apitest.Call{Path: "/acme/shop/users/me", Token: w.Acme.User})
	pending := w.Rejected("403 mfa_enrollment_required", resttest.PasswordGrant(resttest.ShopToken, "lee", "pw4lee", "")).Str("mfa_token")
	w.Rejected("400 invalid_grant", mfaGrant(pending, "123456"))
	secret := w.OK(apitest.Call{Method: "POST", Path: resttest.MyFactor, Body: apitest.Object{"mfa_token": pending}}).Str("data", "secret")
	enabled := w.OK(apitest.Call{Method: "PUT", Path: resttest.MyFactor, Body: apitest.Object{"mfa_token": pending, "mfa_code": resttest.OneTimeCode(t, secret, 0)}})
	w.Rejected("400 invalid_grant", apitest.Call{Method: "POST", Path: resttest.MyFactor, Body: apitest.Object{"mfa_token": pending}})
	session := enabled.Str("access_token")
	w.Usable(session, "/acme/shop/users/me")
	if a := w.Request(apitest.Call{Method: "DELETE", Path: resttest.MyFactor + "?mfa_code=" + enabled.Str("recovery_codes", 0), Token: session}); a.Status == 200 {
		t.Error("removed a required factor")
	}
	w.OK(apitest.Call{Method: "DELETE", Path: "/acme/shop/users/lee/_mfa", Token: w.Acme.Owner})
	w.Rejected("401 auth_invalid", apitest.Call{Path: "/acme/shop/users/me", Token: session})

	// The hosted page enrolls the user, and asks for a code at the next sign-in.
	post := func(status int, pairs ...string) string {
		t.Helper()
		params := apitest.Form("client_id", apitest.ClientID(w.Acme.App), "redirect_uri", "https://app.example/cb")
		a := w.Request(apitest.Call{Method: "POST", Path: "/acme/shop/authorize", Type: resttest.FormType, Body: params + "&" + apitest.Form(pairs...)})
		if a.Status != status || status == 302 && !strings.Contains(a.Header.Get("Location"), "code=") {
			t.Fatalf("%d %s", a.Status, a.Text)
		}
		return a.Text
	}
	find := func(page, pattern string) string {
		t.Helper()
		m := regexp.MustCompile(pattern).FindStringSubmatch(page)
		if m == nil {
			t.Fatalf("no %s in %s", pattern, page)
		}
		return m[1]
	}
	const token, code = `name="mfa_token" value="(.+?)"`, `<code>(.+?)</code>`
	setup := post(200, "username", "lee", "password", "pw4lee")
	codes := post(200, "mfa_token", find(setup, token), "mfa_code", resttest.OneTimeCode(t, find(setup, code), 0))
	post(302, "mfa_token", find(codes, token))
	post(200, "mfa_token", find(codes, token))
	pending = find(post(200, "username", "lee", "password", "pw4lee"), token)
	post(200, "mfa_token", pending)
	w.Rejected("400 invalid_grant", mfaGrant(pending, find(codes, code)))
	post(302, "mfa_token", pending, "mfa_code", find(codes, code))
}

func TestSecondFactorOfAdministrators(t *testing.T) {
	t.Parallel()
	w := apitest.NewWorld(t)
	const own = "/management/users/me/_mfa"
	require := func(token string) apitest.Call {
		return apitest.Call{Method: "PUT", Path: "/management/orgs/acme/_mfa", Token: token, Body: apitest.Object{"required": true}}
	}
	w.Rejected("403 mfa_enrollment_required", require(w.Acme.Owner))
	w.OK(apitest.Call{Method: "POST", Path: "/management/users/me/orgs", Token: w.Acme.Owner, Body: apitest.Object{"organization": "second"}})
	w.OK(require(w.Super))
	for _, path := range []string{"/management/orgs/acme/credentials", "/acme/shop/users"} {
		w.Rejected("403 mfa_enrollment_required", apitest.Call{Path: path, Token: w.Acme.Owner})
	}
	w.OK(apitest.Call{Path: "/management/orgs/second", Token: w.Acme.Owner})
	_, enabled := resttest.Enroll(w, own, w.Acme.Owner, apitest.Password)
	w.OK(apitest.Call{Path: "/acme/shop/users", Token: enabled.Str("access_token")})
	for _, path := range []string{"/management/token", "/management/me"} {
		w.Rejected("403 mfa_required", resttest.PasswordGrant(path, "acmeowner", apitest.Password, ""))
	}
	w.Rejected("403 mfa_required", apitest.Call{Method: "PUT", Path: "/management/users/acmeowner/password", Body: apitest.Object{"oldpassword": apitest.Password, "newpassword": "another-one"}})
	w.OK(apitest.Call{Method: "DELETE", Path: "/management/users/acmeowner/_mfa", Token: w.Super})
	w.Login("acmeowner", apitest.Password)

	name := w.OK(apitest.Call{Path: "/management/me", Token: w.Super}).Str("user", "username")
	w.OK(apitest.Call{Method: "PUT", Path: "/management/users/me/password", Token: w.Super, Body: apitest.Object{"newpassword": apitest.Password}})
	basic := apitest.Call{Path: "/management/orgs", Basic: name + ":" + apitest.Password}
	w.OK(basic)
	_, enabled = resttest.Enroll(w, own, w.Super, apitest.Password)
	w.Rejected("403 mfa_required", basic)
	w.OK(apitest.Call{Method: "DELETE", Path: own, Token: enabled.Str("access_token"), Body: apitest.Object{"mfa_code": enabled.Str("recovery_codes", 0)}})
	w.OK(basic)
}

func TestOrganizationCannotImposeFactorOnUnwillingMember(t *testing.T) {
	t.Parallel()
	w := apitest.NewWorld(t)
	const own, leave = "/management/users/me/_mfa", "/management/users/me/orgs/acme"
	create := func(name string) string {
		w.OK(apitest.Call{Method: "POST", Path: "/management/orgs/acme/users", Token: w.Acme.Owner, Body: apitest.Object{"username": name, "email": name + "@example.org", "password": apitest.Password}})
		return w.Login(name, apitest.Password)
	}
	kim, pat := create("kim"), create("pat")
	w.OK(apitest.Call{Method: "PUT", Path: "/management/orgs/acme/_mfa", Token: w.Super, Body: apitest.Object{"required": true}})

	w.Rejected(resttest.Unauthorized, apitest.Call{Method: "DELETE", Path: "/management/users/pat/orgs/acme", Token: kim})
	w.OK(apitest.Call{Method: "DELETE", Path: leave, Token: kim})
	w.Rejected(resttest.Unauthorized, apitest.Call{Method: "DELETE", Path: leave, Token: kim})

	_, enabled := resttest.Enroll(w, own, pat, apitest.Password)
	remove := apitest.Call{Method: "DELETE", Path: own, Token: enabled.Str("access_token"), Body: apitest.Object{"mfa_code": enabled.Str("recovery_codes", 0)}}
	w.Rejected("403 forbidden_service_operation", remove)
	w.OK(apitest.Call{Method: "DELETE", Path: "/management/orgs/acme?confirm_organization_identifier=acme", Token: w.Super})
	w.OK(remove)
}

// TestHostedPageFailsClosedWithoutForms verifies that the sign-in gate does not rely on the
// extensions that render its forms.
func TestHostedPageFailsClosedWithoutForms(t *testing.T) {
	t.Parallel()
	w := apitest.NewWorld(t)
	w.Accounts.SetSecondFactorForms(nil)
	w.Accounts.SetPasskeyForm(nil)
	signIn := func(pairs ...string) apitest.Call {
		pairs = append(pairs, "client_id", apitest.ClientID(w.Acme.App), "redirect_uri", "https://app.example/cb", "username", "lee", "password", "pw4lee")
		return apitest.Call{Method: "POST", Path: "/acme/shop/authorize", Type: resttest.FormType, Body: apitest.Form(pairs...)}
	}
	resttest.SetSignIn(w, apitest.Object{"requireMfa": true})
	w.Rejected("403 mfa_required", signIn())

	resttest.SetSignIn(w, apitest.Object{"requireMfa": false})
	if a := w.Request(signIn("add_passkey", "true")); a.Status != 302 {
		t.Errorf("sign-in without a second factor: got %d %s, want a redirect", a.Status, a.Text)
	}

	resttest.Enroll(w, resttest.MyFactor, w.Acme.User, "pw4lee")
	w.Rejected("403 mfa_required", signIn())
	w.Rejected("403 mfa_required", signIn("add_passkey", "true", "mfa_token", "forged", "mfa_code", "123456"))
}
