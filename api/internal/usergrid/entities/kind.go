package entities

import (
	"slices"

	"github.com/trellisdb/trellis/api/internal/base/document"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/api/schema"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
)

// Kind describes how a special collection, such as users or events, differs from an ordinary
// collection. The zero value of each field selects the ordinary behavior. Kinds are the only place
// where the API depends on specific collection names; see
// docs/contributing/built-in-collections.md.
//
// Several packages may register a Kind for the same collection. The first registration is used in
// full, and each later one adds only its Members, Lists, Listings and [Interceptor].
type Kind struct {
	// Audited reports whether the audit log records writes to the collection's entities.
	Audited bool

	// HasNoEntities reports whether the [Interceptor] serves all paths of the collection.
	HasNoEntities bool

	Collection string      // plural name of the collection
	Alias      string      // alternative name of the collection in paths
	ServesData bool        // whether GET /{collection}/{entity}/data returns the entity's file
	Paths      *PathSyntax // non-nil if an entity name can span several path segments

	// The following fields define the reserved path segments that can follow an entity. Any other
	// segment is a connection verb.
	Members []Membership
	Lists   []List
	// Listings names the read-only lists that the collection's [Interceptor] serves. It is used to
	// generate the API documentation.
	Listings      []string
	Commands      []string // names of actions on an entity, addressed as /{collection}/{entity}/{action}
	AfterUUID     []string // sub-collections that can be addressed as /{uuid}/{name}, without the collection name
	Unimplemented []string // reserved path segments that cause a NotImplemented error

	// Sets and Collections list the sets and sub-collections that appear in each entity's metadata
	// in responses. They must not be modified.
	Sets        []wire.Set
	Collections []string

	// The following fields are the collection's hooks. Each of them may be nil.
	Interceptor     Interceptor
	SelfAuthorizer  SelfAuthorizer
	Namer           Namer
	WriteHooks      WriteHooks
	WriteGuard      WriteGuard
	CreationEffects CreationEffects
	Deriver         Deriver
	Deleter         Deleter
	Filter          Filter
	Orderer         Orderer
	Renderer        Renderer

	// CreatesSlowly specifies that [WriteHooks.BeforeCreate] is expensive. To avoid calling the hook
	// needlessly, a PUT first checks whether the entity already exists.
	CreatesSlowly bool

	interceptors []Interceptor // interceptors of all kinds registered for the collection, in order of registration
}

// PathSyntax describes entity names that contain slashes, such as the group staff/sales.
type PathSyntax struct {
	// Terminators lists the reserved path segments that mark the end of an entity's name. An entity
	// whose name contains one of these segments can be addressed only by UUID.
	Terminators []string
	// ByName specifies that an entity can also be found by its name property, which need not be
	// unique.
	ByName bool
}

// Membership is a sub-collection, such as the users of a group. It is stored as connections with a
// reserved verb, so the users of a group and the groups of a user are the same edges.
type Membership struct {
	Word       string // plural name of the sub-collection in paths
	Verb       string
	Direction  byte   // keys.Outbound or keys.Inbound
	Collection string // collection that stores the members
	Exclusive  bool   // whether an entity can be the target of at most one such connection
	// ScopedName and Create support members that belong to exactly one owner, such as a role that
	// is specific to one group. They are nil for other memberships. ScopedName returns the name
	// under which such a member is stored. Create validates the document of a new member and fills
	// in its remaining properties.
	ScopedName func(owner entity.ID, name string) string
	Create     func(owner entity.ID, doc *document.Document) error
}

// Membership returns the membership with the given plural name, or nil.
func (k *Kind) Membership(word string) *Membership {
	for i := range k.Members {
		if k.Members[i].Word == word {
			return &k.Members[i]
		}
	}
	return nil
}

// defaultKind is the kind of ordinary collections.
var defaultKind = &Kind{}

// register adds a kind, or merges it into the existing kind of the same collection.
func (h *Handlers) register(k Kind) {
	known := h.kinds[k.Collection]
	if known == nil {
		known = &k
		h.kinds[k.Collection] = known
		h.order = append(h.order, known)
	} else {
		known.Members = slices.Concat(known.Members, k.Members)
		known.Lists = slices.Concat(known.Lists, k.Lists)
		known.Listings = slices.Concat(known.Listings, k.Listings)
	}
	if k.Interceptor != nil {
		known.interceptors = append(known.interceptors, k.Interceptor)
	}
}

// Kinds returns the merged kinds in order of registration. They must not be modified.
func (h *Handlers) Kinds() []*Kind { return h.order }

// kindOf returns the kind of type t. It returns defaultKind if t is nil or has no registered kind.
func (h *Handlers) kindOf(t *schema.Type) *Kind {
	if t != nil {
		if k := h.kinds[t.BuiltInName()]; k != nil {
			return k
		}
	}
	return defaultKind
}

// List describes a list that an entity owns, such as a user's activities or feed. List entries are
// not connections; they have their own keys and order.
type List struct {
	Word       string // name of the list in paths
	Key        byte   // keys.Outbox or keys.Feed
	Collection string // collection that stores the listed entities
	// Post prepares a POST request to the list. The returned function performs the write and is
	// called after the view is closed.
	Post func(c *Call, v *storage.View, p *Posting) (func() (*wire.Response, error), error)
}

// Posting describes a POST request to a [List].
type Posting struct {
	OwnerKind schema.Grantee // whether a user or a group owns the list
	Owner     entity.ID
	End       entity.End
	Group     entity.ID // the group in /groups/{group}/users/{user}/activities; zero for other paths
	Linked    entity.ID // existing entity to add to the list; zero if the body contains new entities
	Items     *Call     // the current request, bound to the collection that stores the listed entities
	// Respond builds the response from the entities that were added to the list.
	Respond func(entities []entity.Entity) (*wire.Response, error)
}

// offered reports whether this server supports a type. A built-in type is supported only if a kind
// is registered for it.
func (h *Handlers) offered(t *schema.Type) bool {
	return t.Supported && (!t.Default || h.kinds[t.BuiltInName()] != nil)
}
