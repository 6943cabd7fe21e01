package resttest

// Expected responses, each written as an HTTP status and an optional error code.
const (
	// OK is the status of a successful response.
	OK = "200"
	// Unauthorized is the response to a caller that lacks a permission.
	Unauthorized = "401 unauthorized"
	// AuthInvalid is the response to a revoked or invalid token.
	AuthInvalid = "401 auth_invalid"
	// IllegalArgument is the response to an invalid argument.
	IllegalArgument = "400 illegal_argument"
	// ManagementError is the response of the management API to an unknown name.
	ManagementError = "400 management"
	// ResourceNotFound is the response to a path that names no resource.
	ResourceNotFound = "404 service_resource_not_found"
	// EntityNotFound is the response to a request for an unknown entity.
	EntityNotFound = "404 entity_not_found"
	// InvalidGrant is the response to a token request with invalid credentials.
	InvalidGrant = "400 invalid_grant"
	// Forbidden is the response to an operation that the service does not allow.
	Forbidden = "403 forbidden_service_operation"
	// Rejected is the response to a request that a function rejects.
	Rejected = "400 rejected"
	// FunctionFailed is the response to a function that throws an exception.
	FunctionFailed = "500 function_failed"
)
