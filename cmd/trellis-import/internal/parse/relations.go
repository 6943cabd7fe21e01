package parse

import (
	"cmp"
	"encoding/json"
	"maps"
	"regexp"
	"slices"
	"strings"

	"github.com/trellisdb/trellis/cmd/internal/importer"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/transfer"
)

// relationOf returns the class and column that a join table belongs to, or nil if the class is not
// in the input. Browsers replace the colons in _Join:column:Class with characters that a name can
// also contain, so it compares the name with each class.
func (r *reader) relationOf(table string) (owner *class, column string) {
	rest := table[len(joinPrefix):]
	if rest == "" {
		return nil, ""
	}
	separator := rest[:1]
	for _, name := range slices.Sorted(maps.Keys(r.classes)) {
		key, ok := strings.CutSuffix(rest[1:], separator+name)
		if !ok || key == "" {
			continue
		}
		if _, known := r.classes[name].relationTarget(key); known || owner == nil {
			owner, column = r.classes[name], key
		}
	}
	return owner, column
}

// readJoins converts the rows of the join tables to connections and role memberships.
func (r *reader) readJoins() error {
	for _, table := range slices.Sorted(maps.Keys(r.tables)) {
		if !strings.HasPrefix(table, joinPrefix) {
			continue
		}
		c, column := r.relationOf(table)
		if c != nil {
			delete(c.needsJoin, column)
		}
		err := r.forEachObject(table, false, func(at importer.Location, _ []byte, o object) error {
			owner, _ := o["owningId"].(string)
			related, _ := o["relatedId"].(string)
			switch {
			case owner == "" || related == "":
				return rejection("relation row is missing owningId or relatedId")
			case c == nil:
				r.spool.Drop("rows of "+table+", whose class is missing from the input", 1)
			case c.hides(column):
				r.spool.Drop("rows of "+table+", because connections cannot be hidden like a protected field", 1)
			default:
				return c.join(at, column, owner, related)
			}
			return nil
		})
		if err != nil {
			return err
		}
	}
	return r.eachClass(func(c *class) error {
		for column := range c.needsJoin {
			r.spool.Drop("relation "+column+" of "+c.name+", because the file "+joinPrefix+":"+column+":"+c.name+".json is missing", 1)
		}
		return nil
	})()
}

// join converts one row of a join table.
func (c *class) join(at importer.Location, column, owner, related string) error {
	if c.name == roleClass && (column == "users" || column == "roles") {
		role := c.roles.byID[owner]
		switch {
		case role == nil, column == "roles" && c.roles.byID[related] == nil:
			return rejection("relation row refers to a role that is missing from the input")
		case column == "users":
			role.users = append(role.users, related)
		default:
			role.children = append(role.children, c.roles.byID[related])
			c.spool.Note("roles do not nest, so the members of a child role are also members of its parents")
		}
		return nil
	}
	name, known := c.relationTarget(column)
	if !known { // Without the schema, a database export does not specify the target class.
		for _, candidate := range slices.Sorted(maps.Keys(c.classes)) {
			if _, exists := c.objects[entityID(candidate, related)]; exists {
				if name != "" {
					return rejection("several classes contain the related object; include " + schemaTable)
				}
				name = candidate
			}
		}
	}
	target, ok := c.target(object{"__type": "Pointer", "className": name, "objectId": related})
	if !ok {
		return rejection("related object " + related + " is missing from the input")
	}
	edge := transfer.Edge{Source: transfer.EdgeEnd{Collection: c.collection, ID: entityID(c.name, owner)}, Target: target, Verb: column}
	return c.spool.Add(at, &transfer.Line{Kind: transfer.KindEdge, Edges: []transfer.Edge{edge}})
}

// roles holds the roles of an export. Row-level rules cannot refer to roles, so a role that an ACL
// or a class-level permission uses is also imported as a group.
type roles struct {
	byName, byID map[string]*role
	needGroup    map[string]bool // keyed by the role's name in Parse
	taken        map[string]bool // role names and group paths in Trellis
}

type role struct {
	id, name string
	target   string // name in Trellis
	created  int64
	users    []string // objectId of each direct member
	children []*role
}

// claim returns name, with the prefix "app-" if that is necessary to make it unique.
func (rs *roles) claim(kind, name string) string {
	for rs.taken[kind+importer.Fold(name)] {
		name = "app-" + name
	}
	rs.taken[kind+importer.Fold(name)] = true
	return name
}

// declareRole assigns a name to a role. An imported role replaces a role with the same name, and
// must therefore not be named guest or default, or differ from another role only in case.
func (r *reader) declareRole(rec *record) {
	name, _ := rec.fields["name"].(string)
	declared := &role{id: rec.id, name: name, created: rec.created, target: r.roles.claim("role ", cmp.Or(strings.TrimSpace(name), rec.id))}
	if declared.target != name {
		r.spool.Note("role %q is imported as %s", name, declared.target)
	}
	r.roles.byID[rec.id], r.roles.byName[name] = declared, declared
}

// groupOf returns the ID of the group that represents the named role. It returns false if the
// input does not contain that role.
func (r *reader) groupOf(name string) (entity.ID, bool) {
	if r.roles.byName[name] == nil {
		return entity.ID{}, false
	}
	r.roles.needGroup[name] = true
	return importer.EntityID("parse-group", roleClass, name), true
}

var notInPath = regexp.MustCompile(`[^A-Za-z0-9-]`)

// addRoles adds the memberships of the roles, and the groups that represent them.
func (r *reader) addRoles() error {
	for _, id := range slices.Sorted(maps.Keys(r.roles.byID)) {
		current := r.roles.byID[id]
		at := importer.Location{File: r.tables[roleClass][0].Name, Name: "role " + current.name}
		line := &transfer.Line{Kind: transfer.KindEdge}
		targets := []transfer.EdgeEnd{{Collection: "roles", ID: entityID(roleClass, id)}}
		if r.roles.needGroup[current.name] && r.roles.byName[current.name] == current {
			group, _ := r.groupOf(current.name)
			text, err := json.Marshal(object{"path": r.roles.claim("group ", "role-"+notInPath.ReplaceAllString(current.target, "-")), "title": current.name})
			if err != nil {
				return err
			}
			line.Kind = transfer.KindEntity
			line.Entity = &transfer.Entity{Collection: "groups", ID: group, Created: current.created, JSON: text}
			targets = append(targets, transfer.EdgeEnd{Collection: "groups", ID: group})
			r.spool.Restrict("groups", importer.Access{})
		}
		for _, user := range current.members() {
			for _, target := range targets {
				line.Edges = append(line.Edges, transfer.Edge{
					Source: transfer.EdgeEnd{Collection: "users", ID: entityID(userClass, user)}, Target: target, Verb: target.Collection, Member: true,
				})
			}
		}
		if err := r.spool.Add(at, line); err != nil {
			return err
		}
	}
	return nil
}

// members returns the users of a role and of its descendants, which may form a cycle.
func (r *role) members() (users []string) {
	seen := map[*role]bool{r: true}
	for queue := []*role{r}; len(queue) > 0; queue = queue[1:] {
		users = append(users, queue[0].users...)
		for _, child := range queue[0].children {
			if !seen[child] {
				seen[child], queue = true, append(queue, child)
			}
		}
	}
	slices.Sort(users)
	return slices.Compact(users)
}
