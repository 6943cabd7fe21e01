package write

import (
	"strings"

	"github.com/trellisdb/trellis/internal/casefold"
	"github.com/trellisdb/trellis/internal/jsontext"
	"github.com/trellisdb/trellis/internal/protocol"
	"github.com/trellisdb/trellis/raftfsm/internal/catalog"
	"github.com/trellisdb/trellis/raftfsm/internal/txn"
	"github.com/trellisdb/trellis/storage/entity"
)

// A Role identifies a role that a configuration can declare.
type Role struct {
	ID   entity.ID
	Name string // case-folded
}

// RoleName returns the case-folded name in the properties of a role. It returns false for the role
// of a group, which no configuration can declare.
func RoleName(properties []byte) (string, bool) {
	name, _ := jsontext.FindText(properties, "name")
	return casefold.String(name), name != "" && !strings.Contains(name, ":")
}

// TracksRoles reports whether [Writer.NoteRoleChange] records the entities of a collection.
func (w *Writer) TracksRoles(c *catalog.Collection) bool {
	return w.tx.Has(protocol.RoleConflicts) && c.Name == txn.Roles
}

// NoteRoleChange records that the command has changed e or its permissions, if e is a role. The
// Writer calls it for every update and deletion. The caller must have paid for parsing e.
func (w *Writer) NoteRoleChange(c *catalog.Collection, e *entity.Entity) {
	if !w.TracksRoles(c) {
		return
	}
	if name, declarable := RoleName(e.JSON); declarable {
		w.roles = append(w.roles, Role{ID: e.ID, Name: name})
	}
}

// ChangedRoles returns the roles that the command has changed. It may list a role repeatedly.
func (w *Writer) ChangedRoles() []Role { return w.roles }

// NoteNewMember records that the command has added a member to an entity, if that is a role.
func (w *Writer) NoteNewMember(c *catalog.Collection, id entity.ID) {
	if w.TracksRoles(c) {
		w.joinedRoles = append(w.joinedRoles, id)
	}
}

// JoinedRoles returns the roles to which the command has added members.
func (w *Writer) JoinedRoles() []entity.ID { return w.joinedRoles }

// trackRole records both versions of a changed role, because an update can rename it. It ignores a
// creation, because an activation keeps the properties of a role that the deployment would create.
func (w *Writer) trackRole(c *catalog.Collection, old, next *entity.Entity) {
	if old == nil {
		return
	}
	w.NoteRoleChange(c, old)
	if next != nil {
		w.NoteRoleChange(c, next)
	}
}
