package functions_test

import (
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/internal/resttest"
)

func TestActionsCannotUseCredentialRoutes(t *testing.T) {
	t.Parallel()
	s := resttest.ShopIn(apitest.NewWorld(t))
	s.Deploy(resttest.Actor)
	s.Returns("[]", s.Eval("act", `const allowed = []
		for (const path of ['/users/lee/_mfa', '/user/lee/_MFA;limit=1', '/users/lee/_recoverycodes', '/users/lee/_passkeys', '/users/lee/_providers',
			'/users/lee/_upgrade', '/_passkeys', '/_emailcode', '/users/lee/_sessions'])
			for (const method of ['GET', 'POST', 'DELETE'])
				if (!await ctx.app.request(method, path).then(() => false, e => e.status === 403 && e.message.includes('path segment'))) allowed.push(method + path)
		return allowed`))
}

func TestAnonymousUsersCannotCallFunctionsForUsers(t *testing.T) {
	t.Parallel()
	w := apitest.NewWorld(t)
	s := resttest.ShopIn(w)
	s.Deploy(`export const members = query({ allow: 'users' }, () => 1);`)
	s.AsAdmin("PUT", "", apitest.Object{"sign_in_settings": apitest.Object{"anonymous": true}})
	token := s.OK(apitest.Call{Method: "POST", Path: resttest.ShopPath + "/token", Body: apitest.Object{"grant_type": "anonymous"}}).Str("access_token")
	s.Rejected("401 unauthorized", resttest.FunctionCall(token, "members", "{}"))
	s.OK(resttest.FunctionCall(w.Acme.User, "members", "{}"))
}
