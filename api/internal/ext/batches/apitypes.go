package batches

import "github.com/trellisdb/trellis/api/internal/base/route"

// This file declares the parameters, requests and responses of the package's routes.

type batchRequest struct {
	Operations []operationRequest `json:"operations"`
}

type operationRequest struct {
	Method      string       `json:"method" enum:"GET,POST,PUT,DELETE" doc:"GET only checks conditions"`
	Path        string       `json:"path" doc:"path of a collection, entity or connection"`
	ID          string       `json:"id,omitempty" doc:"name by which later operations refer to the created entity"`
	Body        route.Object `json:"body,omitempty" doc:"properties to write"`
	Add         route.Object `json:"add,omitempty" doc:"numbers to add, by property; without a body, a UUID in the path must exist"`
	If          string       `json:"if,omitempty" doc:"condition that the entity must match"`
	IfMatch     string       `json:"ifMatch,omitempty" doc:"ETag that the entity must have, or *"`
	IfNoneMatch string       `json:"ifNoneMatch,omitempty" doc:"the value * requires that the entity does not exist"`
}

type operationResult struct {
	Result string             `json:"result" enum:"created,changed,deleted,checked,connected,disconnected"`
	UUID   string             `json:"uuid,omitempty" doc:"absent if the caller may not read the entity"`
	ETag   string             `json:"etag,omitempty" doc:"new version of the entity"`
	Added  map[string]float64 `json:"added,omitempty" doc:"new values of the properties in add"`
}
