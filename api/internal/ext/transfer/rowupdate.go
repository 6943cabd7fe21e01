package transfer

import (
	"cmp"
	"context"
	"encoding/json"
	"slices"
	"strconv"
	"strings"

	"golang.org/x/text/unicode/norm"

	"github.com/trellisdb/trellis/api/internal/base/document"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/api/internal/ext/transfer/rows"
	"github.com/trellisdb/trellis/api/schema"
	"github.com/trellisdb/trellis/index"
	"github.com/trellisdb/trellis/internal/casefold"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/jsontext"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/raftfsm/revision"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
)

// This file implements imports with a key, whose rows update the entities that have the same key.

const warnManaged = "the server manages uuid, type, created, modified and file-metadata, so those columns were not written"

const warnNoMatch = "no row had the key of a stored entity, so all rows were created; check that the key has kept any leading zeros"

// errRecreates completes the error of a row that has a UUID, but matches no entity.
const errRecreates = "it has a uuid, so its entity may have been deleted since the export; empty that cell, or confirm with --allow-recreate (allowRecreate)"

// maxNormalizedKey is the length of the longest value of a key that an import normalizes, in bytes.
// Normalization can triple the length, and the row must still fit into a command.
const maxNormalizedKey = 4 << 10

// ownedNameKey is the unique key that a new collection has in an "owner" application.
var ownedNameKey = []string{"name", "owner"}

// parseKey returns the case-folded properties in the field "key" of a request, or nil if the field
// is missing. It returns an error unless they are a key by which the collection can be updated.
func (h *Handlers) parseKey(ctx context.Context, body jsontext.Value, app entity.AppID, typ *schema.Type) ([]string, error) {
	field := body.Get("key")
	if field == nil {
		return nil, nil
	}
	var key []string
	if name, isString := field.Text(); isString {
		key = []string{name}
	} else if json.Unmarshal(field, &key) != nil || len(key) == 0 {
		return nil, fault.New(fault.IllegalArgument, `field "key" must be "uuid", a unique property, or an array with the properties of a unique key`)
	}
	for i := range key {
		key[i] = casefold.String(strings.TrimSpace(key[i]))
	}
	slices.Sort(key)
	if !slices.Contains([]string{"", "users", "groups"}, typ.BuiltInName()) {
		return nil, fault.New(fault.IllegalArgument, `an import cannot update %s; omit "key", or update them through the API%s`, typ.Collection, typ.RenameHint())
	}
	err := h.read(ctx, app, func(v *storage.View) error {
		_, err := findRowKey(v, app, typ, key)
		return err
	})
	return key, err
}

// findRowKey is like [revision.FindRowKey] for the current settings of a collection.
func findRowKey(v *storage.View, app entity.AppID, typ *schema.Type, key []string) (revision.RowKey, error) {
	s, _, err := storage.SettingsByName(v, app, typ.Collection)
	if err != nil {
		return revision.RowKey{}, err
	}
	return revision.FindRowKey(&s, typ.Rules().Unique, key)
}

// mayHaveOwners reports whether an entity of a collection has an owner. It also returns true if one
// page of a query cannot rule that out.
func (h *Handlers) mayHaveOwners(ctx context.Context, f *storedFile, collection string) (bool, error) {
	set, err := h.newResultSet(f.view, f.app, collection, "where owner is not null")
	if err != nil {
		return false, err
	}
	set.request.Limit = 1
	found := false
	cursor, err := set.page(ctx, "", func(*entity.Entity) error {
		found = true
		return nil
	})
	if _, isRejected := asLineError(err); isRejected { // The owner is not indexed.
		return true, nil
	}
	return found || cursor != "", err
}

// addKeyedRow adds a row to a batch as an update, and as the entity to create if its key is unused.
func (im *fileImport) addKeyedRow(p *planner, b *batch, typ *schema.Type, row rows.Row) error {
	if err := wire.CheckJSON(row.JSON); err != nil {
		return err
	}
	if jsontext.First(row.JSON) != '{' {
		return fault.New(fault.JSONMapping, "entity must be a JSON object")
	}
	if err := checkRowSize(row.JSON); err != nil {
		return err
	}
	if _, hasOwner := jsontext.Find(row.JSON, "owner"); im.NeedsOwner && !hasOwner {
		return fault.New(fault.IllegalArgument, `row must have the column "owner", because names are unique per owner and some entities have one; use an empty cell or null for no owner`)
	}
	id, err := im.idOf(row.JSON)
	if err != nil {
		return err
	}
	object, err := im.writableColumns(typ, row.JSON)
	if err != nil {
		return err
	}
	item := command.UpsertRow{Create: command.NewEntity{ID: id}, Line: row.Line}
	item.Patch, err = patchOf(typ, object, p.options.now)
	if err != nil {
		return err
	}
	created, err := newEntityOf(typ, object, id, p.options.now)
	if err != nil {
		item.CreateError = messageOf(err)
	} else {
		item.Create = created
	}
	if trusted := im.accounts.checkNew(object, im.AllowWidening); trusted != nil {
		item.CreateError = trusted.Message
	}
	if hasUUID(row.JSON) && !im.AllowRecreate {
		item.CreateError = errRecreates
	}
	if version := exportedVersion(row.JSON); version != nil && !im.AllowStale {
		item.Doubts = append(item.Doubts, command.CellDoubt{Column: command.ColumnModified, Value: version})
	}
	item.Lookalike = im.lookalikeKey(item.Patch)
	size := len(item.Patch) + len(item.Lookalike) + len(item.Create.JSON)
	for _, doubt := range row.Doubts {
		if im.DryRun && doubt.Error != "" { // The import accepts the cell only if it changes nothing.
			return fault.New(fault.IllegalArgument, "%s", doubt.Error)
		}
		item.Doubts = append(item.Doubts, command.CellDoubt(doubt))
		item.CreateError = cmp.Or(item.CreateError, doubt.Error)
		size += len(doubt.Column) + len(doubt.Value) + len(doubt.Error)
	}
	if len(row.Doubts) > 0 && size > 2*command.MaxEntity {
		return fault.New(fault.EntityTooLarge, "row is too large for columns without a type; declare their types in the header, as in tags:json")
	}

	// A hook or a schema needs another attempt for each write to the same entity, so a repeated key
	// starts the next batch.
	key := im.comparableKey(&item)
	if b.keys[key] {
		return errFull
	}
	op, err := extendBatch[command.UpsertRows](b, row.Line, size, limit{batchEntities, batchBytes})
	if err != nil {
		return err
	}
	b.keys[key] = true
	op.Rules = typ.Rules()
	op.Key = im.Key
	op.Fixed = fixedProperties(typ)
	op.Rows = append(op.Rows, item)
	return nil
}

// hasUUID reports whether a row has the UUID of an entity, as the rows of an export do.
func hasUUID(object []byte) bool {
	text, _ := jsontext.FindText(object, command.KeyID)
	_, isID := entity.ParseID(strings.TrimSpace(text))
	return isID
}

// timestampDigits is the number of digits of a time that [hasTimestamp] accepts.
const timestampDigits = 13

// exportedVersion returns the value for the [command.ColumnModified] of a row, or nil if the row
// has no modification time.
func exportedVersion(object []byte) []byte {
	ms, text, ok := timestampOf(object, command.ColumnModified)
	if !ok {
		return nil
	}
	mantissa, _, hasExponent := strings.Cut(strings.ToLower(text), "e")
	if hasExponent && len(strings.ReplaceAll(mantissa, ".", "")) < timestampDigits {
		return []byte("null")
	}
	return strconv.AppendInt(nil, ms, 10)
}

// fixedProperties returns the properties that a PUT either ignores, or changes with effects that an
// import would skip, such as emails and audit events.
func fixedProperties(typ *schema.Type) []string {
	fixed := []string{"connection", "membership"}
	if typ.Grantee == schema.User {
		fixed = append(fixed, "username", "email", "activated", "confirmed", "disabled", "deactivated", "proven")
	}
	return fixed
}

func (im *fileImport) matchesByID() bool { return slices.Equal(im.Key, []string{command.KeyID}) }

// idOf returns the UUID of a row if that is the key and is not empty, and otherwise a new one.
func (im *fileImport) idOf(object []byte) (entity.ID, error) {
	m, found := jsontext.Find(object, command.KeyID)
	if !im.matchesByID() || (found && jsontext.IsEmpty(m.Value)) {
		return entity.NewID(), nil
	}
	if !found {
		return entity.ID{}, fault.New(fault.IllegalArgument, `row must have the key "uuid"; set it to null to create an entity`)
	}
	text, _ := m.Text()
	id, ok := entity.ParseID(strings.TrimSpace(text))
	if !ok || id.IsZero() {
		return id, fault.New(fault.IllegalArgument, "uuid must be a UUID, or empty to create an entity (got %.60s)", m.Value)
	}
	return id, nil
}

// lookalikeKey returns the [command.UpsertRow.Lookalike] for the patch of a row: its key in Unicode
// NFC, or in NFD if it already is in NFC. It returns nil if the key has only one form.
func (im *fileImport) lookalikeKey(patch []byte) []byte {
	if im.matchesByID() {
		return nil
	}
	for _, form := range []norm.Form{norm.NFC, norm.NFD} {
		var key jsontext.Builder
		differs := false
		for _, name := range im.Key {
			m, found := jsontext.Find(patch, name)
			if !found {
				continue
			}
			text, _ := m.Text()
			if len(text) > maxNormalizedKey || form.IsNormalString(text) {
				key.Key(m.Key).Raw(m.Value)
				continue
			}
			key.Key(m.Key).Text(form.String(text))
			differs = true
		}
		if differs {
			return key.Finish()
		}
	}
	return nil
}

// comparableKey returns a string that is equal for rows that are likely to have the same key.
func (im *fileImport) comparableKey(row *command.UpsertRow) string {
	if im.matchesByID() {
		return row.Create.ID.String()
	}
	values, _ := index.Values(nil, row.Patch, im.Key...) // Without a meter, Values cannot fail.
	var key []byte
	for _, value := range values {
		key, _ = index.AppendComparable(key, value) // The state machine rejects arrays and objects.
	}
	if !slices.ContainsFunc(values, func(value []byte) bool { return value != nil }) {
		return row.Create.ID.String() // Rows without a key do not address the same entity.
	}
	return string(key)
}

// writableColumns removes the columns of a row that an export has filled with values of the server,
// and renames other reserved columns like [keepOriginals].
func (im *fileImport) writableColumns(typ *schema.Type, object []byte) ([]byte, error) {
	kept := jsontext.BuildObject(nil)
	seen := map[string]bool{}
	for m := range jsontext.Members(object) {
		if seen[m.Folded()] {
			return nil, document.DuplicateNameError(m.Name())
		}
		seen[m.Folded()] = true
		root, _, _ := strings.Cut(m.Folded(), ".")
		isPath := command.IsColumnPath(m.Name())
		isEmpty := jsontext.IsEmpty(m.Value)
		switch {
		case m.Is(command.KeyID) && im.matchesByID(), typ.Secret(root) && isEmpty:
		case isServerValue(typ, object, m):
			im.Managed = im.Managed || !isEmpty
		case typ.Secret(root):
			return nil, fault.New(fault.IllegalArgument, "passwords cannot be imported from a file; omit property %.40q", m.Name())
		case isPath && !isEmpty && (schema.DroppedOnUpdate(root) || isScalar(typ, root)):
			return nil, fault.New(fault.IllegalArgument, "column %.100q must not be inside the built-in property %q; rename it", m.Name(), root)
		default:
			kept.Key(m.Key).Raw(m.Value)
		}
	}
	row, renamed := keepOriginals(kept.Finish(), nil)
	im.Renamed = im.Renamed || renamed
	return row, checkLossless(typ, row)
}

// isScalar reports whether a case-folded property is built in, and cannot be an object.
func isScalar(typ *schema.Type, property string) bool {
	declared, isDeclared := classTypes[typ.Class(property)]
	return (isDeclared && declared&rows.Structured == 0) || slices.Contains(typ.Unique, property)
}

// isServerValue reports whether a member of a row looks like a property that the server manages, as
// opposed to data in a column with the same name.
func isServerValue(typ *schema.Type, object []byte, m jsontext.Member) bool {
	text, _ := m.Text()
	isEmpty := jsontext.IsEmpty(m.Value)
	switch name := m.Folded(); name {
	case "uuid":
		_, isID := entity.ParseID(text)
		return isID || isEmpty
	case "type":
		_, hasID := jsontext.Find(object, "uuid")
		return text == typ.Name || (isEmpty && hasID)
	case "created", "modified":
		return isEmpty || hasTimestamp(object, name)
	default:
		return name == command.FileMetadata || strings.HasPrefix(name, command.FileMetadata+".")
	}
}

// patchOf converts the writable columns of a row to a [command.UpsertRow.Patch].
func patchOf(typ *schema.Type, object []byte, now int64) ([]byte, error) {
	patch, err := document.ImportedPatch(typ, object, now)
	if err != nil {
		return nil, err
	}
	return patch, checkBuiltInSizes(typ, patch)
}

// newEntityOf converts the writable columns of a row to a new entity.
func newEntityOf(typ *schema.Type, object []byte, id entity.ID, now int64) (item command.NewEntity, err error) {
	isUser := typ.Grantee == schema.User
	if isUser {
		// An empty cell must not suppress the default value of "activated".
		object, err = new(jsontext.Merger).Merge([]byte("{}"), object, nil)
		if err != nil {
			return item, err
		}
		object, err = newUser(typ, object)
		if err != nil {
			return item, err
		}
	}
	item = command.NewEntity{ID: id, Created: now, Modified: now}
	item.JSON, err = document.Imported(typ, object, now)
	if err != nil {
		return item, err
	}
	item.JSON, err = keepTimestamp(item.JSON, object)
	if err != nil {
		return item, err
	}
	if isUser {
		item.Credentials, err = signUpCredentials(item.JSON, true)
	}
	return item, err
}
