package collections

import (
	"encoding/json"

	"github.com/trellisdb/trellis/api/internal/base/route"
	"github.com/trellisdb/trellis/api/schema"
)

// This file declares the parameters, requests and responses of the package's routes.

type settingsObject struct {
	LastUpdated      int64             `json:"lastUpdated" doc:"time of the last change, in Unix milliseconds"`
	LastUpdateBy     string            `json:"lastUpdateBy" doc:"author of the last change"`
	LastReindexed    int64             `json:"lastReindexed" doc:"time of the last reindexing, in Unix milliseconds"`
	Fields           any               `json:"fields" doc:"indexed properties: all, none or a list"`
	QueueIndex       string            `json:"queueIndex,omitempty" doc:"stored for Usergrid clients"`
	IndexConsistency string            `json:"indexConsistency,omitempty" doc:"stored for Usergrid clients"`
	Indexes          []indexResponse   `json:"indexes,omitempty" doc:"composite indexes"`
	Rules            map[string]string `json:"rules,omitempty" doc:"row-level rules, by operation"`
	Stamp            json.RawMessage   `json:"stamp,omitempty" doc:"properties that the server sets in new entities"`
	Schema           json.RawMessage   `json:"schema,omitempty" doc:"JSON Schema of the entities"`
	Times            []string          `json:"times,omitempty" doc:"paths, in lowercase, whose times the server converts to UTC"`
	schema.Model
	Status *constraintStatus `json:"status,omitempty"`
}

type settingsRequest struct {
	schema.Model
	Fields           any               `json:"fields,omitempty" doc:"indexed properties: all, none or a list"`
	Indexes          [][]string        `json:"indexes,omitempty" nullable:"true" doc:"properties of each composite index"`
	Rules            map[string]string `json:"rules,omitempty" nullable:"true" doc:"row-level rules, by operation"`
	Stamp            route.Object      `json:"stamp,omitempty" nullable:"true" doc:"properties that the server sets in new entities"`
	Schema           route.Any         `json:"schema,omitempty" doc:"JSON Schema of the entities"`
	QueueIndex       string            `json:"queueIndex,omitempty" doc:"stored for Usergrid clients"`
	IndexConsistency string            `json:"indexConsistency,omitempty" doc:"stored for Usergrid clients"`
}

type settingsResult struct {
	route.Entities
	Data     settingsObject   `json:"data,omitzero"`
	Warnings []string         `json:"warnings,omitempty"`
	Without  map[string]int   `json:"without,omitempty" doc:"number of entities that lack each stamped property"`
	Unfit    ValidationReport `json:"unfit,omitzero"`
}

type showSettingsParams struct {
	route.CursorParams
	Unfit bool `json:"unfit,omitempty" doc:"also report the entities that violate the schema, misspell a declared path, have an invalid vector, or have an undeclared array where a rule compares one value"`
}

type changeSettingsParams struct {
	Strict           bool `json:"strict,omitempty" doc:"reject unknown parameters, and destructive changes unless allowDestructive is true"`
	ReplaceAll       bool `json:"replace_all,omitempty" doc:"also reset the index settings that the body omits"`
	AllowDestructive bool `json:"allowDestructive,omitempty" doc:"allow changes that expose data or make entities invalid; true by default, unless the request is strict or has allowWidening"`
	AllowWidening    bool `json:"allowWidening,omitempty" doc:"allow changes that widen the access to the sampled entities, or remove a protection; true by default, unless the request is strict or has allowDestructive"`
}

type dryRunRequest struct {
	As       *string         `json:"as,omitempty" nullable:"true" doc:"user who makes the request"`
	Method   string          `json:"method,omitempty" doc:"HTTP method of the request"`
	Entity   string          `json:"entity,omitempty" doc:"UUID or name of the entity"`
	Body     json.RawMessage `json:"body,omitempty" doc:"body of the request"`
	Settings json.RawMessage `json:"settings,omitempty" doc:"settings to test instead of the stored ones"`
}

type reindexRequest struct {
	Updated int64 `json:"updated,omitempty" doc:"earliest modification time, in Unix milliseconds"`
}

type clearRequest struct {
	UpdatedBefore int64 `json:"updatedBefore,omitempty" doc:"delete only the entities modified before this time, in Unix milliseconds"`
}

type jobResult struct {
	route.Envelope
	JobID                    string `json:"jobId,omitempty"`
	Status                   string `json:"status" doc:"state of the job, such as STARTED, INPROGRESS or COMPLETE"`
	Collection               string `json:"collection,omitempty"`
	LastUpdatedEpoch         int64  `json:"lastUpdatedEpoch" doc:"time, in Unix milliseconds"`
	NumberQueued             uint64 `json:"numberQueued,omitempty" doc:"number of entities processed"`
	NumberCheckedForDeletion uint64 `json:"numberCheckedForDeletion,omitempty" doc:"number of entities examined"`

	Errors []route.ItemError `json:"errors,omitempty" doc:"up to 1000 entities that a FAILED job could not delete"`
}
