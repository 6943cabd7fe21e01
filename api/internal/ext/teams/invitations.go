package teams

import (
	"cmp"
	"crypto/rand"
	"crypto/sha256"
	"encoding/json"
	"net/url"
	"strings"

	"github.com/trellisdb/trellis/api/internal/base/auth"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/api/internal/usergrid/entities"
	"github.com/trellisdb/trellis/api/schema"
	"github.com/trellisdb/trellis/internal/casefold"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/jsontext"
	"github.com/trellisdb/trellis/query/model"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/tables"
)

// appendInvitation adds an invitation to a list. It never includes the token.
func appendInvitation(out listWriter, i *entity.Invitation, teamName string) error {
	text, err := json.Marshal(invitation{
		UUID: i.ID.String(), Type: "invitation", Team: i.Team.String(), TeamName: teamName,
		Email: i.Email, Role: i.Role, Created: i.Created, Expires: i.Expires(),
	})
	if err == nil {
		out.addJSON(text)
	}
	return err
}

// visibleName returns the name of a team, or "" if the name is hidden from users.
func (c *call) visibleName(v *storage.View, t *team) (string, error) {
	settings, err := storage.ReadSettings(v, c.app, t.collection)
	if err != nil {
		return "", err
	}
	if casefold.Contains(settings.Model.Hidden, "name") {
		return "", nil
	}
	name, _ := jsontext.FindText(t.JSON, "name")
	return fault.Truncate(name, 4*maxName), nil
}

// profileName returns the caller's name, or "" if other users cannot see it or the caller is an
// administrator.
func (c *call) profileName(v *storage.View) (string, error) {
	settings, _, err := storage.SettingsByName(v, c.app, schema.User.Type().Collection)
	if err != nil {
		return "", err
	}
	if c.user.IsZero() || model.ProfileMask(&settings).Hides("name") {
		return "", nil
	}
	user, _, err := c.ForType(schema.User.Type()).Find(v, &command.Target{ID: c.user})
	name, _ := jsontext.FindText(user.JSON, "name")
	return fault.Truncate(name, maxName), err
}

// invitationLink returns the link for an invitation email. It includes the names, so that the page
// can display them before the invitee has an account.
func invitationLink(page string, id entity.ID, token, team, inviter string) string {
	fragment := url.Values{"invitation": {id.String()}, "inviterName": {inviter}, "teamName": {team}, "token": {token}}
	// JavaScript's decodeURIComponent does not decode a plus sign.
	return page + "#" + strings.ReplaceAll(fragment.Encode(), "+", "%20")
}

func (c *call) invite() (*wire.Response, error) {
	var body inviteRequest
	if err := c.decodeBody(&body); err != nil {
		return nil, err
	}
	op := command.InviteToTeam{Email: strings.TrimSpace(body.Email), Role: cmp.Or(body.Role, entity.TeamMember)}
	if err := c.mailer.RespellName(c.Req, &op.Email); err != nil {
		return nil, err
	}
	if !auth.IsPlausibleEmail(op.Email) {
		return nil, fault.New(fault.IllegalArgument, "email must be a valid email address (got %.100q)", op.Email)
	}
	// Authorize the caller before the email counts toward the recipient's rate limit.
	var name, inviter, page string
	err := c.withTeam(true, func(v *storage.View, t *team, settings *entity.TeamSettings) (err error) {
		op.Team, page = t.ID, settings.InvitationURL
		if name, err = c.visibleName(v, t); err == nil {
			inviter, err = c.profileName(v)
		}
		return err
	})
	if err == nil {
		op.ID, err = c.Req.NewID()
	}
	if err != nil {
		return nil, err
	}
	token := rand.Text()
	op.Token = sha256.Sum256([]byte(token))
	var email []command.Op
	undo := func() {}
	if page != "" {
		if email, undo, err = c.mailer.TeamInvitationEmail(c.Req, op.Email, cmp.Or(name, pathOf(op.Team)), invitationLink(page, op.ID, token, name, inviter)); err != nil {
			return nil, err
		}
	}
	if out, err := c.Propose(entities.Together(op, email)); err != nil {
		if out.Fault != nil {
			undo()
		}
		return nil, err
	}
	resp := c.Req.Entities(invitationsPathOf(op.Team))
	if page == "" {
		resp.Field("warnings", []string{"no email was sent, because the application setting teams.invitationUrl is not set"})
	}
	return resp, appendInvitation(c.pageOf(resp), &entity.Invitation{ID: op.ID, Team: op.Team, Email: op.Email, Role: op.Role, Created: c.Now()}, "")
}

func invitationsPathOf(team entity.ID) string { return "/_teams/" + team.String() + "/invitations" }

func (c *call) listSent() (resp *wire.Response, err error) {
	err = c.withTeam(true, func(v *storage.View, t *team, settings *entity.TeamSettings) error {
		resp = c.Req.Entities(invitationsPathOf(t.ID))
		return c.writeSent(v, c.pageOf(resp), t, settings, c.Now())
	})
	return resp, err
}

// writeSent lists the open invitations of a team. It does not authorize the caller.
func (c *reader) writeSent(v *storage.View, out listWriter, t *team, settings *entity.TeamSettings, now int64) error {
	lower, upper := tables.Invitations.In(c.app).Of(t.ID).Range(v.Partition())
	return out.scan(v, lower, upper, func(_, value []byte) (int, error) {
		var i entity.Invitation
		if err := entity.Decode(value, &i); err != nil {
			return 0, err
		}
		valid, err := storage.InvitationValid(v, c.app, &i, settings, now)
		if valid {
			err = appendInvitation(out, &i, "")
		}
		return len(value), err
	})
}

func (c *call) revoke() (resp *wire.Response, err error) {
	var op command.RevokeTeamInvitation
	if op.Team, err = c.pathID(1, "team"); err == nil {
		op.ID, err = c.pathID(3, "invitation")
	}
	if err == nil {
		_, err = c.Propose(op)
	}
	return c.Req.Entities(invitationsPathOf(op.Team)), err
}

// verifiedAddress returns the caller's email address. It returns an Unauthorized error unless the
// caller is a user who has proven that address.
func (c *call) verifiedAddress(v *storage.View) (string, error) {
	user, _, err := c.ForType(schema.User.Type()).Find(v, &command.Target{ID: c.user})
	if err != nil {
		return "", err
	}
	email, _ := jsontext.FindText(user.JSON, "email")
	verified, err := storage.HasVerified(v, c.app, c.user, email)
	if err != nil {
		return email, err
	}
	if !verified {
		return email, fault.New(fault.Unauthorized, "to list invitations, the user must have proven their email address, for example with a password reset; the confirmation link after sign-up is not sufficient, so use the link in the invitation email")
	}
	return email, nil
}

func (c *call) listReceived() (*wire.Response, error) {
	resp := c.Req.Entities("/_invitations")
	return resp, c.ReadLatest(func(v *storage.View) error {
		settings, err := c.settings(v)
		if err != nil {
			return err
		}
		email, err := c.verifiedAddress(v)
		if err != nil {
			return err
		}
		address := storage.HashAddress(email)
		lower, upper := tables.ReceivedInvitations.In(c.app).Of(address).Range(v.Partition())
		return c.writePage(v, resp, lower, upper, func(key, _ []byte) (int, error) {
			i, valid, err := storage.ReadInvitation(v, c.app, address, entity.ID(key[len(lower):]))
			if valid {
				valid, err = storage.InvitationValid(v, c.app, &i, &settings, c.Now())
			}
			if !valid {
				return 0, err
			}
			t, found, err := c.readTeam(v, i.Team)
			if err != nil || !found {
				return 0, err
			}
			name, err := c.visibleName(v, &t)
			if err != nil {
				return 0, err
			}
			return len(t.JSON), appendInvitation(c.pageOf(resp), &i, name)
		})
	})
}

// redeem accepts an invitation on POST and declines it on DELETE.
func (c *call) redeem() (*wire.Response, error) {
	var body redeemRequest
	op := command.RedeemTeamInvitation{Accept: c.Req.Method() == "POST"}
	err := c.decodeBody(&body)
	if err == nil {
		op.ID, err = c.pathID(1, "invitation")
	}
	if err != nil {
		return nil, err
	}
	if body.Token != "" {
		op.Token = sha256.Sum256([]byte(body.Token))
	}
	out, err := c.Propose(op)
	if err != nil {
		return nil, err
	}
	if len(out.Entities) == 0 {
		return c.Req.Entities("/_invitations"), nil
	}
	var role string
	// The role is only informative, so a failure to read it must not hide that the user has joined.
	_ = c.ReadLatest(func(v *storage.View) (err error) {
		role, err = storage.RoleIn(v, c.app, c.user, out.Entities[0].ID)
		return err
	})
	return c.respondTeams(out.Entities, role)
}
