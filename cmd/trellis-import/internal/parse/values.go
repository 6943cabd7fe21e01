package parse

import (
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/trellisdb/trellis/cmd/internal/importer"
	"github.com/trellisdb/trellis/internal/isotime"
	"github.com/trellisdb/trellis/storage/transfer"
)

// typeOf returns the Parse type of a value from its __type field, or "" for a plain JSON value.
func typeOf(value any) string {
	o, _ := value.(object)
	typ, _ := o["__type"].(string)
	return typ
}

// convertValue converts a Parse value to the value of an entity property.
func (r *reader) convertValue(value any) any {
	switch v := value.(type) {
	case []any:
		list := make([]any, len(v))
		for i := range v {
			list[i] = r.convertValue(v[i])
		}
		return list
	case object:
		return r.convertObject(v)
	}
	return value
}

// convertObject converts a typed Parse value, such as a Date or a Pointer, to plain JSON. It
// converts other objects, including malformed typed values, recursively.
func (r *reader) convertObject(v object) any {
	switch typeOf(v) {
	case "Date":
		if ms, ok := parseMillis(v["iso"]); ok {
			return ms
		}
	case "Pointer", "Object":
		if end, ok := r.target(v); ok {
			return end.ID.String()
		}
	case "GeoPoint":
		latitude, _ := v["latitude"].(json.Number)
		longitude, _ := v["longitude"].(json.Number)
		if latitude != "" && longitude != "" {
			return importer.Point{Latitude: latitude, Longitude: longitude}
		}
	case "Bytes":
		if text, ok := v["base64"].(string); ok {
			return text
		}
	case "Polygon":
		if points, ok := v["coordinates"].([]any); ok {
			return points
		}
	}
	o := make(object, len(v))
	for key, inner := range v {
		if key != "__type" || inner != "File" {
			o[key] = r.convertValue(inner)
		}
	}
	return o
}

// target returns the entity that a Parse pointer refers to. It returns false if value is not a
// pointer to a class that can be imported.
func (r *reader) target(value any) (transfer.EdgeEnd, bool) {
	v, _ := value.(object)
	name, _ := v["className"].(string)
	id, _ := v["objectId"].(string)
	if t := typeOf(value); t != "Pointer" && t != "Object" {
		return transfer.EdgeEnd{}, false
	}
	if id == "" || name == "" || slices.Contains(serverClasses, name) {
		return transfer.EdgeEnd{}, false
	}
	// If the class is not in the input, an earlier import may have created the entity. An empty
	// collection name matches any collection.
	end := transfer.EdgeEnd{Collection: builtInCollections[name], ID: entityID(name, id)}
	if c := r.classes[name]; c != nil {
		end.Collection = c.collection
	}
	return end, true
}

// targets returns the entities that a pointer or an array of pointers refers to.
func (r *reader) targets(value any) (list []transfer.EdgeEnd) {
	all, ok := value.([]any)
	if !ok {
		all = []any{value}
	}
	for _, item := range all {
		if end, ok := r.target(item); ok {
			list = append(list, end)
		}
	}
	return list
}

// pointer is a Parse pointer that is stored in its original form.
type pointer struct {
	Type  string `json:"__type"`
	Class any    `json:"className"`
	ID    any    `json:"objectId"`
}

// checkPointers handles the pointers and included objects in a field whose targets are missing from
// the input. It replaces nested ones in place with a [pointer], because a UUID would not identify
// the target, and returns the value. The depth is 0 for the field's value, 1 for the items of a
// top-level array, and greater for all other values. All classes must have been scanned.
func (c *class) checkPointers(field string, value any, depth int) any {
	switch v := value.(type) {
	case []any:
		for i := range v {
			v[i] = c.checkPointers(field, v[i], depth+1)
		}
	case object:
		end, isPointer := c.target(v)
		if !isPointer {
			for key := range v {
				v[key] = c.checkPointers(field, v[key], depth+2)
			}
			break
		}
		if _, exists := c.objects[end.ID]; exists {
			break
		}
		// The fields of an included object are omitted, because its class may restrict access.
		if len(v) > 3 {
			c.spool.Drop(fmt.Sprintf("objects of %s that exist only as included copies in %s.%s; export that class", v["className"], c.name, field), 1)
		}
		switch {
		case depth > 1:
			c.spool.Note("%s: %s keeps nested pointers in their original form if their targets are missing from the input", c.collection, field)
			return pointer{"Pointer", v["className"], v["objectId"]}
		case c.hides(field): // For other fields, the server reports the connection that it cannot create.
			c.spool.Drop(fmt.Sprintf("objects of %s that %s.%s points to, which are missing from the input", v["className"], c.name, field), 1)
		}
	}
	return value
}

// parseMillis converts a timestamp to Unix milliseconds. It accepts an ISO 8601 string, a number
// and a Parse Date.
func parseMillis(value any) (int64, bool) {
	switch v := value.(type) {
	case string:
		if t, ok := isotime.Parse(v, time.UTC); ok {
			return t.UnixMilli(), true
		}
	case json.Number:
		n, err := v.Int64()
		return n, err == nil
	case object:
		return parseMillis(v["iso"])
	}
	return 0, false
}

// transientColumns lists the database columns that hold tokens and the state of sign-in flows, and
// those that are converted to the ACL.
var transientColumns = []string{
	"_rperm", "_wperm", "_acl", "_session_token", "_email_verify_token", "_email_verify_token_expires_at", "_perishable_token",
	"_perishable_token_expires_at", "_failed_login_count", "_account_lockout_expires_at", "_password_history", "_password_changed_at",
}

// normalize converts a database row in place to the format of the Parse API.
func (c *class) normalize(o object) {
	if acl := storedACL(o); acl != nil {
		o["ACL"] = acl
	}
	for _, key := range transientColumns {
		delete(o, key)
	}
	isMongo := o["_id"] != nil
	for _, key := range slices.Sorted(maps.Keys(o)) {
		name, value := key, o[key]
		if isMongo {
			value = fromExtendedJSON(value)
		}
		typ := c.columns[key]
		switch {
		case key == "_id":
			if number, ok := value.(json.Number); ok {
				value = number.String()
			}
			name = "objectId"
		case key == "_created_at":
			name = "createdAt"
		case key == "_updated_at":
			name = "updatedAt"
		case strings.HasPrefix(key, "_p_"):
			name = strings.TrimPrefix(key, "_p_")
			if text, _ := value.(string); strings.Contains(text, "$") {
				class, id, _ := strings.Cut(text, "$")
				typ, value = "*"+class, id
			}
		case strings.HasPrefix(key, "_auth_data_") && c.name == userClass:
			delete(o, key)
			if value != nil {
				o["authData"] = object{key: value}
			}
			continue
		}
		// A column keeps its stored name if the new name would overwrite another value.
		if name != "objectId" && o[name] != nil {
			name = key
		}
		delete(o, key)
		o[name] = applyColumnType(typ, value)
	}
}

// fromExtendedJSON replaces the MongoDB Extended JSON values in value with plain JSON. Dates become
// Parse Dates, and binary data becomes Base64. Other types, such as NaN, keep their wrapper.
func fromExtendedJSON(value any) any {
	switch v := value.(type) {
	case []any:
		for i := range v {
			v[i] = fromExtendedJSON(v[i])
		}
	case object:
		for key := range v {
			v[key] = fromExtendedJSON(v[key])
		}
		if text, ok := v["$binary"].(string); ok { // format of mongoexport before version 4.2
			return text
		}
		if len(v) != 1 {
			break
		}
		for key, inner := range v {
			text, isString := inner.(string)
			switch key {
			case "$numberLong", "$numberInt", "$numberDouble", "$numberDecimal":
				if _, err := strconv.ParseFloat(text, 64); err == nil && json.Valid([]byte(text)) {
					return json.Number(text)
				}
			case "$oid":
				if isString {
					return text
				}
			case "$date":
				return object{"__type": "Date", "iso": inner}
			case "$binary":
				if binary, _ := inner.(object); binary["base64"] != nil {
					return binary["base64"]
				}
			}
		}
	}
	return value
}

// applyColumnType converts a stored GeoPoint, File or Pointer to the format of the Parse API. The
// column type is needed because the database stores these values as plain arrays and strings.
func applyColumnType(typ string, value any) any {
	list, _ := value.([]any)
	text, _ := value.(string)
	switch class, isPointer := strings.CutPrefix(typ, "*"); {
	case typ == "geopoint" && len(list) == 2:
		return object{"__type": "GeoPoint", "longitude": list[0], "latitude": list[1]}
	case typ == "file" && text != "":
		return object{"__type": "File", "name": text}
	case isPointer && text != "":
		return object{"__type": "Pointer", "className": class, "objectId": text}
	}
	return value
}
