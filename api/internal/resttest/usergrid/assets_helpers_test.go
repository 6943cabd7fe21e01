package usergrid_test

import (
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
)

// assetClient extends the REST test client with helpers for one feature.
type assetClient struct{ *apitest.Rest }

// assetClientFor returns a test client for a server that is already running.
func assetClientFor(t *testing.T, s *apitest.Server, token string) *assetClient {
	return &assetClient{&apitest.Rest{T: t, Server: s, Token: token}}
}

func (r *assetClient) as(token string) *assetClient { return &assetClient{r.As(token)} }

func runAssetTest(t *testing.T, test func(*testing.T, *assetClient)) {
	apitest.RunOnNodeAndCluster(t, func(t *testing.T, r *apitest.Rest) { test(t, &assetClient{r}) })
}
