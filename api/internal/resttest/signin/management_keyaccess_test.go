//go:build e2e

package resttest_test

import (
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/server"
)

func TestRevocationReachesEveryNode(t *testing.T) {
	w := apitest.NewClusterWorld(t)
	key, id := createKey(w, shopKeys, object{"permissions": []string{"get:/things/**,/notes/**"}})
	session := signInWith(w, "phone")
	for token, revoke := range map[string]call{
		key:     {Method: "DELETE", Path: shopKeys + "/" + id, Token: w.Acme.Owner},
		session: {Method: "DELETE", Path: mySessions + "/others", Token: w.Acme.User},
	} {
		for range 3 { // Successive requests go to different nodes.
			w.Usable(token, "/acme/shop/things")
		}
		awaitEnd := watchNotes(w, token)
		w.OK(revoke)
		for range 3 {
			w.Rejected(revoked, call{Path: "/acme/shop/things", Token: token})
		}
		awaitEnd()
	}
}

func TestLimitedAPIKeyCallsFunctionsByRole(t *testing.T) {
	w := apitest.NewWorldWith(t, apitest.Options{Config: func(c *server.Config) { c.Functions.Organizations = []string{"*"} }})
	deployer, _ := createKey(w, shopKeys, object{"fullAccess": true})
	w.OK(call{Method: "PUT", Path: "/management/orgs/acme/apps/shop/functions", Token: deployer, Body: object{"code": `import { query } from 'trellis'
		export const byRole = query({ allow: ['admin'] }, () => 1)
		export const byUser = query({ allow: 'users' }, () => 1)`}})
	withRole, _ := createKey(w, shopKeys, object{"roles": []string{"admin"}})
	withPaths, _ := createKey(w, shopKeys, object{"permissions": []string{"get,post,put,delete:/**"}})
	w.OK(call{Method: "POST", Path: "/acme/shop/_functions/byRole", Token: withRole})
	w.Rejected(no, call{Method: "POST", Path: "/acme/shop/_functions/byUser", Token: withRole})
	w.Rejected(no, call{Method: "POST", Path: "/acme/shop/_functions/byRole", Token: withPaths})
}
