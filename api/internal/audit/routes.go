package audit

import (
	"slices"
	"strings"

	"github.com/trellisdb/trellis/api/internal/wire"
)

// AccessDenied is the action of a denied request whose route has no action of its own.
const AccessDenied = "access"

const (
	// notRecorded classifies a route that changes nothing of administrative interest and reveals
	// no secrets.
	notRecorded = ""
	// byHandler classifies a route whose handler sets [wire.Audit.Action] or [wire.Audit.SignIn],
	// because the path does not determine the action.
	byHandler = ""
)

// Prefixes of route patterns.
const (
	org    = "/management/orgs/{org}"
	member = org + "/users/{user}"
	app    = org + "/apps/{app}"
	admin  = "/management/users/{user}"
	in     = wire.ApplicationPrefix
	user   = in + "/users/{who}"
)

// routes classifies every route of the server. A key consists of comma-separated methods and a
// pattern, and its value is the action to record. The name of an action has these effects:
//
//   - "admin." starts an action on an administrator's account. Each organization of that
//     administrator receives the event.
//   - The prefixes in [isDataAction] start actions that applications perform routinely. They are
//     stored in the background, and repetitions are counted.
//   - ".read" ends an action that reveals a secret. It is also stored in the background.
var routes = map[string]string{
	"GET,POST /management/token":     byHandler,
	"GET,POST /management/me":        byHandler,
	"GET,POST /management/authorize": byHandler,
	"GET /management/tokendetails":   notRecorded,
	"GET /management/externaltoken":  notRecorded,

	"POST /management/orgs":              "organization.create",
	"GET /management/orgs":               notRecorded,
	"GET " + org:                         notRecorded,
	"PUT " + org:                         "organization.update",
	"DELETE " + org:                      "organization.delete",
	"POST " + org + "/restore":           "organization.restore",
	"GET " + org + "/activate":           "organization.activate",
	"GET " + org + "/_activate":          notRecorded,
	"POST " + org + "/_activate":         "organization.activate",
	"GET " + org + "/confirm":            "organization.confirm",
	"GET " + org + "/reactivate":         "organization.reactivate",
	"GET " + org + "/audit":              notRecorded,
	"GET " + org + "/feed":               notRecorded,
	"GET " + org + "/credentials":        "credentials.read",
	"POST " + org + "/credentials":       "credentials.rotate",
	"GET " + org + "/config":             notRecorded,
	"PUT " + org + "/config":             "organization.settings",
	"GET " + org + "/ratelimits":         notRecorded,
	"PUT " + org + "/ratelimits":         "ratelimits.update",
	"POST " + org + "/export":            "export.create",
	"GET " + org + "/export/{job}":       notRecorded,
	"GET " + org + "/export/{job}/files": notRecorded,
	"GET " + org + "/tasks":              notRecorded,

	"GET " + org + "/users":                notRecorded,
	"POST " + org + "/users":               "member.add",
	"GET,POST " + org + "/users/resetpw":   notRecorded,
	"GET " + member:                        notRecorded,
	"PUT " + member:                        "member.update",
	"DELETE " + member:                     "member.remove",
	"PUT,POST " + member + "/password":     "admin.password",
	"GET,POST " + member + "/resetpw":      byHandler,
	"GET " + member + "/activate":          "admin.activate",
	"GET " + member + "/confirm":           "admin.confirm",
	"GET " + member + "/reactivate":        "admin.reactivate",
	"GET " + member + "/feed":              notRecorded,
	"PUT,POST " + member + "/revoketokens": "admin.revoke",
	"PUT,POST " + member + "/revoketoken":  "admin.revoke",

	"POST /management/users":              "admin.create",
	"GET,POST /management/users/resetpw":  notRecorded,
	"GET " + admin:                        byHandler,
	"PUT " + admin:                        "admin.update",
	"PUT,POST " + admin + "/password":     "admin.password",
	"GET,POST " + admin + "/resetpw":      byHandler,
	"GET " + admin + "/activate":          "admin.activate",
	"GET " + admin + "/_activate":         notRecorded,
	"POST " + admin + "/_activate":        "admin.activate",
	"GET " + admin + "/confirm":           "admin.confirm",
	"GET " + admin + "/_confirm":          notRecorded,
	"POST " + admin + "/_confirm":         "admin.confirm",
	"GET " + admin + "/reactivate":        "admin.reactivate",
	"GET " + admin + "/feed":              notRecorded,
	"GET " + admin + "/orgs":              notRecorded,
	"POST " + admin + "/orgs":             "organization.create",
	"PUT " + admin + "/orgs/{org}":        "member.add",
	"DELETE " + admin + "/orgs/{org}":     "member.remove",
	"PUT,POST " + admin + "/revoketokens": "admin.revoke",
	"PUT,POST " + admin + "/revoketoken":  "admin.revoke",

	"GET " + org + "/keys":          notRecorded,
	"POST " + org + "/keys":         "key.create",
	"DELETE " + org + "/keys/{key}": "key.revoke",
	"GET " + app + "/keys":          notRecorded,
	"POST " + app + "/keys":         "key.create",
	"DELETE " + app + "/keys/{key}": "key.revoke",

	"GET " + admin + "/sessions":              notRecorded,
	"DELETE " + admin + "/sessions/{session}": "admin.revoke",
	"GET " + user + "/_sessions":              notRecorded,
	"DELETE " + user + "/_sessions/{session}": "user.revoke",

	"GET " + org + "/_mfa":              notRecorded,
	"PUT " + org + "/_mfa":              "organization.mfa",
	"GET " + admin + "/_mfa":            notRecorded,
	"POST " + admin + "/_mfa":           "admin.mfa.start",
	"PUT " + admin + "/_mfa":            "admin.mfa.enable",
	"DELETE " + admin + "/_mfa":         "admin.mfa.remove",
	"POST " + admin + "/_recoverycodes": "admin.mfa.codes",
	"GET,POST " + user + "/_mfa":        notRecorded,
	"PUT " + user + "/_mfa":             "user.mfa.enable",
	"DELETE " + user + "/_mfa":          "user.mfa.remove",
	"POST " + user + "/_recoverycodes":  "user.mfa.codes",

	"POST /management/_emailcode":              notRecorded,
	"POST /management/_passkeys":               notRecorded,
	"POST " + in + "/_emailcode":               notRecorded,
	"POST " + in + "/_passkeys":                notRecorded,
	"GET,POST " + admin + "/_passkeys":         notRecorded,
	"PUT " + admin + "/_passkeys":              "admin.passkey.add",
	"PUT " + admin + "/_passkeys/{passkey}":    "admin.passkey.rename",
	"DELETE " + admin + "/_passkeys/{passkey}": "admin.passkey.remove",
	"GET,POST " + user + "/_passkeys":          notRecorded,
	"PUT " + user + "/_passkeys":               "user.passkey.add",
	"PUT " + user + "/_passkeys/{passkey}":     "user.passkey.rename",
	"DELETE " + user + "/_passkeys/{passkey}":  "user.passkey.remove",

	"GET " + user + "/_providers":    notRecorded,
	"POST " + user + "/_providers":   "user.provider.link",
	"DELETE " + user + "/_providers": "user.provider.unlink",
	"POST " + user + "/_upgrade":     "user.upgrade",

	"GET /apps":                                   notRecorded,
	"GET " + org + "/apps":                        notRecorded,
	"POST " + org + "/apps":                       "application.create",
	"PUT " + org + "/apps/{deleted}":              "application.restore",
	"GET " + app:                                  notRecorded,
	"DELETE " + app:                               "application.delete",
	"GET " + app + "/credentials":                 "credentials.read",
	"POST " + app + "/credentials":                "credentials.rotate",
	"GET " + app + "/_size":                       notRecorded,
	"GET " + app + "/collections/_size":           notRecorded,
	"GET " + app + "/{collection}/_size":          notRecorded,
	"GET " + app + "/status":                      notRecorded,
	"GET " + app + "/access":                      notRecorded,
	"PUT " + app + "/access":                      "application.access",
	"GET " + app + "/branding":                    notRecorded,
	"PUT " + app + "/branding":                    "application.branding",
	"GET " + app + "/config":                      notRecorded,
	"PUT " + app + "/config":                      "application.apply",
	"DELETE " + app + "/collections/{collection}": "collection.drop",
	"GET " + app + "/ratelimits":                  notRecorded,
	"PUT " + app + "/ratelimits":                  "ratelimits.update",
	"GET " + app + "/quota":                       notRecorded,
	"PUT " + app + "/quota":                       "quota.update",
	"GET " + app + "/quota/users/{who}":           notRecorded,

	"GET " + app + "/sia-provider":    notRecorded,
	"POST " + app + "/sia-provider":   "provider.set",
	"DELETE " + app + "/sia-provider": "provider.remove",

	"POST " + app + "/import":                           "import.create",
	"GET " + app + "/imports":                           notRecorded,
	"POST " + app + "/imports":                          "import.create",
	"GET " + app + "/imports/{job}":                     notRecorded,
	"GET " + app + "/imports/{job}/files":               notRecorded,
	"GET " + app + "/imports/{job}/files/{file}":        notRecorded,
	"GET " + app + "/imports/{job}/files/{file}/errors": notRecorded,
	"PUT " + app + "/imports/{job}/data":                notRecorded,
	"POST " + app + "/export":                           "export.create",
	"POST " + app + "/collection/{collection}/export":   "export.create",
	"GET " + app + "/exports":                           notRecorded,
	"POST " + app + "/exports":                          "export.create",
	"GET " + app + "/exports/{job}":                     notRecorded,
	"DELETE " + app + "/exports/{job}":                  "export.delete",
	"GET " + app + "/exports/{job}/data":                "export.download",
	"GET " + app + "/tasks":                             notRecorded,
	"GET " + app + "/tasks/{task}":                      notRecorded,
	"DELETE " + app + "/tasks/{task}":                   "task.cancel",

	"GET " + app + "/functions":                     notRecorded,
	"PUT " + app + "/functions":                     "functions.deploy",
	"DELETE " + app + "/functions":                  "functions.undeploy",
	"GET " + app + "/functions/calls":               notRecorded,
	"POST " + app + "/functions/calls/{call}/retry": "functions.call.retry",
	"DELETE " + app + "/functions/calls/{call}":     "functions.call.delete",
	"GET " + app + "/functions/secrets":             notRecorded,
	"PUT " + app + "/functions/secrets/{name}":      "functions.secret.set",
	"DELETE " + app + "/functions/secrets/{name}":   "functions.secret.delete",
	"GET " + app + "/functions/logs":                notRecorded,
	"GET " + app + "/site":                          notRecorded,
	"PUT " + app + "/site":                          "site.deploy",
	"DELETE " + app + "/site":                       "site.undeploy",
	"POST " + app + "/site/rollback":                "site.rollback",

	"GET " + app + "/webhooks":                   notRecorded,
	"POST " + app + "/webhooks":                  "webhook.create",
	"GET " + app + "/webhooks/{webhook}":         notRecorded,
	"PUT " + app + "/webhooks/{webhook}":         "webhook.update",
	"DELETE " + app + "/webhooks/{webhook}":      "webhook.delete",
	"POST " + app + "/webhooks/{webhook}/secret": "webhook.rotate",

	"GET /system/audit":                                     notRecorded,
	"GET /system/hosts":                                     notRecorded,
	"PUT /system/hosts/{host}":                              "host.approve",
	"DELETE /system/hosts/{host}":                           "host.revoke",
	"PUT /system/database/setup":                            "system.setup",
	"PUT /system/database/bootstrap":                        "system.setup",
	"GET,PUT /system/superuser/setup":                       "system.superuser",
	"GET /system/migrate/status":                            notRecorded,
	"GET /system/migrate/count":                             notRecorded,
	"PUT /system/migrate/set":                               notRecorded,
	"PUT /system/migrate/run":                               notRecorded,
	"PUT /system/migrate/run/{plugin}":                      notRecorded,
	"GET /system/queue/size":                                notRecorded,
	"POST /system/index/rebuild":                            notRecorded,
	"POST /system/index/rebuild/management":                 notRecorded,
	"POST /system/index/rebuild/{application}":              "collection.reindex",
	"POST /system/index/rebuild/{application}/{collection}": "collection.reindex",
	"GET /system/index/rebuild/{job}":                       notRecorded,
	"DELETE /system/applications/{application}":             "application.clear",
	"GET /system/applications/{application}/job/{job}":      notRecorded,
	"POST /system/connection/dedup/{application}":           notRecorded,
	"GET /system/backup":                                    "backup.download",
	"GET /system/cluster":                                   notRecorded,
	"GET /system/applications":                              notRecorded,
	"PUT /system/cluster/settings":                          "cluster.settings",
	"GET /system/cluster/verify/{partition}":                "cluster.verify",
	"PUT /system/cluster/resume":                            "cluster.resume",
	"POST /system/files/move":                               "files.move",
	"PUT /system/cluster/nodes/{node}/drain":                "cluster.drain",
	"PUT /system/cluster/nodes/{node}/activate":             "cluster.activate",
	"DELETE /system/cluster/nodes/{node}":                   "cluster.remove",
	"GET /system/certificates":                              notRecorded,
	"PUT /system/certificates/{domain}/retry":               "certificate.retry",
	"GET /system/backups":                                   notRecorded,
	"GET /system/requests":                                  notRecorded,
	"GET /system/queries/slow":                              notRecorded,
	"GET /system/tasks":                                     notRecorded,
	"PUT /system/tasks/{task}/retry":                        "task.retry",
	"DELETE /system/tasks/{task}":                           "task.cancel",

	"GET,POST " + in + "/token":                byHandler,
	"GET,POST " + in + "/authorize":            notRecorded,
	"GET,POST " + in + "/authorize/{provider}": notRecorded,
	"GET,POST " + in + "/auth/{service}":       notRecorded,
	"GET " + in + "/credentials":               "credentials.read",
	"POST " + in + "/credentials":              "credentials.rotate",
	"GET " + in + "/export":                    "export.create",
	"GET,POST " + in + "/users/resetpw":        notRecorded,
	"GET " + user + "/token":                   "user.impersonate",
	"PUT,POST " + user + "/revoketokens":       "user.revoke",
	"PUT,POST " + user + "/revoketoken":        "user.revoke",
	"GET,POST " + user + "/resetpw":            byHandler,
	"GET " + user + "/activate":                "user.activate",
	"GET " + user + "/_activate":               notRecorded,
	"POST " + user + "/_activate":              "user.activate",
	"GET " + user + "/confirm":                 "user.confirm",
	"GET " + user + "/_confirm":                notRecorded,
	"POST " + user + "/_confirm":               "user.confirm",
	"GET " + user + "/reactivate":              notRecorded,

	"GET,POST,PUT,DELETE " + in + "/{path:*}":          byHandler,
	"POST " + in + "/_batch":                           byHandler,
	"GET,POST,PUT,DELETE " + in + "/_functions/{name}": notRecorded,
	"GET " + in + "/_changes":                          notRecorded,
	"GET " + in + "/{collection}/_changes":             notRecorded,
	"GET " + in + "/status":                            notRecorded,
	"GET " + in + "/openapi.json":                      notRecorded,

	"GET,POST " + in + "/_teams":                               notRecorded,
	"GET,PUT " + in + "/_teams/{team}":                         notRecorded,
	"DELETE " + in + "/_teams/{team}":                          "team.delete",
	"GET " + in + "/_teams/{team}/members":                     notRecorded,
	"PUT,DELETE " + in + "/_teams/{team}/members/{member}":     "team.members",
	"GET " + in + "/_teams/{team}/invitations":                 notRecorded,
	"POST " + in + "/_teams/{team}/invitations":                "team.invitations",
	"DELETE " + in + "/_teams/{team}/invitations/{invitation}": "team.invitations",
	"GET " + in + "/_invitations":                              notRecorded,
	"POST " + in + "/_invitations/{invitation}":                "team.members",
	"DELETE " + in + "/_invitations/{invitation}":              notRecorded,

	"GET /":                  notRecorded,
	"GET /openapi.json":      notRecorded,
	"GET /docs":              notRecorded,
	"GET /status":            notRecorded,
	"GET /status/heap":       notRecorded,
	"GET /status/queue":      notRecorded,
	"GET /lb-status":         notRecorded,
	"GET /metrics":           notRecorded,
	"GET /testproperties":    notRecorded,
	"GET /client.js":         notRecorded,
	"GET /client.js.map":     notRecorded,
	"GET /client.d.ts":       notRecorded,
	"GET /client.tgz":        notRecorded,
	"GET /portal":            notRecorded,
	"GET /portal/{file}":     notRecorded,
	"GET /portal/lib/{file}": notRecorded,
}

// ActionOf returns the action of a route, which is empty if the route has none, and reports
// whether the route is classified. It is too slow to call for each request.
func ActionOf(method, pattern string) (action string, classified bool) {
	for key, action := range routes {
		if methods, p, _ := strings.Cut(key, " "); p == pattern && slices.Contains(strings.Split(methods, ","), method) {
			return action, true
		}
	}
	return "", false
}

// isDataAction reports whether an action can be part of an application's ordinary traffic.
func isDataAction(action string) bool {
	return slices.ContainsFunc([]string{"entities.", "user.", "group.", "team."}, func(prefix string) bool { return strings.HasPrefix(action, prefix) })
}
