package usergrid_test

import (
	"strings"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/internal/resttest"
)

// linkForm returns a request that simulates following an emailed link and submitting the form on
// that page.
func linkForm(w *apitest.World, link string, body apitest.Object) apitest.Call {
	path, token, _ := strings.Cut(strings.TrimPrefix(link, w.URL), "?token=")
	body["token"] = token
	return apitest.Call{Method: "POST", Path: path, Body: body}
}

// TestInvitationRequiresMailboxAccess covers an attacker who registers an account with a victim's
// email address before the victim is invited to an organization. The attacker must gain no access.
// By following the invitation email, the victim must take over the account and become a member.
func TestInvitationRequiresMailboxAccess(t *testing.T) {
	t.Parallel()
	w := apitest.NewWorld(t)
	const users, mine = "/management/orgs/acme/users", "/management/users/me/organizations"
	w.OK(apitest.Call{Method: "POST", Path: "/management/users", Body: apitest.Object{"username": "eve", "email": "kim@example.org", "name": "Eve", "password": "pw4eve"}})
	eve := w.Login("eve", "pw4eve")
	a := w.OK(apitest.Call{Method: "POST", Path: users, Token: w.Acme.Owner, Body: apitest.Object{"email": "Kim@example.org", "password": "another"}})
	if a.Str("action") != "create user" || a.Str("data", "user", "email") != "Kim@example.org" || a.Get("data", "user", "invited") != true || strings.Contains(strings.ToLower(a.Text), "eve") {
		t.Error(a.Text)
	}
	if list := w.OK(apitest.Call{Path: users + "?invited=true", Token: w.Acme.Owner}); strings.Join(list.Each("data", "email"), " ") != "Kim@example.org" || strings.Contains(list.Text, "eve") {
		t.Error(list.Text)
	}
	// The caller is not invited, so the response is the same whether or not the organization
	// exists.
	for _, path := range []string{mine + "/acme", mine + "/nowhere"} {
		w.Rejected(resttest.Unauthorized, apitest.Call{Method: "PUT", Path: path, Token: eve})
		w.Rejected(resttest.Unauthorized, apitest.Call{Method: "DELETE", Path: path, Token: eve})
	}
	w.Rejected(resttest.Unauthorized, apitest.Call{Path: "/management/orgs/acme", Token: eve})
	if list := w.OK(apitest.Call{Path: mine + "?invited=true", Token: eve}); strings.Contains(list.Text, "acme") {
		t.Error(list.Text)
	}

	link := w.Emails.Take(t, "admin-invitation", "kim@example.org").Link
	w.OK(linkForm(w, link, apitest.Object{"password1": "pw4kim-now", "password2": "pw4kim-now"}))
	w.Rejected(resttest.AuthInvalid, apitest.Call{Path: "/management/me", Token: eve})
	kim := w.Login("kim@example.org", "pw4kim-now")
	if list := w.OK(apitest.Call{Path: mine + "?invited=true", Token: kim}); list.Str("action") != "get user management" || list.Str("data", "acme") != w.Acme.ID {
		t.Error(list.Text)
	}
	if a := w.OK(apitest.Call{Method: "PUT", Path: mine + "/acme", Token: kim}); a.Str("data", "name") != "acme" || a.Get("data", "invited") != nil {
		t.Error(a.Text)
	}
	w.Usable(kim, "/management/orgs/acme")
	if list := w.OK(apitest.Call{Path: users + "?invited=true", Token: kim}); strings.Contains(list.Text, "example.org") {
		t.Error(list.Text)
	}
}

// TestInvitationRequiresVerifiedEmail verifies that an administrator cannot claim an invitation
// merely by changing their email address to the invited address.
func TestInvitationRequiresVerifiedEmail(t *testing.T) {
	t.Parallel()
	w := apitest.NewWorld(t)
	const mine = "/management/users/me/organizations"
	w.OK(apitest.Call{Method: "POST", Path: "/management/users", Body: apitest.Object{"username": "eve", "email": "eve@example.org", "password": "pw4eve"}})
	eve := w.Login("eve", "pw4eve")
	w.OK(apitest.Call{Method: "PUT", Path: "/management/users/me", Token: eve, Body: apitest.Object{"email": "kim@example.org"}})
	w.OK(apitest.Call{Method: "PUT", Path: "/management/orgs/acme/users/kim@example.org", Token: w.Acme.Owner})
	w.Rejected(resttest.Unauthorized, apitest.Call{Method: "PUT", Path: mine + "/acme", Token: eve})
	link := w.Emails.Take(t, "admin-invitation", "kim@example.org").Link
	w.Rejected("400 illegal_argument", linkForm(w, link, apitest.Object{"password1": "pw4kim-now", "password2": "pw4kim-now"}))
	w.Rejected(resttest.Unauthorized, apitest.Call{Method: "PUT", Path: mine + "/acme", Token: eve})
	// An administrator who has both the password and the emailed link can accept the invitation.
	w.OK(linkForm(w, link, apitest.Object{"password": "pw4eve"}))
	w.OK(apitest.Call{Method: "PUT", Path: mine + "/acme", Token: eve})
}

// TestAcceptDeclineAndWithdrawInvitations verifies that invitations can be accepted, declined and
// withdrawn.
func TestAcceptDeclineAndWithdrawInvitations(t *testing.T) {
	t.Parallel()
	w := apitest.NewWorld(t)
	const users, mine = "/management/orgs/acme/users", "/management/users/me/organizations"
	invite := apitest.Call{Method: "PUT", Path: users + "/otherowner", Token: w.Acme.Owner}
	accept, decline := apitest.Call{Method: "PUT", Path: mine + "/acme", Token: w.Other.Owner}, apitest.Call{Method: "DELETE", Path: mine + "/acme", Token: w.Other.Owner}
	w.OK(invite)
	// If the invited administrator submits their current password on the invitation page, their
	// existing access tokens remain valid.
	w.OK(linkForm(w, w.Emails.Take(t, "admin-invitation", "other@example.org").Link, apitest.Object{"password1": apitest.Password, "password2": apitest.Password}))
	if a := w.OK(decline); a.Str("action") != "remove user from organization" || a.Str("data", "name") != "acme" {
		t.Error(a.Text)
	}
	w.Rejected(resttest.Unauthorized, accept)
	w.OK(invite)
	w.OK(apitest.Call{Method: "DELETE", Path: users + "/OtherOwner", Token: w.Acme.Owner})
	w.Rejected(resttest.Unauthorized, accept)
	// The invitation remains valid if the account is renamed.
	w.OK(invite)
	w.OK(apitest.Call{Method: "PUT", Path: "/management/users/me", Token: w.Other.Owner, Body: apitest.Object{"username": "renamed"}})
	w.OK(apitest.Call{Method: "DELETE", Path: users + "/otherowner", Token: w.Acme.Owner})
	w.Rejected(resttest.ManagementError, apitest.Call{Method: "DELETE", Path: users + "/otherowner", Token: w.Acme.Owner})
	w.Rejected(resttest.Unauthorized, accept)
	w.OK(apitest.Call{Method: "PUT", Path: "/management/users/renamed/orgs/acme", Token: w.Acme.ClientToken})
	w.OK(accept)
	w.OK(accept) // Accepting again succeeds, because the administrator is already a member.
	w.OK(decline)
	w.Rejected(resttest.Unauthorized, accept)

	a := w.OK(apitest.Call{Method: "POST", Path: users, Token: w.Acme.Owner, Body: apitest.Object{"email": "other@example.org", "password": apitest.Password}})
	if a.Str("data", "user", "username") != "renamed" || a.Get("data", "user", "invited") != nil {
		t.Error(a.Text)
	}
	w.Usable(w.Other.Owner, "/management/orgs/acme")
}
