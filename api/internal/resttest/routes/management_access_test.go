package routes_test

import (
	"strings"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/internal/resttest"
	"github.com/trellisdb/trellis/internal/testutil/waittest"
)

// Short names for the expected responses keep the rows of the matrix readable.
const (
	yes      = resttest.OK
	no       = resttest.Unauthorized
	revoked  = resttest.AuthInvalid
	arg      = resttest.IllegalArgument
	unknown  = resttest.ManagementError
	missing  = resttest.ResourceNotFound
	notFound = resttest.EntityNotFound
	grant    = resttest.InvalidGrant
)

// These constants are the responses that the access tests expect, each written as an HTTP status
// followed by the error code, if any.
const (
	social  = "400 invalid_request"
	nowhere = "404 not_found"
	off     = "501 not_implemented"
	method  = "405 not_allowed"
)

// caller is a kind of caller, such as a guest or the superuser. The access tests expect a specific
// response for each combination of route and caller.
type caller struct{ name, token string }

func callers(w *apitest.World) []caller {
	w.T.Helper()
	over := w.UserToken("acme/shop", "lee", "pw4lee")
	w.OK(apitest.Call{Method: "PUT", Path: "/acme/shop/users/lee/revoketoken?token=" + over})
	return []caller{
		{"anonymous", ""}, {"app user", w.Acme.User}, {"app client", w.Acme.AppToken}, {"org client", w.Acme.ClientToken},
		{"member", w.Acme.Owner}, {"stranger", w.Other.Owner}, {"superuser", w.Super},
		{"other app client", w.Other.AppToken}, {"other org client", w.Other.ClientToken}, {"other user", w.Other.User}, {"revoked", over},
	}
}

// The access matrix lists the expected response of each route for every kind of caller. Each of the
// following functions builds one row of that matrix. The argument s is the response that an
// authorized caller receives.
func anyCaller(s string) []string {
	return []string{s, s, s, s, s, s, s, s, s, s, revoked}
}
func ignoresCredentials(s string) []string { return []string{s, s, s, s, s, s, s, s, s, s, s} } // The endpoint ignores credentials.
func members(s string) []string {
	return []string{no, no, no, s, s, no, s, no, no, no, revoked}
}
func super(s string) []string {
	return []string{no, no, no, no, no, no, s, no, no, no, revoked}
}
func self(s string) []string {
	return []string{no, no, no, no, s, no, s, no, no, no, revoked}
}

// sameUnlessSuperuser returns the expected responses of a route that does not reveal whether the
// name in its path exists. The superuser receives the response super, and all other callers with
// valid credentials or none receive s.
func sameUnlessSuperuser(s, super string) []string {
	return []string{s, s, s, s, s, s, super, s, s, s, revoked}
}

// forgedURL is the response to a file URL with an invalid signature.
const forgedURL = "403 forbidden_service_operation"

func dataAccess(guest, user string) []string {
	return []string{guest, user, yes, yes, yes, no, yes, no, no, no, revoked}
}

// inApplication returns the responses of a route that gives s to every authenticated caller who
// belongs to the application.
func inApplication(guest, s string) []string {
	return []string{guest, s, s, s, s, no, s, no, no, no, revoked}
}

// providerSignIn returns the expected response for each kind of caller when a request to sign in
// through an identity provider lacks the provider's token.
func providerSignIn(guest string) []string {
	return []string{guest, social, social, social, social, no, social, no, no, no, revoked}
}

// tokenRenewal returns the expected response for each kind of caller when a token request has no
// OAuth grant. An administrator who is already signed in receives a new token.
func tokenRenewal(user, client string) []string {
	return []string{grant, user, client, client, yes, yes, yes, client, client, user, revoked}
}

type accessRow struct {
	method, path string
	body         any
	want         []string
}

// call returns the row's request with the given token.
func (r accessRow) call(token string) apitest.Call {
	call := apitest.Call{Method: r.method, Path: r.path, Token: token, Body: r.body}
	if !strings.Contains(r.path, "/_uploads") {
		return call
	}
	call.Header = map[string]string{"Tus-Resumable": "1.0.0", "Upload-Length": "5"}
	if r.method == "PATCH" {
		call.Type = "application/offset+octet-stream"
		call.Header["Upload-Offset"] = "0"
	}
	return call
}

// matrix returns the expected response of every route for every kind of caller. The requests are
// chosen so that a successful request does not affect later rows.
func matrix(w *apitest.World) []accessRow {
	const unknownID = "00000000-0000-0000-0000-00000000ffff"
	json := apitest.Object{}
	// At an application's token endpoint, only that application's users can renew their tokens.
	renewal := []string{grant, yes, grant, grant, grant, grant, grant, grant, grant, grant, revoked}
	rows := []accessRow{
		{"GET", "/management/token", nil, tokenRenewal(grant, grant)},
		{"POST", "/management/token", json, tokenRenewal(grant, grant)},
		{"GET", "/management/me", nil, tokenRenewal(no, grant)},
		{"POST", "/management/me", json, tokenRenewal(grant, grant)},
		{"GET", "/management/authorize", nil, anyCaller(yes)},
		{"POST", "/management/authorize", nil, anyCaller(yes)},
		{"GET", "/management/tokendetails", nil, anyCaller(off)},
		{"GET", "/management/externaltoken", nil, anyCaller(off)},
		{"PUT", "/management/token", json, anyCaller(method)},
		{"GET", "/management/nope", nil, anyCaller(nowhere)},
		{"GET", "/management", nil, anyCaller(nowhere)},

		{"POST", "/management/orgs", json, anyCaller(arg)},
		{"GET", "/management/orgs", nil, super(yes)},
		{"GET", "/management/organizations?limit=1", nil, super(yes)},
		{"DELETE", "/management/orgs", nil, anyCaller(method)},
		{"GET", "/management/orgs/acme", nil, members(yes)},
		{"GET", "/management/ORGS/ACME/", nil, members(yes)},
		{"GET", "/management/orgs/" + w.Acme.ID, nil, members(yes)},
		{"GET", "/management/orgs/nope", nil, super(unknown)},
		{"PUT", "/management/orgs/acme", json, members(yes)},
		{"DELETE", "/management/orgs/acme", nil, members(arg)},
		{"POST", "/management/orgs/acme/restore", nil, members(notFound)},
		{"POST", "/management/orgs/nope/restore", nil, super(unknown)},
		{"POST", "/management/orgs/acme", nil, anyCaller(method)},
		{"GET", "/management/orgs/acme/activate", nil, anyCaller(arg)},
		{"GET", "/management/orgs/acme/_activate", nil, anyCaller(arg)},
		{"POST", "/management/orgs/acme/_activate", apitest.Object{}, anyCaller(arg)},
		{"GET", "/management/orgs/acme/confirm", nil, anyCaller(arg)},
		{"GET", "/management/orgs/nope/reactivate", nil, sameUnlessSuperuser(yes, unknown)},
		{"GET", "/management/orgs/acme/feed", nil, members(yes)},
		{"GET", "/management/orgs/acme/credentials", nil, members(yes)},
		{"POST", "/management/orgs/acme/credentials", nil, members(yes)},
		{"DELETE", "/management/orgs/acme/credentials", nil, anyCaller(method)},
		{"GET", "/management/orgs/acme/config", nil, super(yes)},
		{"PUT", "/management/orgs/acme/config", json, super(yes)},
		{"GET", "/management/orgs/acme/ratelimits", nil, members(yes)},
		{"PUT", "/management/orgs/acme/ratelimits", json, super(yes)},
		{"POST", "/management/orgs/acme/export", json, members(off)},
		{"GET", "/management/orgs/acme/export/" + unknownID, nil, members(off)},
		{"GET", "/management/orgs/acme/export/" + unknownID + "/files", nil, members(off)},
		{"GET", "/management/orgs/acme/audit", nil, members(yes)},
		{"GET", "/management/orgs/acme/tasks", nil, members(yes)},
		{"GET", "/management/orgs/acme/keys", nil, members(yes)},
		{"POST", "/management/orgs/acme/keys", json, members(arg)},
		{"DELETE", "/management/orgs/acme/keys/" + unknownID, nil, members(notFound)},
		{"GET", "/management/orgs/acme/apps/shop/keys", nil, members(yes)},
		{"POST", "/management/orgs/acme/apps/shop/keys", json, members(arg)},
		{"DELETE", "/management/orgs/acme/apps/shop/keys/" + unknownID, nil, members(notFound)},
		{"GET", "/management/users/acmeowner/sessions", nil, self(yes)},
		{"DELETE", "/management/users/acmeowner/sessions/" + unknownID, nil, self(notFound)},
		{"GET", "/acme/shop/users/lee/_email", nil, dataAccess(no, yes)},
		{"GET", "/acme/shop/users/lee/_sessions", nil, dataAccess(no, yes)},
		{"DELETE", "/acme/shop/users/lee/_sessions/" + unknownID, nil, []string{no, notFound, notFound, notFound, notFound, no, notFound, no, no, no, revoked}},
		{"GET", "/management/orgs/acme/nope", nil, anyCaller(nowhere)},

		{"GET", "/management/orgs/acme/users", nil, members(yes)},
		{"POST", "/management/orgs/acme/users", json, members(arg)},
		{"POST", "/management/orgs/acme/users", apitest.Object{"email": []any{}}, members(arg)},
		{"POST", "/management/users", apitest.Object{"email": apitest.Object{"a": 1}}, anyCaller(arg)},
		{"GET", "/management/orgs/acme/users/resetpw", nil, anyCaller(yes)},
		{"POST", "/management/orgs/acme/users/resetpw", json, anyCaller(arg)},
		{"GET", "/management/orgs/acme/users/acmeowner", nil, members(yes)},
		{"PUT", "/management/orgs/acme/users/acmeowner", json, members(yes)},
		{"PUT", "/management/orgs/acme/users/acmeowner", apitest.Object{"city": "Oslo"}, []string{no, no, no, no, yes, no, yes, no, no, no, revoked}},
		{"DELETE", "/management/orgs/acme/users/acmeowner", nil, members("400 unable_to_leave_organization")},
		{"GET", "/management/orgs/acme/users/nobody", nil, members(unknown)},
		{"GET", "/management/orgs/acme/users/otherowner", nil, members(unknown)},
		{"PUT", "/management/orgs/acme/users/acmeowner/password", json, anyCaller(arg)},
		{"POST", "/management/orgs/acme/users/acmeowner/password", json, anyCaller(arg)},
		{"PUT", "/management/orgs/acme/users/otherowner/password", json, sameUnlessSuperuser(arg, unknown)},
		{"GET", "/management/orgs/acme/users/acmeowner/resetpw", nil, anyCaller(yes)},
		{"POST", "/management/orgs/acme/users/acmeowner/resetpw", apitest.Object{"password1": "x"}, anyCaller(arg)},
		{"GET", "/management/orgs/acme/users/acmeowner/activate", nil, anyCaller(arg)},
		{"GET", "/management/orgs/acme/users/acmeowner/confirm", nil, anyCaller(arg)},
		{"GET", "/management/orgs/acme/users/otherowner/reactivate", nil, sameUnlessSuperuser(yes, unknown)},
		{"GET", "/management/orgs/acme/users/acmeowner/feed", nil, self(yes)},
		{"PUT", "/management/orgs/acme/users/acmeowner/revoketoken", nil, self(arg)},
		{"POST", "/management/orgs/acme/users/acmeowner/revoketoken", json, self(arg)},

		{"GET", "/apps", nil, super(yes)},
		{"GET", "/applications?deleted=true", nil, super(yes)},
		{"GET", "/management/orgs/acme/apps", nil, members(yes)},
		{"GET", "/management/organizations/acme/applications", nil, members(yes)},
		{"POST", "/management/orgs/acme/apps", json, members(arg)},
		{"GET", "/management/orgs/acme/apps/shop", nil, members(yes)},
		{"GET", "/management/orgs/acme/apps/" + w.Acme.AppID, nil, members(yes)},
		{"GET", "/management/orgs/acme/apps/" + w.Other.AppID, nil, members(notFound)},
		{"GET", "/management/orgs/acme/apps/nope", nil, members(notFound)},
		{"DELETE", "/management/orgs/acme/apps/shop", nil, members(arg)},
		{"PUT", "/management/orgs/acme/apps/shop", nil, members(notFound)},
		{"PUT", "/management/orgs/acme/apps/" + w.Acme.AppID, nil, members(notFound)},
		{"GET", "/management/orgs/acme/apps/shop/credentials", nil, members(yes)},
		{"POST", "/management/orgs/acme/apps/shop/credentials", nil, members(yes)},
		{"GET", "/management/orgs/acme/apps/shop/_size", nil, members(yes)},
		{"GET", "/management/orgs/acme/apps/shop/collections/_size", nil, members(yes)},
		{"GET", "/management/orgs/acme/apps/shop/users/_size", nil, members(yes)},
		// Here "status" is the name of a collection, and must not be mistaken for the status
		// endpoint.
		{"GET", "/management/orgs/acme/apps/shop/status/_size", nil, members(yes)},
		{"GET", "/management/orgs/acme/apps/shop/status", nil, members(yes)},
		{"GET", "/management/orgs/acme/apps/shop/ratelimits", nil, members(yes)},
		{"PUT", "/management/orgs/acme/apps/shop/ratelimits", json, members(yes)},
		{"GET", "/management/orgs/acme/apps/shop/quota", nil, members(yes)},
		{"PUT", "/management/orgs/acme/apps/shop/quota", json, members(yes)},
		{"GET", "/management/orgs/acme/apps/shop/quota/users/nobody", nil, members(missing)},
		{"GET", "/management/orgs/acme/apps/shop/uploads", nil, members(yes)},
		{"DELETE", "/management/orgs/acme/apps/shop/uploads/nope", nil, members(notFound)},
		{"GET", "/management/orgs/acme/apps/shop/sia-provider", nil, members(yes)},
		{"GET", "/management/orgs/acme/apps/shop/access", nil, members(yes)},
		{"PUT", "/management/orgs/acme/apps/shop/access", json, members(arg)},
		{"GET", "/management/orgs/acme/apps/shop/access-report", nil, members(yes)},
		{"GET", "/management/orgs/acme/apps/shop/config", nil, members(yes)},
		{"PUT", "/management/orgs/acme/apps/shop/config", json, members(arg)},
		{"DELETE", "/management/orgs/acme/apps/shop/collections/things", nil, members(arg)},
		{"POST", "/management/orgs/acme/apps/shop/sia-provider", json, members(arg)},
		{"DELETE", "/management/orgs/acme/apps/shop/sia-provider", nil, members(arg)},
		{"GET", "/management/orgs/acme/apps/shop/branding", nil, members(yes)},
		{"PUT", "/management/orgs/acme/apps/shop/branding", json, members(yes)},
		{"GET", "/management/orgs/acme/apps/shop/branding/messages", nil, members(yes)},
		{"POST", "/management/orgs/acme/apps/shop/import", nil, members(arg)},
		{"POST", "/management/orgs/acme/apps/shop/export", json, members(off)},
		{"POST", "/management/orgs/acme/apps/shop/collection/users/export", json, members(off)},
		{"GET", "/management/orgs/acme/apps/shop/imports", nil, members(yes)},
		{"POST", "/management/orgs/acme/apps/shop/imports", json, members(off)},
		{"GET", "/management/orgs/acme/apps/shop/imports/x", nil, members(notFound)},
		{"GET", "/management/orgs/acme/apps/shop/imports/x/files", nil, members(notFound)},
		{"GET", "/management/orgs/acme/apps/shop/imports/x/files/y", nil, members(notFound)},
		{"GET", "/management/orgs/acme/apps/shop/imports/x/files/y/errors", nil, members(notFound)},
		{"PUT", "/management/orgs/acme/apps/shop/imports/x/data", nil, members(notFound)},
		{"GET", "/management/orgs/acme/apps/shop/exports", nil, members(yes)},
		{"POST", "/management/orgs/acme/apps/shop/exports", json, members(arg)},
		{"GET", "/management/orgs/acme/apps/shop/exports/x", nil, members(notFound)},
		{"DELETE", "/management/orgs/acme/apps/shop/exports/x", nil, members(notFound)},
		{"GET", "/management/orgs/acme/apps/shop/exports/x/data", nil, members(notFound)},
		{"GET", "/management/orgs/acme/apps/shop/tasks", nil, members(yes)},
		{"GET", "/management/orgs/acme/apps/shop/tasks/" + unknownID, nil, members(notFound)},
		{"DELETE", "/management/orgs/acme/apps/shop/tasks/" + unknownID, nil, members(notFound)},
		{"GET", "/management/orgs/acme/apps/shop/functions", nil, members(notFound)},
		{"PUT", "/management/orgs/acme/apps/shop/functions", json, members(arg)},
		{"DELETE", "/management/orgs/acme/apps/shop/functions", nil, members(notFound)},
		{"GET", "/management/orgs/acme/apps/shop/functions/calls", nil, members(yes)},
		{"POST", "/management/orgs/acme/apps/shop/functions/calls/" + unknownID + "/retry", nil, members(notFound)},
		{"DELETE", "/management/orgs/acme/apps/shop/functions/calls/" + unknownID, nil, members(notFound)},
		{"GET", "/management/orgs/acme/apps/shop/functions/migrations", nil, members(yes)},
		{"GET", "/management/orgs/acme/apps/shop/functions/secrets", nil, members(yes)},
		{"PUT", "/management/orgs/acme/apps/shop/functions/secrets/missing", json, members(arg)},
		{"DELETE", "/management/orgs/acme/apps/shop/functions/secrets/missing", nil, members(notFound)},
		{"GET", "/management/orgs/acme/apps/shop/functions/logs", nil, members(yes)},
		{"GET", "/management/orgs/acme/apps/shop/advice", nil, members(yes)},
		{"GET", "/management/orgs/acme/apps/shop/health", nil, members(yes)},
		{"GET", "/management/orgs/acme/apps/shop/site", nil, members(yes)},
		{"PUT", "/management/orgs/acme/apps/shop/site", json, members(arg)},
		{"POST", "/management/orgs/acme/apps/shop/site/check", json, members(arg)},
		{"POST", "/management/orgs/acme/apps/shop/site/releases", json, members(arg)},
		{"GET", "/management/orgs/acme/apps/shop/deployments", nil, members(yes)},
		{"POST", "/management/orgs/acme/apps/shop/deployments", json, members(arg)},
		{"GET", "/management/orgs/acme/apps/shop/deployments/999", nil, members(notFound)},
		{"DELETE", "/management/orgs/acme/apps/shop/deployments/999", nil, members(notFound)},
		{"DELETE", "/management/orgs/acme/apps/shop/site", nil, members(notFound)},
		{"POST", "/management/orgs/acme/apps/shop/site/rollback", nil, members(notFound)},
		{"GET", "/management/orgs/acme/apps/shop/webhooks", nil, members(yes)},
		{"POST", "/management/orgs/acme/apps/shop/webhooks", json, members("400 required_property_not_found")},
		{"GET", "/management/orgs/acme/apps/shop/webhooks/" + unknownID, nil, members(notFound)},
		{"PUT", "/management/orgs/acme/apps/shop/webhooks/" + unknownID, json, members(notFound)},
		{"DELETE", "/management/orgs/acme/apps/shop/webhooks/" + unknownID, nil, members(notFound)},
		{"POST", "/management/orgs/acme/apps/shop/webhooks/" + unknownID + "/secret", nil, members(notFound)},
		{"GET", "/management/orgs/acme/apps/shop/nope", nil, anyCaller(nowhere)},

		{"POST", "/management/users", json, anyCaller(arg)},
		{"GET", "/management/users", nil, anyCaller(method)},
		{"GET", "/management/users/resetpw", nil, anyCaller(yes)},
		{"POST", "/management/users/resetpw", json, anyCaller(arg)},
		{"GET", "/management/users/acmeowner", nil, self(yes)},
		{"GET", "/management/users/ACME@example.org", nil, self(yes)},
		{"GET", "/management/users/" + w.Acme.OwnerID, nil, self(yes)},
		{"GET", "/management/users/nobody", nil, super(unknown)},
		{"GET", "/management/users/me", nil, []string{no, no, no, no, yes, yes, yes, no, no, no, revoked}},
		{"PUT", "/management/users/acmeowner/", apitest.Object{"city": "Oslo"}, self(yes)},
		{"PUT", "/management/users/acmeowner/password", json, anyCaller(arg)},
		{"POST", "/management/users/acmeowner/password", json, anyCaller(arg)},
		{"GET", "/management/users/acmeowner/resetpw", nil, anyCaller(yes)},
		{"GET", "/management/users/nobody/resetpw", nil, sameUnlessSuperuser(yes, unknown)},
		{"POST", "/management/users/acmeowner/resetpw", apitest.Object{"password1": "x"}, anyCaller(arg)},
		{"GET", "/management/users/acmeowner/activate", nil, anyCaller(arg)},
		{"GET", "/management/users/acmeowner/_activate", nil, anyCaller(arg)},
		{"POST", "/management/users/acmeowner/_activate", apitest.Object{}, anyCaller(arg)},
		{"GET", "/management/users/acmeowner/confirm", nil, anyCaller(arg)},
		{"GET", "/management/users/acmeowner/_confirm", nil, anyCaller(arg)},
		{"POST", "/management/users/acmeowner/_confirm", apitest.Object{}, anyCaller(arg)},
		{"GET", "/management/users/nobody/reactivate", nil, sameUnlessSuperuser(yes, unknown)},
		{"GET", "/management/users/acmeowner/feed", nil, self(yes)},
		{"GET", "/management/users/acmeowner/organizations", nil, self(yes)},
		{"GET", "/management/users/acmeowner/orgs", nil, self(yes)},
		{"POST", "/management/users/acmeowner/orgs", json, self(unknown)},
		{"PUT", "/management/users/acmeowner/orgs/acme", nil, members(yes)},
		{"PUT", "/management/users/acmeowner/organizations/nope", nil, super(unknown)},
		{"DELETE", "/management/users/acmeowner/orgs/acme", nil, members("400 unable_to_leave_organization")},
		{"PUT", "/management/users/acmeowner/revoketoken", nil, self(arg)},
		{"POST", "/management/users/acmeowner/revoketoken", json, self(arg)},

		{"PUT", "/system/database/setup", nil, super(yes)},
		{"PUT", "/system/database/bootstrap", nil, super(yes)},
		{"GET", "/system/superuser/setup", nil, super(yes)},
		{"PUT", "/system/superuser/setup", nil, super(yes)},
		{"GET", "/system/migrate/status", nil, super(yes)},
		{"GET", "/system/migrate/count", nil, super(yes)},
		{"PUT", "/system/migrate/set", nil, super(yes)},
		{"PUT", "/system/migrate/run", nil, super(yes)},
		{"PUT", "/system/migrate/run/x", nil, super(yes)},
		{"GET", "/system/queue/size", nil, super(yes)},
		{"POST", "/system/index/rebuild", nil, super(yes)},
		{"POST", "/system/index/rebuild/management", nil, super(yes)},
		{"POST", "/system/index/rebuild/" + w.Acme.AppID, nil, super(yes)},
		{"POST", "/system/index/rebuild/" + unknownID, nil, super(notFound)},
		{"POST", "/system/index/rebuild/" + w.Acme.AppID + "/users", nil, super(yes)},
		{"GET", "/system/index/rebuild/" + unknownID, nil, super(yes)},
		{"DELETE", "/system/applications/" + w.Acme.AppID, nil, super(arg)},
		{"GET", "/system/applications/" + w.Acme.AppID + "/job/" + unknownID, nil, super(yes)},
		{"POST", "/system/connection/dedup/" + w.Acme.AppID, nil, super(yes)},
		{"GET", "/system/database/setup", nil, super(method)},
		{"GET", "/system/nope", nil, super(nowhere)},

		{"GET", "/system/cluster", nil, super(yes)},
		{"GET", "/system/applications", nil, super(yes)},
		{"PUT", "/system/cluster/settings", map[string]any{"replicas": 3}, super(yes)},
		{"GET", "/system/cluster/moves", nil, super(yes)},
		{"POST", "/system/cluster/moves", apitest.Object{"application": "acme/unknown", "to": 1}, super(notFound)},
		{"DELETE", "/system/cluster/moves/1", nil, super(notFound)},
		{"GET", "/system/cluster/verify/1", nil, super(yes)},
		{"POST", "/system/cluster/restore/1", nil, super(yes)},
		{"PUT", "/system/cluster/resume", nil, super(yes)},
		{"POST", "/system/cluster/repair/1", nil, super(yes)},
		{"POST", "/system/files/move", nil, super(arg)},
		{"PUT", "/system/cluster/nodes/nope/drain", nil, super(notFound)},
		{"PUT", "/system/cluster/nodes/nope/activate", nil, super(notFound)},
		{"DELETE", "/system/cluster/nodes/nope", nil, super(notFound)},
		{"GET", "/system/backup", nil, super(yes)},
		{"GET", "/system/cluster/debug", nil, super(yes)},
		{"GET", "/system/backups", nil, super(yes)},
		{"GET", "/system/requests", nil, super(yes)},
		{"GET", "/system/queries/slow", nil, super(yes)},
		{"GET", "/system/certificates", nil, super(yes)},
		{"PUT", "/system/certificates/api.example.org/retry", nil, super(notFound)},
		{"GET", "/system/audit", nil, super(yes)},
		{"GET", "/system/hosts", nil, super(yes)},
		{"PUT", "/system/hosts/app.example.org", json, super(arg)},
		{"DELETE", "/system/hosts/app.example.org", nil, super(notFound)},
		{"GET", "/system/tasks", nil, super(yes)},
		{"PUT", "/system/tasks/1-" + unknownID + "/retry", nil, super(notFound)},
		{"DELETE", "/system/tasks/1-" + unknownID, nil, super(notFound)},

		{"GET", "/", nil, ignoresCredentials("307")},
		{"GET", "/status", nil, ignoresCredentials(yes)},
		{"GET", "/status/heap", nil, super(yes)},
		{"GET", "/status/queue", nil, ignoresCredentials(yes)},
		{"GET", "/status/nope", nil, ignoresCredentials(nowhere)},
		{"GET", "/lb-status", nil, ignoresCredentials(yes)},
		{"GET", "/metrics", nil, super(yes)},
		{"POST", "/metrics", nil, ignoresCredentials(method)},
		{"GET", "/testproperties", nil, ignoresCredentials(method)},
		{"GET", "/openapi.json", nil, ignoresCredentials(yes)},
		{"GET", "/docs", nil, ignoresCredentials(yes)},
		{"GET", "/docs/api", nil, ignoresCredentials(yes)},
		{"GET", "/llms.txt", nil, ignoresCredentials(yes)},
		{"GET", "/portal/", nil, ignoresCredentials(yes)},
		{"GET", "/portal/main.js", nil, ignoresCredentials(yes)},
		{"GET", "/portal/access/mode.js", nil, ignoresCredentials(yes)},
		{"GET", "/portal/import/dialog.js", nil, ignoresCredentials(yes)},
		{"GET", "/portal/lib/preact.js", nil, ignoresCredentials(yes)},
		{"GET", "/client.js", nil, ignoresCredentials(yes)},
		{"GET", "/client.js.map", nil, ignoresCredentials(yes)},
		{"GET", "/offline.js", nil, ignoresCredentials(yes)},
		{"GET", "/offline.js.map", nil, ignoresCredentials(yes)},
		{"GET", "/push-worker.js", nil, ignoresCredentials(yes)},
		{"GET", "/client.tgz", nil, ignoresCredentials(yes)},
		{"GET", "/client.d.ts", nil, ignoresCredentials(yes)},

		{"GET", "/acme/shop/openapi.json", nil, dataAccess(yes, yes)},
		{"GET", "/acme/shop/token", nil, renewal},
		{"POST", "/acme/shop/token", json, renewal},
		{"GET", "/acme/shop/authorize", nil, anyCaller("400")},
		{"POST", "/acme/shop/authorize", nil, anyCaller("400")},
		{"GET", "/acme/shop/authorize/google", nil, anyCaller("400")},
		{"POST", "/acme/shop/authorize/google", nil, anyCaller("400")},
		{"GET", "/acme/shop/auth/facebook", nil, providerSignIn(no)},
		{"POST", "/acme/shop/auth/Facebook", json, providerSignIn(no)},
		{"GET", "/acme/sandbox/auth/facebook", nil, []string{social, no, no, social, social, no, social, no, no, no, revoked}},
		{"GET", "/acme/shop/auth/nobody", nil, []string{no, nowhere, nowhere, nowhere, nowhere, no, nowhere, no, no, no, revoked}},
		{"GET", "/acme/shop/export", nil, dataAccess(no, no)},
		{"GET", "/acme/shop/credentials", nil, dataAccess(no, no)},
		{"POST", "/acme/shop/credentials", nil, dataAccess(no, no)},
		{"GET", "/acme/sandbox/credentials", nil, []string{no, no, no, yes, yes, no, yes, no, no, no, revoked}},
		{"GET", "/" + w.Acme.AppID + "/credentials", nil, dataAccess(no, no)},
		{"GET", "/acme/shop/users/lee/token", nil, dataAccess(no, "403 unauthorized_client")},
		{"PUT", "/acme/shop/users/lee/revoketoken", nil, []string{no, arg, arg, arg, arg, no, arg, no, no, no, revoked}},
		{"POST", "/acme/shop/users/lee/revoketoken", json, []string{no, arg, arg, arg, arg, no, arg, no, no, no, revoked}},
		{"GET", "/acme/shop/users/resetpw", nil, anyCaller(yes)},
		{"POST", "/acme/shop/users/resetpw", json, anyCaller(arg)},
		{"GET", "/acme/shop/user/lee/resetpw", nil, anyCaller(yes)},
		{"GET", "/acme/shop/users/nobody/resetpw", nil, []string{yes, yes, missing, missing, missing, yes, missing, yes, yes, yes, revoked}},
		{"POST", "/acme/shop/users/lee/resetpw", apitest.Object{"password1": "x"}, anyCaller(arg)},
		{"GET", "/acme/shop/users/lee/activate", nil, anyCaller(arg)},
		{"GET", "/acme/shop/users/lee/_activate", nil, anyCaller(arg)},
		{"POST", "/acme/shop/users/lee/_activate", apitest.Object{}, anyCaller(arg)},
		{"GET", "/acme/shop/users/lee/confirm", nil, anyCaller(arg)},
		{"GET", "/acme/shop/users/lee/_confirm", nil, anyCaller(arg)},
		{"POST", "/acme/shop/users/lee/_confirm", apitest.Object{}, anyCaller(arg)},
		{"GET", "/acme/shop/users/nobody/reactivate", nil, []string{yes, yes, missing, missing, missing, yes, missing, yes, yes, yes, revoked}},

		{"GET", "/acme/shop/status", nil, anyCaller(yes)},
		{"POST", "/acme/shop/things", json, dataAccess(no, yes)},
		{"POST", "/acme/shop/_batch", apitest.Object{"operations": []apitest.Object{{"method": "POST", "path": "/things", "body": apitest.Object{"a": 1}}}}, dataAccess(no, yes)},
		{"POST", "/acme/shop/_functions/missing", json, []string{no, no, notFound, notFound, notFound, no, notFound, no, no, no, revoked}},
		{"GET", "/acme/shop/_functions/missing", nil, []string{no, no, notFound, notFound, notFound, no, notFound, no, no, no, revoked}},
		{"PUT", "/acme/shop/_functions/missing", json, []string{no, no, notFound, notFound, notFound, no, notFound, no, no, no, revoked}},
		{"DELETE", "/acme/shop/_functions/missing", nil, []string{no, no, notFound, notFound, notFound, no, notFound, no, no, no, revoked}},
		{"GET", "/acme/shop/_changes?on=things", nil, dataAccess(no, yes)},
		{"GET", "/acme/shop/things/_changes", nil, dataAccess(no, yes)},
		{"GET", "/acme/shop/things/nope/_file", nil, []string{no, notFound, notFound, notFound, notFound, no, notFound, no, no, no, revoked}},
		{"GET", "/acme/shop/things/nope/_file/a.jpg?signature=x", nil, []string{forgedURL, forgedURL, forgedURL, forgedURL, forgedURL, no, forgedURL, no, no, no, revoked}},
		{"GET", "/acme/shop/things/_fileurls?entity=nope", nil, dataAccess(yes, yes)}, // Each entity has its own result.
		{"POST", "/acme/shop/things/_uploads", nil, inApplication(no, "201")},
		{"GET", "/acme/shop/things/_uploads/nope", nil, inApplication(notFound, notFound)},
		{"PATCH", "/acme/shop/things/_uploads/nope", "first", inApplication(notFound, notFound)},
		{"DELETE", "/acme/shop/things/_uploads/nope", nil, inApplication(notFound, notFound)},
		{"PUT", "/acme/shop/things/x", json, dataAccess(no, yes)},
		{"DELETE", "/acme/shop/things/nope", nil, []string{no, missing, missing, missing, missing, no, missing, no, no, no, revoked}},
		{"GET", "/acme/shop/users", nil, dataAccess(no, yes)},
		{"GET", "/acme/shop", nil, dataAccess(no, yes)},
		{"GET", "/acme/sandbox/users", nil, []string{yes, no, no, yes, yes, no, yes, no, no, no, revoked}},
		{"GET", "/" + w.Acme.ID + "/" + w.Acme.AppID + "/users", nil, dataAccess(no, yes)},
		{"GET", "/acme/nope/users", nil, anyCaller("404 organization_application_not_found")},
		{"GET", "/nope/shop/users", nil, anyCaller("404 organization_application_not_found")},
		{"GET", "/00000000-0000-0000-0000-000000000001/users", nil, super(off)},
		{"GET", "/00000000-0000-0000-0000-000000000001/credentials", nil, super(off)},
		{"POST", "/00000000-0000-0000-0000-000000000001/token", json, super(off)},
		{"GET", "/00000000-0000-0000-0000-000000000001/users/acmeowner/resetpw", nil, super(off)},
	}
	// This application has no teams, so callers that may use the routes get 404.
	const team = "/acme/shop/_teams/" + unknownID
	teams := []string{no, missing, missing, missing, missing, no, missing, no, no, no, revoked}
	rows = append(rows, []accessRow{
		{"GET", "/acme/shop/_teams", nil, teams}, {"POST", "/acme/shop/_teams", apitest.Object{"name": "a"}, teams},
		{"GET", team, nil, teams}, {"PUT", team, apitest.Object{"name": "a"}, teams}, {"DELETE", team, nil, teams},
		{"GET", team + "/members", nil, teams},
		{"PUT", team + "/members/" + unknownID, apitest.Object{"role": "admin"}, teams}, {"DELETE", team + "/members/" + unknownID, nil, teams},
		{"GET", team + "/invitations", nil, teams}, {"POST", team + "/invitations", apitest.Object{"email": "a@example.org"}, teams},
		{"DELETE", team + "/invitations/" + unknownID, nil, teams},
		{"GET", "/acme/shop/_invitations", nil, teams},
		{"POST", "/acme/shop/_invitations/" + unknownID, nil, teams}, {"DELETE", "/acme/shop/_invitations/" + unknownID, nil, teams},
	}...)
	const reauth, adminFactor, userFactor = "403 reauth_required", "/management/users/acmeowner/_mfa", "/acme/shop/users/lee/_mfa"
	onlyOwner := func(s string) []string {
		return []string{no, no, no, no, s, no, no, no, no, no, revoked}
	}
	onlyUser := func(s string) []string {
		return []string{no, s, no, no, no, no, no, no, no, no, revoked}
	}
	userOrAdmin := func(s string) []string {
		return []string{no, s, s, s, s, no, s, no, no, no, revoked}
	}
	rows = append(rows, []accessRow{
		{"GET", "/management/orgs/acme/_mfa", nil, members(yes)}, {"PUT", "/management/orgs/acme/_mfa", json, self(arg)},
		{"GET", adminFactor, nil, self(yes)}, {"POST", adminFactor, json, onlyOwner(reauth)}, {"PUT", adminFactor, json, onlyOwner(arg)}, {"DELETE", adminFactor, nil, self(arg)},
		{"GET", userFactor, nil, userOrAdmin(yes)}, {"POST", userFactor, json, onlyUser(reauth)}, {"PUT", userFactor, json, onlyUser(arg)}, {"DELETE", userFactor, nil, userOrAdmin(arg)},
		{"POST", "/management/users/acmeowner/_recoverycodes", json, onlyOwner(arg)}, {"POST", "/acme/shop/users/lee/_recoverycodes", json, onlyUser(arg)},
		{"GET", "/acme/shop/users/lee/_providers", nil, userOrAdmin(yes)}, {"POST", "/acme/shop/users/lee/_providers", json, onlyUser(arg)},
		{"DELETE", "/acme/shop/users/lee/_providers", nil, userOrAdmin(arg)}, {"POST", "/acme/shop/users/lee/_upgrade", json, onlyUser(arg)},
	}...)
	const adminKeys, userKeys, disabled, none = "/management/users/acmeowner/_passkeys", "/acme/shop/users/lee/_passkeys", "403 forbidden_service_operation", "404 service_resource_not_found"
	rows = append(rows, []accessRow{
		{"POST", "/management/_passkeys", json, anyCaller(yes)}, {"POST", "/management/_emailcode", json, anyCaller(arg)},
		{"POST", "/acme/shop/_passkeys", json, anyCaller(disabled)}, {"POST", "/acme/shop/_emailcode", json, anyCaller(disabled)},
		{"GET", adminKeys, nil, self(yes)}, {"POST", adminKeys, json, onlyOwner(reauth)}, {"PUT", adminKeys, json, onlyOwner(arg)},
		{"PUT", adminKeys + "/0", json, onlyOwner(arg)}, {"DELETE", adminKeys + "/0", nil, self(none)},
		{"GET", userKeys, nil, userOrAdmin(yes)}, {"POST", userKeys, json, onlyUser(disabled)}, {"PUT", userKeys, json, onlyUser(disabled)},
		{"PUT", userKeys + "/0", json, onlyUser(arg)}, {"DELETE", userKeys + "/0", nil, userOrAdmin(none)},
	}...)
	// These requests revoke the caller's token, so later requests by that caller are rejected.
	over := func(s []string, columns ...int) []string {
		s = append([]string(nil), s...)
		for _, c := range columns {
			s[c] = revoked
		}
		return s
	}
	const user, member = 1, 4
	lee := []string{no, yes, yes, yes, yes, no, yes, no, no, no, revoked}
	return append(rows,
		accessRow{"PUT", "/management/users/acmeowner/revoketokens", nil, self(yes)},
		accessRow{"POST", "/management/users/acmeowner/revoketokens", nil, over(self(yes), member)},
		accessRow{"PUT", "/management/orgs/acme/users/acmeowner/revoketokens", nil, over(self(yes), member)},
		accessRow{"POST", "/management/orgs/acme/users/acmeowner/revoketokens", nil, over(self(yes), member)},
		accessRow{"PUT", "/acme/shop/users/lee/revoketokens", nil, over(lee, member)},
		accessRow{"POST", "/acme/shop/users/lee/revoketokens", nil, over(lee, user, member)},
	)
}

// routes returns the number of requests that each route has served, according to the server's
// metrics.
func routes(w *apitest.World) map[apitest.Route]float64 {
	return apitest.Routes(w.Request(apitest.Call{Path: "/metrics", Token: w.Super}).Text)
}

// TestAccess requests every route as every kind of caller. It fails if a route is missing from the
// matrix.
func TestAccess(t *testing.T) {
	t.Parallel()
	w := apitest.NewWorld(t)
	callers, before := callers(w), routes(w)
	testMatrix(t, w, callers)
	for r, n := range routes(w) {
		// Skip this check if requests are forwarded, because forwarded requests are missing from
		// the per-route metrics.
		if n == before[r] && !apitest.Forwarding() {
			t.Errorf("%s %s is not tested; add a row to the function matrix in management_access_test.go", r.Method, r.Pattern)
		}
	}
	if !strings.Contains(w.Request(apitest.Call{Path: "/system/x"}).Header.Get("WWW-Authenticate"), "Usergrid") {
		t.Error("no challenge for the superuser's endpoints")
	}
}

func testMatrix(t *testing.T, w *apitest.World, callers []caller) {
	over := w.OK(apitest.Call{Method: "POST", Path: "/management/token", Body: apitest.Object{"grant_type": "password", "username": "acmeowner", "password": apitest.Password, "ttl": 1}}).Str("access_token")
	waittest.Until(t, "the token expires", func() bool { return w.Request(apitest.Call{Path: "/management/me", Token: over}).Status == 401 })
	forged := []byte(w.Acme.Owner)
	forged[50] ^= 1 // Corrupt the signature while keeping it valid base64.
	invalidCredentials := []caller{{"401 expired_token", over}, {"401 auth_bad_access_token", string(forged)}, {"401 auth_bad_access_token", "BADTOKEN"}}
	for _, r := range matrix(w) {
		for i, c := range callers {
			a := w.Request(r.call(c.token))
			if a.Error() != r.want[i] {
				t.Errorf("%s %s as %s: %s, want %s\n%.300s", r.method, r.path, c.name, a.Error(), r.want[i], a.Text)
			}
		}
		if r.method == "POST" && strings.HasSuffix(r.path, "/credentials") {
			signInClients(w, callers)
		}
		// Every route that checks credentials rejects invalid credentials.
		for _, c := range invalidCredentials {
			want := c.name
			if last := r.want[len(r.want)-1]; last != revoked {
				want = last
			}
			if a := w.Request(r.call(c.token)); a.Error() != want {
				t.Errorf("%s %s: %s, want %s\n%.300s", r.method, r.path, a.Error(), want, a.Text)
			}
		}
	}
}

// signInClients obtains new tokens for the test organization's OAuth clients. It is needed after a
// client secret is rotated, which revokes the old tokens.
func signInClients(w *apitest.World, callers []caller) {
	paths := map[string]string{"app client": "/acme/shop/credentials", "org client": "/management/orgs/acme/credentials"}
	for i, c := range callers {
		if path := paths[c.name]; path != "" {
			callers[i].token = w.TokenOf("/management/token", resttest.ClientOf(w.OK(apitest.Call{Path: path, Token: w.Super})))
		}
	}
}
