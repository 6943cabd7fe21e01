package collections

import (
	"context"
	"strings"

	"github.com/trellisdb/trellis/api/internal/base/auth"
	"github.com/trellisdb/trellis/api/internal/base/cluster"
	"github.com/trellisdb/trellis/api/internal/base/route"
	"github.com/trellisdb/trellis/api/internal/usergrid/entities"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
)

// Directory is the part of the application directory that the handlers use.
type Directory interface {
	// Access returns the permissions of a principal in an application.
	Access(ctx context.Context, p *auth.Principal, app *auth.Application, number entity.AppID) (auth.Access, error)
	// CheckGroupRules returns an IllegalArgument error if rules depend on a group that any user
	// may join.
	CheckGroupRules(ctx context.Context, app auth.Application, number entity.AppID, rules *entity.RowRules) error
	// AdmitPatch checks that a patch keeps an application's properties within the size limit; see
	// [directory.Directory.AdmitPatch].
	AdmitPatch(ctx context.Context, collection string, id entity.ID, patch []byte) (done func(), err error)
	// MergeSignInSettings implements [directory.Directory.MergeSignInSettings].
	MergeSignInSettings(ctx context.Context, app entity.ID, patch []byte) (merged []byte, guard command.Op, err error)
}

// Handlers serves the root of an application and the subresources of its collections. It is safe
// for concurrent use.
type Handlers struct {
	cluster   cluster.Node
	directory Directory
	schemas   Schemas
	deployer  Deployer // nil on a server without the extension
}

// New returns handlers with the given dependencies.
func New(node cluster.Node, dir Directory) *Handlers {
	return &Handlers{cluster: node, directory: dir, schemas: noSchemas{}}
}

// Subresources returns the endpoints that every collection has.
func (h *Handlers) Subresources() []entities.Subresource {
	return []entities.Subresource{
		{Name: "_settings", Serve: h.serveSettings},
		{Name: "_reindex", Serve: serveReindex},
		{Name: "_clear", Serve: serveClear, Matches: func(_ string, rest []string) bool {
			return len(rest) <= 1 // The only segment allowed after _clear is a job ID.
		}},
		{Name: "_rules", Serve: h.tryRules, ReadOnly: true, Matches: func(_ string, rest []string) bool {
			return len(rest) == 1 && strings.EqualFold(rest[0], "try")
		}},
		{Name: "indexes", Serve: serveIndexes, Matches: func(method string, rest []string) bool {
			return method == "GET" && len(rest) == 0
		}},
	}
}

// Routes documents [Handlers.Root] and [Handlers.Subresources], which are operations of the data
// route.
func Routes() []route.Route {
	const settingsRequestExample = `{"fields": "all", "indexes": [["category", "price desc"]], "rules": {"read": "owner = ${user}"}, "stamp": {"owner": "${user}"}, "schema": {"type": "object", "required": ["price"]}}`
	return route.DataOperations([]route.Route{{
		Pattern: "GET " + route.InApp,
		Doc:     "Returns the application and its collections.", Response: route.Entities{},
	}, {
		Pattern: "POST " + route.InApp,
		Doc:     "Returns the application without modifying it.", Response: route.Entities{},
	}, {
		Pattern: "PUT " + route.InApp,
		Doc:     "Updates the application's properties.", Request: route.Object{}, Response: route.Entities{},
		Example: `{"title": "Our shop"}`,
	}, {
		Pattern: "GET " + entities.CollectionPath + "/_settings",
		Doc:     "Returns a collection's settings. Requires administrator access.",
		Params:  showSettingsParams{}, Response: settingsResult{},
	}, {
		Pattern: "POST,PUT " + entities.CollectionPath + "/_settings",
		Doc: "Replaces the settings included in the body; `null` removes a setting. In an `owner` application, a missing rule defaults " +
			"to `false`, and a missing `create` rule is copied from `update`. If the stored entities need a build, `status` reports its " +
			"progress, and a build of at most 1,000 entities that fails returns 409. Requires administrator access.",
		Params: changeSettingsParams{}, Request: settingsRequest{}, Response: settingsResult{},
		Example: settingsRequestExample,
	}, {
		Pattern: "DELETE " + entities.CollectionPath + "/_settings",
		Doc:     "Removes a collection's index settings. The rules and schema are kept.", Response: settingsResult{},
	}, {
		Pattern: "POST " + entities.CollectionPath + "/_rules/try",
		Doc: "Reports whether permissions and row-level rules would allow a given caller to make a request, without executing the " +
			"request. If `settings` is given, its rules, stamp, defaults and protection are tested instead of the stored ones. " +
			"Requires administrator access.",
		Request: dryRunRequest{}, Response: route.Result[dryRun]{},
		Example: `{"as": "ann", "method": "GET", "entity": "milk", "settings": {"rules": {"read": "owner = ${user}"}}}`,
	}, {
		Pattern: "GET " + entities.CollectionPath + "/indexes",
		Doc:     "Lists the indexed properties.", Params: route.CursorParams{}, Response: entities.IndexesResponse{},
	}, {
		Pattern: "POST,PUT,GET " + entities.CollectionPath + "/_reindex",
		Doc:     "Starts reindexing a collection, or returns the progress of the reindex job. Requires administrator access.",
		Request: reindexRequest{}, Response: jobResult{},
	}, {
		Pattern: "POST " + entities.CollectionPath + "/_clear",
		Doc:     "Starts a background job that deletes all entities in a collection. Requires administrator access.",
		Request: clearRequest{}, Response: jobResult{},
	}, {
		Pattern: "GET " + entities.CollectionPath + "/_clear/{job}",
		Doc:     "Returns the progress of a job that clears a collection.", Response: jobResult{},
	}})
}
