package roles

import (
	"github.com/trellisdb/trellis/api/internal/base/document"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/api/internal/usergrid/entities"
	"github.com/trellisdb/trellis/query"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
)

// Kinds returns the collection definitions for groups and roles. They must be registered before any
// definitions that extend these collections. Users also hold permissions, but their collection is
// defined by package accounts.
func Kinds() []entities.Kind {
	sets := []wire.Set{{Name: "rolenames", Segment: "roles"}, {Name: "permissions", Segment: "permissions"}}
	return []entities.Kind{
		{
			Collection: "groups",
			Paths:      &entities.PathSyntax{Terminators: groupPathTerminators, ByName: true},
			Members: []entities.Membership{
				{Word: "users", Verb: entity.VerbGroups, Direction: keys.Inbound, Collection: "users"},
				{Word: "roles", Verb: entity.VerbRoles, Direction: keys.Outbound, Collection: "roles", ScopedName: scopedName, Create: prepareNewRole},
			},
			Sets: sets, Collections: []string{"activities", "feed", "roles", "users"},
			WriteHooks: groupHooks{}, Deleter: groupHooks{},
		},
		{
			Collection: "roles",
			Members: []entities.Membership{
				{Word: "users", Verb: entity.VerbRoles, Direction: keys.Inbound, Collection: "users"},
				{Word: "groups", Verb: entity.VerbRoles, Direction: keys.Inbound, Collection: "groups"},
			},
			Sets: sets[1:], Collections: []string{"groups", "users"},
			WriteHooks: roleHooks{}, Filter: roleHooks{},
		},
	}
}

type groupHooks struct{}

func (groupHooks) BeforeCreate(c *entities.Call, doc *document.Document, _ *command.NewEntity) error {
	return doc.CheckNames(c.Type)
}

func (groupHooks) BeforeUpdate(c *entities.Call, doc *document.Document, _ *command.Target) error {
	return doc.CheckNames(c.Type)
}

func (groupHooks) Delete(c *entities.Call, t command.Target, step entities.Step) ([]entity.Entity, error) {
	return removeGroup(c, t, step)
}

type roleHooks struct{}

func (roleHooks) BeforeCreate(_ *entities.Call, doc *document.Document, _ *command.NewEntity) error {
	return prepareNewRole(entity.ID{}, doc)
}

func (roleHooks) BeforeUpdate(_ *entities.Call, doc *document.Document, _ *command.Target) error {
	return prepareRoleUpdate(doc)
}

func (roleHooks) FilterQuery(queryReq *query.Request) error { return excludeGroupRoles(queryReq) }
