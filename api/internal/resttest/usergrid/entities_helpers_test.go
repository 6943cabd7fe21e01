package usergrid_test

import (
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
)

// rest is an API test client with helpers for one feature.
type rest struct{ *apitest.Rest }

func newRest(t *testing.T) *rest { return &rest{apitest.NewRest(t)} }

func newSharedRest(t *testing.T) *rest { return &rest{apitest.NewSharedRest(t)} }

// restFor returns a test client for an existing server.
func restFor(t *testing.T, s *apitest.Server, token string) *rest {
	return &rest{&apitest.Rest{T: t, Server: s, Token: token}}
}

func (r *rest) as(token string) *rest { return &rest{r.As(token)} }

// newDefaultApp returns guest and administrator clients for an application that has only the
// default permissions.
func newDefaultApp(t *testing.T) (guest, admin *rest) {
	g, a := apitest.NewPrivateApp(t)
	return &rest{g}, &rest{a}
}

// closeGroups prevents guests and users from joining groups. It revokes their default full access
// and gives users access to custom collections only. Tests call it before setting a rule that
// refers to groups, because the server rejects such a rule as long as anyone can join a group.
func (r *rest) closeGroups() {
	r.Helper()
	for _, role := range []string{"guest", "default"} {
		r.Request("DELETE", "/roles/"+role+"/permissions?permission=get,put,post,delete:/**", "")
	}
	r.OK("POST", "/roles/default/permissions", `{"permission":"get,put,post,delete:/${data}/**"}`)
}
