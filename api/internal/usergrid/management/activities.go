package management

import (
	"bytes"
	"encoding/json"
	"html"
	"strconv"
	"strings"

	"github.com/trellisdb/trellis/api/internal/base/directory"
	"github.com/trellisdb/trellis/api/internal/base/route"
	"github.com/trellisdb/trellis/api/internal/base/visible"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/jsontext"
	"github.com/trellisdb/trellis/query"
	"github.com/trellisdb/trellis/query/ql"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
)

// An organization's activities are stored as entities in a collection of the management
// application. Each activity has an audience property that determines which feeds contain it. The
// property lists the organization and the administrators who were members when the activity was
// created. It is never returned to clients.
const (
	activitiesName = "activities"
	audience       = "audience"
	// maxAudience is the maximum number of members in an activity's audience, which bounds the
	// activity's index entries. If an organization has more members, the rest see the activity only
	// in the organization's feed.
	maxAudience = 2000
)

// event describes the action that an activity records.
type event struct {
	// sentence describes the action in the activity's title, as in "created a new application
	// named"
	verb, sentence       string
	name                 string // name of the affected object
	objectType, typ      string
	object, organization entity.ID
}

func organizationEvent(org *directory.Organization) event {
	return event{
		verb: "create", sentence: "created a new organization account named", name: org.Name,
		objectType: "Organization", typ: "group", object: org.ID, organization: org.ID,
	}
}

// createCommand returns the command that stores the event as an activity performed by actor.
func (e *event) createCommand(actor *directory.Account, members []entity.ID, now int64) command.CreateEntities {
	type activityObject struct {
		DisplayName string `json:"displayName"`
		ObjectType  string `json:"objectType"`
		EntityType  string `json:"entityType"`
		UUID        string `json:"uuid"`
	}
	viewers := []string{audienceTerm(e.organization)}
	for _, id := range members[:min(len(members), maxAudience)] {
		viewers = append(viewers, audienceTerm(id))
	}
	actorLabel := html.EscapeString(actor.Name) + " (" + html.EscapeString(actor.Email) + ")"
	title := `<a href="mailto:` + html.EscapeString(actor.Email) + `">` + actorLabel + `</a> ` + e.sentence + " " + html.EscapeString(e.name)
	record := directory.Fields{}
	for name, text := range map[string]string{"verb": e.verb, "category": "admin", "title": title} {
		record.Set(name, text)
	}
	for name, value := range map[string]any{
		"actor":     activityObject{actor.Name, "person", "user", actor.ID.String()},
		"object":    activityObject{e.name, e.objectType, e.typ, e.object.String()},
		"published": now,
		audience:    viewers,
	} {
		record[name] = compact(value)
	}
	return command.CreateEntities{
		Rules: command.Rules{Collection: activitiesName, Type: "activity"},
		Items: []command.NewEntity{{ID: entity.NewID(), Created: now, Modified: now, JSON: record.JSON()}},
	}
}

// compact encodes value as compact JSON for storage. The value must consist of strings and numbers,
// so encoding cannot fail.
func compact(value any) json.RawMessage {
	var b bytes.Buffer
	enc := json.NewEncoder(&b)
	enc.SetEscapeHTML(false)
	if err := enc.Encode(value); err != nil {
		return json.RawMessage("null")
	}
	return bytes.TrimRight(b.Bytes(), "\n")
}

// audienceTerm formats an ID for the audience property. It removes the hyphens so that the ID is
// indexed as a single word.
func audienceTerm(id entity.ID) string { return strings.ReplaceAll(id.String(), "-", "") }

// memberIDs returns the IDs of an organization's members.
func memberIDs(c *route.Call, org entity.ID) ([]entity.ID, error) {
	members, err := c.Directory.Members(c.Req.Context(), org)
	ids := make([]entity.ID, 0, len(members))
	for _, m := range members {
		ids = append(ids, m.ID)
	}
	return ids, err
}

func (h *Handlers) organizationFeed(c *route.Call) (*wire.Response, error) {
	return h.feed(c, "get organization feed", "/groups/"+c.Org.ID.String()+"/feed", c.Org.ID)
}

func (h *Handlers) adminFeed(c *route.Call) (*wire.Response, error) {
	return h.feed(c, "get admin user feed", "/users/"+c.Admin.ID.String()+"/feed", c.Admin.ID)
}

// feed returns a page of the activities that are visible to an organization or administrator,
// newest first.
func (h *Handlers) feed(c *route.Call, action, path string, viewer entity.ID) (*wire.Response, error) {
	limit, err := strconv.Atoi(c.Req.Query("limit"))
	if err != nil || limit <= 0 {
		limit = 10
	}
	q, err := ql.Parse("select * where " + audience + " = '" + audienceTerm(viewer) + "'")
	if err != nil {
		return nil, err
	}
	request := query.Request{
		App: entity.Management, For: query.Unrestricted, Query: q, Limit: min(limit, 1000), Cursor: c.Req.Query("cursor"),
		From: query.Collection{Name: activitiesName, Type: "activity"},
	}
	entities := []json.RawMessage{}
	var cursor string
	err = c.Read(entity.Management, func(v *storage.View) error {
		if request.From.ID, _, err = storage.ReadCollectionID(v, entity.Management, activitiesName); err != nil {
			return err
		}
		p, err := h.Engine.Run(c.Req.Context(), v, &request)
		if err != nil {
			return err
		}
		scope, err := query.NewScope(v, request.App, request.From, nil, request.For)
		if err != nil {
			return err
		}
		cursor = p.Cursor
		for i := range p.Rows {
			rendered, err := renderActivity(scope, p.Rows[i], path)
			if err != nil {
				return err
			}
			entities = append(entities, rendered)
		}
		return nil
	})
	if err != nil {
		return nil, err
	}
	resp := wire.Management(action).Field("status", "ok").Field("entities", entities)
	if cursor != "" {
		resp.Field("cursor", cursor)
	}
	return resp, nil
}

// renderActivity returns the JSON representation of an activity, without its audience.
func renderActivity(scope *query.Scope, row query.Row, path string) (json.RawMessage, error) {
	e := row.Entity
	if !json.Valid(e.JSON) {
		return nil, fault.New(fault.Corrupt, "activity %s is not valid JSON", e.ID)
	}
	var b jsontext.Builder
	for name, value := range jsontext.Value(e.JSON).Members() {
		if name != audience {
			b.Name(name).Raw(jsontext.AppendValue(nil, value))
		}
	}
	row.Entity.JSON = b.Finish()
	activity, err := visible.InScope(scope, &row)
	return wire.AppendEntity(nil, &activity, &wire.Shape{Type: "activity", Path: path}, nil), err
}
