package parse

import (
	"cmp"
	"encoding/json"
	"hash/fnv"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/trellisdb/trellis/cmd/internal/importer"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/transfer"
)

// class converts the objects of one Parse class to entities.
type class struct {
	*reader
	name, collection string
	columns          map[string]string // column types in the notation of the _SCHEMA table
	permissions      object            // class-level permissions, or nil if they are unknown
	needsJoin        map[string]bool   // relations that the objects mention, but do not contain
	properties       *importer.Properties
	acls             aclSummary
	deviceNames      map[string]bool
}

// record is an object in the format of the Parse API, without its credentials.
type record struct {
	id                string
	created, modified int64
	fields            object
	password          string
	hasProviders      bool // whether the user signs in with an identity provider
}

// prepare converts an object from any supported format to a record.
func (c *class) prepare(o object) (*record, error) {
	c.normalize(o)
	rec := &record{fields: o}
	rec.id, _ = o["objectId"].(string)
	if rec.id == "" {
		return nil, rejection("object is missing objectId")
	}
	// A value that cannot serve as the entity's timestamp remains a property.
	takeTime := func(name string, earliest int64) int64 {
		ms, ok := parseMillis(o[name])
		if !ok || ms < earliest || ms > time.Now().Add(time.Hour).UnixMilli() {
			return 0
		}
		delete(o, name)
		return ms
	}
	rec.created = takeTime("createdAt", 1)
	rec.modified = takeTime("updatedAt", max(1, rec.created))
	rec.created = cmp.Or(rec.created, rec.modified)
	if c.name == userClass {
		for _, name := range []string{"_hashed_password", "bcryptPassword", "password"} {
			value, _ := o[name].(string)
			rec.password = cmp.Or(rec.password, value)
			delete(o, name)
		}
		providers, _ := o["authData"].(object)
		for _, data := range providers {
			rec.hasProviders = rec.hasProviders || data != nil
		}
		delete(o, "authData")
		delete(o, "sessionToken")
		if o["username"] == nil || o["username"] == "" {
			o["username"] = rec.id
		}
	}
	for key, value := range o {
		if typeOf(value) == "Relation" {
			target, _ := value.(object)["className"].(string)
			c.columns[key], c.needsJoin[key] = "relation<"+target+">", true
			delete(o, key)
		}
	}
	return rec, nil
}

func hashOf(raw []byte) uint64 {
	h := fnv.New64a()
	_, _ = h.Write(raw) // hash.Write never returns an error
	return h.Sum64()
}

// scan makes a first pass over the objects to determine their IDs and the property names.
func (c *class) scan() error {
	var added []string
	switch {
	case c.name == installationClass:
		added = []string{"name"}
		c.deviceNames = map[string]bool{}
	case c.name == roleClass:
		added = []string{"group", "inactivity", "roleName"} // These properties change how a role works.
	case c.enforcesACLs():
		added = aclProperties
	}
	c.properties = importer.NewProperties(c.collection, added...)
	for column := range c.columns {
		_, isRelation := c.relationTarget(column)
		isTimestamp := column == "createdAt" || column == "updatedAt"
		isCredential := c.name == userClass && slices.Contains([]string{"password", "bcryptPassword", "authData", "sessionToken"}, column)
		if !isRelation && !isTimestamp && !isCredential {
			c.properties.Observe(column, nil)
		}
	}
	for _, field := range append(c.protectedFields(), "objectId", "ACL") {
		c.properties.Observe(field, nil)
	}
	if c.name == userClass {
		c.properties.Observe("emailVerified", nil)
	}
	err := c.forEachObject(c.name, true, func(_ importer.Location, raw []byte, o object) error {
		rec, err := c.prepare(o)
		if err != nil {
			return err
		}
		if _, seen := c.objects[entityID(c.name, rec.id)]; seen {
			return nil
		}
		c.objects[entityID(c.name, rec.id)] = hashOf(raw)
		if c.name == roleClass {
			c.declareRole(rec)
		}
		for key, value := range rec.fields {
			c.properties.Observe(key, c.convertValue(value))
		}
		return nil
	})
	c.properties.Resolve(c.spool)
	return err
}

// convert adds the objects and the access rules of the class to the spool.
func (c *class) convert() error {
	added := map[entity.ID]bool{}
	err := c.forEachObject(c.name, false, func(at importer.Location, raw []byte, o object) error {
		rec, err := c.prepare(o)
		if err != nil {
			return err
		}
		switch id := entityID(c.name, rec.id); {
		case c.objects[id] != hashOf(raw):
			return rejection("the input contains a different object with the objectId " + rec.id)
		case added[id]:
			return nil // Pages of an API export may overlap.
		default:
			added[id] = true
			return c.add(at, id, rec)
		}
	})
	c.restrict()
	return err
}

// add adds an object's entity, connections and files to the spool.
func (c *class) add(at importer.Location, id entity.ID, rec *record) (err error) {
	e := &transfer.Entity{Collection: c.collection, ID: id, Created: rec.created, Modified: rec.modified}
	line := &transfer.Line{Kind: transfer.KindEntity, Entity: e}
	properties := object{}
	isPublic := c.enforcesACLs() && c.convertACL(rec.fields["ACL"], properties) && c.isPublic()
	for _, key := range slices.Sorted(maps.Keys(rec.fields)) {
		value, verb := rec.fields[key], key
		if c.hides(key) {
			verb = "" // A connection would reveal the value.
		}
		for _, target := range c.targets(value) {
			if verb != "" {
				line.Edges = append(line.Edges, transfer.Edge{Source: transfer.EdgeEnd{Collection: c.collection, ID: id}, Target: target, Verb: verb})
			}
		}
		for _, name := range fileNames(value) {
			if err := c.attach(at, e, rec.id, name, verb, isPublic && verb != ""); err != nil {
				return err
			}
		}
		c.properties.Set(properties, key, c.convertValue(c.checkPointers(key, value, 0)))
	}
	switch c.name {
	case userClass:
		c.convertUser(rec, e, properties)
	case installationClass:
		c.convertInstallation(rec, line, properties)
	case roleClass:
		properties["name"] = c.roles.byID[rec.id].target
	}
	if e.JSON, err = json.Marshal(properties); err != nil {
		return rejection("failed to encode the object: " + err.Error())
	}
	return c.spool.Add(at, line)
}

// convertUser sets the credentials and the account state of a user.
func (c *class) convertUser(rec *record, e *transfer.Entity, properties object) {
	switch {
	case strings.HasPrefix(rec.password, "$2"):
		e.Credentials = append(e.Credentials, transfer.Credential{Kind: transfer.Password, Value: rec.password})
	case rec.password != "":
		c.spool.Drop("passwords that are not bcrypt hashes", 1)
	case !rec.hasProviders:
		c.spool.Skip("passwords that the export does not contain; these users must reset them", 1)
	}
	if rec.hasProviders {
		c.spool.Drop("links between users and external identity providers (authData)", 1)
	}
	verified := rec.fields["emailVerified"] == true
	if email, _ := rec.fields["email"].(string); email != "" && verified {
		e.Credentials = append(e.Credentials, transfer.Credential{Kind: transfer.VerifiedEmail, Value: email})
	}
	properties["activated"], properties["confirmed"] = true, verified
	// Parse does not let a user with an empty ACL sign in.
	if acl, ok := rec.fields["ACL"].(object); ok && len(acl) == 0 {
		properties["disabled"] = true
	}
}

// convertInstallation names a device after its installation ID, and links it to its user.
func (c *class) convertInstallation(rec *record, line *transfer.Line, properties object) {
	if name, _ := rec.fields["installationId"].(string); name != "" && !c.deviceNames[importer.Fold(name)] {
		properties["name"], c.deviceNames[importer.Fold(name)] = name, true
	}
	for _, target := range c.targets(rec.fields["user"]) {
		if target.Collection == "users" {
			line.Edges = append(line.Edges, transfer.Edge{Source: target, Target: transfer.EdgeEnd{Collection: c.collection, ID: line.Entity.ID}, Verb: "devices", Member: true})
		}
	}
	if rec.fields["deviceToken"] != nil {
		c.spool.Note("devices keep their deviceToken, but receive push notifications only after the app registers the token (see docs/guides/push-notifications.md)")
	}
}
