package resttest_test

import (
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
)

func TestActionsCannotUseCredentialRoutes(t *testing.T) {
	t.Parallel()
	s := shopIn(apitest.NewWorld(t))
	s.deploy(actor)
	s.returns("[]", s.eval("act", `const allowed = []
		for (const path of ['/users/lee/_mfa', '/user/lee/_MFA;limit=1', '/users/lee/_recoverycodes', '/users/lee/_passkeys', '/users/lee/_providers',
			'/users/lee/_upgrade', '/_passkeys', '/_emailcode', '/users/lee/_sessions'])
			for (const method of ['GET', 'POST', 'DELETE'])
				if (!await ctx.app.request(method, path).then(() => false, e => e.status === 403 && e.message.includes('path segment'))) allowed.push(method + path)
		return allowed`))
}

func TestAnonymousUsersCannotCallFunctionsForUsers(t *testing.T) {
	t.Parallel()
	w := apitest.NewWorld(t)
	s := shopIn(w)
	s.deploy(`export const members = query({ allow: 'users' }, () => 1);`)
	s.rest("PUT", "", apitest.Object{"sign_in_settings": apitest.Object{"anonymous": true}})
	token := s.OK(apitest.Call{Method: "POST", Path: shopPath + "/token", Body: apitest.Object{"grant_type": "anonymous"}}).Str("access_token")
	s.Rejected("401 unauthorized", functionCall(token, "members", "{}"))
	s.OK(functionCall(w.Acme.User, "members", "{}"))
}
