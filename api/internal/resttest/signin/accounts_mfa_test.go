package resttest_test

import (
	"archive/zip"
	"io"
	"regexp"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/pquerna/otp/totp"

	"github.com/trellisdb/trellis/api/apitest"
)

const shopToken, myFactor = "/acme/shop/token", "/acme/shop/users/me/_mfa"

// oneTimeCode returns the code of a time step relative to the current one. The codes of steps 0 and
// 1 stay valid for at least 30 seconds.
func oneTimeCode(t *testing.T, secret string, step time.Duration) string {
	t.Helper()
	code, err := totp.GenerateCode(secret, time.Now().Add(step*30*time.Second))
	if err != nil {
		t.Fatal(err)
	}
	return code
}

// enroll enables a second factor, and returns its secret and the response with the recovery codes.
func enroll(w *apitest.World, path, token, pw string) (string, response) {
	w.T.Helper()
	secret := w.OK(call{Method: "POST", Path: path, Token: token, Body: object{"password": pw}}).Str("data", "secret")
	return secret, w.OK(call{Method: "PUT", Path: path, Token: token, Body: object{"mfa_code": oneTimeCode(w.T, secret, 0)}})
}

func passwordGrant(path, username, pw, code string) call {
	return call{Method: "POST", Path: path, Body: object{"grant_type": "password", "username": username, "password": pw, "mfa_code": code}}
}

func mfaGrant(token, code string) call {
	return call{Method: "POST", Path: shopToken, Body: object{"grant_type": "mfa", "mfa_token": token, "mfa_code": code}}
}

// countStatuses sends a request n times concurrently and counts the responses by status.
func countStatuses(w *apitest.World, n int, c call) map[int]int {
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
	w.OK(call{Method: "POST", Path: "/acme/shop/users/lee/setpin", Token: w.Acme.Owner, Body: object{"pin": "1234"}})
	w.Rejected("403 reauth_required", call{Method: "POST", Path: myFactor, Token: w.Acme.User, Body: object{}})
	secret, enabled := enroll(w, myFactor, w.Acme.User, "pw4lee")
	session := enabled.Str("access_token")
	recovery := func(i int) string { return enabled.Str("recovery_codes", i) }
	w.Emails.Take(t, "user-mfa-changed", "lee@example.org")
	w.Rejected("401 auth_invalid", call{Path: "/acme/shop/users/me", Token: w.Acme.User})
	w.Usable(session, "/acme/shop/users/me")
	start := func() string {
		return w.Rejected("403 mfa_required", passwordGrant(shopToken, "lee", "pw4lee", "")).Str("mfa_token")
	}

	// No first factor is sufficient, and an mfa_token grants nothing else.
	w.Rejected("403 mfa_required", call{Method: "POST", Path: shopToken, Body: object{"grant_type": "pin", "username": "lee", "pin": "1234"}})
	change := object{"oldpassword": "pw4lee", "newpassword": "pw4lee"}
	w.Rejected("403 mfa_required", call{Method: "PUT", Path: "/acme/shop/users/lee/password", Body: change})
	w.Rejected("403 mfa_required", call{Method: "DELETE", Path: myFactor, Token: session})
	w.Rejected("403 mfa_required", call{Method: "POST", Path: myFactor, Token: session, Body: object{"password": "pw4lee"}})
	pending := start()
	w.Rejected("400 invalid_grant", call{Method: "POST", Path: myFactor, Body: object{"mfa_token": pending}})

	// Codes and mfa_tokens are accepted once.
	code := oneTimeCode(t, secret, 1)
	if got := countStatuses(w, 4, mfaGrant(pending, code)); got[200] != 1 {
		t.Errorf("concurrent uses of one code: %v", got)
	}
	w.Rejected("400 invalid_grant", mfaGrant(pending, recovery(0)))
	w.Rejected("400 mfa_invalid_code", mfaGrant(start(), code))
	w.OK(passwordGrant(shopToken, "lee", "pw4lee", recovery(0)))
	w.Rejected("400 mfa_invalid_code", mfaGrant(start(), recovery(0)))

	// Concurrent guesses count one by one, and a recovery code ends the lockout.
	pending = start()
	if got := countStatuses(w, 12, mfaGrant(pending, "wrong")); got[400] != 5 || got[429] != 7 {
		t.Errorf("concurrent guesses: %v", got)
	}
	w.OK(mfaGrant(pending, recovery(1)))

	// A password change ends a pending sign-in.
	pending = start()
	w.OK(call{Method: "PUT", Path: "/acme/shop/users/me/password", Token: session, Body: change})
	w.Rejected("400 invalid_grant", mfaGrant(pending, recovery(2)))

	// Path permissions do not cover another user's factor.
	w.OK(call{Method: "POST", Path: "/acme/shop/users", Token: w.Acme.Owner, Body: object{"username": "eve", "password": "pw4eve"}})
	w.OK(call{Method: "POST", Path: "/acme/shop/users/eve/permissions", Token: w.Acme.Owner, Body: object{"permission": "get,put,post,delete:/**"}})
	eve := w.UserToken("acme/shop", "eve", "pw4eve")
	for _, method := range []string{"GET", "POST", "PUT", "DELETE"} {
		w.Rejected("401 unauthorized", call{Method: method, Path: "/acme/shop/users/lee/_mfa", Token: eve})
	}

	w.OK(call{Path: "/acme/shop/users/lee/token", Token: w.Acme.Owner})
	fresh := w.OK(call{Method: "POST", Path: "/acme/shop/users/me/_recoverycodes", Token: session, Body: object{"mfa_code": recovery(2)}})
	w.Rejected("400 mfa_invalid_code", mfaGrant(start(), recovery(3)))
	w.OK(mfaGrant(start(), fresh.Str("recovery_codes", 0)))

	// An import disables the account, because the export omits the secret.
	export := exportedUsers(t, w.OK(call{Path: "/acme/shop/export?credentials=true", Token: w.Super}).Text)
	w.OK(call{Method: "POST", Path: "/management/orgs/other/apps", Token: w.Other.Owner, Body: object{"name": "copy"}})
	w.OK(call{Method: "POST", Path: "/management/orgs/other/apps/copy/import?part=entities&credentials=true", Token: w.Super, Type: "application/x-ndjson", Body: export})
	w.OK(passwordGrant("/other/copy/token", "eve", "pw4eve", ""))
	w.Rejected("400 invalid_grant", passwordGrant("/other/copy/token", "lee", "pw4lee", ""))

	// A new user with the same UUID does not inherit the factor.
	w.OK(call{Method: "DELETE", Path: "/acme/shop/users/lee", Token: w.Acme.Owner})
	w.OK(call{Method: "PUT", Path: "/acme/shop/users/" + w.Acme.UserID, Token: w.Acme.Owner, Body: object{"username": "lee", "password": "pw4lee"}})
	w.UserToken("acme/shop", "lee", "pw4lee")
}

func TestApplicationRequiresSecondFactor(t *testing.T) {
	t.Parallel()
	w := apitest.NewWorld(t)
	w.Usable(w.Acme.User, "/acme/shop/users/me")
	w.Rejected("400 illegal_argument", call{Method: "PUT", Path: "/acme/shop", Token: w.Acme.Owner, Body: object{"sign_in_settings": object{"require": true}}})
	w.OK(call{Method: "PUT", Path: "/acme/shop", Token: w.Acme.Owner, Body: object{"sign_in_settings": object{"requireMfa": true}, "redirect_uris": []string{"app.example"}}})
	if a := w.OK(call{Path: "/management/orgs/acme/apps/shop/config", Token: w.Acme.Owner}); a.Get("data", "auth", "signIn", "requireMfa") != true {
		t.Error(a.Text)
	}
	w.Rejected("403 mfa_enrollment_required", call{Path: "/acme/shop/users/me", Token: w.Acme.User})
	pending := w.Rejected("403 mfa_enrollment_required", passwordGrant(shopToken, "lee", "pw4lee", "")).Str("mfa_token")
	w.Rejected("400 invalid_grant", mfaGrant(pending, "123456"))
	secret := w.OK(call{Method: "POST", Path: myFactor, Body: object{"mfa_token": pending}}).Str("data", "secret")
	enabled := w.OK(call{Method: "PUT", Path: myFactor, Body: object{"mfa_token": pending, "mfa_code": oneTimeCode(t, secret, 0)}})
	w.Rejected("400 invalid_grant", call{Method: "POST", Path: myFactor, Body: object{"mfa_token": pending}})
	session := enabled.Str("access_token")
	w.Usable(session, "/acme/shop/users/me")
	if a := w.Request(call{Method: "DELETE", Path: myFactor + "?mfa_code=" + enabled.Str("recovery_codes", 0), Token: session}); a.Status == 200 {
		t.Error("removed a required factor")
	}
	w.OK(call{Method: "DELETE", Path: "/acme/shop/users/lee/_mfa", Token: w.Acme.Owner})
	w.Rejected("401 auth_invalid", call{Path: "/acme/shop/users/me", Token: session})

	// The hosted page enrolls the user, and asks for a code at the next sign-in.
	post := func(status int, pairs ...string) string {
		t.Helper()
		params := apitest.Form("client_id", apitest.ClientID(w.Acme.App), "redirect_uri", "https://app.example/cb")
		a := w.Request(call{Method: "POST", Path: "/acme/shop/authorize", Type: formType, Body: params + "&" + apitest.Form(pairs...)})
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
	codes := post(200, "mfa_token", find(setup, token), "mfa_code", oneTimeCode(t, find(setup, code), 0))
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
	require := func(token string) call {
		return call{Method: "PUT", Path: "/management/orgs/acme/_mfa", Token: token, Body: object{"required": true}}
	}
	w.Rejected("403 mfa_enrollment_required", require(w.Acme.Owner))
	w.OK(call{Method: "POST", Path: "/management/users/me/orgs", Token: w.Acme.Owner, Body: object{"organization": "second"}})
	w.OK(require(w.Super))
	for _, path := range []string{"/management/orgs/acme/credentials", "/acme/shop/users"} {
		w.Rejected("403 mfa_enrollment_required", call{Path: path, Token: w.Acme.Owner})
	}
	w.OK(call{Path: "/management/orgs/second", Token: w.Acme.Owner})
	_, enabled := enroll(w, own, w.Acme.Owner, password)
	w.OK(call{Path: "/acme/shop/users", Token: enabled.Str("access_token")})
	for _, path := range []string{"/management/token", "/management/me"} {
		w.Rejected("403 mfa_required", passwordGrant(path, "acmeowner", password, ""))
	}
	w.Rejected("403 mfa_required", call{Method: "PUT", Path: "/management/users/acmeowner/password", Body: object{"oldpassword": password, "newpassword": "another-one"}})
	w.OK(call{Method: "DELETE", Path: "/management/users/acmeowner/_mfa", Token: w.Super})
	w.Login("acmeowner", password)

	name := w.OK(call{Path: "/management/me", Token: w.Super}).Str("user", "username")
	w.OK(call{Method: "PUT", Path: "/management/users/me/password", Token: w.Super, Body: object{"newpassword": password}})
	basic := call{Path: "/management/orgs", Basic: name + ":" + password}
	w.OK(basic)
	_, enabled = enroll(w, own, w.Super, password)
	w.Rejected("403 mfa_required", basic)
	w.OK(call{Method: "DELETE", Path: own, Token: enabled.Str("access_token"), Body: object{"mfa_code": enabled.Str("recovery_codes", 0)}})
	w.OK(basic)
}

func TestOrganizationCannotImposeFactorOnUnwillingMember(t *testing.T) {
	t.Parallel()
	w := apitest.NewWorld(t)
	const own, leave = "/management/users/me/_mfa", "/management/users/me/orgs/acme"
	create := func(name string) string {
		w.OK(call{Method: "POST", Path: "/management/orgs/acme/users", Token: w.Acme.Owner, Body: object{"username": name, "email": name + "@example.org", "password": password}})
		return w.Login(name, password)
	}
	kim, pat := create("kim"), create("pat")
	w.OK(call{Method: "PUT", Path: "/management/orgs/acme/_mfa", Token: w.Super, Body: object{"required": true}})

	w.Rejected(no, call{Method: "DELETE", Path: "/management/users/pat/orgs/acme", Token: kim})
	w.OK(call{Method: "DELETE", Path: leave, Token: kim})
	w.Rejected(no, call{Method: "DELETE", Path: leave, Token: kim})

	_, enabled := enroll(w, own, pat, password)
	remove := call{Method: "DELETE", Path: own, Token: enabled.Str("access_token"), Body: object{"mfa_code": enabled.Str("recovery_codes", 0)}}
	w.Rejected("403 forbidden_service_operation", remove)
	w.OK(call{Method: "DELETE", Path: "/management/orgs/acme?confirm_organization_identifier=acme", Token: w.Super})
	w.OK(remove)
}
