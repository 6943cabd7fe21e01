// Package schema defines the built-in entity types. For each type, it specifies the stored
// collection name and which properties are aliases, unique, required, typed or managed by the
// server. It also records which built-in types this version supports.
//
// All other types are custom types, whose only special property is "name".
//
// The package keeps no state, apart from any [Cache] that a caller creates.
package schema

import (
	"slices"
	"strings"

	"github.com/trellisdb/trellis/api/internal/base/inflect"
	"github.com/trellisdb/trellis/internal/casefold"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
)

// Type describes the entities of one collection. Copies of a Type share the same slices, so callers
// must not modify them.
type Type struct {
	Collection string   // canonical lowercase plural name, under which the collection is stored
	Name       string   // singular name, returned as the "type" property of entities
	Aliases    []string // properties by which an entity can be looked up in a path, in lookup order
	Unique     []string // properties whose values must be unique within the collection
	Required   []string // properties that must be set on creation and cannot be removed
	Grantee    Grantee
	Default    bool // whether the type is built into every application
	Supported  bool // whether this version supports the type; if not, requests fail with NotImplemented
	// ReservedName is a value that no entity of this type may use for its first alias property
	// (Aliases[0]). For example, no user may have the username "me".
	ReservedName   string
	Routes         []string // segments after the collection name that select a route instead of an entity
	RestrictedPath bool     // whether the path property may contain only letters, digits, '-', '.' and '/'
	NoRowRules     bool     // whether row-level rules and stamps (server-assigned properties) are disallowed
	PushTokens     bool     // whether entities hold the tokens of notifiers
	PushService    bool     // whether entities hold the settings of a push service
	Sealed         []string // secret properties that are stored encrypted and separately from the entity

	secret []string // credential properties that are stored separately from the entity and never returned

	missingFormat string // format of the error for a missing required property; empty means the default message

	declared []declaration
}

type declaration struct {
	property string
	class    Class
}

// Class is the declared type of a property.
type Class byte

// These constants are the types that a property can be declared to have.
const (
	Undeclared Class = iota
	String
	Integer
	Boolean
	// Label is like String, except that it also accepts objects and arrays, which are stored
	// unchanged. An object or array cannot serve as the entity's name.
	Label
)

// Grantee classifies the entity types to which permissions can be granted: users, groups and roles.
// Users inherit permissions from groups, and both inherit from roles. The constants are ordered so
// that a grantee inherits only from grantees with greater values.
type Grantee byte

// These constants are the [Grantee] values. Users inherit permissions from groups, and both inherit
// from roles.
const (
	NoGrantee Grantee = iota // cannot be granted permissions
	User                     // can sign in and use permissions
	Group                    // passes its permissions on to its members
	Role                     // passes its permissions on to the users and groups that have the role
)

// Type returns the entity type for this kind of grantee, or nil for [NoGrantee].
func (p Grantee) Type() *Type {
	return defaults[[...]string{User: "users", Group: "groups", Role: "roles"}[p]]
}

var (
	byName    = []string{"name"}
	byPath    = []string{"path"}
	noAliases = []string(nil)

	named   = []declaration{{"name", String}}
	labeled = []declaration{{"name", Label}}
)

// defaults maps the name of each built-in collection to its type.
var defaults = map[string]*Type{
	"users": {
		Collection: "users", Name: "user", Grantee: User, Default: true, Supported: true,
		Aliases: []string{"username", "email"}, Unique: []string{"username", "email"}, Required: []string{"username"}, ReservedName: "me", Routes: []string{"resetpw"},
		secret: []string{"password", "pin", "oldpassword", "newpassword", "credentials", "credentialshistory"},
		declared: []declaration{{"username", String}, {"email", String}, {"name", String}, {"picture", String},
			{"activated", Boolean}, {"confirmed", Boolean}, {"disabled", Boolean}, {"deactivated", Integer}},
	},
	"devices": {
		Collection: "devices", Name: "device", PushTokens: true, Default: true, Supported: true, Routes: []string{"notification", "notifications"},
		Aliases: byName, Unique: byName, declared: []declaration{{"name", String}, {"badge", Integer}},
	},
	"groups": {
		Collection: "groups", Name: "group", Grantee: Group, Default: true, Supported: true, Aliases: byPath, Unique: byPath, Required: byPath, RestrictedPath: true,
		// The message text is the same as in Usergrid.
		missingFormat: "You must provide a '%s' property when creating a group",
		declared:      []declaration{{"path", String}, {"title", String}, {"name", String}},
	},
	"roles": {
		Collection: "roles", Name: "role", NoRowRules: true, Grantee: Role, Default: true, Supported: true, Aliases: byName, Unique: byName, Required: byName,
		declared: []declaration{{"name", String}, {"roleName", String}, {"role name", String}, {"title", String}, {"inactivity", Integer}, {"group", String}},
	},
	"events": {
		Collection: "events", Name: "event", NoRowRules: true, Default: true, Supported: true, Aliases: noAliases, Required: []string{"timestamp"},
		declared: []declaration{{"timestamp", Integer}, {"category", String}, {"message", String}},
	},
	"activities": {
		Collection: "activities", Name: "activity", Default: true, Supported: true, Aliases: noAliases, Required: []string{"actor", "verb"},
		declared: []declaration{{"verb", String}, {"published", Integer}, {"content", String}, {"title", String}, {"category", String}},
	},
	"assets": {
		Collection: "assets", Name: "asset", Default: true, Supported: true, Aliases: byPath, Unique: byPath, Required: []string{"owner", "path"},
		declared: []declaration{{"path", String}, {"name", String}, {"owner", String}},
	},
	"folders": {
		Collection: "folders", Name: "folder", Default: true, Supported: true, Aliases: byPath, Unique: byPath, Required: []string{"owner", "path"},
		declared: []declaration{{"path", String}, {"name", String}, {"owner", String}},
	},
	"notifications": {
		Collection: "notifications", Name: "notification", NoRowRules: true, Default: true, Supported: true, Aliases: noAliases,
		declared: []declaration{{"state", String}, {"debug", Boolean}, {"saveReceipts", Boolean}, {"useGraph", Boolean}, {"pathQuery", Undeclared}},
	},
	"notifiers": {
		Collection: "notifiers", Name: "notifier", PushService: true, NoRowRules: true, Default: true, Supported: true, Aliases: byName, Unique: byName, declared: named,
		Sealed: []string{"p12Certificate", "certificatePassword", "authKey", "apiKey", "serviceAccount", "clientSecret", "vapidPrivateKey"},
	},
	"receipts": {
		Collection: "receipts", Name: "receipt", NoRowRules: true, Default: true, Supported: true, Aliases: noAliases,
		declared: []declaration{{"notificationUUID", String}, {"deviceId", String}},
	},
	"queues":   {Collection: "queues", Name: "queue", Default: true, Aliases: byName, Unique: byName},
	"counters": {Collection: "counters", Name: "counter", Default: true, Aliases: noAliases},
}

// Default returns the built-in type with the given canonical collection name, or nil if there is
// none.
func Default(collection string) *Type { return defaults[collection] }

// alwaysListed holds the collections that an application lists even when they are empty.
var alwaysListed = []string{"activities", "assets", "devices", "events", "folders", "groups", "notifications", "roles", "users"}

// AlwaysListed returns the sorted names of the collections that an application lists even when they
// are empty.
func AlwaysListed() []string { return slices.Clone(alwaysListed) }

// Of returns the type of the collection named by a path segment, which may be singular or plural
// and in any case. It returns an IllegalArgument error if the segment is not a valid collection
// name. It does not reject unsupported types, because the caller must check access before reporting
// that a type is unsupported. Only the names of the result are independent of the application; see
// [Lookup].
func Of(segment string) (*Type, error) {
	collection := inflect.Collection(segment)
	if t, ok := defaults[collection]; ok {
		return t, nil
	}
	if err := validateName(collection); err != nil {
		return nil, err
	}
	return customType(collection), nil
}

func customType(collection string) *Type {
	return &Type{Collection: collection, Name: inflect.Type(collection), Aliases: byName, Unique: byName, Supported: true, declared: labeled}
}

// validateName returns an IllegalArgument error if collection is not a valid collection name.
func validateName(collection string) error {
	switch {
	case collection == "" || len(collection) > maxName:
		return fault.New(fault.IllegalArgument, "collection name must be 1 to %d bytes long (got %d)", maxName, len(collection))
	case strings.HasPrefix(collection, "entity"), strings.HasPrefix(collection, "entities"):
		return fault.New(fault.IllegalArgument, "collection name %q is reserved", collection)
	case strings.TrimSuffix(collection, "s") == "_team", strings.TrimSuffix(collection, "s") == "_invitation":
		return fault.New(fault.IllegalArgument, "collection name %q is reserved", collection)
	case collection == "applications":
		return fault.New(fault.IllegalArgument, "collection name \"applications\" is reserved; use /management to create applications")
	}
	return nil
}

// maxName is the maximum length of a collection name, in bytes. The name is part of storage keys.
const maxName = 256

// ChangesWord is the last segment in the path of a live query.
const ChangesWord = "_changes"

// IsCommand reports whether the first path segment under an application names an API endpoint
// instead of a collection.
func IsCommand(segment string) bool {
	switch strings.ToLower(segment) {
	case "auth", "token", "authorize", "credentials", "export", "apm", "hello", "resetroles", "rolenames":
		return true
	}
	return false
}

// IsData reports whether segment, the first path segment under an application, names a custom
// collection rather than a built-in collection or an API endpoint. It returns false for both the
// singular and the plural of an endpoint name, because permission checks do not distinguish
// singular from plural.
func IsData(segment string, renames entity.Renames) bool {
	collection := inflect.Collection(segment)
	return !renames.IsBuiltIn(collection) && !IsCommand(collection) && !IsCommand(inflect.Type(segment)) && validateName(collection) == nil
}

// Declared returns the names of the properties that the type declares.
func (t *Type) Declared() []string {
	var names []string
	for i := range t.declared {
		names = append(names, t.declared[i].property)
	}
	return names
}

// ReferencedByID reports whether entities of this type are identified by UUID in permissions and in
// other entities. This is true for users and groups, whose UUIDs must therefore never be reused.
func (t *Type) ReferencedByID() bool { return t.Grantee == User || t.Grantee == Group }

// Rules returns the constraints that the state machine enforces for the type.
func (t *Type) Rules() command.Rules {
	return command.Rules{Collection: t.Collection, Type: t.Name, Unique: t.Unique, Required: t.Required}
}

// MissingPropertyError returns the error for an entity that lacks a required property. The error
// code is IllegalArgument for groups and RequiredProperty for all other types.
func (t *Type) MissingPropertyError(property string) error {
	if t.missingFormat != "" {
		return fault.New(fault.IllegalArgument, t.missingFormat, property).WithProperty(property)
	}
	return fault.New(fault.RequiredProperty, "Entity %s requires a property named %s", t.Name, property).WithProperty(property)
}

// Class returns the declared class of a top-level property. The name is case-insensitive.
func (t *Type) Class(property string) Class {
	for i := range t.declared {
		if casefold.Equal(t.declared[i].property, property) {
			return t.declared[i].class
		}
	}
	return Undeclared
}

// ValueClass returns the class that every stored value of a declared property has in queries, or 0
// if the property can have values of any class.
func (t *Type) ValueClass(property string) entity.Class {
	switch t.Class(property) {
	case String:
		return entity.StringClass
	case Integer:
		return entity.NumberClass
	case Boolean:
		return entity.BoolClass
	}
	return 0
}

// Dropped reports whether a top-level property is managed by the server and therefore silently
// ignored in create and update requests. The name is case-insensitive. Credentials are handled
// separately; see [Type.Secret].
func Dropped(property string) bool {
	return foldedIn(property, "uuid", "type", "created", "modified", "metadata", command.FileMetadata)
}

// DroppedOnUpdate is like [Dropped], but also includes the properties that are ignored only in
// updates.
func DroppedOnUpdate(property string) bool {
	return Dropped(property) || foldedIn(property, "membership", "connection")
}

// Secret reports whether a property is a credential, such as a user's password. Credentials are
// never stored as properties or included in responses.
func (t *Type) Secret(property string) bool {
	return foldedIn(property, t.secret...)
}

func foldedIn(s string, words ...string) bool {
	for _, w := range words {
		if casefold.Equal(s, w) {
			return true
		}
	}
	return false
}
