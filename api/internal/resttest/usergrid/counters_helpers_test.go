package usergrid_test

import (
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
)

// counterClient is an API test client with helpers for one feature.
type counterClient struct{ *apitest.Rest }

func newCounterClient(t *testing.T) *counterClient { return &counterClient{apitest.NewRest(t)} }

// counterClientFor returns a test client for an existing server.
func counterClientFor(t *testing.T, s *apitest.Server, token string) *counterClient {
	return &counterClient{&apitest.Rest{T: t, Server: s, Token: token}}
}

// newPrivateCounterApp returns guest and administrator clients for an application that has only the
// default permissions.
func newPrivateCounterApp(t *testing.T) (guest, admin *counterClient) {
	g, a := apitest.NewPrivateApp(t)
	return &counterClient{g}, &counterClient{a}
}

func runCounterTest(t *testing.T, test func(*testing.T, *counterClient)) {
	apitest.RunOnNodeAndCluster(t, func(t *testing.T, r *apitest.Rest) { test(t, &counterClient{r}) })
}
