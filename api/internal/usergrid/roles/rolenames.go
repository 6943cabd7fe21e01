package roles

import (
	"encoding/json"
	"strings"

	"github.com/trellisdb/trellis/api/internal/base/auth"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/api/internal/usergrid/connections"
	"github.com/trellisdb/trellis/api/internal/usergrid/entities"
	"github.com/trellisdb/trellis/api/schema"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/jsontext"
	"github.com/trellisdb/trellis/query"
	"github.com/trellisdb/trellis/query/ql"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
)

// prepareRoleNames prepares the response to a request that lists, adds or removes the roles of a
// user or group by name. The role argument is the path segment after "rolenames", if any.
func prepareRoleNames(c *entities.Call, v *storage.View, o *connections.Owner, role string) (func() (*wire.Response, error), error) {
	switch method := c.Req.Method(); {
	case method == "GET" && role == "":
		all, err := rolesOf(c, v, o)
		return func() (*wire.Response, error) { return c.Req.Entities("").Field("data", all), nil }, err
	case method == "DELETE" && role != "":
	case (method == "PUT" || method == "POST") && role == "":
		fields := []string{"name", "roleName", "rolename"}
		if err := c.CheckStrictFields(fields...); err != nil {
			return nil, err
		}
		for _, name := range fields {
			var err error
			if role, err = c.Req.Param(name); err != nil {
				return nil, err
			}
			if role != "" {
				break
			}
		}
		role = strings.TrimSpace(role)
		if role == "" {
			return nil, fault.New(fault.IllegalArgument, "role name is required")
		}
	default:
		return nil, fault.New(fault.UnsupportedAction, "unsupported method for this rolenames path")
	}
	change, err := connections.PrepareRoleChange(c, v, o, role)
	if err != nil {
		return nil, err
	}
	return func() (*wire.Response, error) {
		if err := change(); err != nil {
			return nil, err
		}
		readable, err := c.Permitted(auth.Get)
		if err != nil {
			return nil, err
		}
		// The caller may not list the roles, so the response includes only the role that the
		// request added, if any.
		if !readable {
			added := map[string]any{}
			if c.Req.Method() != "DELETE" {
				added[role] = map[string]string{"name": role}
			}
			return c.Req.Entities("").Field("data", added), nil
		}
		var all map[string]roleInfo
		err = c.ReadLatest(func(v *storage.View) error {
			all, err = rolesOf(c, v, o)
			return err
		})
		return c.Req.Entities("").Field("data", all), err
	}, nil
}

// rolesOf returns the roles of a user or group, keyed by name.
func rolesOf(c *entities.Call, v *storage.View, o *connections.Owner) (map[string]roleInfo, error) {
	all := map[string]roleInfo{}
	err := connections.EachRole(c, v, o, roleCollector(all))
	return all, err
}

// roleCollector returns a function that adds a role to all.
func roleCollector(all map[string]roleInfo) func(*entity.Entity) error {
	return func(role *entity.Entity) error {
		info := roleInfoOf(role)
		all[info.Name] = info
		return nil
	}
}

// roleInfo describes a role in a rolenames response.
type roleInfo struct {
	Name       string `json:"name"`
	Title      string `json:"title"`
	Inactivity int64  `json:"inactivity"`
}

func roleInfoOf(e *entity.Entity) (info roleInfo) {
	for m := range jsontext.Members(e.JSON) {
		switch {
		case m.Is("name"):
			info.Name = jsontext.Unquote(m.Value)
		case m.Is("title") && m.Value[0] == '"':
			info.Title = jsontext.Unquote(m.Value)
		case m.Is("inactivity"):
			// Decoding cannot fail, because a role's "inactivity" property is always stored as a
			// number.
			_ = json.Unmarshal(m.Value, &info.Inactivity)
		}
	}
	return info
}

// allRoles returns the application's roles, excluding the roles that belong to groups.
func allRoles(c *entities.Call) (map[string]roleInfo, error) {
	roleCall := c.ForType(schema.Role.Type())
	all := map[string]roleInfo{}
	collect := roleCollector(all)
	queryReq := query.Request{App: c.Req.App.Number, Query: &ql.Query{}, Limit: entities.MaxLimit}
	if err := excludeGroupRoles(&queryReq); err != nil {
		return nil, err
	}
	err := c.ReadLatest(func(v *storage.View) (err error) {
		if queryReq.From, err = roleCall.Source(v, roleCall.Type); err != nil {
			return err
		}
		for page := 0; page == 0 || queryReq.Cursor != ""; page++ {
			found, err := c.Run(v, &queryReq)
			if err != nil {
				return err
			}
			for i := range found.Rows {
				if err := collect(&found.Rows[i].Entity); err != nil {
					return err
				}
			}
			queryReq.Cursor = found.Cursor
		}
		return nil
	})
	return all, err
}

// serveRoleNames handles GET /rolenames.
func serveRoleNames(c *entities.Call) (*wire.Response, error) {
	if c.Req.Method() != "GET" {
		return nil, fault.New(fault.UnsupportedAction, "/rolenames supports only GET; use /roles to create a role")
	}
	all, err := allRoles(c)
	if err != nil {
		return nil, err
	}
	return c.Req.Entities("").Field("data", all), nil
}
