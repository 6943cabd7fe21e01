// Package teams serves /_teams and /_invitations, through which users create and manage teams.
//
// A team is a group that its own admins manage. Path permissions do not apply to these routes. The
// state machine authorizes every write, and the handlers authorize reads in the view that they
// read from.
package teams

import (
	"github.com/trellisdb/trellis/api/internal/base/route"
	"github.com/trellisdb/trellis/api/internal/base/visible"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/api/internal/usergrid/entities"
	"github.com/trellisdb/trellis/api/schema"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/tables"
)

// Mailer builds invitation emails.
type Mailer interface {
	// TeamInvitationEmail returns the commands that send an invitation. The caller must call undo if
	// the commands are not applied.
	TeamInvitationEmail(req *wire.Request, address, team, link string) (ops []command.Op, undo func(), err error)
	// RespellName replaces an address with the spelling that the invitee's account has or will have.
	RespellName(req *wire.Request, address *string) error
}

// Handlers serves the team routes. It is safe for concurrent use.
type Handlers struct {
	data   *entities.Handlers
	mailer Mailer
}

// New returns team handlers with the given dependencies.
func New(data *entities.Handlers, mailer Mailer) *Handlers { return &Handlers{data, mailer} }

const (
	teamsPath       = route.InApp + "/_teams"
	teamPath        = teamsPath + "/{team}"
	invitationsPath = route.InApp + "/_invitations"
)

// Routes returns the team routes.
func (h *Handlers) Routes() []route.Route {
	const users = route.Users | route.APIKeys | route.Actions
	placeholders := map[string]string{
		"team":       "UUID of the team",
		"member":     "UUID of the member, or me",
		"invitation": "UUID of the invitation",
	}
	routes := []route.Route{{
		Pattern: "GET " + teamsPath, Handle: h.handle((*call).listTeams), Allow: users, Audit: route.NotAudited,
		Doc:    "Lists the caller's teams, each with `metadata.role`. Administrators get all teams.",
		Params: route.PageParams{}, Response: route.Entities{},
	}, {
		Pattern: "POST " + teamsPath, Handle: h.handle((*call).createTeam), Allow: users, Audit: route.NotAudited,
		Doc: "Creates a team with the caller as its admin.", Request: teamRequest{}, Response: route.Entities{},
		Example: `{"name": "Acme"}`,
	}, {
		Pattern: "GET " + teamPath, Handle: h.handle((*call).getTeam), Allow: users, Audit: route.NotAudited,
		Doc: "Returns a team to one of its members.", Response: route.Entities{},
	}, {
		Pattern: "PUT " + teamPath, Handle: h.handle((*call).updateTeam), Allow: users, Audit: route.NotAudited,
		Doc:     "Merges the body into a team. Requires the team role admin.",
		Request: teamRequest{}, Response: route.Entities{}, Example: `{"name": "Acme Inc."}`,
	}, {
		Pattern: "DELETE " + teamPath, Handle: h.handle((*call).deleteTeam), Allow: users, Audit: "team.delete",
		Doc: "Deletes a team with its invitations. Requires the team role admin.", Response: route.Entities{},
	}, {
		Pattern: "GET " + teamPath + "/members", Handle: h.handle((*call).listMembers), Allow: users, Audit: route.NotAudited,
		Doc:    "Lists the profiles of a team's members, each with `metadata.role`.",
		Params: route.PageParams{}, Response: route.Entities{},
	}, {
		Pattern: "PUT " + teamPath + "/members/{member}", Handle: h.handle((*call).setRole), Allow: users, Audit: "team.members",
		Doc:     "Changes the role of a member. Requires the team role admin. Administrators can also add a member.",
		Request: roleRequest{}, Response: route.Entities{}, Example: `{"role": "admin"}`,
	}, {
		Pattern: "DELETE " + teamPath + "/members/{member}", Handle: h.handle((*call).removeMember),
		Allow: users, Audit: "team.members",
		Doc: "Removes a member. Requires the team role admin, unless the member is `me`.", Response: route.Entities{},
	}, {
		Pattern: "GET " + teamPath + "/invitations", Handle: h.handle((*call).listSent), Allow: users, Audit: route.NotAudited,
		Doc:    "Lists a team's open invitations. Requires the team role admin.",
		Params: route.PageParams{}, Response: invitationsResponse{},
	}, {
		Pattern: "POST " + teamPath + "/invitations", Handle: h.handle((*call).invite), Allow: users, Audit: "team.invitations",
		Doc:     "Invites an email address to a team. Requires the team role admin.",
		Request: inviteRequest{}, Response: invitationsResponse{},
		Example: `{"email": "bo@example.org", "role": "member"}`,
	}, {
		Pattern: "DELETE " + teamPath + "/invitations/{invitation}", Handle: h.handle((*call).revoke),
		Allow: users, Audit: "team.invitations",
		Doc: "Revokes an invitation. Requires the team role admin.", Response: route.Entities{},
	}, {
		Pattern: "GET " + invitationsPath, Handle: h.handle((*call).listReceived), Allow: users, Audit: route.NotAudited,
		Doc:    "Lists the invitations to the caller's email address, which must be proven. A confirmation without the password is not sufficient.",
		Params: route.PageParams{}, Response: invitationsResponse{},
	}, {
		Pattern: "POST " + invitationsPath + "/{invitation}", Handle: h.handle((*call).redeem), Allow: users, Audit: "team.members",
		Doc:     "Accepts an invitation. The token is optional if the caller has proven the invited address.",
		Request: redeemRequest{}, Response: route.Entities{}, Example: `{"token": "q5Xb0…"}`,
	}, {
		Pattern: "DELETE " + invitationsPath + "/{invitation}", Handle: h.handle((*call).redeem),
		Allow: users, Audit: route.NotAudited,
		Doc:     "Declines an invitation. The token is optional if the caller has proven the invited address.",
		Request: redeemRequest{}, Response: route.Entities{},
	}}
	for i := range routes {
		routes[i].Flags, routes[i].Placeholders = route.AppTraffic, placeholders
	}
	return routes
}

// call holds the state of one request. The embedded call operates on the groups collection.
type call struct {
	*entities.Call
	reader
	mailer Mailer
}

// reader reads the teams of an application on behalf of a caller.
type reader struct {
	app    entity.AppID
	user   entity.ID // zero if the caller is an administrator
	caller visible.Reader
	// isHiddenOrphan, if not nil, is [entities.Call.IsHiddenOrphan].
	isHiddenOrphan func(*storage.View, *entity.Entity) (bool, error)
}

func newReader(caller visible.Reader) *reader {
	return &reader{app: caller.App, user: caller.User, caller: caller}
}

// handle adapts a handler to a route.
func (h *Handlers) handle(serve func(*call) (*wire.Response, error)) route.Handler {
	return func(c *route.Call) (*wire.Response, error) {
		groups := h.data.NewCall(c.Req).ForType(schema.Group.Type())
		teams := newReader(groups.Reader())
		teams.isHiddenOrphan = groups.IsHiddenOrphan
		return serve(&call{Call: groups, mailer: h.mailer, reader: *teams})
	}
}

func errNotFound(what string) error {
	return fault.New(fault.ServiceResourceNotFound, "%s not found", what)
}

// pathID returns the UUID in the path segment with the given index. The argument what names the
// resource for the error message.
func (c *call) pathID(i int, what string) (entity.ID, error) {
	id, ok := entity.ParseID(c.Req.Segments()[i])
	if !ok || id.IsZero() {
		return id, errNotFound(what)
	}
	return id, nil
}

// settings returns the team settings, or a not-found error if teams are disabled.
func (c *reader) settings(v *storage.View) (entity.TeamSettings, error) {
	a, _, err := tables.AppModel.In(c.app).Get(v)
	if err != nil {
		return a.Teams, err
	}
	if !a.Teams.Enabled() {
		return a.Teams, fault.New(fault.ServiceResourceNotFound, "teams are not enabled for this application")
	}
	return a.Teams, nil
}

// team is a team that the caller may see.
type team struct {
	entity.Entity
	collection entity.CollectionID
	role       string // the caller's role; empty for an administrator
}

// readTeam returns the group with the given ID, if it is a team. It does not authorize the caller.
func (c *reader) readTeam(v *storage.View, id entity.ID) (t team, ok bool, err error) {
	if _, ok, err = tables.Teams.In(c.app).Get(v, id); err != nil || !ok {
		return t, false, err
	}
	if t.collection, _, err = storage.ReadCollectionID(v, c.app, schema.Group.Type().Collection); err != nil {
		return t, false, err
	}
	t.Entity, ok, err = storage.ReadEntityByID(v, c.app, t.collection, id)
	if err != nil || !ok {
		return t, false, err
	}
	if c.isHiddenOrphan != nil {
		hidden, err := c.isHiddenOrphan(v, &t.Entity)
		if err != nil {
			return t, false, err
		}
		if hidden {
			return t, false, nil
		}
	}
	if !c.user.IsZero() {
		t.role, err = storage.RoleIn(v, c.app, c.user, id)
	}
	return t, err == nil, err
}

// withTeam calls read with the team in the path, if the caller is an administrator or a member. If
// needAdmin is set, the member must be a team admin.
func (c *call) withTeam(needAdmin bool, read func(v *storage.View, t *team, settings *entity.TeamSettings) error) error {
	id, err := c.pathID(1, "team")
	if err != nil {
		return err
	}
	return c.ReadLatest(func(v *storage.View) error {
		settings, err := c.settings(v)
		if err != nil {
			return err
		}
		t, ok, err := c.readTeam(v, id)
		switch {
		case err != nil:
			return err
		case !ok || (!c.user.IsZero() && t.role == ""):
			return errNotFound("team")
		case needAdmin && !c.user.IsZero() && t.role != entity.TeamAdmin:
			return fault.New(fault.Unauthorized, "operation requires the team role admin")
		}
		return read(v, &t, &settings)
	})
}

// decodeBody decodes the request's JSON object into value. A missing body leaves value unchanged.
func (c *call) decodeBody(value any) error {
	text, err := c.ObjectBody()
	if err != nil {
		return err
	}
	if text == nil {
		return nil
	}
	return schema.DecodeStrictly(text, value)
}
