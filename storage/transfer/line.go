package transfer

import (
	"encoding/json"

	"github.com/trellisdb/trellis/storage/entity"
)

// The format name and the newest format version, as written in the header of an export file.
const (
	Format  = "trellis-export"
	Version = 3
	// PlainVersion is the version of a file without data modeling settings and teams. Earlier
	// releases can read such a file.
	PlainVersion = 2
)

// MediaType is the content type of an export file, which is newline-delimited JSON.
const MediaType = "application/x-ndjson"

// MaxObject is the maximum size of a JSON object in an export file, in bytes. It is large enough
// for a line that holds an entity of the maximum size.
const MaxObject = 8 << 20

// Kind identifies the type of a line.
type Kind byte

// Line kinds.
const (
	KindHeader      Kind = iota + 1
	KindCollection       // a collection and its settings
	KindEntity           // an entity; in a Usergrid export, the line also holds the entity's edges
	KindEdge             // a connection or membership
	KindEnd              // the trailer, with line counts and a checksum
	KindData             // a chunk of a file attached to an entity
	KindFeed             // a batch of activities in a feed or outbox
	KindCounter          // a batch of counter buckets
	KindBlank            // an empty object, used as a placeholder for an omitted line
	KindApplication      // the application's settings
	// data associated with an entity, such as feeds and counters, that Usergrid exports separately
	// from the entity
	KindExtras
	KindModel // a team, a role in a team, the counter of a sequence, or a pending cascade
)

// Part identifies one of the passes that an import makes over its files.
type Part string

// The import passes, in order. The entities of all files are imported before any line that
// refers to an entity.
const (
	Entities Part = "entities" // collections and entities
	Edges    Part = "edges"    // connections, memberships, file chunks, feeds and counters
	Rules    Part = "rules"    // the rules of the collections that a restore has locked
)

// Line is a parsed line of an export file. Number is the line number, starting at 1. Kind
// determines which of the other fields are set.
type Line struct {
	Kind   Kind
	Number uint64

	Header      *Header
	Application *Application
	Collection  *Collection
	Entity      *Entity
	Edges       []Edge
	End         *End
	Data        *Data
	Feed        *Feed
	Counter     *Counter

	Extras *Extras
	Model  *Model
}

// Extras holds the additional data that a Usergrid export can include with an entity, such as its
// feeds and counters.
type Extras struct {
	Feeds    []Feed
	Counters []Counter
	Dropped  []string // short descriptions of any data that cannot be imported
}

// In reports whether the line contains data for the given import pass.
func (l *Line) In(p Part) bool {
	switch l.Kind {
	case KindApplication:
		return p == Entities
	case KindCollection:
		return p != Edges
	case KindEntity, KindExtras:
		// An entity line from a Usergrid export can also contain edges, so two passes may need it.
		return p == Entities || (p == Edges && len(l.Edges) > 0)
	case KindEdge, KindData, KindFeed, KindCounter, KindModel:
		return p == Edges
	}
	return false
}

// ImpliedApplication is the application line that an export from before release 0.1.0 lacks. All
// applications were open then, so their roles and collections must not enter an "owner" one.
const ImpliedApplication = `{"kind":"application","access":"open"}`

// Header is the first line of an export file.
type Header struct {
	Kind         string `json:"kind"` // always "header"
	Format       string `json:"format"`
	Version      int    `json:"version"`
	Organization string `json:"organization"`
	Application  string `json:"application"` // application name, without the organization prefix
	UUID         string `json:"uuid"`        // application ID
	Exported     int64  `json:"exported"`    // export time, in Unix milliseconds
	Credentials  bool   `json:"credentials"` // whether the file contains password hashes
	// NoData is true if the export omits the files that are attached to entities.
	NoData bool `json:"noData,omitempty"`
	// Only is the name of the collection to which the export is limited, or empty for a full
	// export. An export of a single collection omits edges, feeds, counters and the application's
	// settings.
	Only string `json:"only,omitempty"`
	// Connections is true if the export of a single collection includes the edges from and to it.
	Connections bool `json:"connections,omitempty"`
	// Migrations lists the data migrations that the exported entities have passed through. It is nil,
	// rather than empty, in the exports of releases before 0.4.
	Migrations []Migration `json:"migrations,omitzero"`
}

// Application holds the application-wide settings.
type Application struct {
	Kind   string `json:"kind"`   // always "application"
	Access string `json:"access"` // AccessOpen or AccessOwner

	// Properties holds the application's custom properties, by name.
	Properties map[string]json.RawMessage `json:"properties,omitempty"`
	Rates      *Rates                     `json:"rates,omitempty"` // nil means no rate limits
	// Providers holds the settings of the application's identity providers, by name. The settings
	// include secrets only if the export includes password hashes.
	Providers map[string]json.RawMessage `json:"providers,omitempty"`
	// OpenChosen is true if an administrator or the operator has chosen AccessOpen.
	OpenChosen bool `json:"openChosen,omitempty"`
	// AutoCreate is nil unless users are forbidden to create collections. Teams holds the team
	// settings, and is nil if teams are disabled.
	AutoCreate *bool           `json:"autoCreateCollections,omitempty"`
	Teams      json.RawMessage `json:"teams,omitempty"`
	// UniqueNames is true if the access mode is AccessOwner, but names in new collections are unique
	// across all owners, as in release 0.1.
	UniqueNames bool `json:"uniqueNames,omitempty"`
	// Migrations lists the data migrations that have finished or have changed entities.
	Migrations []Migration `json:"migrations,omitempty"`
}

// Migration is the record of a data migration.
type Migration struct {
	Name       string `json:"name"`
	Collection string `json:"collection"`
	Finished   int64  `json:"finished,omitempty"` // in Unix milliseconds; 0 if it is incomplete
}

// Rates holds an application's rate limits, in requests per second. Zero means unlimited.
type Rates struct {
	Address int `json:"address,omitempty"`
	User    int `json:"user,omitempty"`
	All     int `json:"all,omitempty"`
}

// Access modes, which determine the initial row-level rules of an application's new collections.
const (
	AccessOpen  = "open"  // no row-level rules
	AccessOwner = "owner" // users can see only their own entities
)

// Collection describes a collection. Settings is nil if the collection has no rules and all other
// settings have their default values.
type Collection struct {
	Kind     string    `json:"kind"` // always "collection"
	Name     string    `json:"name"`
	Entities uint64    `json:"entities"`
	Settings *Settings `json:"settings,omitempty"`
}

// Settings holds the settings of a collection, in the format of its _settings endpoint.
type Settings struct {
	Fields json.RawMessage `json:"fields"` // properties to index: "all", "none" or a list of names
	// Indexes lists the composite indexes. Each index is a list of property names, and a name may
	// be followed by " desc" for descending order.
	Indexes          [][]string `json:"indexes,omitempty"`
	QueueIndex       string     `json:"queueIndex,omitempty"`
	IndexConsistency string     `json:"indexConsistency,omitempty"`

	Rules json.RawMessage `json:"rules,omitempty"` // rule expressions by rule name, with groups identified by UUID
	Stamp json.RawMessage `json:"stamp,omitempty"` // values of server-assigned properties, by property name
	// Schema is the JSON Schema that the collection's entities must satisfy.
	Schema json.RawMessage `json:"schema,omitempty"`
	// Times lists the case-folded paths whose times are stored in UTC with milliseconds.
	Times []string `json:"times,omitempty"`
	// Model holds the data modeling settings, such as unique keys and references.
	Model json.RawMessage `json:"model,omitempty"`
}

// Entity is an entity read from a Trellis or Usergrid export.
type Entity struct {
	Collection  string // collection name as spelled in the file, not normalized
	ID          entity.ID
	Created     int64  // creation time in Unix milliseconds, or 0 if unknown
	Modified    int64  // modification time in Unix milliseconds, or 0 if unknown
	JSON        []byte // properties as a JSON object, possibly including system properties
	Permissions []string
	Credentials []Credential
}

// Credential kinds.
const (
	Password        = "password" // password hash
	UnverifiedEmail = "mail"     // email address to use for an account that has no verified address
	VerifiedEmail   = "proven"   // verified email address of the account
	SecondFactor    = "mfa"      // type of the account's second factor, whose secret is never exported
	Link            = "link"     // linked external identity, as the JSON of an [entity.IdentityLink]
	Marker          = "marker"   // [MarkerAnonymous] or [MarkerManualLinks]
)

// Credential kinds that are written to the field "account", because release 0.2 rejects unknown
// kinds in "credentials".
const (
	RetiredEmail = "retired" // verified address that was replaced without a successor
	Origin       = "origin"  // flags for the origin of the names, as a decimal number
)

// Values of a [Marker] credential.
const (
	MarkerAnonymous   = "anonymous"    // the user is anonymous
	MarkerManualLinks = "manual-links" // providers are not linked to the user automatically
)

// Credential is a password hash or an email address that belongs to an account.
type Credential struct {
	Kind  string `json:"kind"`
	Value string `json:"value"`
}

// EdgeEnd identifies the source or target entity of an edge, by ID or by name.
type EdgeEnd struct {
	Collection string // collection name, or empty if unknown
	ID         entity.ID
	Name       string // entity name; used only if ID is zero
}

// Edge is a connection or, if Member is true, a membership. For a membership, Verb is "roles",
// "groups" or "devices".
type Edge struct {
	Source, Target EdgeEnd
	Verb           string
	Member         bool
	HasSession     bool // whether a user's session has linked the device
}

// Limits on the contents of a line, which ensure that each line fits in a single Raft command.
const (
	MaxChunkBytes = entity.MaxBlobChunk // maximum size of a file chunk, in bytes
	MaxActivities = 1000                // maximum number of activities in a feed line
	MaxCells      = 1440                // maximum number of buckets in a counter line (one per minute of a day)
)

// Names of the activity lists of a user or group.
const (
	ListOutbox = "activities"
	ListFeed   = "feed"
)

// Data is a chunk of the file that is attached to an entity. The chunks of a file appear
// consecutively and in order. An empty file has a single chunk with no bytes.
type Data struct {
	Collection string
	ID         entity.ID // entity ID
	Blob       entity.ID // blob ID, which differs for each version of the entity's file
	Size       uint64    // total file size, in bytes
	Chunk      uint64    // size of every chunk except the last, in bytes
	Offset     uint64    // offset of this chunk in the file, a multiple of Chunk
	Metadata   []byte    // the entity's file metadata as a JSON object, or nil if there is none
	Bytes      []byte
}

// Last reports whether d is the last chunk of its file.
func (d *Data) Last() bool { return d.Offset+uint64(len(d.Bytes)) == d.Size }

// Feed is a batch of activities from the feed or outbox of a user or group, in list order.
type Feed struct {
	Collection string
	ID         entity.ID
	List       string // ListOutbox or ListFeed
	Activities []entity.ID
}

// Counter is a batch of time buckets for one counter and one combination of user, group and
// category. If the counter was never reset, the batch holds the one-minute buckets of a single day.
// Otherwise, it holds buckets of all stored resolutions.
type Counter struct {
	Name       string
	Named      bool // whether the counter was incremented directly, rather than only as the parent of other counters
	Resets     uint64
	Dimensions entity.Dimensions
	Cells      []entity.CounterCell
}

// End is the trailer of an export file. It contains the number of preceding lines of each kind and
// their checksum.
type End struct {
	Kind        string `json:"kind"` // always "end"
	Collections uint64 `json:"collections"`
	Entities    uint64 `json:"entities"`
	Edges       uint64 `json:"edges"` // number of connections and memberships
	Chunks      uint64 `json:"pieces"`
	Feeds       uint64 `json:"feeds"`
	Counters    uint64 `json:"counters"`
	SHA256      string `json:"sha256"`
	// Missing is nil unless the export lacks files. Older releases ignore it.
	Missing *MissingFiles `json:"missingFiles,omitempty"`
}

// MissingFiles describes the files that an export lacks because their objects do not exist.
type MissingFiles struct {
	Count uint64 `json:"count"`
	// Entities lists the files' entities as COLLECTION/UUID. It is cut off after 1 MiB.
	Entities []string `json:"entities"`
}

// Model describes a team, the role of a user in a team, the counter of a sequence, or a deleted
// entity whose cascade is pending. The trailer does not count these lines.
type Model struct {
	Kind string `json:"kind"` // "team", "sequence" or "cascade"
	// UUID identifies the team, the deleted entity, or the entity that the counter belongs to. It is
	// empty for a counter of a whole collection.
	UUID       string `json:"uuid,omitempty"`
	User       string `json:"user,omitempty"` // empty in the line that declares the team
	Role       string `json:"role,omitempty"`
	Collection string `json:"collection,omitempty"`
	Name       string `json:"name,omitempty"` // property of the sequence
	Value      uint64 `json:"value,omitempty"`
}
