package roles

import (
	"context"
	"slices"

	"github.com/trellisdb/trellis/api/internal/base/auth"
	"github.com/trellisdb/trellis/api/internal/base/inflect"
	"github.com/trellisdb/trellis/api/internal/base/route"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/api/internal/usergrid/connections"
	"github.com/trellisdb/trellis/api/internal/usergrid/entities"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/tables"
)

// Directory is the part of the application directory that the handlers use.
type Directory interface {
	// ResetRoles creates any missing default roles and restores their default permissions, which
	// depend on the application's access mode. The roles keep any additional permissions.
	ResetRoles(ctx context.Context, app auth.Application, number entity.AppID) error
	// CheckGrants returns an IllegalArgument error if the permissions would let any user join a
	// group that a row-level rule depends on.
	CheckGrants(ctx context.Context, app auth.Application, number entity.AppID, role entity.ID, permissions []string) error
}

// Handlers serves requests for permissions and role names. It is safe for concurrent use.
type Handlers struct {
	directory Directory
}

// New returns handlers that use dir.
func New(dir Directory) *Handlers { return &Handlers{directory: dir} }

// Commands returns the handlers for /rolenames and /resetroles, keyed by path segment. The result
// is intended for the Commands field of [entities.Parts].
func (h *Handlers) Commands() map[string]entities.Handler {
	return map[string]entities.Handler{"rolenames": serveRoleNames, "resetroles": h.resetRoles}
}

// Dictionary handles a request for the permissions or role names of a user, group or role. It reads
// what it needs from v and returns a function that completes the request and builds the response.
// See [connections.Handler].
func (h *Handlers) Dictionary(c *entities.Call, v *storage.View, o *connections.Owner, name, key string) (func() (*wire.Response, error), error) {
	if name == "rolenames" {
		return prepareRoleNames(c, v, o, key)
	}
	held, err := tables.Keys(v, tables.Grants.In(c.Req.App.Number).Of(o.ID()))
	if err != nil {
		return nil, err
	}
	return func() (*wire.Response, error) {
		if c.Req.Method() == "GET" {
			return permissionsResponse(c, held), nil
		}
		return h.changePermissions(c, o, held)
	}, nil
}

// Routes documents [Handlers.Commands] and the permissions and role names of the given kinds, which
// are operations of the data route.
func Routes(kinds []*entities.Kind) []route.Route {
	all := []route.Route{{
		Pattern: "GET " + route.InApp + "/rolenames",
		Doc:     "Lists the names and titles of the roles.", Response: route.AppResult[map[string]roleInfo]{},
	}, {
		Pattern: "POST " + route.InApp + "/resetroles",
		Doc:     "Restores any missing default roles.", Response: route.AppResult[map[string]string]{},
	}}
	for _, k := range kinds {
		if slices.ContainsFunc(k.Sets, func(s wire.Set) bool { return s.Name == "rolenames" }) {
			all = append(all, roleNameOperations(k)...)
		}
		if !slices.ContainsFunc(k.Sets, func(s wire.Set) bool { return s.Segment == "permissions" }) {
			continue
		}
		path, owner := k.EntityPath()+"/permissions", inflect.Type(k.Collection)
		all = append(all, route.Route{
			Pattern: "GET " + path, Doc: "Lists the permissions of a " + owner + ".",
			Response: route.AppResult[[]string]{},
		}, route.Route{
			Pattern: "DELETE " + path, Doc: "Removes permissions from a " + owner + ".",
			Params: revokeParams{}, Response: route.AppResult[[]string]{},
		}, route.Route{
			Pattern: "POST " + path, Doc: "Adds a permission to a " + owner + ".",
			Request: permissionRequest{}, Response: route.AppResult[[]string]{},
			Example: `{"permission": "get,put:/items/*"}`,
		})
	}
	return route.DataOperations(all)
}

// roleNameOperations documents the requests that list and assign the roles of a user or group.
func roleNameOperations(k *entities.Kind) []route.Route {
	path, owner := k.EntityPath()+"/rolenames", inflect.Type(k.Collection)
	return []route.Route{{
		Pattern: "GET " + path, Doc: "Lists the names and titles of the roles of a " + owner + ".",
		Response: route.AppResult[map[string]roleInfo]{},
	}, {
		Pattern: "PUT " + path, Doc: "Assigns a role to a " + owner + " by name.",
		Request: assignRequest{}, Response: route.AppResult[map[string]assignedRole]{}, Example: `{"name": "admin"}`,
	}}
}
