package usergrid_test

import (
	"net/url"
	"strings"
	"testing"
	"time"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/internal/base/auth"
	"github.com/trellisdb/trellis/api/internal/resttest"
	"github.com/trellisdb/trellis/api/internal/usergrid/accounts"
	"github.com/trellisdb/trellis/storage/entity"
)

// TestConfirmation verifies that admin users must confirm their email address before signing in if
// the configuration requires it.
func TestConfirmation(t *testing.T) {
	t.Parallel()
	w := resttest.NewRegistrationWorld(t, func(r *accounts.Registration) { r.ConfirmAdmins = true })
	made := resttest.RegisterOrganization(w, "acme")
	if made.Get("data", "owner", "activated") != false || made.Get("data", "owner", "confirmed") != false {
		t.Error(made.Text)
	}
	a := w.Rejected("403 invalid_grant", resttest.SignInAdmin("acmeowner"))
	if len(a.JSON) != 2 || a.Str("error_description") != "User must be confirmed to authenticate" {
		t.Error(a.Text)
	}
	m := w.Emails.Take(t, "admin-confirmation", "acme@example.org")
	id := made.Str("data", "owner", "uuid")
	if m.Subject != "User Account Confirmation: acme@example.org" || !strings.HasPrefix(m.Link, w.URL+"/management/users/"+id+"/_confirm?token=ZW0t") || len(resttest.TokenIn(m)) != 52 {
		t.Errorf("%+v", m)
	}
	// The token in the confirmation link must not work for another kind of link, for another
	// account or as an access token.
	token := resttest.TokenIn(m)
	for _, path := range []string{
		"/management/users/" + id + "/activate?token=" + token, "/management/users/root/confirm?token=" + token,
		"/management/orgs/acme/activate?token=" + token, "/management/orgs/acme/confirm?token=" + token,
		"/management/users/" + id + "/confirm?token=" + token[:48] + "xxxx", "/management/users/" + id + "/confirm",
	} {
		w.Rejected(resttest.IllegalArgument, apitest.Call{Path: path})
	}
	w.Rejected("401 auth_invalid", apitest.Call{Path: "/management/me", Token: token})
	w.Rejected("401 auth_invalid", apitest.Call{Path: "/management/users/" + id + "?access_token=" + token})
	for _, how := range []string{"?token=", "?access_token=", "?confirm=false&token="} { // The link can be used repeatedly.
		a = w.OK(apitest.Call{Path: "/management/users/acmeowner/confirm" + how + token})
		if a.Str("action") != "confirm user" || a.Get("status") != nil {
			t.Error(a.Text)
		}
	}
	owner := w.Login("acmeowner", apitest.Password)
	if a := w.OK(apitest.Call{Path: "/management/users/me", Token: owner}); a.Get("data", "activated") != true || a.Get("data", "confirmed") != true {
		t.Error(a.Text)
	}
	// The confirmation link also works under /management/orgs/{org}. Browsers that follow the link
	// get an HTML page.
	w.OK(apitest.Call{Path: "/management/orgs/acme/users/acmeowner/confirm?token=" + token})
	html := map[string]string{"Accept": "text/html,*/*"}
	page := w.OK(apitest.Call{Path: resttest.PathOf(w, m.Link), Header: html})
	if !strings.Contains(page.Text, "confirmed") || !strings.HasPrefix(page.Header.Get("Content-Type"), "text/html") || page.Header.Get("Content-Security-Policy") == "" {
		t.Errorf("%v %s", page.Header, page.Text)
	}
	bad := w.Request(apitest.Call{Path: "/management/users/acmeowner/confirm?token=x", Header: html})
	if bad.Status != 400 || !strings.Contains(bad.Text, "Confirmation token invalid or expired") {
		t.Errorf("%d %s", bad.Status, bad.Text)
	}
	// An invited user must also confirm their email address, and can request the confirmation email
	// again.
	w.OK(apitest.Call{Method: "POST", Path: "/management/orgs/acme/users", Token: owner, Body: apitest.Object{"email": "kim@example.org", "username": "kim", "password": apitest.Password}})
	first := w.Emails.Take(t, "admin-confirmation", "kim@example.org")
	for _, who := range []string{"kim", "kim@example.org"} {
		if a := w.OK(apitest.Call{Path: "/management/users/" + who + "/reactivate"}); a.Str("action") != "reactivate user" {
			t.Error(a.Text)
		}
	}
	second := w.Emails.Take(t, "admin-confirmation", "kim@example.org")
	w.Rejected("403 invalid_grant", resttest.SignInAdmin("kim"))
	w.OK(apitest.Call{Path: resttest.PathOf(w, second.Link)})
	w.OK(apitest.Call{Path: resttest.PathOf(w, first.Link)})
	w.Login("kim", apitest.Password)
	// Further requests are throttled, but the response does not reveal that.
	for range 10 {
		w.OK(apitest.Call{Path: "/management/users/kim/reactivate"})
	}
	if n := len(w.Emails.All()); n >= 10 {
		t.Errorf("got %d emails for 10 requests", n)
	}
}

func TestApproval(t *testing.T) {
	t.Parallel()
	w := resttest.NewRegistrationWorld(t, func(r *accounts.Registration) {
		r.ConfirmAdmins, r.ApproveAdmins, r.NotifyAdmins, r.NotifyOfAdmins = true, true, true, true
		r.AdminOperator = "admins@example.org"
	})
	resttest.RegisterOrganization(w, "acme")
	confirm := w.Emails.Take(t, "admin-confirmation", "acme@example.org")
	a := w.OK(apitest.Call{Path: resttest.PathOf(w, confirm.Link)})
	if a.Str("action") != "confirm user" || a.Str("status") != "confirmed_awaiting_activation" {
		t.Error(a.Text)
	}
	if m := w.Emails.Take(t, "admin-confirmed", "acme@example.org"); m.Subject != "User Account Confirmed" {
		t.Errorf("%+v", m)
	}
	if a := w.Rejected("400 invalid_grant", resttest.SignInAdmin("acmeowner")); a.Str("error_description") != "user not activated" {
		t.Error(a.Text)
	}
	activate := w.Emails.Take(t, "sysadmin-admin-activation", "admins@example.org")
	if activate.Subject != "Request For Admin User Account Activation acme@example.org" {
		t.Errorf("%+v", activate)
	}
	w.Rejected(resttest.IllegalArgument, apitest.Call{Path: strings.Replace(resttest.PathOf(w, activate.Link), "/activate", "/confirm", 1)})
	if a := w.OK(apitest.Call{Path: resttest.PathOf(w, activate.Link)}); a.Str("action") != "activate user" {
		t.Error(a.Text)
	}
	if m := w.Emails.Take(t, "admin-activated", "acme@example.org"); m.Subject != "User Account Activated" {
		t.Errorf("%+v", m)
	}
	if m := w.Emails.Take(t, "sysadmin-admin-activated", "admins@example.org"); m.Subject != "Admin User Account Activated acme@example.org" {
		t.Errorf("%+v", m)
	}
	w.Login("acmeowner", apitest.Password)
	w.OK(apitest.Call{Path: resttest.PathOf(w, activate.Link)}) // Following the link again has no effect.
	// The superuser needs no approval.
	w.OK(apitest.Call{Path: "/management/users/root/reactivate"})
	w.Login(apitest.SuperuserName, apitest.SuperuserPassword)
	for _, m := range w.Emails.All() {
		t.Errorf("unexpected email: %+v", m)
	}
}

func TestApprovalOfOrganizations(t *testing.T) {
	t.Parallel()
	w := resttest.NewRegistrationWorld(t, func(r *accounts.Registration) { r.ApproveOrganizations, r.NotifyAdmins = true, true })
	made := resttest.RegisterOrganization(w, "acme")
	if made.Get("data", "owner", "activated") != false {
		t.Error(made.Text)
	}
	w.Rejected("400 invalid_grant", resttest.SignInAdmin("acmeowner"))
	if m := w.Emails.Take(t, "organization-confirmed", "acme@example.org"); m.Subject != "Organization Account Confirmed" {
		t.Errorf("%+v", m)
	}
	m := w.Emails.Take(t, "sysadmin-organization-activation", resttest.OperatorEmail)
	id := made.Str("data", "organization", "uuid")
	if m.Subject != "Request For Organization Account Activation acme" || !strings.HasPrefix(m.Link, w.URL+"/management/organizations/"+id+"/_activate?token=") || !strings.Contains(m.Text, "acme@example.org") {
		t.Errorf("%+v", m)
	}
	// Requesting reactivation only resends the approval email to the operator; the owner still
	// cannot sign in.
	w.OK(apitest.Call{Path: "/management/users/acmeowner/reactivate"})
	w.Emails.Take(t, "sysadmin-organization-activation", resttest.OperatorEmail)
	w.OK(apitest.Call{Path: "/management/orgs/acme/reactivate"})
	w.Emails.Take(t, "sysadmin-organization-activation", resttest.OperatorEmail)
	w.Rejected("400 invalid_grant", resttest.SignInAdmin("acmeowner"))
	resttest.RegisterOrganization(w, "other")
	w.Rejected(resttest.IllegalArgument, apitest.Call{Path: "/management/orgs/other/activate?token=" + resttest.TokenIn(m)})
	for _, path := range []string{resttest.PathOf(w, m.Link), "/management/orgs/ACME/activate?access_token=" + resttest.TokenIn(m)} {
		if a := w.OK(apitest.Call{Path: path}); a.Str("action") != "activate organization" {
			t.Error(a.Text)
		}
	}
	if a := w.OK(apitest.Call{Path: "/management/orgs/acme/confirm?token=" + resttest.TokenIn(m)}); a.Str("action") != "confirm organization" {
		t.Error(a.Text)
	}
	if m := w.Emails.Take(t, "organization-activated", "acme@example.org"); m.Subject != "Organization Account Activated: acme" {
		t.Errorf("%+v", m)
	}
	w.Login("acmeowner", apitest.Password)
	w.Rejected("400 invalid_grant", resttest.SignInAdmin("otherowner"))
	if a := w.OK(apitest.Call{Path: resttest.PathOf(w, m.Link), Header: map[string]string{"Accept": "text/html"}}); !strings.Contains(a.Text, "activated") {
		t.Error(a.Text)
	}
	bad := w.Request(apitest.Call{Path: "/management/orgs/acme/activate?token=x", Header: map[string]string{"Accept": "text/html"}})
	if bad.Status != 400 || !strings.Contains(bad.Text, "Activation token invalid or expired") {
		t.Errorf("%d %s", bad.Status, bad.Text)
	}
}

func TestConfirmationOfOrganizations(t *testing.T) {
	t.Parallel()
	w := resttest.NewRegistrationWorld(t, func(r *accounts.Registration) { r.ConfirmOrganizations, r.NotifyOfOrganizations = true, true })
	resttest.RegisterOrganization(w, "acme")
	if m := w.Emails.Take(t, "sysadmin-organization-activated", resttest.OperatorEmail); m.Subject != "Organization Account Activated acme" {
		t.Errorf("%+v", m)
	}
	m := w.Emails.Take(t, "organization-confirmation", "acme@example.org")
	if m.Subject != "Organization Account Confirmation" {
		t.Errorf("%+v", m)
	}
	w.Rejected("400 invalid_grant", resttest.SignInAdmin("acmeowner"))
	w.OK(apitest.Call{Path: resttest.PathOf(w, m.Link) + "&confirm_email=true"})
	w.Login("acmeowner", apitest.Password)
	w.Emails.Take(t, "organization-activated", "acme@example.org")
	// An admin user who registers without an organization is active immediately.
	w.OK(apitest.Call{Method: "POST", Path: "/management/users", Body: apitest.Object{"username": "kim", "email": "kim@example.org", "password": apitest.Password}})
	w.Login("kim", apitest.Password)
}

// TestUndeliverableAddressDoesNotFailRequest verifies that an email to a malformed address is
// logged and skipped.
func TestUndeliverableAddressDoesNotFailRequest(t *testing.T) {
	t.Parallel()
	w := resttest.NewRegistrationWorld(t, func(r *accounts.Registration) { r.ApproveAdmins, r.Operator = true, "no address" })
	for _, none := range []string{"kim at home", "kim", "@example.org", "kim@", "kim\u0000@example.org", "a b@example.org"} {
		w.Rejected(resttest.IllegalArgument, apitest.Call{Method: "POST", Path: "/management/users", Body: apitest.Object{"username": "kim", "email": none, "password": apitest.Password}})
		w.Rejected(resttest.IllegalArgument, apitest.Call{Method: "POST", Path: "/management/orgs", Body: apitest.Object{"organization": "kims", "username": "kim", "email": none, "password": apitest.Password}})
		w.Rejected(resttest.IllegalArgument, apitest.Call{Method: "PUT", Path: "/management/users/me", Token: w.Login(apitest.SuperuserName, apitest.SuperuserPassword), Body: apitest.Object{"email": none}})
	}
	w.OK(apitest.Call{Method: "POST", Path: "/management/users", Body: apitest.Object{"username": "kim", "email": "k..m@localhost", "password": apitest.Password}})
	w.OK(apitest.Call{Method: "POST", Path: "/management/users/resetpw", Body: apitest.Object{"email": "kim"}})
	if !strings.Contains(w.Log.String(), "failed to create email task") {
		t.Error("the skipped email was not logged")
	}
}

// TestForgottenPassword verifies the password reset flow for admin users.
func TestForgottenPassword(t *testing.T) {
	t.Parallel()
	w := apitest.NewWorld(t)
	const form = "application/x-www-form-urlencoded"
	html := map[string]string{"Accept": "text/html"}
	first := w.OK(apitest.Call{Path: "/management/users/resetpw"})
	if !strings.Contains(first.Text, "Reset Password") || !strings.Contains(first.Text, `name="email"`) || !strings.HasPrefix(first.Header.Get("Content-Type"), "text/html") {
		t.Error(first.Text)
	}
	blank := w.OK(apitest.Call{Method: "POST", Path: "/management/users/resetpw", Type: form, Body: "email=", Header: html})
	if !strings.Contains(blank.Text, "No email provided") {
		t.Error(blank.Text)
	}
	w.Rejected(resttest.IllegalArgument, apitest.Call{Method: "POST", Path: "/management/users/resetpw", Body: apitest.Object{}})
	// The response does not reveal whether the account exists.
	known := w.OK(apitest.Call{Method: "POST", Path: "/management/users/resetpw", Body: apitest.Object{"email": "ACME@example.org"}})
	other := w.OK(apitest.Call{Method: "POST", Path: "/management/users/resetpw", Body: apitest.Object{"email": "nobody@example.org"}})
	if known.Str("action") != "reset user password" || other.Str("action") != known.Str("action") || len(known.JSON) != len(other.JSON) {
		t.Errorf("%s %s", known.Text, other.Text)
	}
	m := w.Emails.Take(t, "admin-password-reset", "acme@example.org")
	if m.Subject != "Password Reset" || !strings.HasSuffix(m.Text, resttest.TokenIn(m)) {
		t.Errorf("%+v", m)
	}
	sent := w.OK(apitest.Call{Method: "POST", Path: "/management/users/resetpw", Type: form, Body: apitest.Form("email", "acmeowner"), Header: html})
	if !strings.Contains(sent.Text, "instructions") {
		t.Error(sent.Text)
	}
	second := w.Emails.Take(t, "admin-password-reset", "acme@example.org")

	before := w.OK(apitest.Call{Path: "/management/me", Token: w.Acme.Owner}).Get("passwordChanged").(float64)
	path, query, _ := strings.Cut(resttest.PathOf(w, second.Link), "?")
	token := strings.TrimPrefix(query, "token=")
	set := w.OK(apitest.Call{Path: path + "?" + query})
	if !strings.Contains(set.Text, `name="password1"`) || !strings.Contains(set.Text, token) {
		t.Error(set.Text)
	}
	mail := w.OK(apitest.Call{Path: path + "?token=x"})
	if !strings.Contains(mail.Text, "invalid token") || strings.Contains(mail.Text, "acme@example.org") || strings.Contains(mail.Text, `name="password1"`) {
		t.Error(mail.Text)
	}
	post := func(pairs ...string) apitest.Result {
		return w.OK(apitest.Call{Method: "POST", Path: path, Type: form, Body: apitest.Form(pairs...), Header: html})
	}
	if a := post("token", token, "password1", "next-one", "password2", "other-one"); !strings.Contains(a.Text, "do not match") || !strings.Contains(a.Text, token) {
		t.Error(a.Text)
	}
	if a := post("token", token, "password1", "abc", "password2", "abc"); !strings.Contains(a.Text, "The password must have at least 4 characters.") {
		t.Error(a.Text)
	}
	if a := post("token", "ZW0t"+strings.Repeat("A", 48), "password1", "next-one", "password2", "next-one"); !strings.Contains(a.Text, "invalid token") {
		t.Error(a.Text)
	}
	w.Rejected(resttest.IllegalArgument, apitest.Call{Method: "POST", Path: "/management/users/otherowner/resetpw", Body: apitest.Object{"token": token, "password1": "next-one", "password2": "next-one"}})
	w.Login("acmeowner", apitest.Password)
	if a := post("token", token, "password1", "next-one", "password2", "next-one"); !strings.Contains(a.Text, "password set") {
		t.Error(a.Text)
	}
	w.Rejected(resttest.AuthInvalid, apitest.Call{Path: "/management/me", Token: w.Acme.Owner})
	if after := w.OK(apitest.Call{Path: "/management/me", Token: w.Login("acmeowner", "next-one")}).Get("passwordChanged").(float64); after <= before {
		t.Errorf("passwordChanged %f, then %f", before, after)
	}
	for _, used := range []string{token, resttest.TokenIn(m)} { // One password change invalidates all reset links.
		if a := post("token", used, "password1", "third-one", "password2", "third-one"); !strings.Contains(a.Text, "invalid token") {
			t.Error(a.Text)
		}
		w.Rejected(resttest.IllegalArgument, apitest.Call{Method: "POST", Path: path, Body: apitest.Object{"token": used, "password1": "third-one", "password2": "third-one"}})
	}
	w.Login("acmeowner", "next-one")
	// A password can also be reset with JSON requests instead of HTML forms.
	if a := w.OK(apitest.Call{Method: "POST", Path: path, Body: apitest.Object{}}); a.Str("action") != "reset user password" {
		t.Error(a.Text)
	}
	third := w.Emails.Take(t, "admin-password-reset", "acme@example.org")
	a := w.OK(apitest.Call{Method: "POST", Path: path, Body: apitest.Object{"token": resttest.TokenIn(third), "password1": "third-one", "password2": "third-one"}})
	if a.Str("action") != "reset user password" {
		t.Error(a.Text)
	}
	w.Login("acmeowner", "third-one")
	if a := w.OK(apitest.Call{Method: "POST", Path: "/management/users/acmeownre/resetpw", Type: form, Body: "", Header: html}); !strings.Contains(a.Text, "If the account exists") {
		t.Error(a.Text)
	}
	// A cross-site form submission is rejected.
	evil := map[string]string{"Accept": "text/html", "Origin": "https://evil.example", "Sec-Fetch-Site": "cross-site"}
	if a := w.OK(apitest.Call{Method: "POST", Path: "/management/users/resetpw", Type: form, Body: apitest.Form("email", "otherowner"), Header: evil}); !strings.Contains(a.Text, "another site") {
		t.Error(a.Text)
	}
	for _, m := range w.Emails.All() {
		t.Errorf("unexpected email: %+v", m)
	}
	if strings.Contains(w.Log.String(), "ZW0t") {
		t.Error("a token is in the log")
	}
}

// TestLinkIsUsedOnce verifies that only one of several concurrent uses of a reset link succeeds.
func TestLinkIsUsedOnce(t *testing.T) {
	t.Parallel()
	w := apitest.NewWorld(t)
	w.OK(apitest.Call{Method: "POST", Path: "/management/users/resetpw", Body: apitest.Object{"email": "acmeowner"}})
	m := w.Emails.Take(t, "admin-password-reset", "acme@example.org")
	path, _, _ := strings.Cut(resttest.PathOf(w, m.Link), "?")
	results := make(chan string, 8)
	for i := range 8 {
		go func() {
			next := strings.Repeat(string(rune('a'+i)), 8)
			a, err := w.Try(apitest.Call{Method: "POST", Path: path, Body: apitest.Object{"token": resttest.TokenIn(m), "password1": next, "password2": next}})
			if err != nil {
				results <- err.Error()
				return
			}
			results <- a.Error()
		}()
	}
	won := 0
	for range 8 {
		if r := <-results; r == resttest.OK {
			won++
		} else if r != resttest.IllegalArgument {
			t.Error(r)
		}
	}
	if won != 1 {
		t.Errorf("link was accepted %d times, want 1", won)
	}
}

// TestInvalidLinksAreRejected verifies that an email link stops working when it expires or when the
// account's tokens are revoked, and that a link from another cluster is rejected.
func TestInvalidLinksAreRejected(t *testing.T) {
	t.Parallel()
	w := resttest.NewRegistrationWorld(t, func(r *accounts.Registration) { r.ConfirmAdmins = true })
	resttest.RegisterOrganization(w, "acme")
	m := w.Emails.Take(t, "admin-confirmation", "acme@example.org")
	w.OK(apitest.Call{Method: "PUT", Path: "/management/users/acmeowner/revoketokens", Token: w.Super})
	w.Rejected(resttest.IllegalArgument, apitest.Call{Path: resttest.PathOf(w, m.Link)})
	key := auth.DeriveKey(w.Node.Cluster().Key, "token")
	_, text := auth.NewEmailToken(key, entity.Management, time.Now().UnixMilli(), [auth.TokenEntropy]byte{1})
	for _, token := range []string{text, ""} {
		w.Rejected(resttest.IllegalArgument, apitest.Call{Path: "/management/users/acmeowner/confirm?token=" + url.QueryEscape(token)})
	}
	for _, number := range []entity.AppID{0, 77777} { // No application has either of these IDs.
		_, text := auth.NewEmailToken(key, number, time.Now().UnixMilli(), [auth.TokenEntropy]byte{1})
		w.Rejected(resttest.IllegalArgument, apitest.Call{Path: "/management/users/acmeowner/confirm?token=" + text})
	}
}
