package parse

import (
	"slices"
	"strings"

	"github.com/trellisdb/trellis/cmd/internal/importer"
)

// readSchema reads the column types and class-level permissions. It accepts the documents of the
// _SCHEMA table and the response of the REST endpoint /schemas.
func (r *reader) readSchema() error {
	return r.forEachObject(schemaTable, false, func(_ importer.Location, _ []byte, o object) error {
		name, isStored := o["_id"].(string)
		if !isStored {
			name, _ = o["className"].(string)
		}
		if slices.Contains(serverClasses, name) || strings.HasPrefix(name, joinPrefix) {
			return nil
		}
		if !className.MatchString(name) {
			return rejection("schema is missing a valid class name")
		}
		c := r.class(name)
		if isStored {
			c.readStoredSchema(o)
		} else {
			c.readAPISchema(o)
		}
		return nil
	})
}

func (c *class) readStoredSchema(o object) {
	for key, value := range o {
		if typ, ok := value.(string); ok && !strings.HasPrefix(key, "_") {
			c.columns[key] = typ
		}
	}
	metadata, _ := o["_metadata"].(object)
	switch stored := metadata["class_permissions"]; {
	case stored != nil:
		c.permissions, _ = stored.(object)
	case o["_client_permissions"] == nil: // The hosted Parse service used this field in a format of its own.
		c.permissions = object{}
		for _, operation := range []string{"find", "get", "create", "update", "delete"} {
			c.permissions[operation] = object{"*": true}
		}
	}
}

func (c *class) readAPISchema(o object) {
	fields, _ := o["fields"].(object)
	for key, value := range fields {
		field, _ := value.(object)
		typ, _ := field["type"].(string)
		switch target, _ := field["targetClass"].(string); typ {
		case "Pointer":
			c.columns[key] = "*" + target
		case "Relation":
			c.columns[key] = "relation<" + target + ">"
		default:
			c.columns[key] = strings.ToLower(typ)
		}
	}
	c.permissions, _ = o["classLevelPermissions"].(object)
}

// relationTarget returns the class that a relation column refers to. It returns false if the
// column is not known to be a relation.
func (c *class) relationTarget(column string) (string, bool) {
	if c.name == roleClass && (column == "users" || column == "roles") {
		return map[string]string{"users": userClass, "roles": roleClass}[column], true
	}
	target, ok := strings.CutPrefix(c.columns[column], "relation<")
	return strings.TrimSuffix(target, ">"), ok
}
