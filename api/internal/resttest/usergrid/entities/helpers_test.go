package resttest_test

import (
	"github.com/trellisdb/trellis/api/apitest"
)

type (
	world    = apitest.World
	call     = apitest.Call
	response = apitest.Result
	object   = apitest.Object
)

const (
	password = apitest.Password
	formType = "application/x-www-form-urlencoded"
)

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
