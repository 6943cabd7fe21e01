package parse

import (
	"encoding/json"
	"maps"
	"slices"
	"strings"

	"github.com/trellisdb/trellis/api/schema"
	"github.com/trellisdb/trellis/cmd/internal/importer"
)

// These properties hold an object's ACL in a form that row-level rules can evaluate.
const (
	aclRead        = "aclRead" // UUIDs of users, and the word in the constant everyone
	aclWrite       = "aclWrite"
	aclReadGroups  = "aclReadGroups" // UUIDs of the groups that represent roles
	aclWriteGroups = "aclWriteGroups"

	everyone = "public"
)

var aclProperties = []string{aclRead, aclWrite, aclReadGroups, aclWriteGroups}

// aclSummary summarizes the ACLs of the objects of a class.
type aclSummary struct {
	hasObjects bool
	hasPrivate bool // whether any object denies public reads or writes
	hasGroups  bool
}

// enforcesACLs reports whether the ACLs are translated. Parse's own classes have fixed rules.
func (c *class) enforcesACLs() bool { return !strings.HasPrefix(c.name, "_") }

// convertACL adds the properties for an object's ACL, which is nil if the object has none. It
// reports whether everyone can read the object. A malformed ACL grants no access.
func (c *class) convertACL(acl any, properties object) (isPublic bool) {
	grants, _ := acl.(object)
	if acl == nil {
		grants = object{"*": object{"read": true, "write": true}}
	}
	lists := map[string][]string{}
	for _, principal := range slices.Sorted(maps.Keys(grants)) {
		read := aclRead
		write := aclWrite
		value := everyone
		if name, isRole := strings.CutPrefix(principal, "role:"); isRole {
			group, exists := c.groupOf(name)
			if !exists {
				c.spool.Note("ACLs grant no access to the role %s, because it is missing from the input", name)
				continue
			}
			read = aclReadGroups
			write = aclWriteGroups
			value = group.String()
			c.acls.hasGroups = true
		} else if principal != "*" {
			id := entityID(userClass, principal)
			if _, exists := c.objects[id]; !exists {
				c.spool.RequireOwnerMode("users could otherwise create an account with the UUID of a missing user that an ACL names")
			}
			value = id.String()
		}
		rights, _ := grants[principal].(object)
		if rights["read"] == true {
			lists[read] = append(lists[read], value)
		}
		if rights["write"] == true {
			lists[write] = append(lists[write], value)
		}
	}
	for name, list := range lists {
		properties[name] = list
	}
	isPublic = slices.Contains(lists[aclRead], everyone)
	c.acls.hasObjects = true
	c.acls.hasPrivate = c.acls.hasPrivate || !isPublic || !slices.Contains(lists[aclWrite], everyone)
	return isPublic
}

// storedACL returns the ACL of a database row in the format of Parse's API, or nil if it has none.
func storedACL(o object) any {
	acl := object{}
	grant := func(principal, right string) {
		rights, ok := acl[principal].(object)
		if !ok {
			rights = object{}
			acl[principal] = rights
		}
		rights[right] = true
	}
	if o["_rperm"] == nil && o["_wperm"] == nil {
		if o["_acl"] == nil {
			return nil
		}
		legacy, _ := o["_acl"].(object)
		for principal, value := range legacy {
			for key, right := range map[string]string{"r": "read", "w": "write"} {
				if rights, _ := value.(object); rights[key] == true {
					grant(principal, right)
				}
			}
		}
	}
	for column, right := range map[string]string{"_rperm": "read", "_wperm": "write"} {
		for _, principal := range toStrings(o[column]) {
			grant(principal, right)
		}
	}
	return acl
}

// toStrings returns the strings in a JSON array.
func toStrings(value any) (list []string) {
	items, _ := value.([]any)
	for _, item := range items {
		if text, ok := item.(string); ok {
			list = append(list, text)
		}
	}
	return list
}

// protectedFields returns the fields that the class hides from any caller. It returns nil for
// users, who can read all fields of their own account and cannot read other accounts.
func (c *class) protectedFields() (fields []string) {
	byCaller, _ := c.permissions["protectedFields"].(object)
	for _, list := range byCaller {
		if c.name != userClass {
			fields = append(fields, toStrings(list)...)
		}
	}
	return fields
}

// hides reports whether a field must be hidden from users. Parse never returns a field whose name
// starts with an underscore.
func (c *class) hides(field string) bool {
	return strings.HasPrefix(field, "_") || slices.Contains(c.protectedFields(), field)
}

// isPublic reports whether the class-level permissions let everyone read the class.
func (c *class) isPublic() bool {
	find, _ := c.permissions["find"].(object)
	get, _ := c.permissions["get"].(object)
	return find["*"] == true && get["*"] == true && find["requiresAuthentication"] != true && get["requiresAuthentication"] != true
}

// permitted translates the class-level permission of an operation. The setting userFields lists
// further pointer fields that grant the operation.
func (c *class) permitted(operation, userFields string, a *importer.Access) (result importer.Condition) {
	grants, _ := c.permissions[operation].(object)
	pointers := append(toStrings(grants["pointerFields"]), toStrings(c.permissions[userFields])...)
	for _, principal := range slices.Sorted(maps.Keys(grants)) {
		if grants[principal] != true {
			continue
		}
		name, isRole := strings.CutPrefix(principal, "role:")
		switch {
		case principal == "*":
			if grants["requiresAuthentication"] != true {
				return importer.Anyone()
			}
		case principal == "requiresAuthentication":
			if len(pointers) == 0 { // Otherwise, Parse also requires one of the pointers to match.
				result = result.Or(importer.SignedIn())
			}
		case isRole:
			if group, exists := c.groupOf(name); exists {
				result = result.Or(importer.MemberOf(group))
			} else {
				a.Reasons = append(a.Reasons, "the role "+name+" is missing from the input")
			}
		default:
			a.Reasons = append(a.Reasons, "class-level permissions of individual users are not translated")
		}
	}
	for _, field := range pointers {
		// Only a pointer is converted to a UUID, so a rule must not compare any other type of column.
		if typ := c.columns[field]; operation != "create" && (typ == "*"+userClass || typ == "array") {
			pointsToUser := importer.Compare(c.properties.Name(field), "=", "${user}")
			result = result.Or(pointsToUser)
			if pointsToUser != nil && typ == "array" {
				a.Lists = append(a.Lists, c.properties.Name(field))
			}
		}
	}
	return result
}

// aclAllows returns the condition that an entity's ACL grants a right.
func (c *class) aclAllows(users, groups string) importer.Condition {
	result := importer.Compare(users, "=", "'"+everyone+"'").Or(importer.Compare(users, "=", "${user}"))
	if c.acls.hasGroups {
		result = result.Or(importer.Compare(groups, "=", "${groups}"))
	}
	return result
}

// restrict records settings for the class's collection that grant no more access than Parse did.
func (c *class) restrict() {
	if c.name == roleClass {
		return // Roles are protected by permissions.
	}
	var a importer.Access
	if c.permissions == nil {
		a.Reasons = []string{schemaTable + " does not specify the class-level permissions of " + c.name}
	}
	hidden := slices.DeleteFunc(c.properties.Fields(), func(field string) bool { return !c.hides(field) })
	// A client that sends an ACL must get an error, because that property has no effect.
	model := &schema.Model{Hidden: c.properties.Names(hidden...), ReadOnly: c.properties.Names("ACL", "objectId")}
	switch {
	case c.name == userClass:
		a.Create = c.permitted("create", "", &a)
		a.Model = model
		a.Update, a.Delete = c.permitted("update", "", &a).And(importer.Self()), c.permitted("delete", "", &a).And(importer.Self())
		model.ReadOnly = append(model.ReadOnly, c.properties.Names("emailVerified")...)
		a.Reasons = append(a.Reasons, "users can access only their own account")
	case c.name == installationClass: // In Parse, only the master key can list or delete installations.
		a.Create = c.permitted("create", "", &a)
	case c.enforcesACLs():
		find := c.permitted("find", "readUserFields", &a)
		get := c.permitted("get", "readUserFields", &a)
		if !slices.EqualFunc(find, get, slices.Equal) {
			a.Reasons = append(a.Reasons, "reading requires the permissions for both find and get")
		}
		a.Lists = append(a.Lists, aclRead, aclWrite)
		write := c.aclAllows(aclWrite, aclWriteGroups)
		a.Read, a.Create = find.And(get).And(c.aclAllows(aclRead, aclReadGroups)), c.permitted("create", "", &a)
		a.Update, a.Delete = c.permitted("update", "writeUserFields", &a).And(write), c.permitted("delete", "writeUserFields", &a).And(write)
		// New entities are public by default only if all existing objects are.
		a.Model, model.Defaults = model, json.RawMessage("null")
		if !c.acls.hasPrivate && c.acls.hasObjects {
			model.Defaults = json.RawMessage(`{"` + aclRead + `":["` + everyone + `"],"` + aclWrite + `":["` + everyone + `"]}`)
		}
	default:
		a.Model = model
	}
	c.spool.Restrict(c.collection, a)
}
