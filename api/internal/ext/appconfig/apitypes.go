package appconfig

import "github.com/trellisdb/trellis/api/internal/base/route"

// This file declares the parameters, requests and responses of the package's routes.

type documentResult struct {
	route.Result[Document]
	ETag string `json:"etag" doc:"version of the configuration, for If-Match"`
}

type accessResult struct {
	route.Result[[]CollectionAccess]
	Warnings []string `json:"warnings" doc:"rules that expose entities through inner entities that the caller cannot read"`
}

type dropParams struct {
	Confirm string `json:"confirm" example:"items" doc:"name of the collection"`
}

type dropResult struct {
	route.Envelope
	Collection string `json:"collection" doc:"name of the collection"`
}
