package connections

import (
	"strings"

	"github.com/trellisdb/trellis/api/internal/base/auth"
	"github.com/trellisdb/trellis/api/internal/base/inflect"
	"github.com/trellisdb/trellis/api/internal/usergrid/entities"
	"github.com/trellisdb/trellis/api/schema"
	"github.com/trellisdb/trellis/internal/casefold"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
)

// relation is one step in a connection path, such as likes/books in /users/ann/likes/books. It
// selects connections and the entities at their other ends.
type relation struct {
	direction   byte
	verb        string // case-folded verb; empty matches all verbs
	displayPath string // the step as it appears in the response path, such as "likes" or "connecting/likes"
	itemPath    string // the step as it appears in the paths of returned entities, such as "likes" or "connecting"
	typ         *schema.Type
	target      *command.Target // the entity named in the path; nil if parameters select the entities
	selectsMany bool            // whether the step selects multiple entities, using "all" or query parameters
	selected    bool            // whether query parameters take the place of the segment that would name the target
	unmatched   bool            // whether the next segment named no entity, and was therefore parsed as a verb
	params      []entities.Param
	indexes     bool // whether the request is for the names of the indexed properties
	readOnly    bool // whether writes through this step are forbidden, as they are for "followers"

	// otherType is the type that the name of target also denotes. It is nil unless the response must
	// not reveal whether target exists.
	otherType *schema.Type

	membership    *entities.Membership // non-nil if the step names a sub-collection
	list          *entities.List       // non-nil if the step names a list
	group         *Owner               // the group in /groups/{group}/users/{user}/activities; nil for other paths
	dictionary    string               // dictionary name, if the step names a dictionary of the source entity
	dictionaryKey string               // path segment after the dictionary name, or empty

	// start and end delimit the step's segments in the path, as in path[start:end]. width is the
	// number of segments at the end of that range that identify the target entities. typed is true
	// if the step includes a type or sub-collection name, such as "books" in likes/books/dune.
	start, end, width int
	typed             bool
	pathLen           int              // total number of segments in all steps of the path
	verbOffset        int              // index of the verb among the step's segments
	literalGrants     map[auth.Op]bool // cached results of grantsVerbLiterally
}

// last reports whether r is the final step of the path.
func (r *relation) last() bool { return r.end == r.pathLen }

// declared reports whether the step refers to a built-in sub-collection, list or dictionary of the
// source entity, rather than to ordinary connections.
func (r *relation) declared() bool { return r.membership != nil || r.list != nil || r.dictionary != "" }

// dictionaryOf returns word if entities of type typ have a dictionary with that name, and ""
// otherwise.
func dictionaryOf(typ *schema.Type, word string) string {
	switch {
	case word == "permissions" && typ.Grantee != schema.NoGrantee, word == "rolenames" && (typ.Grantee == schema.User || typ.Grantee == schema.Group):
		return word
	}
	return ""
}

// parseRelations splits the path segments that follow the source entity into steps. A segment that
// follows a type name is ambiguous: it is treated as an entity name if such an entity exists, and
// as the verb of the next step otherwise. On error, parseRelations also returns the steps that
// precede the invalid step.
func parseRelations(c *entities.Call, v *storage.View, source *schema.Type, segments []string) ([]relation, error) {
	var steps []relation
	for all := len(segments); len(segments) > 0; {
		if len(steps) == maxSteps {
			return steps, fault.New(fault.IllegalArgument, "path must traverse at most %d connections", maxSteps)
		}
		step, rest, err := parseRelation(c, v, source, segments)
		if err != nil {
			return steps, err
		}
		step.start = all - len(segments)
		step.end = all - len(rest)
		step.pathLen = all
		steps, segments = append(steps, step), rest
		if len(rest) > 0 {
			if source, err = targetType(c, v, &step); err != nil {
				return steps, err
			}
		}
	}
	return steps, nil
}

// targetType returns the type of the entities selected by a path step, or nil if the type is
// unknown.
func targetType(c *entities.Call, v *storage.View, r *relation) (*schema.Type, error) {
	if r.typ != nil || r.target == nil {
		return r.typ, nil
	}
	name, _, found, err := storage.Locate(v, c.Req.App.Number, r.target.ID)
	if err != nil || !found {
		return nil, err
	}
	return c.TypeNamed(name)
}

// maxSteps is the maximum number of steps in a path.
const maxSteps = 8

func parseRelation(c *entities.Call, v *storage.View, source *schema.Type, segments []string) (r relation, rest []string, err error) {
	name, own := entities.CutParams(segments[0])
	r = relation{direction: keys.Outbound, params: own, selectsMany: own != nil}
	word := casefold.String(name)
	segments = segments[1:]
	if source != nil {
		if done, rest, err := parseDeclared(c, v, &r, source, word, segments); done || err != nil {
			return r, rest, err
		}
	}
	switch {
	case word == "connections" || word == "connected":
		r.displayPath, r.itemPath = "connections", "connections"
	case word == "connecting":
		r.direction = keys.Inbound
		r.displayPath = "connecting"
		r.itemPath = "connecting"
	case word == "followers" && source != nil && source.Grantee == schema.User:
		r.direction = keys.Inbound
		r.verb = "following"
		r.displayPath = word
		r.itemPath = word
		r.readOnly = true
		return parseTargets(c, v, r, segments)
	default:
		r.verb = word
		r.displayPath = word
		r.itemPath = word
		return parseTargets(c, v, r, segments)
	}
	if len(segments) == 0 {
		return r, nil, nil
	}
	if _, isID := entity.ParseID(segments[0]); isID || strings.EqualFold(segments[0], "indexes") {
		return parseTargets(c, v, r, segments)
	}
	verb, own := entities.CutParams(segments[0])
	r.verb = casefold.String(verb)
	r.verbOffset = 1
	r.params = append(own, r.params...)
	r.selectsMany = r.selectsMany || own != nil
	r.displayPath += "/" + r.verb
	if r.direction == keys.Outbound {
		r.displayPath, r.itemPath = r.verb, r.verb
	}
	return parseTargets(c, v, r, segments[1:])
}

// parseDeclared parses a path step that refers to a built-in dictionary, sub-collection or list of
// the source entity. It returns done == false if the source entity's type has none of these with
// the name given in the path.
func parseDeclared(c *entities.Call, v *storage.View, r *relation, source *schema.Type, word string, segments []string) (done bool, rest []string, err error) {
	kind := c.KindOf(source)
	r.dictionary = dictionaryOf(source, word)
	if r.dictionary != "" {
		maxSegments := 0
		if word == "rolenames" {
			maxSegments = 1
		}
		if len(segments) > maxSegments {
			return false, nil, entities.NotFound()
		}
		if len(segments) > 0 {
			r.dictionaryKey = segments[0]
		}
		return true, nil, nil
	}
	collection := inflect.Collection(word)
	switch {
	case casefold.Contains(kind.Commands, word):
		return false, nil, fault.New(fault.UnsupportedAction, "%s must directly follow a %s in the path", word, source.Name)
	case casefold.Contains(kind.Unimplemented, collection), casefold.Contains(kind.Unimplemented, word):
		return false, nil, entities.NotImplemented(source.Collection + " " + word)
	}
	if list := listOf(kind, word); list != nil {
		rest, err = parseListStep(c, r, list, segments)
		return true, rest, err
	}
	r.membership = kind.Membership(collection)
	if r.membership == nil {
		return false, nil, nil
	}
	r.direction = r.membership.Direction
	r.verb = r.membership.Verb
	r.displayPath = r.membership.Word
	r.itemPath = r.membership.Word
	r.typed = true
	if r.typ, err = c.TypeNamed(r.membership.Collection); err != nil {
		return false, nil, err
	}
	if len(segments) == 1 && strings.EqualFold(segments[0], "indexes") {
		r.indexes, r.typed = true, false
		return true, nil, nil
	}
	*r, rest, err = parseEntity(c, v, *r, segments)
	return true, rest, err
}

// declares reports whether word is a reserved path segment for entities of the call's collection.
// Such segments are handled by [parseDeclared].
func declares(c *entities.Call, word string) bool {
	collection := inflect.Collection(word)
	return dictionaryOf(c.Type, word) != "" || casefold.Contains(c.Kind.Commands, word) || casefold.Contains(c.Kind.Unimplemented, collection) || casefold.Contains(c.Kind.Unimplemented, word) ||
		listOf(c.Kind, word) != nil || c.Kind.Membership(collection) != nil
}

// parseTargets parses the segments after a verb, which are a UUID, a type, or a type followed by an
// entity of that type.
func parseTargets(c *entities.Call, v *storage.View, r relation, segments []string) (relation, []string, error) {
	if err := checkVerb(r.verb); err != nil {
		return r, nil, err
	}
	if len(segments) == 0 {
		return r, nil, nil
	}
	if done, err := parseSelector(c, &r, segments[0]); done || err != nil {
		return r, segments[1:], err
	}
	if r.selectsMany { // Query parameters already select the targets, so the next segment starts a new step.
		r.selected = true
		return r, segments, nil
	}
	name, own := entities.CutParams(segments[0])
	r.params = append(own, r.params...)
	r.selectsMany = r.selectsMany || own != nil
	switch {
	case strings.EqualFold(name, "indexes") && len(segments) == 1:
		r.indexes = true
		return r, nil, nil
	case strings.EqualFold(name, "any"):
	default:
		typ, err := c.TypeNamed(name)
		if err != nil {
			return r, nil, err
		}
		if r.verb == "following" && typ.Grantee != schema.User && len(segments) == 1 {
			if followed, ok, err := userExists(c, v, name); err != nil || ok {
				r.typ = followed
				r.width = 1
				r.target = &command.Target{Aliases: []command.Alias{{Property: "username", Value: name}}}
				if !c.Reader().MayList(followed) && !c.Req.Access.May(auth.Get, []string{followed.Collection, name}) {
					r.otherType = typ
				}
				return r, nil, err
			}
		}
		r.typ, r.typed = typ, true
	}
	return parseEntity(c, v, r, segments[1:])
}

// parseSelector parses a segment that is a UUID or that selects several entities. It returns false
// for any other segment.
func parseSelector(c *entities.Call, r *relation, segment string) (done bool, err error) {
	if id, ok := entity.ParseID(segment); ok {
		r.target = &command.Target{ID: id}
		r.width = 1
		return true, nil
	}
	every, own, err := c.Selection(segment)
	if every {
		r.selectsMany = true
		r.params = append(own, r.params...)
		r.width = 1
	}
	return every, err
}

// userExists reports whether a user with the given username exists, and also returns the schema
// type for users. It supports paths that omit the "users" segment before a username, such as
// "following/barney" in the Usergrid documentation.
func userExists(c *entities.Call, v *storage.View, name string) (*schema.Type, bool, error) {
	users := schema.User.Type()
	_, found, err := c.ForType(users).Find(v, &command.Target{Aliases: []command.Alias{{Property: "username", Value: name}}})
	return users, found, err
}

// parseEntity parses the segments that follow a type.
func parseEntity(c *entities.Call, v *storage.View, r relation, segments []string) (relation, []string, error) {
	if len(segments) == 0 {
		return r, nil, nil
	}
	if done, err := parseSelector(c, &r, segments[0]); done || err != nil {
		return r, segments[1:], err
	}
	if r.selectsMany { // Query parameters already select the targets, so the next segment starts a new step.
		r.selected = true
		return r, segments, nil
	}
	if r.typ == nil {
		// The next segment can be an entity name only if the step specifies a type. This step does
		// not, so leave the segment to be parsed as the verb of the next step.
		return r, segments, nil
	}
	targetCall := c.ForType(r.typ)
	t, n, found, err := targetCall.FindNamed(v, segments)
	if err != nil {
		return r, nil, err
	}
	if !found && n < len(segments) { // No entity has this name, so treat the segment as a connection verb.
		r.unmatched = true
		return r, segments, nil
	}
	r.target, r.width = &t, n
	return r, segments[n:], nil
}

// checkVerb returns an IllegalArgument error if verb cannot be stored.
func checkVerb(verb string) error {
	if len(verb) > maxVerb {
		return fault.New(fault.IllegalArgument, "connection verb must be at most %d bytes long (got %d)", maxVerb, len(verb))
	}
	if verb != strings.TrimSpace(verb) {
		return fault.New(fault.IllegalArgument, "connection verb %q must not have leading or trailing whitespace", verb)
	}
	return nil
}

// maxVerb is the maximum length of a verb, in bytes. The limit exists because verbs are part of
// storage keys.
const maxVerb = 256
