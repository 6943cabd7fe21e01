package appconfig

import "github.com/trellisdb/trellis/api/internal/base/route"

// This file declares the parameters, requests and responses of the package's routes.

type documentResult struct {
	route.Result[Document]
	ETag string `json:"etag" doc:"version of the configuration, for If-Match"`
}

type applyParams struct {
	route.ConditionParams
	DryRun           bool   `json:"dryRun,omitempty" doc:"only validate the configuration and report the changes"`
	Prune            bool   `json:"prune,omitempty" doc:"drop the collections, roles, providers and webhooks that are omitted"`
	AllowDestructive bool   `json:"allowDestructive,omitempty" doc:"allow changes that delete or expose data, or may make entities invalid"`
	Cursor           string `json:"cursor,omitempty" doc:"cursor of the previous dry run"`
}

type dropParams struct {
	Confirm string `json:"confirm" example:"items" doc:"name of the collection"`
}

type dropResult struct {
	route.Envelope
	Collection string `json:"collection" doc:"name of the collection"`
}

type lockParams struct {
	ID string `json:"id" example:"build-17" doc:"unique name of the deployment, chosen by the client"`
}

type acquireParams struct {
	lockParams
	Renew bool `json:"renew,omitempty" doc:"fail unless the deployment still holds the lock"`
}
