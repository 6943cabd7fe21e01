package accounts_test

import (
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/storage/leaktest"
	"github.com/trellisdb/trellis/storage/testscale"
	"github.com/trellisdb/trellis/storage/waittest"
)

// sharedCluster is a shared three-node cluster for tests that send concurrent requests to different nodes.
var sharedCluster apitest.SharedCluster

func TestMain(m *testing.M) {
	testscale.ReduceGC()
	waittest.RaiseParallelism()
	leaktest.Exit(sharedCluster.Run(m))
}

type (
	world    = apitest.World
	call     = apitest.Call
	response = apitest.Result
	object   = apitest.Object
)

const password = apitest.Password

// These constants are expected responses, each written as an HTTP status and an optional error
// code.
const (
	yes      = "200"
	no       = "401 unauthorized"
	revoked  = "401 auth_invalid"
	arg      = "400 illegal_argument"
	unknown  = "400 management"
	missing  = "404 service_resource_not_found"
	notFound = "404 entity_not_found"
	nowhere  = "404 not_found"
	grant    = "400 invalid_grant"
	social   = "400 invalid_request"
)
