package usergrid_test

import (
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
)

// activityClient is an API test client with helpers for one feature.
type activityClient struct{ *apitest.Rest }

func newActivityClient(t *testing.T) *activityClient { return &activityClient{apitest.NewRest(t)} }

func (r *activityClient) as(token string) *activityClient { return &activityClient{r.As(token)} }

func runActivityTest(t *testing.T, test func(*testing.T, *activityClient)) {
	apitest.RunOnNodeAndCluster(t, func(t *testing.T, r *apitest.Rest) { test(t, &activityClient{r}) })
}
