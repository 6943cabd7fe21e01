package teams

import (
	"strings"
	"time"

	"github.com/trellisdb/trellis/api/internal/base/visible"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/api/internal/usergrid/entities"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
)

// maxLiveEntries limits a live list, which is sent in full after every change.
const maxLiveEntries = 1000

// LiveList identifies a list that a user can subscribe to: the user's teams, or the members or the
// invitations of one team. Every write that changes a list also changes the application's
// [entity.Version].
type LiveList struct {
	team        entity.ID // zero for the user's teams
	invitations bool
}

// IsLiveList reports whether the source of a live query must be parsed with [ParseLiveList].
func IsLiveList(path string) bool { return path == "_teams" || strings.HasPrefix(path, "_teams/") }

// ParseLiveList parses the path of a list, without its leading slash.
func ParseLiveList(path string) (*LiveList, error) {
	if path == "_teams" {
		return &LiveList{}, nil
	}
	team, kind, _ := strings.Cut(strings.TrimPrefix(path, "_teams/"), "/")
	id, ok := entity.ParseID(team)
	isKnownKind := kind == "members" || kind == "invitations"
	if !ok || id.IsZero() || !isKnownKind {
		return nil, fault.New(fault.IllegalArgument, "invalid team list %.100q: must be _teams, _teams/UUID/members or _teams/UUID/invitations, without a query", path)
	}
	return &LiveList{team: id, invitations: kind == "invitations"}, nil
}

// Read returns the list as a JSON array, which is empty if the user may not read the list in v.
// After each entry, it calls charge with the bytes read for that entry and the size of the array.
func (l *LiveList) Read(v *storage.View, app entity.AppID, user entity.ID, charge func(read, size int) error) ([]byte, error) {
	if user.IsZero() { // A reader without a user would be unrestricted.
		return nil, fault.New(fault.Unauthorized, "live team lists require a signed-in user")
	}
	array := jsonArray{text: []byte("[")}
	entries := 0
	scan := func(v *storage.View, lower, upper []byte, visit visitor) error {
		return v.While(lower, upper, func(key, value []byte) (bool, error) {
			size, err := visit(key, value)
			if err != nil {
				return false, err
			}
			entries++
			if entries > maxLiveEntries {
				return false, fault.New(fault.IllegalArgument, "live team list exceeds %d entries; read it in pages instead", maxLiveEntries)
			}
			return true, charge(size, len(array.text))
		})
	}
	if err := l.write(v, newReader(visible.User(app, user)), listWriter{array.add, array.addJSON, scan}); err != nil {
		return nil, err
	}
	return append(array.text, ']'), nil
}

// write authorizes the caller and lists the entries in the same view.
func (l *LiveList) write(v *storage.View, c *reader, out listWriter) error {
	settings, err := c.settings(v)
	if err != nil {
		return err
	}
	if l.team.IsZero() {
		return c.writeTeams(v, out)
	}
	t, ok, err := c.readTeam(v, l.team)
	t.JSON = nil // The scan yields, and no memory is reserved for the team.
	switch {
	case !ok || t.role == "":
		return err
	case !l.invitations:
		return c.writeMembers(v, out, &t)
	case t.role == entity.TeamAdmin:
		return c.writeSent(v, out, &t, &settings, time.Now().UnixMilli())
	}
	return nil
}

// jsonArray is a JSON array without its closing bracket.
type jsonArray struct {
	text      []byte
	truncator entities.Truncator
}

func (a *jsonArray) add(e *visible.Entity, shape *wire.Shape, role string) {
	if !e.IsZero() {
		d := &wire.Details{Role: role}
		a.truncator.Apply(e, d)
		a.addJSON(wire.AppendEntity(nil, e, shape, d))
	}
}

func (a *jsonArray) addJSON(text []byte) {
	if len(a.text) > 1 {
		a.text = append(a.text, ',')
	}
	a.text = append(a.text, text...)
}
