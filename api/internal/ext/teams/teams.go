package teams

import (
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/trellisdb/trellis/api/internal/base/document"
	"github.com/trellisdb/trellis/api/internal/base/visible"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/api/internal/usergrid/entities"
	"github.com/trellisdb/trellis/api/internal/usergrid/roles"
	"github.com/trellisdb/trellis/api/schema"
	"github.com/trellisdb/trellis/internal/casefold"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/jsontext"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
	"github.com/trellisdb/trellis/storage/tables"
)

// maxName is the maximum length of a team's name, in characters.
const maxName = 100

// pathOf returns the group path of a team.
func pathOf(id entity.ID) string { return "team-" + strings.ReplaceAll(id.String(), "-", "") }

// teamBody returns the body of a request that creates or updates a team.
func (c *call) teamBody() ([]byte, error) {
	text, err := c.ObjectBody()
	if err != nil {
		return text, err
	}
	if text == nil {
		return text, fault.New(fault.JSONParse, "request body is required")
	}
	return text, nil
}

// parseTeam parses the properties of the team with the given ID.
func parseTeam(c *entities.Call, text []byte, id entity.ID, purpose document.Purpose) (*document.Document, error) {
	// An update may repeat these properties, because clients send back whole entities.
	for property, assigned := range map[string]string{"uuid": id.String(), "path": pathOf(id)} {
		if m, sent := jsontext.Find(text, property); sent {
			if value, _ := m.Text(); purpose == document.ForCreate || !casefold.Equal(value, assigned) {
				return nil, fault.New(fault.IllegalArgument, "uuid and path of a team are assigned by the server")
			}
		}
	}
	doc, err := c.Normalize(text, purpose, c.Now())
	if err != nil {
		return nil, err
	}
	doc.Consume("path")
	target := &command.Target{ID: id}
	if purpose == document.ForCreate {
		target = nil
	}
	if err := c.CheckIgnored(doc, target); err != nil {
		return nil, err
	}
	if _, sent := jsontext.Find(text, "name"); sent || purpose == document.ForCreate {
		name, _ := doc.Text("name")
		if strings.TrimSpace(name) == "" || utf8.RuneCountInString(name) > maxName || strings.ContainsFunc(name, unicode.IsControl) {
			return nil, fault.New(fault.IllegalArgument, "team name must have 1 to %d characters and no control characters", maxName)
		}
	}
	return doc, nil
}

func (c *call) createTeam() (*wire.Response, error) {
	text, err := c.teamBody()
	if err != nil {
		return nil, err
	}
	op, err := CreateCommand(c.Call, text)
	if err != nil {
		return nil, err
	}
	return c.writeTeam(op, entity.TeamAdmin)
}

// CreateCommand returns the command that creates a team from a JSON object. The call must be for
// the groups collection.
func CreateCommand(c *entities.Call, text []byte) (op command.CreateTeam, err error) {
	id, created := entities.NewID()
	doc, err := parseTeam(c, text, id, document.ForCreate)
	if err != nil {
		return op, err
	}
	doc.SetString("path", pathOf(id))
	op = command.CreateTeam{Rules: c.Type.Rules(), Team: command.NewEntity{ID: id, Created: created, Modified: created}}
	op.Team.JSON, err = doc.JSON(document.ForCreate)
	return op, err
}

func (c *call) updateTeam() (*wire.Response, error) {
	id, err := c.pathID(1, "team")
	if err != nil {
		return nil, err
	}
	text, err := c.teamBody()
	if err != nil {
		return nil, err
	}
	doc, err := parseTeam(c.Call, text, id, document.ForUpdate)
	if err != nil {
		return nil, err
	}
	op := command.UpdateTeam{Rules: c.Type.Rules(), Team: id}
	if op.Patch, err = doc.JSON(document.ForUpdate); err != nil {
		return nil, err
	}
	return c.writeTeam(op, entity.TeamAdmin)
}

func (c *call) deleteTeam() (*wire.Response, error) {
	id, err := c.pathID(1, "team")
	if err != nil {
		return nil, err
	}
	removals, err := roles.OwnRoleRemovals(c.Call, id)
	if err != nil {
		return nil, err
	}
	return c.writeTeam(entities.Together(command.DeleteTeam{Team: id}, removals), "")
}

// writeTeam proposes a command and responds with the team in its outcome. role is the role that a
// calling user has afterward.
func (c *call) writeTeam(op command.Op, role string) (*wire.Response, error) {
	out, err := c.Propose(op)
	if err != nil {
		return nil, err
	}
	return c.respondTeams(out.Entities, role)
}

func (c *call) respondTeams(list []entity.Entity, role string) (*wire.Response, error) {
	if c.user.IsZero() {
		role = ""
	}
	resp := c.Req.Entities("/_teams")
	return resp, c.FilterAfterWrite(func(groups *visible.Filter) error {
		for i := range list {
			if err := addTeam(c.pageOf(resp), groups, &list[i], role); err != nil {
				return err
			}
		}
		return nil
	})
}

// addTeam adds the visible part of a team to a list, together with the caller's role.
func addTeam(out listWriter, groups *visible.Filter, team *entity.Entity, role string) error {
	e, err := groups.Team(team)
	out.add(&e, &wire.Shape{Type: "group", Path: "/_teams"}, role)
	return err
}

func (c *call) getTeam() (*wire.Response, error) {
	resp := c.Req.Entities("/_teams")
	return resp, c.withTeam(false, func(v *storage.View, t *team, _ *entity.TeamSettings) error {
		groups, err := c.caller.Filter(v, c.Type)
		if err != nil {
			return err
		}
		return addTeam(c.pageOf(resp), groups, &t.Entity, t.role)
	})
}

func (c *call) listTeams() (*wire.Response, error) {
	resp := c.Req.Entities("/_teams")
	return resp, c.ReadLatest(func(v *storage.View) error {
		if _, err := c.settings(v); err != nil {
			return err
		}
		return c.writeTeams(v, c.pageOf(resp))
	})
}

// writeTeams lists the caller's teams, or all teams for an administrator.
func (c *reader) writeTeams(v *storage.View, out listWriter) error {
	groups, err := c.caller.Filter(v, schema.Group.Type())
	if err != nil {
		return err
	}
	add := func(id entity.ID) (int, error) {
		t, ok, err := c.readTeam(v.Transient(), id)
		if ok {
			err = addTeam(out, groups, &t.Entity, t.role)
		}
		return len(t.JSON), err
	}
	if c.user.IsZero() {
		lower, upper := tables.Teams.In(c.app).Range(v.Partition())
		return out.scan(v, lower, upper, func(key, _ []byte) (int, error) { return add(entity.ID(key[len(lower):])) })
	}
	self, found, err := storage.LocateID(v, c.app, c.user)
	if err != nil || !found {
		return err
	}
	return c.writeMemberships(v, out, self, keys.Outbound, func(group *entity.Entity) (int, error) {
		_, err := add(group.ID)
		return len(group.JSON), err
	})
}

// writeMemberships calls visit for the groups of a user or for the users of a group.
func (c *reader) writeMemberships(v *storage.View, out listWriter, near entity.End, direction byte, visit func(*entity.Entity) (int, error)) error {
	verb, known, err := storage.VerbID(v, c.app, entity.VerbGroups)
	if err != nil || !known {
		return err
	}
	lower, upper := keys.EdgeRange(v.Partition(), c.app, direction, near, verb)
	return out.scan(v, lower, upper, func(key, _ []byte) (int, error) {
		_, _, _, _, far, _ := keys.DecodeEdge(key)
		e, exists, err := storage.ReadEntity(v.Transient(), c.app, far.Collection, far.Seq)
		if !exists { // A task is removing the edges of a deleted entity.
			return 0, err
		}
		return visit(&e)
	})
}

func memberShape(team entity.ID) *wire.Shape {
	return &wire.Shape{Type: "user", Path: "/_teams/" + team.String() + "/members"}
}

func (c *call) listMembers() (resp *wire.Response, err error) {
	err = c.withTeam(false, func(v *storage.View, t *team, _ *entity.TeamSettings) error {
		resp = c.Req.Entities(memberShape(t.ID).Path)
		return c.writeMembers(v, c.pageOf(resp), t)
	})
	return resp, err
}

// writeMembers lists the members of a team.
func (c *reader) writeMembers(v *storage.View, out listWriter, t *team) error {
	users, err := c.caller.Filter(v, schema.User.Type())
	if err != nil {
		return err
	}
	profileOf, err := users.Members(t.ID)
	if err != nil {
		return err
	}
	shape := memberShape(t.ID)
	return c.writeMemberships(v, out, entity.End{Collection: t.collection, Seq: t.Seq}, keys.Inbound, func(user *entity.Entity) (int, error) {
		role, err := storage.RoleIn(v, c.app, user.ID, t.ID)
		if err != nil {
			return 0, err
		}
		profile, err := profileOf(user)
		out.add(&profile, shape, role)
		return len(user.JSON), err
	})
}

func (c *call) setRole() (*wire.Response, error) {
	var body roleRequest
	if err := c.decodeBody(&body); err != nil {
		return nil, err
	}
	if body.Role == "" {
		return nil, fault.New(fault.IllegalArgument, "role is required")
	}
	return c.changeMember(body.Role)
}

func (c *call) removeMember() (*wire.Response, error) { return c.changeMember("") }

// changeMember sets the role of the member in the path, or removes the member if role is empty.
func (c *call) changeMember(role string) (*wire.Response, error) {
	op := command.SetTeamMember{User: c.user, Role: role}
	var err error
	op.Team, err = c.pathID(1, "team")
	if err != nil {
		return nil, err
	}
	if !strings.EqualFold(c.Req.Segments()[3], "me") {
		if op.User, err = c.pathID(3, "team member"); err != nil {
			return nil, err
		}
	}
	out, err := c.Propose(op)
	if err != nil {
		return nil, err
	}
	shape := memberShape(op.Team)
	resp := c.Req.Entities(shape.Path)
	return resp, c.ForType(schema.User.Type()).FilterAfterWrite(func(users *visible.Filter) error {
		profileOf, err := users.Members(op.Team)
		if err != nil {
			return err
		}
		if len(out.Entities) == 0 {
			return nil
		}
		profile, err := profileOf(&out.Entities[0])
		resp.Append(&profile, shape, &wire.Details{Role: role})
		return err
	})
}
