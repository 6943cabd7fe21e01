package transfer

import (
	"bytes"
	"cmp"
	"encoding/json"
	"maps"
	"math"
	"slices"
	"strconv"
	"strings"
	"unicode/utf8"

	"github.com/trellisdb/trellis/internal/casefold"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/legacyhash"
	"github.com/trellisdb/trellis/storage/entity"
)

// object is a JSON object whose field values are not yet decoded.
type object map[string]json.RawMessage

// parseUsergrid parses one object of a Usergrid export. Usergrid's servers and tools write several
// formats, which parseUsergrid distinguishes by their JSON fields:
//
//	Fields                                        Contents (written by)
//	Metadata, connections, dictionaries           entity with related data (management API)
//	entity, dictionaries, application             entity (ExportApp tool)
//	uuid, type, properties                        entity (other tools and API responses)
//	sourceUuid, connectionType, targetUuid        connection (ExportApp tool)
//	sourceNodeUUID, relationship, targetNodeUUID  connection (Usergrid 2.x)
//	entity, edge_name, target_uuids               connections (Python exporter)
//	Entity, EntityType, dictionary name           dictionary (Export tool 2.x)
//	collections, connections, dictionaries        related data of an entity (Export tool 1.x)
//
// An object in the last format does not name its entity, so the key argument supplies the entity's
// UUID. Any other key is the collection of an entity that has no type field. The typ argument is
// the default type if there is no key; the caller may derive it from the file name.
func parseUsergrid(raw []byte, key, typ string) (*Line, error) {
	if !utf8.Valid(raw) {
		return nil, fault.New(fault.JSONParse, "invalid UTF-8")
	}
	if err := checkValueCount(countMembers(raw)); err != nil {
		return nil, err
	}
	var o object
	if err := json.Unmarshal(raw, &o); err != nil {
		return nil, fault.Wrap(err, fault.JSONParse, "invalid JSON: %.200s", err.Error())
	}
	owner, keyed := entity.ParseID(key)
	if keyed {
		if err := checkLists(raw); err != nil {
			return nil, err
		}
	} else if o["uuid"] == nil {
		if err := checkLists(raw, "Metadata", "entity"); err != nil {
			return nil, err
		}
		if err := checkValueCount(countMembers(o["Metadata"]) + countMembers(o["entity"])); err != nil {
			return nil, err
		}
	}
	typ = cmp.Or(key, typ)
	switch {
	case keyed:
		return parseRelatedData(owner, o)
	case len(o) == 0:
		return &Line{Kind: KindBlank}, nil
	// An object with a "uuid" field is a plain entity. Check for this format first, because an
	// entity's properties could have the same names as the fields of another format.
	case o["uuid"] != nil:
		return parseEntity(raw, o, typ)
	case o["targetUuid"] != nil:
		return parseConnection(o, "sourceUuid", "connectionType", "targetUuid")
	case o["targetNodeUUID"] != nil:
		return parseConnection(o, "sourceNodeUUID", "relationship", "targetNodeUUID")
	case o["target_uuids"] != nil:
		return parseRelation(o)
	case o["Entity"] != nil && o["EntityType"] != nil:
		return parseDictionary(o)
	}
	data, related := o["Metadata"], o
	if data == nil && o["application"] != nil {
		data = o["entity"]
	}
	if data == nil {
		names := slices.Sorted(maps.Keys(o))
		return nil, fault.New(fault.IllegalArgument, "object with the fields %.100q is neither an entity nor a connection", names[:min(len(names), 3)])
	}
	var properties object
	if json.Unmarshal(data, &properties) != nil || properties == nil {
		return nil, fault.New(fault.IllegalArgument, "entity must be a JSON object")
	}
	line, err := parseEntity(data, properties, typ)
	if err != nil {
		return nil, err
	}
	for _, name := range slices.Sorted(maps.Keys(related)) {
		switch name {
		case "Metadata", "entity", "application", "organization", "connections", "dictionaries", "collections":
		default: // Any other field is a sub-collection of the entity, such as the users of a group.
			if err := line.addSubCollections(object{name: related[name]}); err != nil {
				return nil, err
			}
		}
	}
	return line, line.addRelations(related)
}

// parseEntity parses an object that contains only an entity's properties.
func parseEntity(raw []byte, o object, typ string) (*Line, error) {
	if o["dynamic_properties"] != nil {
		var err error
		if raw, o, err = flattenEntity(raw); err != nil {
			return nil, err
		}
	}
	e := &Entity{JSON: raw}
	var ok bool
	if e.ID, ok = idField(o, "uuid"); !ok {
		return nil, fault.New(fault.IllegalArgument, "entity uuid is missing or invalid")
	}
	if e.Collection, ok = stringField(o, "type"); !ok {
		e.Collection = typ
	}
	if e.Collection == "" {
		return nil, fault.New(fault.IllegalArgument, "entity %s has no type", e.ID)
	}
	if e.Collection == "application" {
		return parseApplication(e.ID, o)
	}
	var err error
	if e.Created, err = timeField(o, "created"); err == nil {
		e.Modified, err = timeField(o, "modified")
	}
	if err != nil {
		return nil, fault.New(fault.IllegalArgument, "invalid entity %s: %s", e.ID, fault.ClientError(err).Message)
	}
	return &Line{Kind: KindEntity, Entity: e}, nil
}

// flattenEntity converts an entity written by the Export tool of Usergrid 2.x to the format that
// the API returns. That tool nests most properties under a "dynamic_properties" field, both at the
// top level and in nested objects. flattenEntity moves them up into the enclosing object.
func flattenEntity(raw []byte) ([]byte, object, error) {
	// Limit the number of JSON values, which use far more memory when they are decoded.
	if countValues(raw) > maxListValues {
		return nil, nil, fault.New(fault.EntityTooLarge, "entity with dynamic_properties must have at most %d values", maxListValues)
	}
	var value map[string]any
	d := json.NewDecoder(bytes.NewReader(raw))
	d.UseNumber() // Preserve the precision of numbers.
	if err := d.Decode(&value); err != nil {
		return nil, nil, fault.Wrap(err, fault.JSONParse, "invalid JSON: %.200s", err.Error())
	}
	// Remove the top-level "size" field, which Usergrid sets to the entity's size in bytes. A
	// client's own "size" property is not affected, because it is nested under dynamic_properties.
	delete(value, "size")
	flatten(value)
	var encoded bytes.Buffer
	e := json.NewEncoder(&encoded)
	e.SetEscapeHTML(false) // Escaping can make a string six times as long.
	if err := e.Encode(value); err != nil {
		return nil, nil, fault.Wrap(err, fault.JSONParse, "failed to encode the flattened entity")
	}
	text := bytes.TrimSpace(encoded.Bytes())
	var o object
	if err := json.Unmarshal(text, &o); err != nil {
		return nil, nil, fault.Wrap(err, fault.JSONParse, "failed to decode the flattened entity")
	}
	return text, o, nil
}

func flatten(value any) {
	switch v := value.(type) {
	case []any:
		for _, item := range v {
			flatten(item)
		}
	case map[string]any:
		if inner, ok := v["dynamic_properties"].(map[string]any); ok {
			delete(v, "dynamic_properties")
			delete(v, "dynamic_sets")
			maps.Copy(v, inner)
		}
		for _, item := range v {
			flatten(item)
		}
	}
}

// parseApplication parses the entity that represents the application itself in a Usergrid export.
// Only the application's counters are imported.
func parseApplication(id entity.ID, o object) (*Line, error) {
	line := &Line{Kind: KindExtras, Entity: &Entity{ID: id, Collection: "application"}, Extras: &Extras{}}
	if err := checkValueCount(countValues(o["metadata"])); err != nil {
		return nil, err
	}
	var metadata struct {
		Counters map[string]int64 `json:"counters"`
	}
	if len(o["metadata"]) > 0 && json.Unmarshal(o["metadata"], &metadata) != nil {
		return nil, fault.New(fault.IllegalArgument, "counters of application %s are malformed", id)
	}
	createdAt, err := timeField(o, "created")
	if err != nil {
		return nil, err
	}
	created := entity.Minute.Bucket(max(0, createdAt))
	for _, name := range slices.Sorted(maps.Keys(metadata.Counters)) {
		if strings.HasPrefix(name, "application.") || metadata.Counters[name] == 0 {
			continue // Skip counters whose value is zero, and the built-in counters that Trellis maintains itself.
		}
		// Usergrid exports only a counter's total, without timestamps. Attribute the whole total to
		// the minute in which the application was created.
		line.Extras.Counters = append(line.Extras.Counters, Counter{
			Name: name, Named: true, Cells: []entity.CounterCell{{Resolution: entity.Minute, Bucket: created, Value: metadata.Counters[name]}},
		})
	}
	return line, nil
}

func parseConnection(o object, from, verb, to string) (*Line, error) {
	source, okSource := idField(o, from)
	target, okTarget := idField(o, to)
	name, okName := stringField(o, verb)
	switch {
	case !okSource:
		return nil, fault.New(fault.IllegalArgument, "connection source (field %q) is missing or invalid", from)
	case !okTarget:
		return nil, fault.New(fault.IllegalArgument, "connection target (field %q) is missing or invalid", to)
	case !okName:
		return nil, fault.New(fault.IllegalArgument, "connection verb (field %q) is missing or invalid", verb)
	}
	return &Line{Kind: KindEdge, Edges: []Edge{{Source: EdgeEnd{ID: source}, Target: EdgeEnd{ID: target}, Verb: name}}}, nil
}

// parseRelation parses an object that lists either an entity's connections for one verb or the
// members of one of its sub-collections.
func parseRelation(o object) (*Line, error) {
	var from object
	_ = json.Unmarshal(o["entity"], &from) // If decoding fails, the missing uuid is reported below.
	id, okID := idField(from, "uuid")
	typ, okType := stringField(from, "type")
	verb, okVerb := stringField(o, "edge_name")
	if !okID || !okType || !okVerb {
		return nil, fault.New(fault.IllegalArgument, "relation must specify its entity and verb")
	}
	line := &Line{Kind: KindExtras, Entity: &Entity{ID: id, Collection: typ}}
	list := object{verb: o["target_uuids"]}
	if verb == ListFeed || verb == ListOutbox {
		line.drop("feeds, because the export does not contain their activities")
		return line, nil
	}
	if isSubCollection(typ, verb) {
		return line, line.addSubCollections(list)
	}
	return line, line.addConnections(list)
}

// parseDictionary parses an object that contains one of an entity's dictionaries, which are the
// named maps in which Usergrid stores data such as permissions and credentials.
func parseDictionary(o object) (*Line, error) {
	id, okID := idField(o, "Entity")
	typ, okType := stringField(o, "EntityType")
	if !okID || !okType {
		return nil, fault.New(fault.IllegalArgument, "dictionary must specify the ID and type of its entity")
	}
	delete(o, "Entity")
	delete(o, "EntityType")
	line := &Line{Kind: KindExtras, Entity: &Entity{ID: id, Collection: typ}}
	return line, line.addDictionaries(o)
}

// parseRelatedData parses an object that holds an entity's connections, dictionaries and
// sub-collections. The entity itself is stored in another file, so its type is inferred from the
// names of the sub-collections.
func parseRelatedData(id entity.ID, o object) (*Line, error) {
	hasField := func(name string) bool { return o[name] != nil }
	typ := ""
	switch {
	case hasField("devices"):
		typ = "user"
	case hasField("users") && hasField("groups"):
		typ = "role"
	case hasField("users") && (hasField("roles") || hasField("feed") || hasField("activities")):
		typ = "group"
	case hasField("users"):
		typ = "device"
	}
	line := &Line{Kind: KindExtras, Entity: &Entity{ID: id, Collection: typ}}
	lists := maps.Clone(o)
	delete(lists, "connections")
	delete(lists, "dictionaries")
	if err := line.addSubCollections(lists); err != nil {
		return nil, err
	}
	return line, line.addRelations(o)
}

// addRelations adds an entity's related data to l: connections by verb, memberships by
// sub-collection, and dictionaries.
func (l *Line) addRelations(related object) error {
	lists := [2]object{}
	for i, name := range []string{"connections", "collections"} {
		if len(related[name]) > 0 && json.Unmarshal(related[name], &lists[i]) != nil {
			return fault.New(fault.IllegalArgument, "%s of entity %s are malformed", name, l.Entity.ID)
		}
	}
	if err := l.addConnections(lists[0]); err != nil {
		return err
	}
	if err := l.addSubCollections(lists[1]); err != nil {
		return err
	}
	var dictionaries object
	if len(related["dictionaries"]) > 0 && json.Unmarshal(related["dictionaries"], &dictionaries) != nil {
		return fault.New(fault.IllegalArgument, "dictionaries of entity %s are malformed", l.Entity.ID)
	}
	return l.addDictionaries(dictionaries)
}

// addConnections adds a connection to l for each target ID in the given object, which maps verbs to
// lists of IDs.
func (l *Line) addConnections(lists object) error {
	return l.eachList(lists, func(verb string, ids []entity.ID) error {
		for _, id := range ids {
			l.Edges = append(l.Edges, Edge{Source: l.self(), Target: EdgeEnd{ID: id}, Verb: verb})
		}
		return nil
	})
}

func (l *Line) self() EdgeEnd { return EdgeEnd{Collection: l.Entity.Collection, ID: l.Entity.ID} }

// addSubCollections converts the built-in sub-collections of a Usergrid entity to memberships and
// activity lists, and adds them to l.
func (l *Line) addSubCollections(lists object) error {
	return l.eachList(lists, func(name string, ids []entity.ID) error {
		name = casefold.String(name)
		typ := singular(l.Entity.Collection)
		hasActivities := typ == "user" || typ == "group"
		if hasActivities && (name == ListFeed || name == ListOutbox) {
			for part := range slices.Chunk(ids, MaxActivities) {
				l.ensureExtras().Feeds = append(l.ensureExtras().Feeds, Feed{Collection: l.Entity.Collection, ID: l.Entity.ID, List: name, Activities: part})
			}
			return nil
		}
		for _, id := range ids {
			e, ok := membership(l.self(), name, id)
			if !ok {
				if isSubCollection(typ, name) {
					l.drop(name + " of a " + typ)
					return nil
				}
				return fault.New(fault.IllegalArgument, "entity %s has the unsupported sub-collection %.60q", l.Entity.ID, name)
			}
			l.Edges = append(l.Edges, e)
		}
		return nil
	})
}

func (l *Line) ensureExtras() *Extras {
	if l.Extras == nil {
		l.Extras = &Extras{}
	}
	return l.Extras
}

// drop adds a description of data that cannot be imported to l.Extras.Dropped.
func (l *Line) drop(what string) { l.ensureExtras().Dropped = append(l.ensureExtras().Dropped, what) }

func singular(collection string) string { return strings.TrimSuffix(casefold.String(collection), "s") }

// isSubCollection reports whether Usergrid entities of the given type have a built-in
// sub-collection with the given name.
func isSubCollection(typ, name string) bool {
	names := map[string][]string{
		"user":   {"groups", "devices", "activities", "feed", "roles"},
		"group":  {"users", "activities", "feed", "roles"},
		"role":   {"users", "groups"},
		"device": {"users", "receipts"},
	}[singular(typ)]
	return slices.Contains(names, casefold.String(name))
}

// membership returns the membership edge between an entity and one member of its named Usergrid
// sub-collection, such as a user and one of its "groups". It returns false if the sub-collection
// does not represent a membership.
func membership(self EdgeEnd, name string, id entity.ID) (Edge, bool) {
	other := EdgeEnd{Collection: name, ID: id}
	switch owner := singular(self.Collection); {
	case owner == "user" && (name == "groups" || name == "roles" || name == "devices"), owner == "group" && name == "roles":
		return Edge{Source: self, Target: other, Verb: name, Member: true}, true
	case (owner == "group" || owner == "device") && name == "users":
		return Edge{Source: other, Target: self, Verb: owner + "s", Member: true}, true
	case owner == "role" && (name == "users" || name == "groups"):
		return Edge{Source: other, Target: self, Verb: "roles", Member: true}, true
	}
	return Edge{}, false
}

// addDictionaries adds the permissions, roles and password from an entity's Usergrid dictionaries
// to l. It ignores the other built-in dictionaries, because their contents are either redundant or,
// in the case of secrets, valid only in the source system.
func (l *Line) addDictionaries(d object) error {
	for _, name := range slices.Sorted(maps.Keys(d)) {
		switch casefold.String(name) {
		case "permissions":
			l.Entity.Permissions = l.keysOf(d, name)
		case "rolenames":
			for _, role := range l.keysOf(d, name) {
				l.Edges = append(l.Edges, Edge{Source: l.self(), Target: EdgeEnd{Collection: "roles", Name: role}, Verb: "roles", Member: true})
			}
		case "credentials":
			if err := l.addCredentials(d[name]); err != nil {
				return err
			}
		case "connected_types", "connecting_types", "connected_entities", "connecting_entities", "container_entities",
			"connections", "collections", "properties", "sets", "indexes", "roletimes", "id_sets", "counters", "geocell", "credentialshistory":
		default:
			l.drop("dictionary " + name)
		}
	}
	return nil
}

// addCredentials adds the user's password hash from the credentials dictionary to l.
func (l *Line) addCredentials(raw json.RawMessage) error {
	var stored struct {
		Password *legacyhash.Record `json:"password"`
	}
	if err := json.Unmarshal(raw, &stored); err != nil {
		return fault.New(fault.IllegalArgument, "credentials of entity %s are malformed", l.Entity.ID)
	}
	if stored.Password == nil || stored.Password.Secret == "" {
		return nil
	}
	mayBeUser := singular(l.Entity.Collection) == "user" || l.Entity.Collection == ""
	if !mayBeUser {
		return nil
	}
	hash, err := stored.Password.Hash()
	if err != nil {
		return fault.New(fault.IllegalArgument, "password of entity %s is stored in an unsupported format: %s", l.Entity.ID, err)
	}
	l.Entity.Credentials = []Credential{{Kind: Password, Value: hash}}
	return nil
}

// eachList calls fn for each field of the given object, in order of field name. Each field must be
// an array of UUIDs.
func (l *Line) eachList(lists object, fn func(name string, ids []entity.ID) error) error {
	if len(l.Entity.Collection) > maxKey { // Callers process the type once for each ID.
		return fault.New(fault.IllegalArgument, "type of entity %s is too long", l.Entity.ID)
	}
	for _, name := range slices.Sorted(maps.Keys(lists)) {
		var values []string
		if err := json.Unmarshal(lists[name], &values); err != nil {
			return fault.New(fault.IllegalArgument, "entity %s: field %.60q must be an array of UUIDs", l.Entity.ID, name)
		}
		ids := make([]entity.ID, len(values))
		for i, text := range values {
			var ok bool
			if ids[i], ok = entity.ParseID(text); !ok {
				return fault.New(fault.IllegalArgument, "entity %s: field %.60q contains the invalid UUID %.60q", l.Entity.ID, name, text)
			}
		}
		if err := fn(name, ids); err != nil {
			return err
		}
	}
	return nil
}

// keysOf returns the keys of the named dictionary, which is a JSON object or an array of strings.
// It records any other value as dropped, and returns nil.
func (l *Line) keysOf(d object, name string) []string {
	raw := d[name]
	var set object
	if json.Unmarshal(raw, &set) == nil {
		return slices.Sorted(maps.Keys(set))
	}
	var list []string
	if json.Unmarshal(raw, &list) == nil {
		return list
	}
	l.drop("malformed dictionary " + name)
	return nil
}

func stringField(o object, name string) (string, bool) {
	var s string
	return s, json.Unmarshal(o[name], &s) == nil && s != ""
}

func idField(o object, name string) (entity.ID, bool) {
	s, _ := stringField(o, name)
	id, ok := entity.ParseID(s)
	return id, ok && !id.IsZero()
}

// timeField returns the named field as a Unix time in milliseconds, or 0 if the field is missing.
// It accepts strings and fractional numbers, which some tools write.
func timeField(o object, name string) (int64, error) {
	raw := strings.Trim(string(o[name]), `"`)
	if raw == "" || raw == "null" {
		return 0, nil
	}
	ms, err := strconv.ParseFloat(raw, 64)
	if err != nil || math.Abs(ms) > maxTime {
		return 0, fault.New(fault.IllegalArgument, "%s must be a timestamp in milliseconds (got %.60q)", name, raw)
	}
	return int64(ms), nil
}
