package extensions_test

import (
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/internal/resttest"
	"github.com/trellisdb/trellis/api/server"
)

func TestRevocationReachesEveryNode(t *testing.T) {
	w := apitest.NewClusterWorld(t)
	key, id := createKey(w, shopKeys, apitest.Object{"permissions": []string{"get:/things/**,/notes/**"}})
	session := signInWith(w, "phone")
	for token, revoke := range map[string]apitest.Call{
		key:     {Method: "DELETE", Path: shopKeys + "/" + id, Token: w.Acme.Owner},
		session: {Method: "DELETE", Path: mySessions + "/others", Token: w.Acme.User},
	} {
		for range 3 { // Successive requests go to different nodes.
			w.Usable(token, "/acme/shop/things")
		}
		awaitEnd := watchNotes(w, token)
		w.OK(revoke)
		for range 3 {
			w.Rejected(resttest.AuthInvalid, apitest.Call{Path: "/acme/shop/things", Token: token})
		}
		awaitEnd()
	}
}

func TestLimitedAPIKeyCallsFunctionsByRole(t *testing.T) {
	w := apitest.NewWorldWith(t, apitest.Options{Config: func(c *server.Config) { c.Functions.Organizations = []string{"*"} }})
	deployer, _ := createKey(w, shopKeys, apitest.Object{"fullAccess": true})
	w.OK(apitest.Call{Method: "PUT", Path: "/management/orgs/acme/apps/shop/functions", Token: deployer, Body: apitest.Object{"code": `import { query } from 'trellis'
		export const byRole = query({ allow: ['admin'] }, () => 1)
		export const byUser = query({ allow: 'users' }, () => 1)`}})
	withRole, _ := createKey(w, shopKeys, apitest.Object{"roles": []string{"admin"}})
	withPaths, _ := createKey(w, shopKeys, apitest.Object{"permissions": []string{"get,post,put,delete:/**"}})
	w.OK(apitest.Call{Method: "POST", Path: "/acme/shop/_functions/byRole", Token: withRole})
	w.Rejected(resttest.Unauthorized, apitest.Call{Method: "POST", Path: "/acme/shop/_functions/byUser", Token: withRole})
	w.Rejected(resttest.Unauthorized, apitest.Call{Method: "POST", Path: "/acme/shop/_functions/byRole", Token: withPaths})
}
