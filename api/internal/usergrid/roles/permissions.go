package roles

import (
	"encoding/json"
	"slices"
	"strings"

	"github.com/trellisdb/trellis/api/internal/base/auth"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/api/internal/usergrid/connections"
	"github.com/trellisdb/trellis/api/internal/usergrid/entities"
	"github.com/trellisdb/trellis/api/schema"
	"github.com/trellisdb/trellis/internal/casefold"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/jsontext"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/tables"
)

func permissionsResponse(c *entities.Call, held []string) *wire.Response {
	return c.Req.Entities("").Field("data", append([]string{}, held...))
}

// changePermissions grants the permissions in the request to a user, group or role, or revokes them
// for a DELETE request. It responds with the resulting permissions.
func (h *Handlers) changePermissions(c *entities.Call, o *connections.Owner, held []string) (*wire.Response, error) {
	permissions, err := sentPermissions(c)
	if err != nil {
		return nil, err
	}
	if len(permissions) == 0 {
		return nil, fault.New(fault.IllegalArgument, "You must supply a 'permission' property")
	}
	if len(permissions) > command.MaxPermissions {
		return nil, tooManyPermissions(len(permissions))
	}
	if err := auth.CheckSize(permissions); err != nil {
		return nil, err
	}
	if c.Req.Method() == "DELETE" {
		if !c.Req.HasQuery("permission") {
			c.Req.Echo("permission", permissions) // Clients expect the requested permissions in the response's "params" field.
		}
		err = removePermissions(c, o, held, permissions)
	} else {
		err = h.addPermissions(c, o, held, permissions)
	}
	if err != nil {
		return nil, err
	}
	err = c.ReadLatest(func(v *storage.View) error {
		held, err = tables.Keys(v, tables.Grants.In(c.Req.App.Number).Of(o.ID()))
		return err
	})
	if err == nil {
		held, err = visiblePermissions(c, held, permissions)
	}
	return permissionsResponse(c, held), err
}

// visiblePermissions filters held, the permissions of a user, group or role, to those that the
// caller may see. A caller that is not allowed to list these permissions sees only the ones that it
// named in the request.
func visiblePermissions(c *entities.Call, held, named []string) ([]string, error) {
	all, err := c.Permitted(auth.Get)
	if err != nil {
		return held, err
	}
	if all {
		return held, nil
	}
	byForm := groupByCanonicalForm(named)
	return slices.DeleteFunc(held, func(text string) bool { return byForm[canonicalForm(text)] == nil }), nil
}

// groupByCanonicalForm groups equivalent permissions under their canonical form.
func groupByCanonicalForm(permissions []string) map[string][]string {
	all := make(map[string][]string, len(permissions))
	for _, text := range permissions {
		byForm := canonicalForm(text)
		all[byForm] = append(all[byForm], text)
	}
	return all
}

func canonicalForm(text string) string {
	if p, err := auth.ParsePermission(text); err == nil {
		return p.Canonical()
	}
	return casefold.String(strings.TrimSpace(text)) // An import may have stored a permission that cannot be parsed.
}

// addPermissions grants the requested permissions to a user, group or role, skipping any that it
// already holds in an equivalent form. Existing permissions keep their original spelling.
func (h *Handlers) addPermissions(c *entities.Call, o *connections.Owner, held, permissions []string) error {
	if o.Type().Grantee == schema.User {
		if err := c.Read(func(v *storage.View) error { return c.CheckGrantee(v, o.ID()) }); err != nil {
			return err
		}
	}
	byForm := groupByCanonicalForm(held)
	op := command.SetPermissions{Collection: o.Type().Collection, Owner: o.ID()}
	for _, text := range permissions {
		permission, err := auth.ParsePermission(text)
		if err != nil {
			return err
		}
		if err := mayGrant(c, o, permission); err != nil {
			return err
		}
		if key := permission.Canonical(); byForm[key] == nil {
			byForm[key] = []string{text}
			op.Add = append(op.Add, permission.String())
		}
	}
	if len(op.Add) == 0 {
		return nil
	}
	if err := auth.CheckSize(slices.Concat(held, op.Add)); err != nil {
		return err
	}
	if o.Type().Grantee == schema.Role {
		if err := h.directory.CheckGrants(c.Req.Context(), c.Req.App.Application, c.Req.App.Number, o.ID(), op.Add); err != nil {
			return err
		}
	}
	_, err := c.Propose(op)
	return err
}

// removePermissions revokes every stored permission that is equivalent to a requested permission.
// If the user, group or role lacks any requested permission, nothing is removed. That check is left
// to the state machine. If it were done here, a retry of a successful request would fail instead of
// receiving the original response.
func removePermissions(c *entities.Call, o *connections.Owner, held, permissions []string) error {
	byForm := groupByCanonicalForm(held)
	op := command.SetPermissions{Collection: o.Type().Collection, Owner: o.ID()}
	missing, seen := "", map[string]bool{}
	for _, text := range permissions {
		form := canonicalForm(text)
		if seen[form] { // A form can have many stored spellings.
			continue
		}
		seen[form] = true
		stored := byForm[form]
		if stored == nil {
			missing = casefold.String(strings.TrimSpace(text))
			stored = []string{missing}
		}
		op.Remove = append(op.Remove, stored...)
	}
	_, err := c.Propose(op)
	if missing != "" && fault.Is(err, fault.ServiceResourceNotFound) {
		held, err := visiblePermissions(c, held, permissions)
		if err != nil {
			return err
		}
		return fault.New(fault.ServiceResourceNotFound, "permission %q not found; nothing was removed (current permissions: %s)", missing, strings.Join(held, " "))
	}
	return err
}

// sentPermissions returns the permissions in the request body or, if the body has none, in the
// query string.
func sentPermissions(c *entities.Call) ([]string, error) {
	if err := c.Req.LimitBody(entities.MaxSettingsBody); err != nil {
		return nil, err
	}
	if err := c.CheckStrictFields("permission", "permissions", "data"); err != nil {
		return nil, err
	}
	kind, err := c.Req.Kind()
	if err != nil {
		return nil, err
	}
	var permissions []string
	switch kind {
	case wire.JSONBody:
		body, err := c.Req.JSON()
		if err != nil {
			return nil, err
		}
		if permissions, err = permissionsIn(body); err != nil {
			return nil, err
		}
	case wire.FormBody:
		text, sent, err := c.Req.LookupParam("permission")
		if err != nil {
			return nil, err
		}
		if sent && !c.Req.HasQuery("permission") {
			permissions = []string{text}
		}
	}
	if len(permissions) == 0 {
		if _, err := c.Req.Strict("permission"); err != nil {
			return nil, err
		}
		permissions = c.Req.QueryAll("permission")
	}
	return permissions, nil
}

// permissionsIn returns the permissions in a JSON body, which are given as strings or arrays of
// strings.
func permissionsIn(body []byte) (permissions []string, err error) {
	if len(body) == 0 {
		return nil, nil
	}
	if jsontext.First(body) != '{' {
		return nil, fault.New(fault.JSONMapping, "body must be a JSON object")
	}
	for m := range jsontext.Members(body) {
		name := m.Name()
		if name != "permission" && name != "permissions" && name != "data" {
			continue
		}
		var one string
		var list []string
		switch count := len(permissions) + schema.CountElements(m.Value); {
		case jsontext.IsEmpty(m.Value):
		case count > command.MaxPermissions:
			return nil, tooManyPermissions(count)
		case json.Unmarshal(m.Value, &one) == nil:
			permissions = append(permissions, one)
		case json.Unmarshal(m.Value, &list) == nil:
			permissions = append(permissions, list...)
		default:
			return nil, fault.New(fault.IllegalArgument, "%s must be a permission string or an array of permission strings", name)
		}
	}
	return permissions, nil
}

func tooManyPermissions(count int) error {
	return fault.New(fault.IllegalArgument, "request must contain at most %d permissions (got %d)", command.MaxPermissions, count)
}

// mayGrant returns an error unless the caller itself holds the permission p that it wants to grant.
func mayGrant(c *entities.Call, o *connections.Owner, p *auth.Permission) error {
	if c.Req.Access.CanGrant(p, c.Reader().IsCaller(o.Type(), o.ID())) {
		return nil
	}
	if err := c.Req.Access.Err(); err != nil {
		return err
	}
	return fault.New(fault.Unauthorized, "caller must hold the permission %s in order to grant it", p)
}
