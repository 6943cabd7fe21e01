package activities

import (
	"strconv"
	"strings"

	"github.com/trellisdb/trellis/api/internal/base/auth"
	"github.com/trellisdb/trellis/api/internal/base/document"
	"github.com/trellisdb/trellis/api/internal/usergrid/entities"
	"github.com/trellisdb/trellis/api/schema"
	"github.com/trellisdb/trellis/internal/casefold"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/jsontext"
	"github.com/trellisdb/trellis/query"
	"github.com/trellisdb/trellis/query/ql"
	"github.com/trellisdb/trellis/raftfsm/account"
	"github.com/trellisdb/trellis/raftfsm/account/stored"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
)

// immutableProperties lists the properties that cannot be changed after an activity is posted.
var immutableProperties = []string{"actor", "verb", "published", "content", "title", "category", "object", "icon"}

// prepareNewActivity fills in the actor and publication time of a new activity and normalizes the
// document. The poster argument is the user who posts the activity, and may be nil.
func prepareNewActivity(doc *document.Document, created int64, poster *entity.Entity) error {
	if err := fillActor(doc, poster); err != nil {
		return err
	}
	if !doc.Has("published") {
		doc.SetAs("published", strconv.AppendInt(nil, created, 10))
	}
	return normalizeActivity(doc)
}

// prepareActivityUpdate removes the immutable properties from the body of a PUT request and
// normalizes the rest.
func prepareActivityUpdate(doc *document.Document) error {
	for _, name := range immutableProperties {
		doc.Remove(name)
	}
	return normalizeActivity(doc)
}

// fillActor completes an activity's "actor" object with data from the user who posts the activity.
// If the activity has no actor, fillActor builds one from that user and from top-level properties
// of the activity, such as "username".
func fillActor(doc *document.Document, poster *entity.Entity) error {
	actor := []byte("{}")
	given := doc.Has("actor")
	if given {
		actor = doc.Value("actor")
		if actor[0] != '{' {
			return fault.New(fault.IllegalArgument, "activity actor must be a JSON object")
		}
		actor = withoutNulls(actor)
	}
	if poster != nil {
		actor = fillFromUser(actor, poster, !given)
	}
	if !given {
		actor = fillFromTopLevel(actor, doc)
	}
	if !given && string(actor) == "{}" {
		return nil // Leave the actor unset, because there is no data to build it from.
	}
	doc.SetAs("actor", actor)
	return nil
}

// identifyActor adds the caller's UUID to an actor that has none and names no other user, because
// the deletion of an account finds its profile only by that UUID.
func identifyActor(doc *document.Document, caller *auth.Principal) {
	if !doc.Has("actor") {
		return
	}
	actor := doc.Value("actor")
	username, _ := jsontext.FindText(actor, "username")
	email, _ := jsontext.FindText(actor, "email")
	namesUser := username != "" || email != ""
	namesCaller := account.Same(username, caller.Username) || account.Same(email, caller.Email)
	if namesCaller || !namesUser {
		doc.SetAs("actor", setDefaultString(actor, "uuid", caller.ID.String()))
	}
}

// identifyNamedActor is like [identifyActor], for an administrator who posts on behalf of the user
// that the actor names. Anyone can sign up with an address, so an unproven one names no user.
func identifyNamedActor(c *entities.Call, doc *document.Document) error {
	if !doc.Has("actor") {
		return nil
	}
	actor := doc.Value("actor")
	if _, hasID := jsontext.Find(actor, "uuid"); hasID {
		return nil
	}
	alias := command.Alias{Property: "username"}
	alias.Value, _ = jsontext.FindText(actor, alias.Property)
	if alias.Value == "" {
		alias.Property = "email"
		alias.Value, _ = jsontext.FindText(actor, alias.Property)
	}
	if alias.Value == "" {
		return nil
	}
	return c.Read(func(v *storage.View) error {
		user, found, err := c.ForType(schema.User.Type()).Find(v, &command.Target{Aliases: []command.Alias{alias}})
		if err != nil {
			return err
		}
		if !found {
			return nil
		}
		state, err := stored.Load(v, c.Req.App.Number, &user)
		if err != nil {
			return err
		}
		isUnproven := account.IsAddress(alias.Value) && state.Releases(alias.Value)
		if !isUnproven {
			doc.SetAs("actor", setDefaultString(actor, "uuid", user.ID.String()))
		}
		return nil
	})
}

// checkActor rejects an actor whose UUID is not that of the publishing user, which is zero for a
// guest. It applies only to the users and guests of an owner application.
func checkActor(c *entities.Call, doc *document.Document, publisher entity.ID) error {
	namesOther := false
	for m := range jsontext.Members(doc.Value("actor")) {
		if m.Is("uuid") {
			id, _ := m.Text()
			namesOther = namesOther || !strings.EqualFold(id, publisher.String())
		}
	}
	if !namesOther || c.Req.Access.Everything() || c.Req.Principal.IsLimitedKey() {
		return nil
	}
	isOwner, err := c.IsOwnerApplication()
	if err != nil || !isOwner {
		return err
	}
	return fault.New(fault.ForbiddenOperation, "actor.uuid must be omitted, or be the UUID of the user who publishes the activity").WithProperty("actor")
}

// fillFromUser adds the user's UUID and email address to actor if they are missing. If allFields is
// set, it also adds the username, display name, picture and type fields.
func fillFromUser(actor []byte, user *entity.Entity, allFields bool) []byte {
	actor = setDefaultString(actor, "uuid", user.ID.String())
	if id, _ := jsontext.FindText(actor, "uuid"); !strings.EqualFold(id, user.ID.String()) {
		return actor // The user's deletion would not remove the address from another user's actor.
	}
	actor = copyString(actor, "email", user, "email")
	if !allFields {
		return actor
	}
	actor = setDefaultString(copyString(actor, "username", user, "username"), "username", "")
	actor = setDefaultString(copyString(actor, "displayName", user, "name", "username"), "displayName", "")
	actor = copyString(actor, "picture", user, "picture")
	return setDefaultString(setDefaultString(actor, "entityType", "user"), "objectType", "person")
}

// maxActorValue is the maximum size of a user's property that is copied to an actor, in bytes.
const maxActorValue = 512 << 10

// copyString sets a missing member of actor to the first of the user's properties that is a string
// within [maxActorValue]. It keeps the stored encoding, because escaping can multiply the size.
func copyString(actor []byte, name string, user *entity.Entity, properties ...string) []byte {
	if _, exists := jsontext.Find(actor, name); exists {
		return actor
	}
	for _, property := range properties {
		if m, ok := jsontext.Find(user.JSON, property); ok && m.Value[0] == '"' && len(m.Value) <= maxActorValue {
			return withMember(actor, name, m.Value)
		}
	}
	return actor
}

// fillFromTopLevel copies properties that describe the actor, such as "username", from the top
// level of an activity into the actor object. It copies the top-level "uuid" only if at least one
// of those properties is present. Otherwise the UUID may identify the activity rather than the
// actor.
func fillFromTopLevel(actor []byte, doc *document.Document) []byte {
	found := false
	for _, name := range []string{"displayName", "username", "image", "email"} {
		if !doc.Has(name) {
			continue
		}
		found = true
		if _, exists := jsontext.Find(actor, name); !exists {
			actor = withMember(actor, name, doc.Value(name))
		}
	}
	if id, ok := doc.UUID(); found && ok {
		actor = setDefaultString(actor, "uuid", id.String())
	}
	return actor
}

func setDefaultString(object []byte, name, s string) []byte {
	if _, exists := jsontext.Find(object, name); exists {
		return object
	}
	return withMember(object, name, jsontext.AppendString(nil, s))
}

// withMember returns a copy of the JSON object with the given member appended.
func withMember(object []byte, name string, value []byte) []byte {
	b := jsontext.Extend(object)
	b.Name(name).Raw(value)
	return b.Finish()
}

// normalizeActivity converts the objects nested in an activity to their stored form: null members
// are removed, and missing numeric fields of media links are set to zero. It returns an error if an
// object has an invalid UUID.
func normalizeActivity(doc *document.Document) error {
	for i := range doc.Properties {
		p := &doc.Properties[i]
		if len(p.Value) == 0 || p.Empty {
			continue
		}
		n := normalizer{out: jsontext.BuildArray(nil)}
		size := n.member(p.Key, p.Value, "actor", "object", "generator")
		if n.err != nil {
			return n.err
		}
		if size > 0 {
			array := n.out.Finish()
			p.Value = array[1 : len(array)-1]
		}
	}
	return nil
}

// normalizer builds the stored form of one property of an activity, in a single pass because
// objects can be nested deeply. Its methods read the value at the start of their input, and return
// its length like a callback of [jsontext.Walk].
type normalizer struct {
	out jsontext.Builder // an array whose only element is the result
	err error
}

// member appends the normalized value of one field of an activity, or of an object nested in an
// activity. It appends nothing and returns 0 if the value needs no normalization. The variadic
// argument names the fields, in addition to "author", whose values are nested objects.
func (n *normalizer) member(name string, text []byte, objects ...string) int {
	switch {
	case text[0] == '{' && (casefold.Contains(objects, name) || casefold.Equal(name, "author")):
		return n.object(text)
	case text[0] == '{' && casefold.Contains([]string{"image", "icon"}, name):
		link := firstValue(text)
		n.out.Raw(normalizeLink(link))
		return len(link)
	case text[0] == '[' && casefold.Equal(name, "attachments"):
		n.out.StartArray()
		defer n.out.EndArray()
		return jsontext.Walk(text, func(_, element []byte) int {
			if element[0] == '{' {
				return n.object(element)
			}
			return n.copy(element)
		})
	}
	return 0
}

// object appends the stored form of an object nested in an activity, such as the actor.
func (n *normalizer) object(text []byte) int {
	n.out.StartObject()
	defer n.out.EndObject()
	return jsontext.Walk(text, func(key, rest []byte) int {
		if rest[0] == 'n' {
			return 0
		}
		name := jsontext.Unquote(key)
		if name == "uuid" {
			value := firstValue(rest)
			if _, ok := document.ParseUUID(value); !ok {
				n.err = fault.New(fault.IllegalArgument, "invalid UUID in activity: %.100s", value)
				return -1
			}
		}
		n.out.Key(key)
		if size := n.member(name, rest); size != 0 {
			return size
		}
		return n.copy(rest)
	})
}

// copy appends a value unchanged.
func (n *normalizer) copy(text []byte) int {
	value := firstValue(text)
	n.out.Raw(value)
	return len(value)
}

// firstValue returns the JSON value at the start of text, or all of text if it is malformed.
func firstValue(text []byte) []byte {
	if size := jsontext.ValueEnd(text); size > 0 {
		return text[:size]
	}
	return text
}

// normalizeLink returns the stored form of a media link, in which null members are omitted and the
// duration, height and width default to zero.
func normalizeLink(value []byte) []byte {
	link := withoutNulls(value)
	for _, name := range []string{"duration", "height", "width"} {
		if _, exists := jsontext.Find(link, name); !exists {
			link = withMember(link, name, []byte{'0'})
		}
	}
	return link
}

// withoutNulls returns a copy of the JSON object with its null members removed.
func withoutNulls(object []byte) []byte {
	var b jsontext.Builder
	for m := range jsontext.Members(object) {
		if m.Value[0] == 'n' {
			continue
		}
		b.Key(m.Key).Raw(m.Value)
	}
	return b.Finish()
}

// orderByPublished makes publication time the default sort order for a query over the activities
// collection, unless the query would treat "published" as missing because it is not indexed.
func orderByPublished(c *entities.Call, v *storage.View, request *query.Request) error {
	request.Cursors = c.Req.Method() == "GET"
	q := request.Query
	hasOwnOrder := len(q.Order) > 0 || q.Direct != nil || len(q.Circles()) > 0 || q.HasNear()
	if hasOwnOrder || request.Start != 0 || request.From.ID == 0 {
		return nil
	}
	settings, err := storage.ReadSettings(v, request.App, request.From.ID)
	if err != nil {
		return err
	}
	if q.IndexedOnly && !settings.Plan.Covers("published") {
		return nil
	}
	q.Order = []ql.SortKey{{Property: "published", Desc: !request.OldestFirst}}
	if request.OldestFirst { // Break ties by creation time.
		q.Order = append(q.Order, ql.SortKey{Property: "created"})
	}
	return nil
}
