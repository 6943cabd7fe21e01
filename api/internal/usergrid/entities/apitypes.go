package entities

import (
	"github.com/trellisdb/trellis/api/internal/base/route"
	"github.com/trellisdb/trellis/query"
)

// This file declares the parameters, requests and responses of the package's routes.

// StrictParams declares the parameter that [wire.Request.Strict] reads.
type StrictParams struct {
	Strict bool `json:"strict,omitempty" doc:"reject unknown parameters, invalid limits and text after the query"`
}

// QueryParams declares the parameters that select a page of entities.
type QueryParams struct {
	route.PageParams
	StrictParams
	QL       string   `json:"ql,omitempty" example:"price < 3 order by price" doc:"query that selects and sorts the entities"`
	Filter   []string `json:"filter,omitempty" doc:"further conditions"`
	Reversed bool     `json:"reversed,omitempty" doc:"if false, list the oldest entities first"`
}

type relatedParams struct {
	Expand      string `json:"expand,omitempty" doc:"related entities to add under metadata.expand"`
	Connections string `json:"connections,omitempty" enum:"all,in,out,none" doc:"connections to list in the metadata"`
}

// ListParams declares the parameters of [Call.BuildListQuery].
type ListParams struct {
	QueryParams
	relatedParams
	Offset      int    `json:"offset,omitempty" doc:"number of entities to skip, up to 100000; ignored with a cursor"`
	Total       bool   `json:"total,omitempty" doc:"also return the number of matching entities"`
	Start       string `json:"start,omitempty" doc:"UUID of the first entity to list"`
	Explain     bool   `json:"explain,omitempty" doc:"also return the query plan"`
	AnalyzeOnly bool   `json:"analyzeOnly,omitempty" doc:"return only warnings about the query"`
}

type targetParams struct {
	StrictParams
	Force string `json:"force,omitempty" doc:"email or name: the property by which the path identifies a user"`
}

type getParams struct {
	targetParams
	relatedParams
	route.DownloadParams
}

type deleteParams struct {
	targetParams
	route.ConditionParams
	MFACode string `json:"mfa_code,omitempty" doc:"one-time code with which users who have a second factor rename or delete their account"`
}

type uploadParams struct {
	ContentDisposition string `json:"Content-Disposition,omitempty" in:"header" doc:"file name of a raw upload"`
}

type updateParams struct {
	deleteParams
	uploadParams
}

// PageResponse describes a page of the results of a query.
type PageResponse struct {
	route.Entities
	Total    int64          `json:"total,omitempty" doc:"number of matching entities"`
	Rows     []route.Object `json:"rows,omitempty" doc:"results of an aggregate query"`
	More     bool           `json:"more,omitempty" doc:"whether there are more rows"`
	List     []route.Any    `json:"list,omitempty" doc:"selected values of each entity, if the query selects properties"`
	Plan     query.Plan     `json:"plan,omitzero"`
	Metadata queryAnalysis  `json:"metadata,omitzero"`
}

type queryAnalysis struct {
	QueryWarnings []warning `json:"queryWarnings"`
}

// BulkResponse describes the response to a write by query.
type BulkResponse struct {
	route.Entities
	Errors []route.ItemError `json:"errors,omitempty" doc:"selected entities that were skipped"`
	More   bool              `json:"more,omitempty" doc:"whether more entities may match"`
}

// CreatedResponse describes the response to a request that can create entities.
type CreatedResponse struct {
	route.Entities
	Errors             []route.ItemError `json:"errors,omitempty" doc:"rejected elements of an array"`
	ActivationRequired bool              `json:"activationRequired,omitempty" doc:"whether a new user must be activated to sign in"`
}

// IndexesResponse describes the result of [Call.WriteIndexNames].
type IndexesResponse struct {
	route.AppResult[[]string]
	LeftOut uint64 `json:"leftOut,omitempty" doc:"nonzero if properties were not indexed because of a limit"`
}

type fileForm struct {
	route.Open
	File       route.File `json:"file"`
	Properties string     `json:"properties,omitempty" doc:"with strict=true, the properties as a JSON object"`
}

// createRequest is an entity or an array of entities.
type createRequest struct{}

// Alternatives implements [route.Union].
func (createRequest) Alternatives() []any { return []any{route.Object{}, []route.Object{}} }

var (
	createBody = route.Content{route.JSON: createRequest{}, "multipart/form-data": fileForm{}}
	uploadBody = route.Content{"multipart/form-data": fileForm{}, "application/octet-stream": route.File{}}
	updateBody = route.Content{route.JSON: route.Object{}, "multipart/form-data": fileForm{}, "application/octet-stream": route.File{}}
)
