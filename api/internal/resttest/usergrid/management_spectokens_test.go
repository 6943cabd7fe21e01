package usergrid_test

import (
	"net/url"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/internal/resttest"
)

// TestExamplesOfTokens tests obtaining and using access tokens. The section numbers refer to the
// token specification.
func TestExamplesOfTokens(t *testing.T) {
	t.Parallel()
	w := apitest.NewWorld(t)
	acme := &w.Acme
	orgID, orgSecret, _ := strings.Cut(acme.Client, ":")
	appID, appSecret, _ := strings.Cut(acme.App, ":")
	clientBody := func(id, secret string) apitest.Object {
		return apitest.Object{"grant_type": "client_credentials", "client_id": id, "client_secret": secret}
	}
	admin := func(more apitest.Object) apitest.Object {
		b := apitest.Object{"grant_type": "password", "username": "acmeowner", "password": apitest.Password}
		for k, v := range more {
			b[k] = v
		}
		return b
	}
	lee := apitest.Object{"grant_type": "password", "username": "lee", "password": "pw4lee"}
	token := func(path string, body apitest.Object) string {
		return w.OK(apitest.Call{Method: "POST", Path: path, Body: body}).Str("access_token")
	}
	if len(orgID) != 26 || len(appID) != 26 || !strings.HasPrefix(orgID, "b3U6") || !strings.HasPrefix(appID, "YXA6") ||
		len(orgSecret) != 31 || len(appSecret) != 31 || !strings.HasPrefix(orgSecret, "b3U6") || !strings.HasPrefix(appSecret, "YXA6") {
		t.Errorf("clients %s %s", acme.Client, acme.App)
	}
	for _, text := range []string{acme.Owner, acme.User, acme.ClientToken, acme.AppToken} {
		if len(text) != 63 || !strings.HasPrefix(text, "YWMt") {
			t.Errorf("token %s", text)
		}
	}
	spare := token("/acme/shop/token", lee)
	adminSpare := token("/management/token", admin(nil))
	const adminFacts = "access_token expires_in=604800 passwordChanged user.username=acmeowner user.applicationId=00000000-0000-0000-0000-000000000001 user.adminUser=true user.properties.company=Acme user.organizations.acme.name=acme user.organizations.acme.uuid user.organizations.acme.applications.acme/sandbox !user.organizations.acme.users !timestamp !action !token_type !refresh_token"
	const userFacts = "access_token expires_in=604800 user.type=user user.username=lee user.email=lee@example.org user.activated=true user.picture !user.password !timestamp"
	const oauth = "!exception !timestamp !duration error_description=invalid_username_or_password"
	query := func(path string, pairs ...string) string { return path + "?" + apitest.Form(pairs...) }
	runExamples(w, []specExample{
		// Section 4.3 of the token specification: administrators sign in with a password.
		{"POST", "/management/token", "", admin(apitest.Object{"ttl": "3600000"}), "200", strings.ReplaceAll(adminFacts, "604800", "3600")},
		{"POST", "/management/token", "", admin(apitest.Object{"username": "ACME@example.org"}), "200", adminFacts},
		{"POST", "/management/token", "", admin(apitest.Object{"username": acme.OwnerID}), "200", adminFacts},
		{"GET", query("/management/token", "grant_type", "password", "username", "acmeowner", "password", apitest.Password), "", nil, "200", adminFacts},
		{"POST", "/management/token", "", apitest.Form("grant_type", "password", "username", "acmeowner", "password", apitest.Password), "200", adminFacts},
		{"POST", "/management/me", "", apitest.Form("grant_type", "password", "username", "acmeowner", "password", apitest.Password), "200", adminFacts},
		{"GET", "/management/token?access_token=" + url.QueryEscape(acme.Owner), "", nil, "200", adminFacts},
		{"POST", "/management/token", "", admin(apitest.Object{"password": "wrong"}), resttest.InvalidGrant, oauth},
		{"POST", "/management/token", "", apitest.Object{"grant_type": "refresh_token"}, resttest.InvalidGrant, oauth},
		{"POST", "/management/token", "", nil, resttest.IllegalArgument, "error_description=missing_json_post_data"},
		{"POST", "/management/token", "", admin(apitest.Object{"ttl": "derp"}), resttest.IllegalArgument, ""},
		{"POST", "/management/token", "", admin(apitest.Object{"ttl": -1}), resttest.IllegalArgument, ""},
		{"POST", "/management/token", "", admin(apitest.Object{"ttl": 0}), "200", "expires_in=604800"},
		{"POST", "/management/token", "", admin(apitest.Object{"ttl": 2000}), "200", "expires_in=2"},
		{"POST", "/management/token", "", admin(apitest.Object{"ttl": "9223372036854775807"}), resttest.IllegalArgument, "error_description=Your_token_age_cannot_be_more_than_the_maximum_age_of_604800000_milliseconds"},
		{"GET", query("/management/token", "grant_type", "password", "username", "acmeowner", "password", apitest.Password, "ttl", "derp"), "", nil, resttest.IllegalArgument, ""},
		// Sections 4.4, 4.5 and 4.8 of the token specification: client credentials.
		{"POST", "/management/token", "", clientBody(orgID, orgSecret), "200", "access_token expires_in=604800 organization.name=acme organization.passwordHistorySize=0 organization.applications.acme/shop organization.users.acmeowner !user"},
		{"POST", "/acme/shop/token", "", clientBody(orgID, orgSecret), "200", "organization.name=acme"},
		{"POST", "/other/shop/token", "", clientBody(orgID, orgSecret), resttest.InvalidGrant, oauth},
		{"POST", "/acme/shop/token", "", clientBody(appID, appSecret), "200", "access_token expires_in=604800 application=" + acme.AppID},
		{"POST", "/management/token", "", clientBody(appID, appSecret), "200", "application=" + acme.AppID},
		{"POST", "/acme/shop/token", "", apitest.Form("grant_type", "client_credentials", "client_id", appID, "client_secret", appSecret), "200", "application=" + acme.AppID},
		{"POST", "/acme/shop/token", "", clientBody(appID, "x"), resttest.InvalidGrant, oauth},
		{"POST", "/acme/shop/token", "", apitest.Form("grant_type", "client_credentials", "client_id", appID, "client_secret", "x"), resttest.InvalidGrant, oauth},
		{"GET", query("/acme/shop/token", "grant_type", "client_credentials", "client_id", appID, "client_secret", "x"), "", nil, "401 invalid_client", ""},
		{"GET", query("/acme/shop/users", "client_id", appID, "client_secret", appSecret), "", nil, "200", "!params.client_id !params.client_secret"},
		{"GET", query("/acme/shop/users", "client_id", appID, "client_secret", "x"), "", nil, "401 invalid_client", ""},
		// Section 4.6 of the token specification: application users sign in with a password.
		{"POST", "/acme/shop/token", "", lee, "200", userFacts},
		{"POST", "/acme/shop/token", "", apitest.Object{"grant_type": "password", "email": "lee@example.org", "password": "pw4lee"}, "200", userFacts},
		{"POST", "/acme/shop/token", "", apitest.Object{"grant_type": "password", "username": acme.UserID, "password": "pw4lee"}, "200", userFacts},
		{"GET", query("/acme/shop/token", "grant_type", "password", "username", "LEE", "password", "pw4lee"), "", nil, "200", userFacts},
		{"POST", "/acme/shop/token", "", apitest.Object{"grant_type": "password", "username": "lee", "password": "x"}, resttest.InvalidGrant, oauth},
		// Section 6 of the token specification: /management/me and related endpoints.
		{"GET", "/management/me", acme.Owner, nil, "200", "access_token=" + acme.Owner + " expires_in passwordChanged user.organizations.acme !user.organizations.acme.users"},
		{"GET", "/management/me", "", nil, resttest.InvalidGrant, oauth},
		{"GET", "/management/me", acme.User, nil, "401 unauthorized", ""},
		{"GET", "/management/tokendetails?token=x", "", nil, "501 not_implemented", ""},
		{"GET", "/management/externaltoken", "", nil, "501 not_implemented", ""},
		// Section 7 of the token specification: other ways to obtain a user's token.
		{"GET", "/acme/shop/users/lee/token?ttl=5000", acme.AppToken, nil, "200", "access_token expires_in=5 user.username=lee"},
		{"GET", "/acme/shop/users/lee/token", acme.User, nil, "403 unauthorized_client", "!exception"},
		// Section 8 of the token specification: revoking tokens.
		{"PUT", "/acme/shop/users/lee/revoketoken", acme.User, nil, resttest.IllegalArgument, ""},
		{"PUT", "/acme/shop/users/lee/revoketoken?token=" + spare, "", nil, "200", "action=revoked_user_token timestamp duration !params"},
		{"GET", "/acme/shop/users/me", spare, nil, "401 auth_invalid", ""},
		{"PUT", "/acme/shop/users/lee/revoketoken?token=" + spare, acme.User, nil, "200", "action=revoked_user_token"},
		{"POST", "/acme/shop/users/lee/revoketoken", acme.AppToken, apitest.Object{"token": acme.Owner}, resttest.IllegalArgument, ""},
		{"GET", "/acme/shop/users/me", acme.User, nil, "200", ""},
		{"PUT", "/management/users/acmeowner/revoketoken?token=" + adminSpare, "", nil, "200", "action=revoked_user_tokens"},
		{"GET", "/management/me", adminSpare, nil, "401 auth_invalid", ""},
		{"PUT", "/management/users/acmeowner/revoketokens", "", nil, "401 unauthorized", ""},
		{"GET", "/management/me", acme.Owner, nil, "200", ""},
		{"PUT", "/acme/shop/users/lee/revoketokens", acme.User, nil, "200", "action=revoked_user_tokens"},
		{"GET", "/acme/shop/users/me", acme.User, nil, "401 auth_invalid", ""},
		// Sections 5 and 13 of the token specification: token lifetimes and account status.
		{"PUT", "/acme/shop", acme.Owner, apitest.Object{"accesstokenttl": "31536000000"}, "200", "entities.0.accesstokenttl=3.1536e+10"},
		{"POST", "/acme/shop/token", "", lee, "200", "expires_in=3.1536e+07"},
		{"POST", "/acme/shop/token", "", clientBody(appID, appSecret), "200", "expires_in=604800"},
		{"PUT", "/acme/shop", acme.Owner, apitest.Object{"accesstokenttl": 0}, "200", ""},
		{"POST", "/acme/shop/token", "", lee, "200", "expires_in=6.3072e+08"},
		{"PUT", "/acme/shop", acme.Owner, apitest.Object{"accesstokenttl": 604800000}, "200", ""},
		{"PUT", "/acme/shop/users/lee/password", "", apitest.Object{"password": "pw4lee", "newpassword": "next4lee"}, "200", "action=set_user_password"},
		{"PUT", "/acme/shop/users/lee/password", acme.AppToken, apitest.Object{"newpassword": "pw4lee"}, "200", "action=set_user_password"},
		{"POST", "/acme/shop/users/lee/password", "", apitest.Object{"oldpassword": "x", "newpassword": "next4lee"}, "400 auth_invalid_username_or_password", ""},
		{"POST", "/acme/shop/users/lee/password", "", apitest.Object{"newpassword": "next4lee"}, resttest.IllegalArgument, ""},
		{"POST", "/acme/shop/users/nobody/password", acme.Owner, apitest.Object{"newpassword": "next4lee"}, resttest.ResourceNotFound, ""},
		{"POST", "/acme/shop/users/lee/setpin", acme.Owner, "pin=1234", "200", "action=set_user_pin"},
		{"POST", "/acme/shop/token", "", apitest.Object{"grant_type": "pin", "username": "lee", "pin": "1234"}, "200", userFacts},
		{"POST", "/acme/shop/token", "", apitest.Object{"grant_type": "pin", "username": "lee", "pin": "4321"}, resttest.InvalidGrant, oauth},
		{"POST", "/acme/shop/users/lee/sendpin", acme.Owner, nil, "200", "action=retrieve_user_pin"},
		{"GET", "/acme/shop/users/lee/reactivate", "", nil, "200", "action=reactivate_user"},
		{"GET", "/acme/shop/users/lee/credentials", w.Super, nil, "200", "action=get_user_credentials credentials.cipher=bcrypt credentials.recoverable=false credentials.encrypted=true credentials.secret credentials.hashType credentials.cryptoChain.0=bcrypt credentials.createDate"},
		{"GET", "/acme/shop/users/lee/credentials", acme.Owner, nil, "401 unauthorized", ""},
		{"PUT", "/acme/shop/users/lee/credentials", w.Super, apitest.Object{}, resttest.IllegalArgument, ""},
		{"POST", "/acme/shop/users/lee/deactivate", acme.Owner, nil, "200", "action=Deactivate_user entities.0.activated=false entities.0.deactivated"},
		{"POST", "/acme/shop/token", "", lee, resttest.InvalidGrant, "error_description=user_not_activated"},
		// Sections 9.5 and 9.7 of the token specification: the default roles and their permissions.
		{"GET", "/acme/shop/roles?ql=order+by+name", acme.Owner, nil, "200", "entities.0.name=admin entities.0.title=Administrator entities.1.name=default entities.2.name=guest entities.2.inactivity=0 !entities.3"},
		{"GET", "/acme/shop/roles/guest/permissions", acme.Owner, nil, "200", "data.2 !data.3"},
		{"GET", "/acme/sandbox/roles/guest/permissions", acme.Owner, nil, "200", "data.3 !data.4"},
		{"GET", "/acme/sandbox/roles/default/permissions", acme.Owner, nil, "200", "data.0=get,put,post,delete:/** !data.1"},
		{"POST", "/acme/shop/roles/guest/permissions", acme.Owner, apitest.Object{}, resttest.IllegalArgument, "error_description=You_must_supply_a_'permission'_property"},
		{"GET", "/acme/shop/rolenames", acme.Owner, nil, "200", "data.guest.title=Guest data.guest.name=guest data.guest.inactivity=0"},
		// Section 1 of the token specification: what each kind of token may access.
		{"GET", "/other/shop/users", acme.AppToken, nil, "401 unauthorized", "error_description=No_application_access_authorized"},
		{"GET", "/other/shop/users", acme.Owner, nil, "401 unauthorized", "error_description=No_application_access_authorized"},
		{"GET", "/management/orgs/acme", acme.AppToken, nil, "401 unauthorized", "error_description=No_organization_access_authorized"},
		{"GET", "/management/users/acmeowner", acme.ClientToken, nil, "401 unauthorized", "error_description=No_admin_user_access_authorized"},
		{"GET", "/management/users/me", acme.ClientToken, nil, "401 unauthorized", "error_description=No_admin_identity_for_access_credentials_provided"},
		{"GET", "/00000000-0000-0000-0000-000000000001/users", acme.Owner, nil, "401 unauthorized", ""},
	})
	// Test the accepted forms of the Authorization header.
	for _, c := range []struct{ header, want string }{
		{"bearer " + acme.Owner, "200"}, {"Other x, Bearer " + acme.Owner, "200"}, {"Other x", "401 unauthorized"}, {"Bearer BADTOKEN", "401 auth_bad_access_token"},
	} {
		w.Rejected(c.want, apitest.Call{Path: "/management/orgs/acme", Header: map[string]string{"Authorization": c.header}})
	}
	for header, description := range map[string]string{
		"": "the request has no access token", "Bearer": "the request has no access token", "Bearer undefined": `got placeholder \"undefined\"`,
		"Bearer null": `got placeholder \"null\"`, "Bearer BADTOKEN": "corrupt access token",
	} {
		a := w.Request(apitest.Call{Path: "/management/orgs/acme", Header: map[string]string{"Authorization": header}})
		if a.Status != 401 || !strings.Contains(a.Text, description) {
			t.Errorf("%q: %d %s", header, a.Status, a.Text)
		}
	}
	w.Rejected("200", apitest.Call{Path: "/acme/shop/users", Basic: acme.Client})
	w.Rejected("200", apitest.Call{Path: "/apps", Basic: apitest.SuperuserName + ":" + apitest.SuperuserPassword})
	w.Rejected("401 auth_invalid_credentials", apitest.Call{Path: "/acme/shop/users", Basic: appID + ":x"})
	w.Rejected("401 auth_invalid_credentials", apitest.Call{Path: "/acme/shop/users", Basic: "acmeowner:" + apitest.Password})
	if a := w.Rejected("401 unauthorized", apitest.Call{Path: "/apps", Basic: apitest.SuperuserName + ":x"}); a.Header.Get("WWW-Authenticate") != `Basic realm="Usergrid Authentication"` {
		t.Errorf("%v", a.Header)
	}
}

func TestExamplesOfSignInWithFacebook(t *testing.T) {
	apitest.RequireExtension(t, "signin/providers")
	t.Parallel()
	runExamples(apitest.NewWorld(t), []specExample{
		{"GET", "/acme/shop/auth/facebook", "", nil, "401 unauthorized", ""},
		{"GET", "/acme/sandbox/auth/facebook", "", nil, "400 invalid_request", "error_description=missing_access_token !exception"},
	})
}
