package transfer

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/trellisdb/trellis/api/internal/base/cluster"
	"github.com/trellisdb/trellis/api/internal/base/document"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/api/internal/ext/transfer/rows"
	"github.com/trellisdb/trellis/api/internal/usergrid/roles"
	"github.com/trellisdb/trellis/api/schema"
	"github.com/trellisdb/trellis/index"
	"github.com/trellisdb/trellis/internal/casefold"
	"github.com/trellisdb/trellis/internal/fairshare"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/jsontext"
	"github.com/trellisdb/trellis/internal/protocol"
	"github.com/trellisdb/trellis/query/model"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/tables"
	"github.com/trellisdb/trellis/storage/transfer"
)

// fileImport is the state of a task that imports an uploaded file into a collection. It is stored
// as JSON, so the field names must not change. Progress is measured in bytes.
type fileImport struct {
	Application entity.ID     `json:"Application"`
	Collection  string        `json:"Collection"`
	Format      rows.Format   `json:"Format"`
	Typed       bool          `json:"Typed"`
	At          rows.Position `json:"At"`
	Dialect     rows.Dialect  `json:"Dialect"`
	Mapping     rows.Mapping  `json:"Mapping,omitzero"`
	Text        decoding      `json:"Text,omitzero"`
	Survey      rows.Survey   `json:"Table,omitzero"` // first pass over a table, which precedes the import
	DryRun      bool          `json:"DryRun,omitempty"`
	Valid       uint64        `json:"Valid,omitempty"` // number of rows that a dry run has accepted
	// Checked is the position of the second pass over a JSON file, and IsChecked is true after it.
	Checked   rows.Position `json:"Checked,omitzero"`
	IsChecked bool          `json:"IsChecked,omitempty"`
	// Unmapped lists the names in Mapping that no JSON record has had so far.
	Unmapped []string `json:"Unmapped,omitempty"`
	Exported bool     `json:"Exported"`          // whether a row was exported by a server; see isExportedEntity
	Renamed  bool     `json:"Renamed,omitempty"` // whether a column was renamed; see keepOriginals
	// Creates is true if the collection was unused when the first row was read. Repeats is true once
	// the import has therefore allowed its names to repeat.
	Creates bool `json:"Creates,omitempty"`
	Repeats bool `json:"Repeats,omitempty"`

	LastMigration *int64 `json:"LastMigration,omitempty"` // see checkNotMigrated

	Outline rows.Outline `json:"Outline,omitzero"` // first pass over a JSON file

	// Key holds the sorted properties by which rows update entities. It is nil if all rows are new.
	Key         []string           `json:"Key,omitempty"`
	StoredTypes []rows.Type        `json:"StoredTypes,omitempty"` // see sampleColumns
	StoredNames map[int]storedName `json:"StoredNames,omitempty"`
	Managed     bool               `json:"Managed,omitempty"`    // whether a column was ignored; see isServerValue
	NeedsOwner  bool               `json:"NeedsOwner,omitempty"` // whether rows must specify their owner; see mayHaveOwners

	AllowRecreate bool `json:"AllowRecreate,omitempty"` // whether a row with a UUID may create an entity
	AllowStale    bool `json:"AllowStale,omitempty"`    // whether a row may overwrite a later change
	AllowWidening bool `json:"AllowWidening,omitempty"` // whether new accounts may have trusted values

	// Each step sets these fields.
	accounts   *accountRows
	references *referenceRows
}

// warnExported reports the properties that are dropped from the rows that a server exported.
const warnExported = "exported entities were imported as new entities, without uuid, type, created, modified, metadata and file-metadata; " +
	"to update them instead, use the key uuid"

const (
	warnRenamed = "columns were renamed because their names are reserved or repeated, for example to original_type or price_2"
	warnRepeats = "the values of the column name are not unique strings, so the collection has uniqueName false and its entities are addressed by UUID"
)

// maxRowMemory is the memory for converting a row with the maximum size and number of properties.
const maxRowMemory = 64 << 20

// surveyBytes is the number of bytes of a file that one task step surveys.
const surveyBytes = 4 << 20

// sideEffectCollections lists the collections in which creating an entity has side effects. They
// cannot be imported from a file, because an import would skip those effects.
var sideEffectCollections = []string{"events", "activities", "notifications", "notifiers", "receipts"}

// StartFileImport creates a job that imports each row of a file as a new entity, or as an update of
// the entity with the same key. The job waits until the file has been sent with [Handlers.Upload].
func (h *Handlers) StartFileImport(ctx context.Context, order JobRequest, body jsontext.Value, app *wire.Application) (JobStatus, error) {
	renames, err := cluster.Renames(ctx, h.cluster, app.Number)
	if err != nil {
		return JobStatus{}, err
	}
	typ, err := supportedType(text(body, "collection"), renames)
	if err != nil {
		return JobStatus{}, err
	}
	if slices.Contains(sideEffectCollections, typ.BuiltInName()) {
		return JobStatus{}, fault.New(fault.IllegalArgument, "%s cannot be imported from a file; post them through the API instead%s", typ.Collection, typ.RenameHint())
	}
	im := &fileImport{Application: app.ID, Collection: typ.Collection}
	if err := im.parseOptions(body); err != nil {
		return JobStatus{}, err
	}
	if im.needsTableImports() {
		if err := h.requireProtocol(uint32(protocol.TableImports), "an option of this import"); err != nil {
			return JobStatus{}, err
		}
	}
	if im.Format == rows.JSON {
		im.Unmapped = im.Mapping.Unused()
	}
	size, err := strconv.ParseUint(string(body.Get("size")), 10, 64)
	if err != nil || size == 0 || size > maxFileBytes {
		return JobStatus{}, fault.New(fault.IllegalArgument, "file size must be between 1 and %d bytes", uint64(maxFileBytes))
	}
	if err := h.dir.SeedRoles(ctx, app.Application, app.Number); err != nil {
		return JobStatus{}, err
	}
	im.Key, err = h.parseKey(ctx, body, app.Number, typ)
	if err != nil {
		return JobStatus{}, err
	}
	if err := h.read(ctx, app.Number, func(v *storage.View) error { return checkImportSize(v, app.Number, size) }); err != nil {
		return JobStatus{}, err
	}
	latest, err := h.lastMigration(ctx, app.Number)
	if err != nil {
		return JobStatus{}, err
	}
	im.LastMigration = &latest
	name := fault.Truncate(cmp.Or(text(body, "fileName"), typ.Collection+im.Format.Extension()), maxMetadataString)
	job := entity.Job{Kind: entity.JobImport, Target: name, Collection: typ.Collection}
	if im.DryRun {
		job.Query = dryRunQuery
	}
	task := command.NewTask{Kind: entity.TaskImportFile, Total: size, NotBefore: time.Now().Add(uploadIdleTimeout).UnixMilli()}
	return h.startWithFile(ctx, order, app, job, task, im)
}

// checkImportSize returns a QuotaExceeded error if a file is larger than the application's quota.
// The file does not count as usage, so it could otherwise fill the disk regardless of the quota.
func checkImportSize(v *storage.View, app entity.AppID, size uint64) error {
	u, _, err := tables.Usage.In(app).Get(v)
	if err != nil {
		return err
	}
	if u.Quota != 0 && size > uint64(u.Quota) { // #nosec G115 -- a quota is not negative
		return fault.New(fault.QuotaExceeded, "file of %d bytes exceeds the application's storage quota of %d bytes", size, u.Quota)
	}
	return nil
}

// warnings returns the changes that the import has made in order to keep the rows.
func (im *fileImport) warnings() (list []string) {
	if im.Repeats {
		list = append(list, warnRepeats)
	}
	if im.Exported {
		list = append(list, warnExported)
	}
	if im.Managed {
		list = append(list, warnManaged)
	}
	if im.Renamed {
		list = append(list, warnRenamed)
	}
	return list
}

// allowRepeatedNames returns the command that makes "name" an ordinary property of a collection, or
// nil if no item of op would be rejected because of its name.
func allowRepeatedNames(v *storage.View, app entity.AppID, op *command.ImportEntities) (command.Op, error) {
	s, _, err := storage.SettingsByName(v, app, op.Rules.Collection)
	if err != nil {
		return nil, err
	}
	rejects, err := rejectsName(v, app, &s, op)
	if err != nil {
		return nil, err
	}
	if !rejects {
		return nil, nil
	}
	isNameKey := func(key []string) bool { return slices.Equal(key, []string{"owner", "name"}) }
	return command.Configure{Collections: []command.CollectionChange{{
		Settings: command.PutSettings{Collection: op.Rules.Collection, Task: entity.NewID(), By: "import"},
		Model:    entity.Model{OrdinaryName: true, Keys: slices.DeleteFunc(slices.Clone(s.Model.Keys), isNameKey), ExactKeys: s.Model.ExactKeys},
		Changed:  command.ModelUniqueName | command.ModelKeys,
	}}}, nil
}

// rejectsName reports whether the name of an item is invalid, or is also that of another item or of
// a stored entity. If names are unique per owner, the owners must also be equal.
func rejectsName(v *storage.View, app entity.AppID, s *entity.Settings, op *command.ImportEntities) (bool, error) {
	seen := map[string]bool{}
	for i := range op.Items {
		object, value := op.Items[i].JSON, ""
		if key := s.Plan.NameKey(); key != nil {
			switch hash, state, _ := index.KeyOf(nil, key, object); state { // Without a meter, KeyOf cannot fail.
			case index.KeyInvalid:
				return true, nil
			case index.KeyPresent:
				value = string(hash[:])
			}
		} else if name, named := jsontext.FindText(object, "name"); named && !s.Plan.OrdinaryName {
			value = casefold.String(name)
		}
		if value == "" {
			continue
		}
		stored, err := namesakes(v, app, s, &op.Rules, object)
		if err != nil {
			return true, err
		}
		if len(stored) > 0 || seen[value] {
			return true, nil
		}
		seen[value] = true
	}
	return false, nil
}

// next builds a batch from the next rows of the uploaded file. It returns io.EOF if no rows remain.
// See [keepOriginals] for declared.
func (im *fileImport) next(ctx context.Context, r *rows.Reader, typ *schema.Type, declared *model.Paths, p *planner) (*batch, error) {
	b := &batch{scale: p.options.batchSize, keys: map[string]bool{}}
	for start, jsonBytes := im.At, 0; !b.isFull() && max(im.At.Offset-start.Offset, int64(jsonBytes)) < batchBytes; im.At = r.Position() {
		row, err := r.Next()
		if err != nil && im.At == start {
			return nil, err
		}
		if err != nil { // Return the rows read so far. The next task step will encounter the same error and report it.
			break
		}
		jsonBytes += len(row.JSON)
		memory := fairshare.BudgetOf(ctx).Reservation(workingBytes / 2)
		if err := memory.Grow(ctx, min(decodedGrowth*len(row.JSON), maxRowMemory)); err != nil {
			return nil, err
		}
		err = im.addRow(ctx, p, b, typ, declared, row)
		memory.Release()
		if errors.Is(err, errFull) {
			break
		}
		if lineErr, isLineErr := asLineError(err); isLineErr {
			b.reject(row.Line, lineErr)
		} else if err != nil {
			return nil, err
		} else if row.JSON != nil && !im.Exported && im.Key == nil {
			im.Exported = isExportedEntity(row.JSON)
		}
	}
	return b, nil
}

// addRow adds a row to a batch. Unless the import has a key, the row becomes a new entity.
func (im *fileImport) addRow(ctx context.Context, p *planner, b *batch, typ *schema.Type, declared *model.Paths, row rows.Row) (err error) {
	if row.Fault != nil {
		return row.Fault
	}
	if row.JSON == nil {
		return nil
	}
	row.JSON, err = im.accounts.respelled(row.JSON)
	if err != nil {
		return err
	}
	row.JSON, err = im.references.resolved(ctx, row.JSON, b.op != nil)
	if err != nil {
		return err
	}
	if im.Key != nil {
		return im.addKeyedRow(p, b, typ, row)
	}
	// Skip this for invalid JSON, which addEntity reports below.
	if isObject(row.JSON) {
		if err := checkRowSize(row.JSON); err != nil {
			return err
		}
		if err := checkLossless(typ, row.JSON); err != nil {
			return err
		}
		var renamed bool
		row.JSON, renamed = keepOriginals(row.JSON, declared)
		im.Renamed = im.Renamed || renamed
		if trusted := im.accounts.checkNew(row.JSON, im.AllowWidening); trusted != nil {
			return trusted
		}
		switch typ.Grantee {
		case schema.User:
			row.JSON, err = newUser(typ, row.JSON)
		case schema.Role:
			row.JSON, err = newRole(typ, row.JSON)
		default:
		}
		if err != nil {
			return err
		}
	}
	e := &transfer.Entity{ID: entity.NewID(), Collection: typ.Collection, JSON: row.JSON}
	if err := p.addEntity(b, &transfer.Line{Number: row.Line, Entity: e}); err != nil {
		return err
	}
	op := b.op.(*command.ImportEntities)
	// Do not let the row replace an existing role with the same name, because the file format cannot
	// represent a role's permissions.
	op.Adopt = false
	item := &op.Items[len(op.Items)-1]
	if typ.Grantee == schema.User { // As in a POST, the administrator assigns the user's names.
		item.Credentials, err = signUpCredentials(item.JSON, true)
		if err != nil {
			return err
		}
	}
	item.JSON, err = keepTimestamp(item.JSON, row.JSON)
	return err
}

// keepTimestamp gives an entity the numeric timestamp of its row. A timestamp that is not positive
// means the current time in a request, but is data in a table.
func keepTimestamp(object, row []byte) ([]byte, error) {
	m, ok := jsontext.Find(row, "timestamp")
	if !ok || !isNumber(m.Value) {
		return object, nil
	}
	return new(jsontext.Merger).Merge(object, jsontext.ObjectOf(m), nil)
}

// maxRowMembers is the maximum number of top-level properties in a row, including repeated names.
const maxRowMembers = 1 << 17

// checkRowSize rejects a valid JSON object that is too large to convert.
func checkRowSize(object []byte) error {
	members := 0
	for range jsontext.Members(object) {
		members++
		if members > maxRowMembers {
			return fault.New(fault.EntityTooLarge, "row must have at most %d properties", maxRowMembers)
		}
	}
	var compact bytes.Buffer
	if len(object) > command.MaxEntity && (json.Compact(&compact, object) != nil || compact.Len() > command.MaxEntity) {
		return fault.New(fault.EntityTooLarge, "entity exceeds the maximum size of %d bytes", command.MaxEntity)
	}
	return nil
}

// checkLossless rejects a row with a fraction in a built-in integer property, because the server
// would truncate it.
func checkLossless(typ *schema.Type, object []byte) error {
	for m := range jsontext.Members(object) {
		if typ.Class(m.Name()) != schema.Integer {
			continue
		}
		value := string(m.Value)
		if text, isString := m.Text(); isString {
			value = strings.TrimSpace(text)
		}
		if n, err := strconv.ParseFloat(value, 64); err == nil && n != math.Trunc(n) {
			return fault.New(fault.PropertyTypeConversion, "property %.100q must be an integer (got %.40s)", m.Name(), value)
		}
	}
	return nil
}

// newRole adds the default properties of a role to a row.
func newRole(typ *schema.Type, object []byte) ([]byte, error) {
	doc, err := document.NormalizeStrict(typ, object, document.ForCreate, 0)
	if err != nil {
		return nil, err
	}
	name, _ := doc.Text("name")
	if err := roles.Complete(doc, name); err != nil {
		return nil, err
	}
	return doc.JSON(document.ForCreate)
}

// newUser marks an imported user as activated unless the row sets "activated" itself. It rejects a
// row with a password, which would otherwise be dropped silently.
func newUser(typ *schema.Type, object []byte) ([]byte, error) {
	members, hasActivated := 0, false
	for m := range jsontext.Members(object) {
		if typ.Secret(m.Name()) && !jsontext.IsEmpty(m.Value) {
			return nil, fault.New(fault.IllegalArgument, "passwords cannot be imported from a file; omit property %.40q", m.Name())
		}
		members, hasActivated = members+1, hasActivated || casefold.Equal(m.Name(), "activated")
	}
	if hasActivated || members == 0 {
		return object, nil
	}
	return append([]byte(`{"activated":true,`), object[1:]...), nil
}
