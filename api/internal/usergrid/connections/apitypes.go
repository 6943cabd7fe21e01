package connections

import "github.com/trellisdb/trellis/api/internal/base/route"

// This file declares the parameters, requests and responses of the package's routes.

type activityRequest struct {
	route.Open
	Verb      string       `json:"verb" doc:"action, such as post"`
	Content   string       `json:"content,omitempty"`
	Actor     route.Object `json:"actor,omitempty" doc:"author of the activity"`
	Published int64        `json:"published,omitempty" doc:"publication time, in Unix milliseconds"`
}
