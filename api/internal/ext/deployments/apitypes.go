package deployments

import (
	"fmt"

	"github.com/trellisdb/trellis/api/internal/base/route"
	"github.com/trellisdb/trellis/api/internal/ext/appconfig"
	"github.com/trellisdb/trellis/api/internal/ext/functions"
	"github.com/trellisdb/trellis/storage/entity"
)

// This file declares the parameters, requests and responses of the package's routes.

type deployParams struct {
	route.ConditionParams
	DryRun           bool `json:"dryRun,omitempty" doc:"validate, build and report the changes, but apply nothing"`
	Prune            bool `json:"prune,omitempty" doc:"drop the collections, roles, providers and webhooks that the configuration omits"`
	AllowDestructive bool `json:"allowDestructive,omitempty" doc:"allow changes that delete, expose or migrate data or make queued calls fail, and schemas that stored entities violate"`
	AllowWidening    bool `json:"allowWidening,omitempty" doc:"allow changes that widen the access to the sampled entities, or remove a protection; no other parameter implies it"`
}

type deploymentRequest struct {
	Config    *appconfig.Document `json:"config,omitempty"`
	Functions *functions.Source   `json:"functions,omitempty"`
	Site      uint64              `json:"site,omitempty" doc:"number of an uploaded or stored release"`
}

type deployment struct {
	ID          uint64      `json:"id,omitempty" doc:"absent if nothing changes, and for a dry run that needs no build"`
	State       string      `json:"state" enum:"building,active,failed,passed" doc:"passed is the success of a dry run"`
	DryRun      bool        `json:"dryRun,omitempty"`
	By          string      `json:"by,omitempty"`
	Created     int64       `json:"created,omitempty" doc:"Unix milliseconds"`
	Finished    int64       `json:"finished,omitempty" doc:"Unix milliseconds"`
	Collections []string    `json:"collections,omitempty" doc:"collections whose settings or entities change"`
	Bundle      uint64      `json:"bundle,omitempty" doc:"number of the activated functions"`
	Release     uint64      `json:"release,omitempty" doc:"number of the activated site release"`
	Progress    *progress   `json:"progress,omitempty" doc:"absent if no entities had to be checked"`
	Error       string      `json:"error,omitempty" doc:"cause of a failure; in an active deployment, a sign-in setting or webhook that could not be applied"`
	Violations  *violations `json:"violations,omitempty"`
}

type deploymentList struct {
	route.List[deployment]
	Managed managedParts `json:"managed" doc:"parts that POST deployments has deployed, and that the project's next deployment would overwrite"`
}

// managedParts is also a storage format; see [managed].
type managedParts struct {
	Config    bool `json:"config"`
	Functions bool `json:"functions"`
	Site      bool `json:"site"`
}

type progress struct {
	Scanned uint64 `json:"scanned"`
	Total   uint64 `json:"total" doc:"number of entities when the build started"`
}

type violations struct {
	Count     uint64      `json:"count"`
	Tolerable uint64      `json:"tolerable" doc:"number of violations that allowDestructive waives"`
	First     []violation `json:"first" doc:"the first ten"`
}

type violation struct {
	Collection string `json:"collection"`
	UUID       string `json:"uuid"`
	Reason     string `json:"reason"`
}

type deploymentResult struct {
	deployment
	Changes    []appconfig.Change `json:"changes"`
	Migrations []migration        `json:"migrations,omitempty" doc:"migrations that the deployment runs, in order"`
	Unmanaged  []string           `json:"unmanaged" doc:"paths of the objects that the configuration omits and that are kept"`
	Warnings   []string           `json:"warnings"`

	Access []appconfig.CollectionAccess `json:"access,omitzero" doc:"access of a guest and a new user after the deployment; absent if it has no configuration"`
}

type migration struct {
	Name       string `json:"name"`
	Collection string `json:"collection"`
}

type functionsResult struct {
	functions.Bundle
	ID    uint64 `json:"id,omitempty" doc:"ID of the deployment"`
	State string `json:"state" enum:"building,active" doc:"while the deployment is building, number and deployed are 0"`
}

type siteResult struct {
	Active   uint64   `json:"active" doc:"number of the new release"`
	Warnings []string `json:"warnings,omitempty" doc:"files that were skipped, and rules that may not work as intended"`
}

// describe returns the JSON form of a deployment.
func describe(d *entity.Deployment) deployment {
	out := deployment{
		ID: d.ID, State: d.State.String(), DryRun: d.DryRun, By: d.By, Created: d.Created, Finished: d.Finished,
		Collections: d.Collections, Bundle: d.Bundle, Release: d.Release, Error: d.Error,
	}
	if d.Total > 0 {
		out.Progress = &progress{d.Scanned, d.Total}
	}
	if d.Violations > 0 {
		out.Violations = &violations{Count: d.Violations}
		if d.Error == "" { // A confirmation does not help a build that has failed for another reason.
			out.Violations.Tolerable = d.Tolerable
		}
		for _, v := range d.Examples {
			out.Violations.First = append(out.Violations.First, violation{v.Collection, v.Entity.String(), v.Reason})
		}
	}
	if d.State == entity.DeploymentFailed && d.Error == "" {
		out.Error = fmt.Sprintf("the new settings are violated by %d of the stored entities", d.Violations)
	}
	return out
}
