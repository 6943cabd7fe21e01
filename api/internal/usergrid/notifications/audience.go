package notifications

import (
	"cmp"
	"reflect"
	"slices"
	"strings"

	"github.com/trellisdb/trellis/api/internal/base/auth"
	"github.com/trellisdb/trellis/api/internal/base/inflect"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/api/internal/usergrid/entities"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/jsontext"
	"github.com/trellisdb/trellis/query"
	"github.com/trellisdb/trellis/query/ql"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
)

// pathToken is one step of a notification's target, which is the path that selects the recipients.
// A step selects entities of one collection, either by identifier or by query.
type pathToken struct {
	Collection string          `json:"collection"`
	Identifier *pathIdentifier `json:"identifier,omitempty"`
	Query      string          `json:"query"` // used if Identifier is nil; an empty query selects all entities
}

type pathIdentifier struct {
	Type  string `json:"type"`
	Value string `json:"value"` // UUID of the entity
}

// guest is the sender that is recorded for a notification created without authentication. The
// sender is stored with the notification's recipient path, in the "for" property.
const guest = "guest"

// appendPathQuery appends to dst the stored form of a notification's target, which is the path that
// selects its recipients. The sender's identity is stored with the target, unless it is
// query.Unrestricted, so that delivery can be limited to the recipients that the sender may read.
func appendPathQuery(dst []byte, target []pathToken, by query.Viewer) []byte {
	b := jsontext.BuildObject(dst)
	b.Name("pathTokens").StartArray()
	for _, t := range target {
		b.StartObject()
		b.Name("collection").Text(t.Collection)
		if t.Identifier != nil {
			b.Name("identifier").StartObject()
			b.Name("type").Text("UUID")
			b.Name("value").Text(t.Identifier.Value)
			b.EndObject()
		} else {
			b.Name("query").Text(t.Query)
		}
		b.EndObject()
	}
	b.EndArray()
	switch {
	case by == query.Unrestricted:
	case by.BypassesRules():
		b.Name("for").Text(bypassingKey)
	case by.User.IsZero():
		b.Name("for").Text(guest)
	default:
		b.Name("for").Quoted(by.User.AppendText)
	}
	return b.Finish()
}

// hasQuery reports whether any part of a notification's recipient path selects entities by query.
func hasQuery(target []pathToken) bool {
	return slices.ContainsFunc(target, func(t pathToken) bool { return t.Query != "" })
}

// authorizeQueries checks that the caller may run the queries that select a notification's
// recipients. The check is needed because the notification's deliveries and statistics reveal which
// entities match. The caller must have permission to query each collection involved. For
// collections after the first in the path, permission to GET the whole recipient path is also
// sufficient.
func (c *call) authorizeQueries(target []pathToken) error {
	for i := range target {
		if target[i].Query == "" {
			continue
		}
		denied := c.forCollection(target[i].Collection).AuthorizeQuery()
		if denied == nil {
			continue
		}
		if i == 0 {
			return denied
		}
		permitted, err := c.PermitsGet(len(c.Segments()) - 1)
		if err != nil {
			return err
		}
		if !permitted {
			return denied
		}
	}
	return nil
}

// validateQueries rejects a recipient query that cannot be evaluated, because its negation would
// select every device.
func (c *call) validateQueries(target []pathToken) error {
	strict, err := c.Req.BoolQuery("strict")
	if err != nil {
		return err
	}
	for i := range target {
		if target[i].Query == "" {
			continue
		}
		if err := c.validateQuery(&target[i], strict); err != nil {
			return err
		}
	}
	return nil
}

// validateQuery checks the query of one token, including the permissions for its subqueries.
func (c *call) validateQuery(token *pathToken, strict bool) error {
	q, err := entities.ParseAnyQuery(token.Query, strict)
	if err != nil {
		return err
	}
	lenient, err := targetQuery(token.Query)
	if err != nil {
		return err
	}
	if !reflect.DeepEqual(lenient.Where, q.Where) {
		// Syntax that Usergrid does not have keeps the stored query from trimming its strings.
		token.Query = ql.Format(&ql.And{List: []ql.Node{q.Where, &ql.Truth{Value: true}}})
	}
	q.Exact = true
	q.Order = nil
	q.Columns = nil
	collectionCall := c.forCollection(token.Collection)
	sizeErr := checkQuerySize(token.Query)
	resolveErr := collectionCall.ReadLatest(func(v *storage.View) error {
		from, err := collectionCall.Source(v, collectionCall.Type)
		if err != nil {
			return err
		}
		_, _, err = query.Dependencies(v, &query.Request{App: c.Req.App.Number, From: from, For: c.Viewer(), Query: q, Inner: c.Reader().InnerSource})
		return err
	})
	return cmp.Or(sizeErr, resolveErr)
}

// queryToken returns a pathToken that selects recipients with the query in the request parameters.
// It ignores pagination parameters, because a notification is sent to all matching entities.
func queryToken(collection string, p *entities.Params) (pathToken, error) {
	q, err := p.Query()
	// Some clients encode spaces in the path as "+", so retry with each "+" replaced by a space.
	if err != nil && strings.Contains(p.Text(), "+") {
		spaced := *p
		spaced.Segment = slices.Clone(p.Segment)
		for i := range spaced.Segment {
			spaced.Segment[i].Value = strings.ReplaceAll(spaced.Segment[i].Value, "+", " ")
		}
		if again, spacedErr := spaced.Query(); spacedErr == nil {
			q = again
			p = &spaced
			err = nil
		}
	}
	if err != nil {
		return pathToken{}, err
	}
	if q.Limit != "" {
		return pathToken{}, fault.New(fault.IllegalArgument, "recipient query must not have a limit, because a notification reaches every match (nothing was sent)")
	}
	if err := entities.RejectIgnoredText(q); err != nil {
		return pathToken{}, err
	}
	token := pathToken{Collection: collection}
	switch {
	case len(p.All("filter")) > 0:
		token.Query = (&ql.Query{Where: q.Where, Direct: q.Direct}).String()
	case q.Where != nil || q.Direct != nil:
		token.Query = strings.TrimSpace(p.Text())
	}
	return token, checkQuerySize(token.Query)
}

func checkQuerySize(text string) error {
	if len(text) > maxTargetQuery {
		return fault.New(fault.IllegalArgument, "target query must be at most %d bytes long (got %d)", maxTargetQuery, len(text))
	}
	return nil
}

// maxTargetQuery is the maximum size, in bytes, of a query that selects a notification's
// recipients.
const maxTargetQuery = 16 << 10

// notifyPath handles a POST request to a path that ends in /notifications. It returns false if the
// path does not select recipients.
func (c *call) notifyPath() (*wire.Response, bool, error) {
	var target []pathToken
	var path string
	var ok bool
	err := c.ReadLatest(func(v *storage.View) (err error) {
		target, path, ok, err = c.resolveTarget(v)
		return err
	})
	if err != nil {
		return nil, ok, err
	}
	if !ok {
		return nil, false, nil
	}
	if len(c.Segments()) == 2 && len(c.CollectionParams()) == 0 { // The path is /devices/notifications.
		if err := c.authorizeBroadcast(); err != nil {
			return nil, true, err
		}
	}
	if p := (&entities.Params{URLQuery: c.Req}); strings.TrimSpace(p.Text()+strings.Join(p.All("filter"), "")) != "" {
		return nil, true, fault.New(fault.IllegalArgument, "recipient query must be in the path, as in /devices;ql=QUERY/notifications (nothing was sent)")
	}
	if slices.ContainsFunc(target, func(t pathToken) bool { return t.Identifier == nil }) {
		if err := c.RejectIgnoredParams(nil); err != nil {
			return nil, true, err
		}
	}
	resp, err := c.notify(target, path+"/notifications")
	return resp, true, err
}

// resolveTarget parses the request path, except for its last segment, as a path that selects a
// notification's recipients. It also verifies that the entities named in the path exist. The ok
// result is false if the path does not select recipients.
func (c *call) resolveTarget(v *storage.View) (target []pathToken, path string, ok bool, err error) {
	collection := c.Type.Collection
	rest := c.Segments()[:len(c.Segments())-1]
	var owner *entity.End
	var by hop
	for {
		collectionCall := c.forCollection(collection)
		token, after, named, err := collectionCall.parseTargetStep(rest, len(target) == 0)
		if err != nil {
			return nil, "", token != nil, err
		}
		if token == nil {
			return nil, "", false, nil
		}
		if len(rest) > 1 {
			if err := collectionCall.RejectAmbiguous(v, rest[1]); err != nil {
				return nil, "", true, err
			}
		}
		path += "/" + collection
		if named != "" {
			e, end, err := collectionCall.findTargetEntity(v, named, owner, by)
			if err != nil {
				return nil, "", true, err
			}
			token.Identifier = &pathIdentifier{Type: "UUID", Value: e.ID.String()}
			path += "/" + token.Identifier.Value
			owner = end
		} else {
			owner = nil
		}
		target = append(target, *token)
		rest = after
		if len(rest) == 0 {
			return target, path, true, nil
		}
		word, _ := entities.CutParams(rest[0])
		next := inflect.Collection(word)
		by = hops[collection]
		if by.to != next {
			return nil, "", false, nil
		}
		collection = next
	}
}

// parseTargetStep parses one step of the path that selects a notification's recipients. A step is a
// collection name followed by an entity identifier or a query. The third result is the identifier,
// or "" for a query. The token is nil if the segments do not form a step.
func (c *call) parseTargetStep(segments []string, first bool) (token *pathToken, rest []string, named string, err error) {
	_, own := entities.CutParams(segments[0])
	rest = segments[1:]
	selects := own != nil
	if len(rest) > 0 {
		every, more, err := c.Selection(rest[0])
		switch {
		case err != nil:
			return nil, nil, "", err
		case every:
			own = append(more, own...)
			rest = rest[1:]
			selects = true
			own = slices.Clip(own)
		case !selects:
			return &pathToken{Collection: c.Type.Collection}, rest[1:], rest[0], nil
		}
	}
	if !selects && first && hops[c.Type.Collection].to != "" {
		return nil, nil, "", nil // In a path such as /users/notifications, "notifications" is the name of a user or group.
	}
	if c.Req.Method() == "POST" {
		if err := entities.RejectIgnored(own, nil); err != nil {
			return nil, nil, "", err
		}
	}
	t, err := queryToken(c.Type.Collection, &entities.Params{Segment: own})
	return &t, rest, "", err
}

// findTargetEntity returns the entity identified by a path segment. If owner is not nil, the entity
// must belong to that owner.
func (c *call) findTargetEntity(v *storage.View, segment string, owner *entity.End, by hop) (entity.Entity, *entity.End, error) {
	t, err := c.Target(segment)
	if err != nil {
		return entity.Entity{}, nil, err
	}
	if c.Kind.Paths != nil && t.ID.IsZero() {
		if t, _, _, err = c.PathNamed(v, []string{segment}); err != nil {
			return entity.Entity{}, nil, err
		}
	}
	e, found, err := c.Find(v, &t)
	if err != nil {
		return e, nil, err
	}
	col, _, err := storage.ReadCollectionID(v, c.Req.App.Number, c.Type.Collection)
	if err != nil {
		return e, nil, err
	}
	end := &entity.End{Collection: col, Seq: e.Seq}
	if found && owner != nil {
		if found, err = by.connects(v, c.Req.App.Number, *owner, *end); err != nil {
			return e, end, err
		}
	}
	if !found {
		return e, end, entities.NotFound()
	}
	return e, end, nil
}

// anyDevice is a placeholder device name for permission checks. No device can have this name, so it
// matches only permissions that cover all devices.
const anyDevice = "\xfe"

// authorizeBroadcast checks that the caller may notify all devices through /devices/notifications.
// The caller needs permission to POST to either /devices/notifications or /devices/*/notifications.
// A permission for /devices/* is meant for individual devices, so it is not sufficient even though
// it matches the path.
func (c *call) authorizeBroadcast() error {
	may := func(path ...string) bool { return c.Req.Access.May(auth.Post, path) }
	switch {
	case c.Req.Access.Everything(),
		may(deviceCollection, auth.Selected, notificationCollection),
		may(deviceCollection, notificationCollection) && !may(deviceCollection, anyDevice):
		return c.Req.Access.Err()
	}
	return c.Req.Access.DenialError()
}
