// Package teams serves /_teams and /_invitations, through which users create and manage teams.
//
// A team is a group that its own admins manage. Path permissions do not apply to these routes. The
// state machine authorizes every write, and the handlers authorize reads in the view that they
// read from.
package teams

import (
	"github.com/trellisdb/trellis/api/internal/auth"
	"github.com/trellisdb/trellis/api/internal/entities"
	"github.com/trellisdb/trellis/api/internal/wire"
	"github.com/trellisdb/trellis/api/schema"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/fault"
)

// Mailer builds invitation emails.
type Mailer interface {
	// TeamInvitationEmail returns the commands that send an invitation. The caller must call undo if
	// the commands are not applied.
	TeamInvitationEmail(req *wire.Request, address, team, link string) (ops []command.Op, undo func(), err error)
}

// Handlers serves the team routes. It is safe for concurrent use.
type Handlers struct {
	data   *entities.Handlers
	mailer Mailer
}

// New returns team handlers with the given dependencies.
func New(data *entities.Handlers, mailer Mailer) *Handlers { return &Handlers{data, mailer} }

const (
	teamsPath       = wire.ApplicationPrefix + "/_teams"
	teamPath        = teamsPath + "/{team}"
	invitationsPath = wire.ApplicationPrefix + "/_invitations"
)

type route struct {
	method, pattern string
	handle          func(*call) (*wire.Response, error)
	doc, body       string
}

func routes() []route {
	const token = `{"token": "q5Xb0…"}`
	return []route{
		{"GET", teamsPath, (*call).listTeams, "Lists the caller's teams, each with `metadata.role`. Administrators get all teams.", ""},
		{"POST", teamsPath, (*call).createTeam, "Creates a team with the caller as its admin.", `{"name": "Acme"}`},
		{"GET", teamPath, (*call).getTeam, "Returns a team to one of its members.", ""},
		{"PUT", teamPath, (*call).updateTeam, "Merges the body into a team. Requires the team role admin.", `{"name": "Acme Inc."}`},
		{"DELETE", teamPath, (*call).deleteTeam, "Deletes a team with its invitations. Requires the team role admin.", ""},
		{"GET", teamPath + "/members", (*call).listMembers, "Lists the profiles of a team's members, each with `metadata.role`.", ""},
		{"PUT", teamPath + "/members/{member}", (*call).setRole, "Changes the role of a member. Requires the team role admin. Administrators can also add a member.", `{"role": "admin"}`},
		{"DELETE", teamPath + "/members/{member}", (*call).removeMember, "Removes a member. Requires the team role admin, unless the member is `me`.", ""},
		{"GET", teamPath + "/invitations", (*call).listSent, "Lists a team's open invitations. Requires the team role admin.", ""},
		{"POST", teamPath + "/invitations", (*call).invite, "Invites an email address to a team. Requires the team role admin.", `{"email": "bo@example.org", "role": "member"}`},
		{"DELETE", teamPath + "/invitations/{invitation}", (*call).revoke, "Revokes an invitation. Requires the team role admin.", ""},
		{"GET", invitationsPath, (*call).listReceived, "Lists the invitations to the caller's email address, which must be proven. A confirmation without the password is not sufficient.", ""},
		{"POST", invitationsPath + "/{invitation}", (*call).redeem, "Accepts an invitation. The token is optional if the caller has proven the invited address.", token},
		{"DELETE", invitationsPath + "/{invitation}", (*call).redeem, "Declines an invitation. The token is optional if the caller has proven the invited address.", ""},
	}
}

// Routes returns the team routes.
func (h *Handlers) Routes() (all []wire.Route) {
	for _, r := range routes() {
		all = append(all, wire.Route{Method: r.method, Pattern: r.pattern, Handle: func(req *wire.Request) (*wire.Response, error) {
			c, err := h.newCall(req)
			if err != nil {
				return nil, err
			}
			return r.handle(c)
		}})
	}
	return all
}

// Descriptions returns the API description of the team routes.
func Descriptions() (all []wire.Description) {
	for _, r := range routes() {
		required := r.body != "" && r.pattern != invitationsPath+"/{invitation}"
		all = append(all, wire.Description{Routes: []string{r.method + " " + r.pattern}, Doc: r.doc, Body: r.body, BodyRequired: required, Data: true})
	}
	return all
}

// call holds the state of one request. The embedded call operates on the groups collection.
type call struct {
	*entities.Call
	reader
	mailer Mailer
}

// reader reads the teams of an application on behalf of a caller.
type reader struct {
	app  entity.AppID
	user entity.ID // zero if the caller is an administrator
}

func (h *Handlers) newCall(req *wire.Request) (*call, error) {
	c := &call{Call: h.data.NewCall(req).ForType(schema.Group.Type()), mailer: h.mailer, reader: reader{req.App.Number, entities.CallerOf(req).User}}
	if !req.Access.Everything() && (req.Principal.Kind != auth.AppUser || c.user.IsZero()) {
		return nil, fault.New(fault.Unauthorized, "teams require a signed-in user")
	}
	if req.Principal.AnonymousUser {
		return nil, fault.New(fault.Unauthorized, "teams are not available to anonymous users")
	}
	return c, nil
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
	a, err := storage.ReadAppModel(v, c.app)
	if err == nil && !a.Teams.Enabled() {
		err = fault.New(fault.ServiceResourceNotFound, "teams are not enabled for this application")
	}
	return a.Teams, err
}

// team is a team that the caller may see.
type team struct {
	entity.Entity
	collection entity.CollectionID
	role       string // the caller's role; empty for an administrator
}

// readTeam returns the group with the given ID, if it is a team. It does not authorize the caller.
func (c *reader) readTeam(v *storage.View, id entity.ID) (t team, ok bool, err error) {
	if _, ok, err = storage.ReadTeam(v, c.app, id); err != nil || !ok {
		return t, false, err
	}
	if t.collection, _, err = storage.ReadCollectionID(v, c.app, schema.Group.Type().Collection); err != nil {
		return t, false, err
	}
	if t.Entity, ok, err = storage.ReadEntityByID(v, c.app, t.collection, id); ok && !c.user.IsZero() {
		t.role, err = storage.RoleIn(v, c.app, c.user, id)
	}
	return t, ok && err == nil, err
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
		case !ok || !c.user.IsZero() && t.role == "":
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
	if err != nil || text == nil {
		return err
	}
	return schema.DecodeStrictly(text, value)
}
