package pocketbase

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"math"
	"slices"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/trellisdb/trellis/cmd/internal/importer"
	"github.com/trellisdb/trellis/internal/isotime"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/transfer"
)

// record is a row whose values have been converted to property values.
type record struct {
	id                string
	created, modified int64
	passwordHash      string
	values            map[string]any // non-empty values, by column
}

// readRecords adds the records of a collection to the spool. It reads the table twice, because the
// property names depend on all values.
func (r *reader) readRecords(c *collection) error {
	c.properties = importer.NewProperties(c.target)
	for name, f := range c.fields {
		isTimestamp := (name == "created" || name == "updated") && f.Type == "autodate" && !f.Hidden
		if !c.isSecret(name) && !isTimestamp {
			c.properties.Observe(name, nil)
		}
	}
	query := "SELECT * FROM " + quoteIdentifier(c.name) + " ORDER BY rowid"
	err := r.forEachRow(query, func(row map[string]any) error {
		if rec, err := c.decode(row); err == nil { // The second pass reports the error.
			for column, value := range rec.values {
				c.properties.Observe(column, value)
			}
		}
		return nil
	})
	if err != nil {
		return err
	}
	c.properties.Resolve(r.spool)
	return r.forEachRow(query, func(row map[string]any) error {
		at := importer.Location{File: r.databaseName, Name: fmt.Sprint(c.name, "/", row["id"])}
		rec, err := c.decode(row)
		if err != nil {
			r.spool.Reject(at, err)
			return nil
		}
		return r.add(c, at, rec)
	})
}

// decode converts a row. It returns an error if a value cannot be represented in JSON.
func (c *collection) decode(row map[string]any) (*record, error) {
	rec := &record{values: map[string]any{}}
	rec.id, _ = row["id"].(string)
	if rec.id == "" {
		return nil, errors.New("record is missing its id")
	}
	for _, column := range slices.Sorted(maps.Keys(row)) {
		stored := row[column]
		// The column was named passwordHash before PocketBase 0.23.
		isPassword := c.isAuth() && (column == "password" || column == "passwordHash")
		if hash, _ := stored.(string); isPassword && hash != "" {
			rec.passwordHash = hash
		}
		if stored == nil || stored == "" || c.isSecret(column) {
			continue
		}
		value, err := c.fields[column].decode(stored)
		if err != nil {
			return nil, fmt.Errorf("invalid field %s: %w", column, err)
		}
		if value != nil {
			rec.values[column] = value
		}
	}
	// A value that cannot serve as the entity's timestamp remains a property.
	takeTime := func(column string, earliest int64) int64 {
		ms, ok := parseMillis(row[column])
		isPlausible := ok && ms >= earliest && ms <= time.Now().Add(time.Hour).UnixMilli()
		if !isPlausible || c.hides(column) {
			return 0
		}
		if c.fields[column].Type == "autodate" {
			delete(rec.values, column)
		}
		return ms
	}
	rec.created = takeTime("created", 1)
	rec.modified = takeTime("updated", max(1, rec.created))
	rec.created = cmp.Or(rec.created, rec.modified)
	if c.isUsers && rec.values["username"] == nil {
		email, hasEmail := rec.values["email"].(string)
		c.usernameIsEmail = c.usernameIsEmail || hasEmail
		if _, isUUID := entity.ParseID(rec.id); isUUID { // A username must not look like a UUID.
			email = cmp.Or(email, "user-"+rec.id)
		}
		rec.values["username"] = cmp.Or(email, rec.id)
	}
	return rec, nil
}

// add adds a record's entity, connections and files to the spool.
func (r *reader) add(c *collection, at importer.Location, rec *record) (err error) {
	e := &transfer.Entity{Collection: c.target, ID: importer.EntityID("pocketbase", c.id, rec.id), Created: rec.created, Modified: rec.modified}
	line := &transfer.Line{Kind: transfer.KindEntity, Entity: e}
	properties := map[string]any{}
	if c.isAuth() {
		r.convertAccount(c, rec, e, properties)
	}
	for _, column := range slices.Sorted(maps.Keys(rec.values)) {
		value, verb := rec.values[column], column
		if c.hides(column) {
			verb = "" // A connection would reveal the value.
		}
		switch f := c.fields[column]; f.Type {
		case "relation":
			value = r.convertRelation(line, f, verb, value)
		case "file":
			for _, name := range toStrings(value) {
				if err := r.attach(c, at, e, rec.id, f, name, verb); err != nil {
					return err
				}
			}
		}
		c.properties.Set(properties, column, value)
	}
	if e.JSON, err = json.Marshal(properties); err != nil {
		return err
	}
	return r.spool.Add(at, line)
}

// convertAccount sets the credentials and the account state of a record of an auth collection.
func (r *reader) convertAccount(c *collection, rec *record, e *transfer.Entity, properties map[string]any) {
	switch {
	case rec.passwordHash == "":
	case !c.isUsers:
		r.spool.Drop("passwords in "+c.name+", whose records are not imported as users (see --users)", 1)
	case !c.auth.passwordSuffices():
		r.spool.Drop("passwords in "+c.name+", because PocketBase did not allow sign-in with only a password", 1)
	case !strings.HasPrefix(rec.passwordHash, "$2"):
		r.spool.Drop("passwords in "+c.name+" that are not bcrypt hashes", 1)
	default:
		e.Credentials = append(e.Credentials, transfer.Credential{Kind: transfer.Password, Value: rec.passwordHash})
	}
	if !c.isUsers {
		return
	}
	verified := rec.values["verified"] == true
	if email, ok := rec.values["email"].(string); ok && verified {
		e.Credentials = append(e.Credentials, transfer.Credential{Kind: transfer.VerifiedEmail, Value: email})
	}
	properties["activated"], properties["confirmed"] = true, verified
	if !c.auth.maySignIn(verified) {
		properties["disabled"] = true
		r.spool.Note("users that may not match the auth rule of %s are disabled", c.name)
	}
}

// collectionByID returns the imported collection with the given ID, or nil if there is none.
func (r *reader) collectionByID(id string) *collection {
	if i := slices.IndexFunc(r.collections, func(c *collection) bool { return c.id == id }); i >= 0 {
		return r.collections[i]
	}
	return nil
}

// convertRelation returns the value of a relation field with the record IDs replaced by entity IDs.
// Unless verb is empty, it also adds a connection to the line for each record.
func (r *reader) convertRelation(line *transfer.Line, f field, verb string, value any) any {
	to := r.collectionByID(f.CollectionID)
	if to == nil {
		r.spool.Note("%s: %s keeps its PocketBase IDs, because the related collection is not imported", line.Entity.Collection, f.Name)
		return value
	}
	ids := []string{}
	for _, id := range toStrings(value) {
		target := transfer.EdgeEnd{Collection: to.target, ID: importer.EntityID("pocketbase", to.id, id)}
		ids = append(ids, target.ID.String())
		if verb != "" {
			line.Edges = append(line.Edges, transfer.Edge{Source: transfer.EdgeEnd{Collection: line.Entity.Collection, ID: line.Entity.ID}, Target: target, Verb: verb})
		}
	}
	if _, single := value.(string); single {
		return ids[0]
	}
	return ids
}

// attach creates an asset for one file of a record.
func (r *reader) attach(c *collection, at importer.Location, owner *transfer.Entity, id string, f field, name, verb string) error {
	key := c.id + "/" + id + "/" + name
	file, ok := r.files[key]
	if !ok {
		r.spool.Drop(fmt.Sprintf("files of %s that are missing from storage/%s", c.name, c.id), 1)
		return nil
	}
	asset := importer.Asset{
		ID: importer.EntityID("pocketbase", c.id+"/"+id, name), Path: "/" + c.target + "/" + id + "/" + name, File: file, Public: c.hasPublicFiles(f),
	}
	if attributes, ok := r.files[key+".attrs"]; ok {
		asset.ContentType, asset.FileName = readAttributes(attributes)
	}
	return r.spool.AddAsset(at, asset, owner, verb)
}

// readAttributes returns the content type and the original file name in the attributes file of an
// upload. A value that is missing or unreadable is empty, and is then derived from the upload.
func readAttributes(f importer.File) (contentType, fileName string) {
	in, err := f.OpenRaw()
	if err != nil {
		return "", ""
	}
	defer in.Close()
	var attributes struct {
		ContentType string            `json:"user.content_type"`
		Metadata    map[string]string `json:"user.metadata"`
	}
	_ = json.NewDecoder(io.LimitReader(in, 64<<10)).Decode(&attributes)
	// The spelling of the key depends on the version of PocketBase.
	return attributes.ContentType, cmp.Or(attributes.Metadata["original-filename"], attributes.Metadata["original_filename"])
}

// toStrings returns the values of a relation or file field.
func toStrings(value any) []string {
	if text, ok := value.(string); ok {
		return []string{text}
	}
	list, _ := value.([]string)
	return list
}

// decode converts a non-empty value stored in SQLite to a property value. It returns nil if the
// value means that the field is not set.
func (f field) decode(stored any) (any, error) {
	text, isString := stored.(string)
	if !utf8.ValidString(text) {
		return nil, errors.New("value is not valid UTF-8")
	}
	if number, ok := stored.(float64); ok && math.IsInf(number, 0) {
		return nil, errors.New("number is not finite")
	}
	switch f.Type {
	case "bool":
		switch strings.ToLower(fmt.Sprint(stored)) {
		case "1", "true":
			return true, nil
		case "0", "false":
			return false, nil
		}
	case "date", "autodate":
		if ms, ok := parseMillis(stored); ok {
			return ms, nil
		}
	case "json":
		if !isString {
			break // SQLite stores a JSON number as a number.
		}
		if !json.Valid([]byte(text)) {
			return nil, fmt.Errorf("%.60q is not valid JSON", text)
		}
		var decoded string
		if strings.HasPrefix(text, `"`) && json.Unmarshal([]byte(text), &decoded) == nil {
			return decoded, nil
		}
		return json.RawMessage(text), nil
	case "select", "relation", "file":
		// These fields store a single value as a string and multiple values as a JSON array. An
		// option of a select field may itself start with a bracket.
		list := []string{}
		switch {
		case !isString:
			return fmt.Sprint(stored), nil
		case !strings.HasPrefix(text, "["):
		case json.Unmarshal([]byte(text), &list) == nil:
			return list, nil
		case f.Type != "select":
			return nil, fmt.Errorf("%.60q is not a JSON array of strings", text)
		}
	case "geoPoint":
		var point struct{ Lon, Lat json.Number }
		if err := json.Unmarshal([]byte(text), &point); err != nil || point.Lon == "" || point.Lat == "" {
			return nil, fmt.Errorf("%.60q is not a valid geoPoint", text)
		}
		if point.Lon == "0" && point.Lat == "0" {
			return nil, nil //nolint:nilnil // PocketBase stores this point in a field that is not set
		}
		return importer.Point{Latitude: point.Lat, Longitude: point.Lon}, nil
	}
	return stored, nil
}

// parseMillis converts a PocketBase timestamp, which is in UTC, to Unix milliseconds.
func parseMillis(stored any) (int64, bool) {
	if t, ok := stored.(time.Time); ok { // The SQLite driver parses some columns as timestamps.
		return t.UnixMilli(), true
	}
	text, _ := stored.(string)
	if t, ok := isotime.Parse(text, time.UTC); ok {
		return t.UnixMilli(), true
	}
	return 0, false
}
