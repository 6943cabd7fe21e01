package routes_test

import (
	"strings"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/internal/resttest"
	"github.com/trellisdb/trellis/storage/waittest"
)

const social = "400 invalid_request"

const nowhere = "404 not_found"

// These constants are the responses that the access tests expect, each written as an HTTP status
// followed by the error code, if any.
const (
	off    = "501 not_implemented"
	method = "405 not_allowed"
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
	return []string{s, s, s, s, s, s, s, s, s, s, resttest.AuthInvalid}
}
func ignoresCredentials(s string) []string { return []string{s, s, s, s, s, s, s, s, s, s, s} } // The endpoint ignores credentials.
func members(s string) []string {
	return []string{resttest.Unauthorized, resttest.Unauthorized, resttest.Unauthorized, s, s, resttest.Unauthorized, s, resttest.Unauthorized, resttest.Unauthorized, resttest.Unauthorized, resttest.AuthInvalid}
}
func super(s string) []string {
	return []string{resttest.Unauthorized, resttest.Unauthorized, resttest.Unauthorized, resttest.Unauthorized, resttest.Unauthorized, resttest.Unauthorized, s, resttest.Unauthorized, resttest.Unauthorized, resttest.Unauthorized, resttest.AuthInvalid}
}
func self(s string) []string {
	return []string{resttest.Unauthorized, resttest.Unauthorized, resttest.Unauthorized, resttest.Unauthorized, s, resttest.Unauthorized, s, resttest.Unauthorized, resttest.Unauthorized, resttest.Unauthorized, resttest.AuthInvalid}
}

// sameUnlessSuperuser returns the expected responses of a route that does not reveal whether the
// name in its path exists. The superuser receives the response super, and all other callers with
// valid credentials or none receive s.
func sameUnlessSuperuser(s, super string) []string {
	return []string{s, s, s, s, s, s, super, s, s, s, resttest.AuthInvalid}
}

// forgedURL is the response to a file URL with an invalid signature.
const forgedURL = "403 forbidden_service_operation"

func dataAccess(guest, user string) []string {
	return []string{guest, user, resttest.OK, resttest.OK, resttest.OK, resttest.Unauthorized, resttest.OK, resttest.Unauthorized, resttest.Unauthorized, resttest.Unauthorized, resttest.AuthInvalid}
}

// providerSignIn returns the expected response for each kind of caller when a request to sign in
// through an identity provider lacks the provider's token.
func providerSignIn(guest string) []string {
	return []string{guest, social, social, social, social, resttest.Unauthorized, social, resttest.Unauthorized, resttest.Unauthorized, resttest.Unauthorized, resttest.AuthInvalid}
}

// tokenRenewal returns the expected response for each kind of caller when a token request has no
// OAuth grant. An administrator who is already signed in receives a new token.
func tokenRenewal(user, client string) []string {
	return []string{resttest.InvalidGrant, user, client, client, resttest.OK, resttest.OK, resttest.OK, client, client, user, resttest.AuthInvalid}
}

type accessRow struct {
	method, path string
	body         any
	want         []string
}

// matrix returns the expected response of every route for every kind of caller. The requests are
// chosen so that a successful request does not affect later rows.
func matrix(w *apitest.World) []accessRow {
	const unknownID = "00000000-0000-0000-0000-00000000ffff"
	json := apitest.Object{}
	// At an application's token endpoint, only that application's users can renew their tokens.
	renewal := []string{resttest.InvalidGrant, resttest.OK, resttest.InvalidGrant, resttest.InvalidGrant, resttest.InvalidGrant, resttest.InvalidGrant, resttest.InvalidGrant, resttest.InvalidGrant, resttest.InvalidGrant, resttest.InvalidGrant, resttest.AuthInvalid}
	rows := []accessRow{
		{"GET", "/management/token", nil, tokenRenewal(resttest.InvalidGrant, resttest.InvalidGrant)},
		{"POST", "/management/token", json, tokenRenewal(resttest.InvalidGrant, resttest.InvalidGrant)},
		{"GET", "/management/me", nil, tokenRenewal(resttest.Unauthorized, resttest.InvalidGrant)},
		{"POST", "/management/me", json, tokenRenewal(resttest.InvalidGrant, resttest.InvalidGrant)},
		{"GET", "/management/authorize", nil, anyCaller(resttest.OK)},
		{"POST", "/management/authorize", nil, anyCaller(resttest.OK)},
		{"GET", "/management/tokendetails", nil, anyCaller(off)},
		{"GET", "/management/externaltoken", nil, anyCaller(off)},
		{"PUT", "/management/token", json, anyCaller(method)},
		{"GET", "/management/nope", nil, anyCaller(nowhere)},
		{"GET", "/management", nil, anyCaller(nowhere)},

		{"POST", "/management/orgs", json, anyCaller(resttest.IllegalArgument)},
		{"GET", "/management/orgs", nil, super(resttest.OK)},
		{"GET", "/management/organizations?limit=1", nil, super(resttest.OK)},
		{"DELETE", "/management/orgs", nil, anyCaller(method)},
		{"GET", "/management/orgs/acme", nil, members(resttest.OK)},
		{"GET", "/management/ORGS/ACME/", nil, members(resttest.OK)},
		{"GET", "/management/orgs/" + w.Acme.ID, nil, members(resttest.OK)},
		{"GET", "/management/orgs/nope", nil, super(resttest.ManagementError)},
		{"PUT", "/management/orgs/acme", json, members(resttest.OK)},
		{"DELETE", "/management/orgs/acme", nil, members(resttest.IllegalArgument)},
		{"POST", "/management/orgs/acme/restore", nil, members(resttest.EntityNotFound)},
		{"POST", "/management/orgs/nope/restore", nil, super(resttest.ManagementError)},
		{"POST", "/management/orgs/acme", nil, anyCaller(method)},
		{"GET", "/management/orgs/acme/activate", nil, anyCaller(resttest.IllegalArgument)},
		{"GET", "/management/orgs/acme/_activate", nil, anyCaller(resttest.IllegalArgument)},
		{"POST", "/management/orgs/acme/_activate", apitest.Object{}, anyCaller(resttest.IllegalArgument)},
		{"GET", "/management/orgs/acme/confirm", nil, anyCaller(resttest.IllegalArgument)},
		{"GET", "/management/orgs/nope/reactivate", nil, sameUnlessSuperuser(resttest.OK, resttest.ManagementError)},
		{"GET", "/management/orgs/acme/feed", nil, members(resttest.OK)},
		{"GET", "/management/orgs/acme/credentials", nil, members(resttest.OK)},
		{"POST", "/management/orgs/acme/credentials", nil, members(resttest.OK)},
		{"DELETE", "/management/orgs/acme/credentials", nil, anyCaller(method)},
		{"GET", "/management/orgs/acme/config", nil, super(resttest.OK)},
		{"PUT", "/management/orgs/acme/config", json, super(resttest.OK)},
		{"GET", "/management/orgs/acme/ratelimits", nil, members(resttest.OK)},
		{"PUT", "/management/orgs/acme/ratelimits", json, super(resttest.OK)},
		{"POST", "/management/orgs/acme/export", json, members(off)},
		{"GET", "/management/orgs/acme/export/" + unknownID, nil, members(resttest.EntityNotFound)},
		{"GET", "/management/orgs/acme/export/" + unknownID + "/files", nil, members(resttest.EntityNotFound)},
		{"GET", "/management/orgs/acme/audit", nil, members(resttest.OK)},
		{"GET", "/management/orgs/acme/tasks", nil, members(resttest.OK)},
		{"GET", "/management/orgs/acme/keys", nil, members(resttest.OK)},
		{"POST", "/management/orgs/acme/keys", json, members(resttest.IllegalArgument)},
		{"DELETE", "/management/orgs/acme/keys/" + unknownID, nil, members(resttest.EntityNotFound)},
		{"GET", "/management/orgs/acme/apps/shop/keys", nil, members(resttest.OK)},
		{"POST", "/management/orgs/acme/apps/shop/keys", json, members(resttest.IllegalArgument)},
		{"DELETE", "/management/orgs/acme/apps/shop/keys/" + unknownID, nil, members(resttest.EntityNotFound)},
		{"GET", "/management/users/acmeowner/sessions", nil, self(resttest.OK)},
		{"DELETE", "/management/users/acmeowner/sessions/" + unknownID, nil, self(resttest.EntityNotFound)},
		{"GET", "/acme/shop/users/lee/_sessions", nil, dataAccess(resttest.Unauthorized, resttest.OK)},
		{"DELETE", "/acme/shop/users/lee/_sessions/" + unknownID, nil, []string{resttest.Unauthorized, resttest.EntityNotFound, resttest.EntityNotFound, resttest.EntityNotFound, resttest.EntityNotFound, resttest.Unauthorized, resttest.EntityNotFound, resttest.Unauthorized, resttest.Unauthorized, resttest.Unauthorized, resttest.AuthInvalid}},
		{"GET", "/management/orgs/acme/nope", nil, anyCaller(nowhere)},

		{"GET", "/management/orgs/acme/users", nil, members(resttest.OK)},
		{"POST", "/management/orgs/acme/users", json, members(resttest.IllegalArgument)},
		{"POST", "/management/orgs/acme/users", apitest.Object{"email": []any{}}, members(resttest.IllegalArgument)},
		{"POST", "/management/users", apitest.Object{"email": apitest.Object{"a": 1}}, anyCaller(resttest.IllegalArgument)},
		{"GET", "/management/orgs/acme/users/resetpw", nil, anyCaller(resttest.OK)},
		{"POST", "/management/orgs/acme/users/resetpw", json, anyCaller(resttest.IllegalArgument)},
		{"GET", "/management/orgs/acme/users/acmeowner", nil, members(resttest.OK)},
		{"PUT", "/management/orgs/acme/users/acmeowner", json, members(resttest.OK)},
		{"PUT", "/management/orgs/acme/users/acmeowner", apitest.Object{"city": "Oslo"}, []string{resttest.Unauthorized, resttest.Unauthorized, resttest.Unauthorized, resttest.Unauthorized, resttest.OK, resttest.Unauthorized, resttest.OK, resttest.Unauthorized, resttest.Unauthorized, resttest.Unauthorized, resttest.AuthInvalid}},
		{"DELETE", "/management/orgs/acme/users/acmeowner", nil, members("400 unable_to_leave_organization")},
		{"GET", "/management/orgs/acme/users/nobody", nil, members(resttest.ManagementError)},
		{"GET", "/management/orgs/acme/users/otherowner", nil, members(resttest.ManagementError)},
		{"PUT", "/management/orgs/acme/users/acmeowner/password", json, anyCaller(resttest.IllegalArgument)},
		{"POST", "/management/orgs/acme/users/acmeowner/password", json, anyCaller(resttest.IllegalArgument)},
		{"PUT", "/management/orgs/acme/users/otherowner/password", json, sameUnlessSuperuser(resttest.IllegalArgument, resttest.ManagementError)},
		{"GET", "/management/orgs/acme/users/acmeowner/resetpw", nil, anyCaller(resttest.OK)},
		{"POST", "/management/orgs/acme/users/acmeowner/resetpw", apitest.Object{"password1": "x"}, anyCaller(resttest.IllegalArgument)},
		{"GET", "/management/orgs/acme/users/acmeowner/activate", nil, anyCaller(resttest.IllegalArgument)},
		{"GET", "/management/orgs/acme/users/acmeowner/confirm", nil, anyCaller(resttest.IllegalArgument)},
		{"GET", "/management/orgs/acme/users/otherowner/reactivate", nil, sameUnlessSuperuser(resttest.OK, resttest.ManagementError)},
		{"GET", "/management/orgs/acme/users/acmeowner/feed", nil, self(resttest.OK)},
		{"PUT", "/management/orgs/acme/users/acmeowner/revoketoken", nil, self(resttest.IllegalArgument)},
		{"POST", "/management/orgs/acme/users/acmeowner/revoketoken", json, self(resttest.IllegalArgument)},

		{"GET", "/apps", nil, super(resttest.OK)},
		{"GET", "/applications?deleted=true", nil, super(resttest.OK)},
		{"GET", "/management/orgs/acme/apps", nil, members(resttest.OK)},
		{"GET", "/management/organizations/acme/applications", nil, members(resttest.OK)},
		{"POST", "/management/orgs/acme/apps", json, members(resttest.IllegalArgument)},
		{"GET", "/management/orgs/acme/apps/shop", nil, members(resttest.OK)},
		{"GET", "/management/orgs/acme/apps/" + w.Acme.AppID, nil, members(resttest.OK)},
		{"GET", "/management/orgs/acme/apps/" + w.Other.AppID, nil, members(resttest.EntityNotFound)},
		{"GET", "/management/orgs/acme/apps/nope", nil, members(resttest.EntityNotFound)},
		{"DELETE", "/management/orgs/acme/apps/shop", nil, members(resttest.IllegalArgument)},
		{"PUT", "/management/orgs/acme/apps/shop", nil, members(resttest.EntityNotFound)},
		{"PUT", "/management/orgs/acme/apps/" + w.Acme.AppID, nil, members(resttest.EntityNotFound)},
		{"GET", "/management/orgs/acme/apps/shop/credentials", nil, members(resttest.OK)},
		{"POST", "/management/orgs/acme/apps/shop/credentials", nil, members(resttest.OK)},
		{"GET", "/management/orgs/acme/apps/shop/_size", nil, members(resttest.OK)},
		{"GET", "/management/orgs/acme/apps/shop/collections/_size", nil, members(resttest.OK)},
		{"GET", "/management/orgs/acme/apps/shop/users/_size", nil, members(resttest.OK)},
		// Here "status" is the name of a collection, and must not be mistaken for the status
		// endpoint.
		{"GET", "/management/orgs/acme/apps/shop/status/_size", nil, members(resttest.OK)},
		{"GET", "/management/orgs/acme/apps/shop/status", nil, members(resttest.OK)},
		{"GET", "/management/orgs/acme/apps/shop/ratelimits", nil, members(resttest.OK)},
		{"PUT", "/management/orgs/acme/apps/shop/ratelimits", json, members(resttest.OK)},
		{"GET", "/management/orgs/acme/apps/shop/quota", nil, members(resttest.OK)},
		{"PUT", "/management/orgs/acme/apps/shop/quota", json, members(resttest.OK)},
		{"GET", "/management/orgs/acme/apps/shop/quota/users/nobody", nil, members(resttest.ResourceNotFound)},
		{"GET", "/management/orgs/acme/apps/shop/sia-provider", nil, members(resttest.OK)},
		{"GET", "/management/orgs/acme/apps/shop/access", nil, members(resttest.OK)},
		{"PUT", "/management/orgs/acme/apps/shop/access", json, members(resttest.IllegalArgument)},
		{"GET", "/management/orgs/acme/apps/shop/config", nil, members(resttest.OK)},
		{"PUT", "/management/orgs/acme/apps/shop/config", json, members(resttest.IllegalArgument)},
		{"DELETE", "/management/orgs/acme/apps/shop/collections/things", nil, members(resttest.IllegalArgument)},
		{"POST", "/management/orgs/acme/apps/shop/sia-provider", json, members(resttest.IllegalArgument)},
		{"DELETE", "/management/orgs/acme/apps/shop/sia-provider", nil, members(resttest.IllegalArgument)},
		{"GET", "/management/orgs/acme/apps/shop/branding", nil, members(resttest.OK)},
		{"PUT", "/management/orgs/acme/apps/shop/branding", json, members(resttest.OK)},
		{"POST", "/management/orgs/acme/apps/shop/import", nil, members(resttest.IllegalArgument)},
		{"POST", "/management/orgs/acme/apps/shop/export", json, members(off)},
		{"POST", "/management/orgs/acme/apps/shop/collection/users/export", json, members(off)},
		{"GET", "/management/orgs/acme/apps/shop/imports", nil, members(resttest.OK)},
		{"POST", "/management/orgs/acme/apps/shop/imports", json, members(off)},
		{"GET", "/management/orgs/acme/apps/shop/imports/x", nil, members(resttest.EntityNotFound)},
		{"GET", "/management/orgs/acme/apps/shop/imports/x/files", nil, members(resttest.EntityNotFound)},
		{"GET", "/management/orgs/acme/apps/shop/imports/x/files/y", nil, members(resttest.EntityNotFound)},
		{"GET", "/management/orgs/acme/apps/shop/imports/x/files/y/errors", nil, members(resttest.EntityNotFound)},
		{"PUT", "/management/orgs/acme/apps/shop/imports/x/data", nil, members(resttest.EntityNotFound)},
		{"GET", "/management/orgs/acme/apps/shop/exports", nil, members(resttest.OK)},
		{"POST", "/management/orgs/acme/apps/shop/exports", json, members(resttest.IllegalArgument)},
		{"GET", "/management/orgs/acme/apps/shop/exports/x", nil, members(resttest.EntityNotFound)},
		{"DELETE", "/management/orgs/acme/apps/shop/exports/x", nil, members(resttest.EntityNotFound)},
		{"GET", "/management/orgs/acme/apps/shop/exports/x/data", nil, members(resttest.EntityNotFound)},
		{"GET", "/management/orgs/acme/apps/shop/tasks", nil, members(resttest.OK)},
		{"GET", "/management/orgs/acme/apps/shop/tasks/" + unknownID, nil, members(resttest.EntityNotFound)},
		{"DELETE", "/management/orgs/acme/apps/shop/tasks/" + unknownID, nil, members(resttest.EntityNotFound)},
		{"GET", "/management/orgs/acme/apps/shop/functions", nil, members(resttest.EntityNotFound)},
		{"PUT", "/management/orgs/acme/apps/shop/functions", json, members(resttest.IllegalArgument)},
		{"DELETE", "/management/orgs/acme/apps/shop/functions", nil, members(resttest.EntityNotFound)},
		{"GET", "/management/orgs/acme/apps/shop/functions/calls", nil, members(resttest.OK)},
		{"POST", "/management/orgs/acme/apps/shop/functions/calls/" + unknownID + "/retry", nil, members(resttest.EntityNotFound)},
		{"DELETE", "/management/orgs/acme/apps/shop/functions/calls/" + unknownID, nil, members(resttest.EntityNotFound)},
		{"GET", "/management/orgs/acme/apps/shop/functions/migrations", nil, members(resttest.OK)},
		{"POST", "/management/orgs/acme/apps/shop/functions/migrations/dry-run", apitest.Object{"cursor": "?"}, members(resttest.IllegalArgument)},
		{"POST", "/management/orgs/acme/apps/shop/functions/migrations/missing/retry", nil, members(resttest.EntityNotFound)},
		{"POST", "/management/orgs/acme/apps/shop/functions/migrations/missing/cancel", nil, members(resttest.EntityNotFound)},
		{"POST", "/management/orgs/acme/apps/shop/functions/migrations/missing/rerun", nil, members(resttest.EntityNotFound)},
		{"GET", "/management/orgs/acme/apps/shop/functions/secrets", nil, members(resttest.OK)},
		{"PUT", "/management/orgs/acme/apps/shop/functions/secrets/missing", json, members(resttest.IllegalArgument)},
		{"DELETE", "/management/orgs/acme/apps/shop/functions/secrets/missing", nil, members(resttest.EntityNotFound)},
		{"GET", "/management/orgs/acme/apps/shop/functions/logs", nil, members(resttest.OK)},
		{"GET", "/management/orgs/acme/apps/shop/advice", nil, members(resttest.OK)},
		{"GET", "/management/orgs/acme/apps/shop/site", nil, members(resttest.OK)},
		{"PUT", "/management/orgs/acme/apps/shop/site", json, members(resttest.IllegalArgument)},
		{"POST", "/management/orgs/acme/apps/shop/site/check", json, members(resttest.IllegalArgument)},
		{"POST", "/management/orgs/acme/apps/shop/functions/check", json, members(resttest.IllegalArgument)},
		{"PUT", "/management/orgs/acme/apps/shop/deploy-lock", nil, members(resttest.IllegalArgument)},
		{"DELETE", "/management/orgs/acme/apps/shop/deploy-lock", nil, members(resttest.IllegalArgument)},
		{"DELETE", "/management/orgs/acme/apps/shop/site", nil, members(resttest.EntityNotFound)},
		{"POST", "/management/orgs/acme/apps/shop/site/rollback", nil, members(resttest.EntityNotFound)},
		{"GET", "/management/orgs/acme/apps/shop/webhooks", nil, members(resttest.OK)},
		{"POST", "/management/orgs/acme/apps/shop/webhooks", json, members("400 required_property_not_found")},
		{"GET", "/management/orgs/acme/apps/shop/webhooks/" + unknownID, nil, members(resttest.EntityNotFound)},
		{"PUT", "/management/orgs/acme/apps/shop/webhooks/" + unknownID, json, members(resttest.EntityNotFound)},
		{"DELETE", "/management/orgs/acme/apps/shop/webhooks/" + unknownID, nil, members(resttest.EntityNotFound)},
		{"POST", "/management/orgs/acme/apps/shop/webhooks/" + unknownID + "/secret", nil, members(resttest.EntityNotFound)},
		{"GET", "/management/orgs/acme/apps/shop/nope", nil, anyCaller(nowhere)},

		{"POST", "/management/users", json, anyCaller(resttest.IllegalArgument)},
		{"GET", "/management/users", nil, anyCaller(method)},
		{"GET", "/management/users/resetpw", nil, anyCaller(resttest.OK)},
		{"POST", "/management/users/resetpw", json, anyCaller(resttest.IllegalArgument)},
		{"GET", "/management/users/acmeowner", nil, self(resttest.OK)},
		{"GET", "/management/users/ACME@example.org", nil, self(resttest.OK)},
		{"GET", "/management/users/" + w.Acme.OwnerID, nil, self(resttest.OK)},
		{"GET", "/management/users/nobody", nil, super(resttest.ManagementError)},
		{"GET", "/management/users/me", nil, []string{resttest.Unauthorized, resttest.Unauthorized, resttest.Unauthorized, resttest.Unauthorized, resttest.OK, resttest.OK, resttest.OK, resttest.Unauthorized, resttest.Unauthorized, resttest.Unauthorized, resttest.AuthInvalid}},
		{"PUT", "/management/users/acmeowner/", apitest.Object{"city": "Oslo"}, self(resttest.OK)},
		{"PUT", "/management/users/acmeowner/password", json, anyCaller(resttest.IllegalArgument)},
		{"POST", "/management/users/acmeowner/password", json, anyCaller(resttest.IllegalArgument)},
		{"GET", "/management/users/acmeowner/resetpw", nil, anyCaller(resttest.OK)},
		{"GET", "/management/users/nobody/resetpw", nil, sameUnlessSuperuser(resttest.OK, resttest.ManagementError)},
		{"POST", "/management/users/acmeowner/resetpw", apitest.Object{"password1": "x"}, anyCaller(resttest.IllegalArgument)},
		{"GET", "/management/users/acmeowner/activate", nil, anyCaller(resttest.IllegalArgument)},
		{"GET", "/management/users/acmeowner/_activate", nil, anyCaller(resttest.IllegalArgument)},
		{"POST", "/management/users/acmeowner/_activate", apitest.Object{}, anyCaller(resttest.IllegalArgument)},
		{"GET", "/management/users/acmeowner/confirm", nil, anyCaller(resttest.IllegalArgument)},
		{"GET", "/management/users/acmeowner/_confirm", nil, anyCaller(resttest.IllegalArgument)},
		{"POST", "/management/users/acmeowner/_confirm", apitest.Object{}, anyCaller(resttest.IllegalArgument)},
		{"GET", "/management/users/nobody/reactivate", nil, sameUnlessSuperuser(resttest.OK, resttest.ManagementError)},
		{"GET", "/management/users/acmeowner/feed", nil, self(resttest.OK)},
		{"GET", "/management/users/acmeowner/organizations", nil, self(resttest.OK)},
		{"GET", "/management/users/acmeowner/orgs", nil, self(resttest.OK)},
		{"POST", "/management/users/acmeowner/orgs", json, self(resttest.ManagementError)},
		{"PUT", "/management/users/acmeowner/orgs/acme", nil, members(resttest.OK)},
		{"PUT", "/management/users/acmeowner/organizations/nope", nil, super(resttest.ManagementError)},
		{"DELETE", "/management/users/acmeowner/orgs/acme", nil, members("400 unable_to_leave_organization")},
		{"PUT", "/management/users/acmeowner/revoketoken", nil, self(resttest.IllegalArgument)},
		{"POST", "/management/users/acmeowner/revoketoken", json, self(resttest.IllegalArgument)},

		{"PUT", "/system/database/setup", nil, super(resttest.OK)},
		{"PUT", "/system/database/bootstrap", nil, super(resttest.OK)},
		{"GET", "/system/superuser/setup", nil, super(resttest.OK)},
		{"PUT", "/system/superuser/setup", nil, super(resttest.OK)},
		{"GET", "/system/migrate/status", nil, super(resttest.OK)},
		{"GET", "/system/migrate/count", nil, super(resttest.OK)},
		{"PUT", "/system/migrate/set", nil, super(resttest.OK)},
		{"PUT", "/system/migrate/run", nil, super(resttest.OK)},
		{"PUT", "/system/migrate/run/x", nil, super(resttest.OK)},
		{"GET", "/system/queue/size", nil, super(resttest.OK)},
		{"POST", "/system/index/rebuild", nil, super(resttest.OK)},
		{"POST", "/system/index/rebuild/management", nil, super(resttest.OK)},
		{"POST", "/system/index/rebuild/" + w.Acme.AppID, nil, super(resttest.OK)},
		{"POST", "/system/index/rebuild/" + unknownID, nil, super(resttest.EntityNotFound)},
		{"POST", "/system/index/rebuild/" + w.Acme.AppID + "/users", nil, super(resttest.OK)},
		{"GET", "/system/index/rebuild/" + unknownID, nil, super(resttest.OK)},
		{"DELETE", "/system/applications/" + w.Acme.AppID, nil, super(resttest.IllegalArgument)},
		{"GET", "/system/applications/" + w.Acme.AppID + "/job/" + unknownID, nil, super(resttest.OK)},
		{"POST", "/system/connection/dedup/" + w.Acme.AppID, nil, super(resttest.OK)},
		{"GET", "/system/database/setup", nil, super(method)},
		{"GET", "/system/nope", nil, super(nowhere)},

		{"GET", "/system/cluster", nil, super(resttest.OK)},
		{"GET", "/system/applications", nil, super(resttest.OK)},
		{"PUT", "/system/cluster/settings", map[string]any{"replicas": 3}, super(resttest.OK)},
		{"GET", "/system/cluster/moves", nil, super(resttest.OK)},
		{"POST", "/system/cluster/moves", apitest.Object{"application": "acme/unknown", "to": 1}, super(resttest.EntityNotFound)},
		{"DELETE", "/system/cluster/moves/1", nil, super(resttest.EntityNotFound)},
		{"GET", "/system/cluster/verify/1", nil, super(resttest.OK)},
		{"POST", "/system/cluster/resolve/1?keep=nope", nil, super(resttest.EntityNotFound)},
		{"GET", "/system/cluster/saved/nope", nil, super(resttest.EntityNotFound)},
		{"DELETE", "/system/cluster/saved/nope", nil, super(resttest.EntityNotFound)},
		{"PUT", "/system/cluster/resume", nil, super(resttest.OK)},
		{"POST", "/system/cluster/repair/1", nil, super(resttest.OK)},
		{"POST", "/system/files/move", nil, super(resttest.IllegalArgument)},
		{"PUT", "/system/cluster/nodes/nope/drain", nil, super(resttest.EntityNotFound)},
		{"PUT", "/system/cluster/nodes/nope/activate", nil, super(resttest.EntityNotFound)},
		{"DELETE", "/system/cluster/nodes/nope", nil, super(resttest.EntityNotFound)},
		{"GET", "/system/backup", nil, super(resttest.OK)},
		{"GET", "/system/cluster/debug", nil, super(resttest.OK)},
		{"GET", "/system/backups", nil, super(resttest.OK)},
		{"GET", "/system/requests", nil, super(resttest.OK)},
		{"GET", "/system/queries/slow", nil, super(resttest.OK)},
		{"GET", "/system/certificates", nil, super(resttest.OK)},
		{"PUT", "/system/certificates/api.example.org/retry", nil, super(resttest.EntityNotFound)},
		{"GET", "/system/audit", nil, super(resttest.OK)},
		{"GET", "/system/hosts", nil, super(resttest.OK)},
		{"PUT", "/system/hosts/app.example.org", json, super(resttest.IllegalArgument)},
		{"DELETE", "/system/hosts/app.example.org", nil, super(resttest.EntityNotFound)},
		{"GET", "/system/tasks", nil, super(resttest.OK)},
		{"PUT", "/system/tasks/1-" + unknownID + "/retry", nil, super(resttest.EntityNotFound)},
		{"DELETE", "/system/tasks/1-" + unknownID, nil, super(resttest.EntityNotFound)},

		{"GET", "/", nil, ignoresCredentials("307")},
		{"GET", "/status", nil, ignoresCredentials(resttest.OK)},
		{"GET", "/status/heap", nil, super(resttest.OK)},
		{"GET", "/status/queue", nil, ignoresCredentials(resttest.OK)},
		{"GET", "/status/nope", nil, ignoresCredentials(nowhere)},
		{"GET", "/lb-status", nil, ignoresCredentials(resttest.OK)},
		{"GET", "/metrics", nil, super(resttest.OK)},
		{"POST", "/metrics", nil, ignoresCredentials(method)},
		{"GET", "/testproperties", nil, ignoresCredentials(method)},
		{"GET", "/openapi.json", nil, ignoresCredentials(resttest.OK)},
		{"GET", "/docs", nil, ignoresCredentials(resttest.OK)},
		{"GET", "/docs/api", nil, ignoresCredentials(resttest.OK)},
		{"GET", "/portal/", nil, ignoresCredentials(resttest.OK)},
		{"GET", "/portal/main.js", nil, ignoresCredentials(resttest.OK)},
		{"GET", "/portal/lib/preact.js", nil, ignoresCredentials(resttest.OK)},
		{"GET", "/client.js", nil, ignoresCredentials(resttest.OK)},
		{"GET", "/client.js.map", nil, ignoresCredentials(resttest.OK)},
		{"GET", "/offline.js", nil, ignoresCredentials(resttest.OK)},
		{"GET", "/offline.js.map", nil, ignoresCredentials(resttest.OK)},
		{"GET", "/client.tgz", nil, ignoresCredentials(resttest.OK)},
		{"GET", "/client.d.ts", nil, ignoresCredentials(resttest.OK)},

		{"GET", "/acme/shop/openapi.json", nil, dataAccess(resttest.OK, resttest.OK)},
		{"GET", "/acme/shop/token", nil, renewal},
		{"POST", "/acme/shop/token", json, renewal},
		{"GET", "/acme/shop/authorize", nil, anyCaller("400")},
		{"POST", "/acme/shop/authorize", nil, anyCaller("400")},
		{"GET", "/acme/shop/authorize/google", nil, anyCaller("400")},
		{"POST", "/acme/shop/authorize/google", nil, anyCaller("400")},
		{"GET", "/acme/shop/auth/facebook", nil, providerSignIn(resttest.Unauthorized)},
		{"POST", "/acme/shop/auth/Facebook", json, providerSignIn(resttest.Unauthorized)},
		{"GET", "/acme/sandbox/auth/facebook", nil, []string{social, resttest.Unauthorized, resttest.Unauthorized, social, social, resttest.Unauthorized, social, resttest.Unauthorized, resttest.Unauthorized, resttest.Unauthorized, resttest.AuthInvalid}},
		{"GET", "/acme/shop/auth/nobody", nil, []string{resttest.Unauthorized, nowhere, nowhere, nowhere, nowhere, resttest.Unauthorized, nowhere, resttest.Unauthorized, resttest.Unauthorized, resttest.Unauthorized, resttest.AuthInvalid}},
		{"GET", "/acme/shop/export", nil, dataAccess(resttest.Unauthorized, resttest.Unauthorized)},
		{"GET", "/acme/shop/credentials", nil, dataAccess(resttest.Unauthorized, resttest.Unauthorized)},
		{"POST", "/acme/shop/credentials", nil, dataAccess(resttest.Unauthorized, resttest.Unauthorized)},
		{"GET", "/acme/sandbox/credentials", nil, []string{resttest.Unauthorized, resttest.Unauthorized, resttest.Unauthorized, resttest.OK, resttest.OK, resttest.Unauthorized, resttest.OK, resttest.Unauthorized, resttest.Unauthorized, resttest.Unauthorized, resttest.AuthInvalid}},
		{"GET", "/" + w.Acme.AppID + "/credentials", nil, dataAccess(resttest.Unauthorized, resttest.Unauthorized)},
		{"GET", "/acme/shop/users/lee/token", nil, dataAccess(resttest.Unauthorized, "403 unauthorized_client")},
		{"PUT", "/acme/shop/users/lee/revoketoken", nil, []string{resttest.Unauthorized, resttest.IllegalArgument, resttest.IllegalArgument, resttest.IllegalArgument, resttest.IllegalArgument, resttest.Unauthorized, resttest.IllegalArgument, resttest.Unauthorized, resttest.Unauthorized, resttest.Unauthorized, resttest.AuthInvalid}},
		{"POST", "/acme/shop/users/lee/revoketoken", json, []string{resttest.Unauthorized, resttest.IllegalArgument, resttest.IllegalArgument, resttest.IllegalArgument, resttest.IllegalArgument, resttest.Unauthorized, resttest.IllegalArgument, resttest.Unauthorized, resttest.Unauthorized, resttest.Unauthorized, resttest.AuthInvalid}},
		{"GET", "/acme/shop/users/resetpw", nil, anyCaller(resttest.OK)},
		{"POST", "/acme/shop/users/resetpw", json, anyCaller(resttest.IllegalArgument)},
		{"GET", "/acme/shop/user/lee/resetpw", nil, anyCaller(resttest.OK)},
		{"GET", "/acme/shop/users/nobody/resetpw", nil, []string{resttest.OK, resttest.OK, resttest.ResourceNotFound, resttest.ResourceNotFound, resttest.ResourceNotFound, resttest.OK, resttest.ResourceNotFound, resttest.OK, resttest.OK, resttest.OK, resttest.AuthInvalid}},
		{"POST", "/acme/shop/users/lee/resetpw", apitest.Object{"password1": "x"}, anyCaller(resttest.IllegalArgument)},
		{"GET", "/acme/shop/users/lee/activate", nil, anyCaller(resttest.IllegalArgument)},
		{"GET", "/acme/shop/users/lee/_activate", nil, anyCaller(resttest.IllegalArgument)},
		{"POST", "/acme/shop/users/lee/_activate", apitest.Object{}, anyCaller(resttest.IllegalArgument)},
		{"GET", "/acme/shop/users/lee/confirm", nil, anyCaller(resttest.IllegalArgument)},
		{"GET", "/acme/shop/users/lee/_confirm", nil, anyCaller(resttest.IllegalArgument)},
		{"POST", "/acme/shop/users/lee/_confirm", apitest.Object{}, anyCaller(resttest.IllegalArgument)},
		{"GET", "/acme/shop/users/nobody/reactivate", nil, []string{resttest.OK, resttest.OK, resttest.ResourceNotFound, resttest.ResourceNotFound, resttest.ResourceNotFound, resttest.OK, resttest.ResourceNotFound, resttest.OK, resttest.OK, resttest.OK, resttest.AuthInvalid}},

		{"GET", "/acme/shop/status", nil, anyCaller(resttest.OK)},
		{"POST", "/acme/shop/things", json, dataAccess(resttest.Unauthorized, resttest.OK)},
		{"POST", "/acme/shop/_batch", apitest.Object{"operations": []apitest.Object{{"method": "POST", "path": "/things", "body": apitest.Object{"a": 1}}}}, dataAccess(resttest.Unauthorized, resttest.OK)},
		{"POST", "/acme/shop/_functions/missing", json, []string{resttest.Unauthorized, resttest.Unauthorized, resttest.EntityNotFound, resttest.EntityNotFound, resttest.EntityNotFound, resttest.Unauthorized, resttest.EntityNotFound, resttest.Unauthorized, resttest.Unauthorized, resttest.Unauthorized, resttest.AuthInvalid}},
		{"GET", "/acme/shop/_functions/missing", nil, []string{resttest.Unauthorized, resttest.Unauthorized, resttest.EntityNotFound, resttest.EntityNotFound, resttest.EntityNotFound, resttest.Unauthorized, resttest.EntityNotFound, resttest.Unauthorized, resttest.Unauthorized, resttest.Unauthorized, resttest.AuthInvalid}},
		{"PUT", "/acme/shop/_functions/missing", json, []string{resttest.Unauthorized, resttest.Unauthorized, resttest.EntityNotFound, resttest.EntityNotFound, resttest.EntityNotFound, resttest.Unauthorized, resttest.EntityNotFound, resttest.Unauthorized, resttest.Unauthorized, resttest.Unauthorized, resttest.AuthInvalid}},
		{"DELETE", "/acme/shop/_functions/missing", nil, []string{resttest.Unauthorized, resttest.Unauthorized, resttest.EntityNotFound, resttest.EntityNotFound, resttest.EntityNotFound, resttest.Unauthorized, resttest.EntityNotFound, resttest.Unauthorized, resttest.Unauthorized, resttest.Unauthorized, resttest.AuthInvalid}},
		{"GET", "/acme/shop/_changes?on=things", nil, dataAccess(resttest.Unauthorized, resttest.OK)},
		{"GET", "/acme/shop/things/_changes", nil, dataAccess(resttest.Unauthorized, resttest.OK)},
		{"GET", "/acme/shop/things/nope/_file", nil, []string{resttest.Unauthorized, resttest.EntityNotFound, resttest.EntityNotFound, resttest.EntityNotFound, resttest.EntityNotFound, resttest.Unauthorized, resttest.EntityNotFound, resttest.Unauthorized, resttest.Unauthorized, resttest.Unauthorized, resttest.AuthInvalid}},
		{"GET", "/acme/shop/things/nope/_file/a.jpg?signature=x", nil, []string{forgedURL, forgedURL, forgedURL, forgedURL, forgedURL, resttest.Unauthorized, forgedURL, resttest.Unauthorized, resttest.Unauthorized, resttest.Unauthorized, resttest.AuthInvalid}},
		{"GET", "/acme/shop/things/_fileurls?entity=nope", nil, dataAccess(resttest.OK, resttest.OK)}, // Each entity has its own result.
		{"PUT", "/acme/shop/things/x", json, dataAccess(resttest.Unauthorized, resttest.OK)},
		{"DELETE", "/acme/shop/things/nope", nil, []string{resttest.Unauthorized, resttest.ResourceNotFound, resttest.ResourceNotFound, resttest.ResourceNotFound, resttest.ResourceNotFound, resttest.Unauthorized, resttest.ResourceNotFound, resttest.Unauthorized, resttest.Unauthorized, resttest.Unauthorized, resttest.AuthInvalid}},
		{"GET", "/acme/shop/users", nil, dataAccess(resttest.Unauthorized, resttest.OK)},
		{"GET", "/acme/shop", nil, dataAccess(resttest.Unauthorized, resttest.OK)},
		{"GET", "/acme/sandbox/users", nil, []string{resttest.OK, resttest.Unauthorized, resttest.Unauthorized, resttest.OK, resttest.OK, resttest.Unauthorized, resttest.OK, resttest.Unauthorized, resttest.Unauthorized, resttest.Unauthorized, resttest.AuthInvalid}},
		{"GET", "/" + w.Acme.ID + "/" + w.Acme.AppID + "/users", nil, dataAccess(resttest.Unauthorized, resttest.OK)},
		{"GET", "/acme/nope/users", nil, anyCaller("404 organization_application_not_found")},
		{"GET", "/nope/shop/users", nil, anyCaller("404 organization_application_not_found")},
		{"GET", "/00000000-0000-0000-0000-000000000001/users", nil, super(off)},
		{"GET", "/00000000-0000-0000-0000-000000000001/credentials", nil, super(off)},
		{"POST", "/00000000-0000-0000-0000-000000000001/token", json, super(off)},
		{"GET", "/00000000-0000-0000-0000-000000000001/users/acmeowner/resetpw", nil, super(off)},
	}
	// This application has no teams, so callers that may use the routes get 404.
	const team = "/acme/shop/_teams/" + unknownID
	teams := []string{resttest.Unauthorized, resttest.ResourceNotFound, resttest.ResourceNotFound, resttest.ResourceNotFound, resttest.ResourceNotFound, resttest.Unauthorized, resttest.ResourceNotFound, resttest.Unauthorized, resttest.Unauthorized, resttest.Unauthorized, resttest.AuthInvalid}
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
		return []string{resttest.Unauthorized, resttest.Unauthorized, resttest.Unauthorized, resttest.Unauthorized, s, resttest.Unauthorized, resttest.Unauthorized, resttest.Unauthorized, resttest.Unauthorized, resttest.Unauthorized, resttest.AuthInvalid}
	}
	onlyUser := func(s string) []string {
		return []string{resttest.Unauthorized, s, resttest.Unauthorized, resttest.Unauthorized, resttest.Unauthorized, resttest.Unauthorized, resttest.Unauthorized, resttest.Unauthorized, resttest.Unauthorized, resttest.Unauthorized, resttest.AuthInvalid}
	}
	userOrAdmin := func(s string) []string {
		return []string{resttest.Unauthorized, s, s, s, s, resttest.Unauthorized, s, resttest.Unauthorized, resttest.Unauthorized, resttest.Unauthorized, resttest.AuthInvalid}
	}
	rows = append(rows, []accessRow{
		{"GET", "/management/orgs/acme/_mfa", nil, members(resttest.OK)}, {"PUT", "/management/orgs/acme/_mfa", json, self(resttest.IllegalArgument)},
		{"GET", adminFactor, nil, self(resttest.OK)}, {"POST", adminFactor, json, onlyOwner(reauth)}, {"PUT", adminFactor, json, onlyOwner(resttest.IllegalArgument)}, {"DELETE", adminFactor, nil, self(resttest.IllegalArgument)},
		{"GET", userFactor, nil, userOrAdmin(resttest.OK)}, {"POST", userFactor, json, onlyUser(reauth)}, {"PUT", userFactor, json, onlyUser(resttest.IllegalArgument)}, {"DELETE", userFactor, nil, userOrAdmin(resttest.IllegalArgument)},
		{"POST", "/management/users/acmeowner/_recoverycodes", json, onlyOwner(resttest.IllegalArgument)}, {"POST", "/acme/shop/users/lee/_recoverycodes", json, onlyUser(resttest.IllegalArgument)},
		{"GET", "/acme/shop/users/lee/_providers", nil, userOrAdmin(resttest.OK)}, {"POST", "/acme/shop/users/lee/_providers", json, onlyUser(resttest.IllegalArgument)},
		{"DELETE", "/acme/shop/users/lee/_providers", nil, userOrAdmin(resttest.IllegalArgument)}, {"POST", "/acme/shop/users/lee/_upgrade", json, onlyUser(resttest.IllegalArgument)},
	}...)
	const adminKeys, userKeys, disabled, none = "/management/users/acmeowner/_passkeys", "/acme/shop/users/lee/_passkeys", "403 forbidden_service_operation", "404 service_resource_not_found"
	rows = append(rows, []accessRow{
		{"POST", "/management/_passkeys", json, anyCaller(resttest.OK)}, {"POST", "/management/_emailcode", json, anyCaller(resttest.IllegalArgument)},
		{"POST", "/acme/shop/_passkeys", json, anyCaller(disabled)}, {"POST", "/acme/shop/_emailcode", json, anyCaller(disabled)},
		{"GET", adminKeys, nil, self(resttest.OK)}, {"POST", adminKeys, json, onlyOwner(reauth)}, {"PUT", adminKeys, json, onlyOwner(resttest.IllegalArgument)},
		{"PUT", adminKeys + "/0", json, onlyOwner(resttest.IllegalArgument)}, {"DELETE", adminKeys + "/0", nil, self(none)},
		{"GET", userKeys, nil, userOrAdmin(resttest.OK)}, {"POST", userKeys, json, onlyUser(disabled)}, {"PUT", userKeys, json, onlyUser(disabled)},
		{"PUT", userKeys + "/0", json, onlyUser(resttest.IllegalArgument)}, {"DELETE", userKeys + "/0", nil, userOrAdmin(none)},
	}...)
	// These requests revoke the caller's token, so later requests by that caller are rejected.
	over := func(s []string, columns ...int) []string {
		s = append([]string(nil), s...)
		for _, c := range columns {
			s[c] = resttest.AuthInvalid
		}
		return s
	}
	const user, member = 1, 4
	lee := []string{resttest.Unauthorized, resttest.OK, resttest.OK, resttest.OK, resttest.OK, resttest.Unauthorized, resttest.OK, resttest.Unauthorized, resttest.Unauthorized, resttest.Unauthorized, resttest.AuthInvalid}
	return append(rows,
		accessRow{"PUT", "/management/users/acmeowner/revoketokens", nil, self(resttest.OK)},
		accessRow{"POST", "/management/users/acmeowner/revoketokens", nil, over(self(resttest.OK), member)},
		accessRow{"PUT", "/management/orgs/acme/users/acmeowner/revoketokens", nil, over(self(resttest.OK), member)},
		accessRow{"POST", "/management/orgs/acme/users/acmeowner/revoketokens", nil, over(self(resttest.OK), member)},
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
			a := w.Request(apitest.Call{Method: r.method, Path: r.path, Token: c.token, Body: r.body})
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
			if last := r.want[len(r.want)-1]; last != resttest.AuthInvalid {
				want = last
			}
			if a := w.Request(apitest.Call{Method: r.method, Path: r.path, Token: c.token, Body: r.body}); a.Error() != want {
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
