package transfer

import (
	"encoding/json"
	"errors"
	"io"
	"slices"
	"strconv"
	"strings"

	"github.com/trellisdb/trellis/api/internal/base/auth"
	"github.com/trellisdb/trellis/api/internal/base/compiled"
	"github.com/trellisdb/trellis/api/internal/base/directory"
	"github.com/trellisdb/trellis/api/internal/base/document"
	"github.com/trellisdb/trellis/api/internal/usergrid/notifications"
	"github.com/trellisdb/trellis/api/schema"
	"github.com/trellisdb/trellis/internal/casefold"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/jsontext"
	"github.com/trellisdb/trellis/internal/notifier"
	"github.com/trellisdb/trellis/raftfsm/account"
	"github.com/trellisdb/trellis/raftfsm/account/stored"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
	"github.com/trellisdb/trellis/storage/tables"
	"github.com/trellisdb/trellis/storage/transfer"
)

// Size limits that keep a batch from delaying other commands.
const (
	batchSettings   = 32
	batchEntities   = 300
	settingsBytes   = 2 << 20   // maximum bytes of settings, unless the batch is a single item
	batchBytes      = 512 << 10 // maximum bytes of data, unless the batch is a single item
	batchEdges      = 500
	batchActivities = command.MaxDelivered // maximum number of activities across all feeds
	batchBuckets    = command.MaxCells     // maximum number of buckets across all counters
	// readLines is the maximum number of input lines that are read to build one batch. It includes
	// lines that are skipped because they belong to the import's other pass.
	readLines = 5000
	readBytes = 32 << 20 // maximum bytes read for one batch, including skipped lines
)

// limit holds the maximum number of items in a batch and their maximum total size. A batch with
// only one item may exceed the size limit.
type limit struct{ items, size int }

// clockMargin is the tolerance, in milliseconds, for imported timestamps that are in the future.
const clockMargin = 24 * 3600 * 1000

// options configures an import.
type options struct {
	part        transfer.Part
	replace     bool  // true if entities in the file replace existing entities
	credentials bool  // true if password hashes are imported
	now         int64 // current time, in Unix milliseconds
	// export is the header of the export that is being imported. It is nil for foreign data.
	export  *transfer.Header
	target  *restoreTarget
	renames entity.Renames // those of the application, including the imported ones
	// allowWidening is true if the import may restore removed access, or lift the restrictions of the
	// access mode "owner".
	allowWidening bool
	// budget is charged for compiling an exported schema. It is nil for a job, which has no settings.
	budget compiled.ResourceBudget
	// lastMigration is the result of [history.Latest] when the import started; see [checkNotMigrated].
	lastMigration *int64
	// adoptMigrations records the export's migrations, once. It is called after all collections have
	// been accepted, so that a rejected import leaves the records unchanged.
	adoptMigrations func() error
	// batchSize takes the default maximum number of items per batch and returns the maximum to use;
	// see [background.Host.BatchSize]. It is nil unless the import runs as a background task.
	batchSize func(usual int) int
	// hasData reports whether an entity already has an attached file. If it does, the import skips
	// that file's chunks.
	hasData func(*transfer.Data) (bool, error)
	// keepsSettings reports whether the imported settings must be skipped in favor of the
	// application's existing settings. It also reports whether the application's access mode is
	// "owner".
	keepsSettings func() (keeps, owned bool, err error)
	// applySettings applies the imported application settings.
	applySettings func(a *transfer.Application, warn func(string)) error
	// checkRules and checkGrant return an error if the import would let users add themselves to a
	// group that a row-level rule depends on. checkRules checks imported rules, and checkGrant
	// checks imported role permissions.
	checkRules func(*entity.RowRules) error
	checkGrant func(role string, permissions []string) error
	// closeRoles changes the default roles of a new application so that they no longer let callers
	// join arbitrary groups.
	closeRoles func() error
	// isOpenByDefault reports whether only local callers may use the application's open access.
	isOpenByDefault func() (bool, error)
	// checkSchema validates the JSON Schema of a collection. See validation.Validator.ParseSchema.
	checkSchema func(*schema.Type, json.RawMessage) (*string, error)
	// isModeled reports whether the application has ever been configured by a command.Configure.
	isModeled func() (bool, error)
}

// runsHooks reports whether the entities are new input. Those of an export have already passed
// through their hook, whose changes must not be applied twice.
func (o *options) runsHooks() bool { return o.export == nil }

// skippedFunctions returns a warning for each function that a POST to a collection would run, but
// the import does not.
func (o *options) skippedFunctions(v *storage.View, collection string) (warnings []string, err error) {
	bundle, _, err := tables.Bundle.In(o.target.app.Number).Get(v)
	if hook := bundle.Bound(collection, entity.FunctionBefore); hook != "" && !o.runsHooks() {
		warnings = append(warnings, "the hook "+hook+" did not run for the imported entities")
	}
	if trigger := bundle.Bound(collection, entity.FunctionAfter); trigger != "" {
		warnings = append(warnings, "the trigger "+trigger+" did not run for the imported entities")
	}
	return warnings, err
}

// planner groups the lines of an input file into batches.
type planner struct {
	reader    *transfer.Reader
	options   *options
	at        transfer.Position // position after the last line that was added to a batch
	line      *transfer.Line    // line that has been read but did not fit in the previous batch
	invalid   error             // error from parsing p.line, if any
	afterLine transfer.Position // input position just after p.line

	sawTrailer bool
}

// settings is a list of commands that change the access mode or create collections.
type settings []command.Op

// batch is a command built from one or more input lines.
type batch struct {
	// op holds the content of the batch, or nil if the batch is empty. It points to an import
	// command, a list of settings commands, or a chunk of an attached file.
	op       any
	lines    []uint64          // input line number of each item in op
	size     int               // total size of the items in op
	hadData  uint64            // number of entities that already had an attached file, which the import kept
	rejected []entity.JobError // errors of the rejected lines
	warnings []string
	// itemWarnings holds the warnings that apply only if an item of op succeeds, by line number.
	itemWarnings map[uint64][]string
	keys         map[string]bool // keys of the rows in op; see [fileImport.comparableKey]
	end          bool            // true if the end of the file was reached
	// scale, if not nil, takes the default maximum number of items per batch and returns the
	// maximum to use, which may be lower.
	scale func(usual int) int
}

// errFull indicates that the current line must be deferred to the next batch.
var errFull = errors.New("import batch is full")

// next returns the next batch. The final batch of the file has its end field set, and is not
// necessarily empty. An error means that the rest of the file cannot be read.
func (p *planner) next() (*batch, error) {
	b, err := p.fill()
	if err != nil {
		return nil, err
	}
	if op, ok := b.op.(*command.ImportEntities); ok {
		err = p.prepareEntities(b, op)
	}
	return b, err
}

// lineBytes returns the size of the current line.
func (p *planner) lineBytes() int { return int(p.afterLine.Offset - p.at.Offset) }

// fill adds lines to a new batch until it is full.
func (p *planner) fill() (*batch, error) {
	b := &batch{itemWarnings: map[uint64][]string{}}
	start := p.at.Offset
	for n := 0; n < readLines && p.at.Offset-start < readBytes && !b.isFull(); n++ {
		if p.line == nil && p.invalid == nil {
			p.line, p.invalid = p.reader.Next()
			p.afterLine = p.reader.Position()
		}
		err := p.invalid
		switch {
		case errors.Is(err, io.EOF), err == nil && p.options.part == transfer.Rules && p.endsRules(p.line):
			b.end = true
			return b, nil
		case err != nil && p.reader.Broken():
			return nil, err
		case err != nil && p.options.part != transfer.Entities:
			err = nil // The error was already reported during the first pass, which imports the entities.
		case err == nil && p.line.Kind == transfer.KindHeader:
			p.startRestore(p.line.Header)
		case err == nil && p.line.Kind == transfer.KindEnd:
			p.sawTrailer = true
		case err == nil && p.line.In(p.options.part):
			err = p.add(b, p.line)
			// The data of a restore must not be imported without the settings that protect it. Neither
			// must foreign data whose valid settings cannot be applied; see skipSettings.
			f, isLineErr := asLineError(err)
			isSettingsErr := isLineErr && p.line.Kind == transfer.KindCollection
			if isSettingsErr && (p.options.export != nil || f.Code == fault.PreconditionFailed) {
				return nil, errSettingsNotRestored(p.line.Collection.Name, f)
			}
		}
		if errors.Is(err, errFull) {
			break
		}
		if err != nil {
			f, isLineErr := asLineError(err)
			if !isLineErr {
				return nil, err
			}
			b.reject(p.afterLine.Number, f)
		}
		p.line, p.invalid = nil, nil
		p.at = p.afterLine
	}
	return b, nil
}

// isFull reports whether the batch can accept no more lines. Checking it first avoids reading the
// next line, which may be large.
func (b *batch) isFull() bool {
	_, data := b.op.(*transfer.Data)
	return data || len(b.rejected) >= batchEntities
}

func (b *batch) reject(line uint64, f *fault.Error) {
	b.rejected = append(b.rejected, entity.JobError{Line: line, Code: f.Code, Message: messageOf(f)})
}

// operation returns the command of a batch of the second pass, or nil for any other batch.
func (b *batch) operation() command.Op {
	switch op := b.op.(type) {
	case *command.ImportEdges:
		return *op
	case *command.ImportFeeds:
		return *op
	case *command.ImportCounters:
		return *op
	case *command.ImportModel:
		return *op
	}
	return nil
}

// extendBatch reserves space in the batch for one more item of the given size. It returns the
// batch's command, to which the caller must add the item. It returns errFull if the batch is full
// or holds a different type of command.
func extendBatch[T any](b *batch, line uint64, size int, maxSize limit) (*T, error) {
	if b.op == nil {
		b.op = new(T)
	}
	if b.scale != nil {
		maxSize.items = b.scale(maxSize.items)
	}
	op, same := b.op.(*T)
	isFull := len(b.lines) > 0 && (len(b.lines) >= maxSize.items || b.size+size > maxSize.size)
	if !same || isFull {
		return nil, errFull
	}
	b.lines = append(b.lines, line)
	b.size += size
	return op, nil
}

func (p *planner) add(b *batch, line *transfer.Line) error {
	switch line.Kind {
	case transfer.KindApplication:
		return p.addAccess(b, line)
	case transfer.KindCollection:
		return p.addSettings(b, line)
	case transfer.KindData:
		return p.addData(b, line)
	case transfer.KindFeed:
		return p.addFeed(b, line)
	case transfer.KindModel:
		return p.addModel(b, line)
	case transfer.KindCounter:
		return p.addCounter(b, line)
	case transfer.KindEntity:
		if p.options.part == transfer.Entities {
			return p.addEntity(b, line)
		}
	case transfer.KindEdge:
		return p.addEdge(b, &line.Edges[0], line.Number)
	}
	return nil
}

// addAccess imports the application's settings. If the access mode changes, it also adds a command
// to b that sets the defaults for new collections. Role permissions are imported later, with the
// role entities.
func (p *planner) addAccess(b *batch, line *transfer.Line) error {
	owner := line.Application.Access == transfer.AccessOwner
	keeps, owned, err := p.options.keepsSettings()
	if err != nil {
		return err
	}
	if keeps {
		b.warnings = append(b.warnings, "the settings of the application (access mode, teams, properties, rate limits and sign-in providers) are not imported without replace, because it is in use")
		return nil
	}
	var seed []command.Op
	if owner != owned {
		op := command.SeedRoles{Rules: schema.Role.Type().Rules(), Exact: true}
		if owner {
			if op.CollectionDefaults, err = schema.OwnerDefaults(); err != nil {
				return err
			}
		}
		seed = append(seed, op)
	}
	if err := p.addAppModel(b, line, seed); err != nil {
		return err
	}
	settings := *line.Application
	settings.OpenChosen = settings.OpenChosen && p.options.allowWidening
	if owned && !owner {
		b.warnings = append(b.warnings, openedWarning(settings.OpenChosen))
	}
	return p.options.applySettings(&settings, func(warning string) {
		b.warnings = append(b.warnings, warning)
	})
}

// openedWarning describes the effect of an import that changes the access mode to "open".
func openedWarning(chosen bool) string {
	const change = "the application's access mode changed from owner to open, as in the file"
	if chosen {
		return change
	}
	return change + "; if its users have unrestricted access, remote ones get status 403 until an administrator sets the access mode"
}

// parseSettings returns the command that stores the settings in s, except for the data model. The
// rules, the stamp and the schema are nil if s omits them.
func (p *planner) parseSettings(typ *schema.Type, s *transfer.Settings) (put command.PutSettings, err error) {
	fields := &command.Fields{}
	if fields.All, fields.None, fields.List, err = s.FieldList(); err != nil {
		return put, err
	}
	if !fields.All && !fields.None {
		fields.Declared = typ.Declared()
	}
	composites, err := s.Composites()
	if err != nil {
		return put, err
	}
	put = command.PutSettings{
		Collection: typ.Collection, Task: entity.NewID(), Replace: true, By: "import",
		Fields: fields, Composites: &composites, QueueIndex: &s.QueueIndex, IndexConsistency: &s.IndexConsistency,
	}
	if put.Rules, err = typ.ParseRules(s.Rules, groupByID); err != nil {
		return put, err
	}
	if put.Stamp, err = typ.ParseStamp(s.Stamp); err != nil {
		return put, err
	}
	put.Schema, err = p.options.checkSchema(typ, s.Schema)
	return put, err
}

// protectGroups ensures that users cannot bypass imported rules by joining a group. It revokes that
// permission from the default roles, or returns an error if keeps is true.
func (p *planner) protectGroups(rules *entity.RowRules, keeps bool) error {
	err := p.options.checkRules(rules)
	if keeps || !fault.Is(err, fault.IllegalArgument) {
		return err
	}
	open, err := p.options.isOpenByDefault()
	if err != nil {
		return err
	}
	if open { // Narrower roles would admit remote users to the collections without rules.
		return fault.New(fault.PreconditionFailed, "the imported rules depend on groups, which anyone can join in an application that is open by default; "+
			"switch the application to the access mode owner, and repeat the import")
	}
	return p.options.closeRoles()
}

// groupByID resolves a group that a row-level rule refers to. It accepts only UUIDs, because rules
// are imported before the groups exist.
func groupByID(name string) (entity.ID, error) {
	id, ok := entity.ParseID(name)
	if !ok {
		return id, fault.New(fault.IllegalArgument, "rules in an import file must refer to groups by UUID (got %.100q)", name)
	}
	return id, nil
}

// supportedType returns the type of the named collection, or an error if this version does not
// support the collection.
func supportedType(name string, renames entity.Renames) (*schema.Type, error) {
	if strings.ContainsRune(name, 0) { // Such a collection could not be addressed by any URL path.
		return nil, fault.New(fault.IllegalArgument, "collection name must not contain a NUL character")
	}
	typ, err := schema.Lookup(name, renames)
	if err != nil {
		return typ, err
	}
	if !typ.Supported {
		return typ, fault.New(fault.NotImplemented, "collection %s is not supported by this version", typ.Collection)
	}
	return typ, nil
}

func (p *planner) addEntity(b *batch, line *transfer.Line) error {
	typ, err := supportedType(line.Entity.Collection, p.options.renames)
	if err != nil {
		return err
	}
	// Apply any other batch first, because it may contain rules that affect the checks of a role.
	if op, ok := b.op.(*command.ImportEntities); b.op != nil && (!ok || op.Rules.Collection != typ.Collection) {
		return errFull
	}
	item, err := p.item(b, typ, line)
	if err != nil {
		return err
	}
	if typ.Grantee == schema.Role {
		if err := p.checkRoleName(&item); err != nil {
			return err
		}
		skip, err := p.skipRole(b, &item)
		if err != nil {
			return err
		}
		if skip {
			return nil
		}
	}
	size := len(item.JSON)
	for _, permission := range item.Permissions {
		size += len(permission)
	}
	for _, c := range item.Credentials {
		size += len(c.Value)
	}
	op, err := extendBatch[command.ImportEntities](b, line.Number, size, limit{batchEntities, batchBytes})
	if err != nil {
		return err
	}
	op.Rules = typ.Rules()
	op.Replace = p.options.replace
	op.Adopt = typ.Grantee == schema.Role
	op.Hooked = p.options.runsHooks()
	op.Items = append(op.Items, item)
	return nil
}

// foreignEntity validates and normalizes an entity that does not come from an export. A missing
// creation time is derived from the entity's UUID. Timestamps too far in the future are rejected,
// because a later update must be able to advance the modification time.
func (p *planner) foreignEntity(typ *schema.Type, e *transfer.Entity) (item command.NewEntity, err error) {
	item = command.NewEntity{ID: e.ID, Created: e.Created, Modified: e.Modified}
	if item.Created <= 0 {
		var ok bool
		if item.Created, ok = e.ID.Time(); !ok || item.Created <= 0 || item.Created > p.options.now {
			item.Created = p.options.now
		}
	}
	item.Modified = max(item.Modified, item.Created)
	if item.Modified > p.options.now+clockMargin {
		return item, fault.New(fault.IllegalArgument, "entity %s has a modification time in the future (%d)", e.ID, item.Modified)
	}
	item.JSON, err = document.Imported(typ, e.JSON, p.options.now)
	return item, err
}

// convertEntity calls convert and checks the result.
func convertEntity(convert func(*schema.Type, *transfer.Entity) (command.NewEntity, error), typ *schema.Type, e *transfer.Entity) (command.NewEntity, error) {
	item, err := convert(typ, e)
	if err != nil {
		return item, err
	}
	return item, checkBuiltInSizes(typ, item.JSON)
}

// checkBuiltInSizes applies the size limits of a built-in collection's routes to an entity.
// Restores are not exempt, because anyone can write an export.
func checkBuiltInSizes(typ *schema.Type, object []byte) error {
	switch {
	case typ.Grantee == schema.User:
		for _, property := range []string{"username", "email"} {
			if text, _ := jsontext.FindText(object, property); len(text) > directory.MaxIdentifier {
				return fault.New(fault.IllegalArgument, "%s must be at most %d bytes long (got %d)", property, directory.MaxIdentifier, len(text))
			}
		}
	case typ.PushTokens:
		for m := range jsontext.Members(object) {
			if err := notifications.CheckTokenSize(m.Name(), m.Value); err != nil {
				return err
			}
		}
	case typ.PushService:
		return notifier.CheckSizes(object)
	}
	return nil
}

// item builds the import item for an entity that is about to be added to b.
func (p *planner) item(b *batch, typ *schema.Type, line *transfer.Line) (item command.ImportItem, err error) {
	e, convert := line.Entity, p.foreignEntity
	item.Line = line.Number
	if p.options.export != nil {
		convert = p.restoredEntity
	}
	if item.NewEntity, err = convertEntity(convert, typ, e); err != nil {
		return item, err
	}
	if typ.Grantee != schema.NoGrantee {
		if err := auth.CheckSize(e.Permissions); err != nil {
			return item, err
		}
		for _, text := range e.Permissions {
			permission, err := auth.ParsePermission(text)
			if err != nil {
				return item, err
			}
			item.Permissions = append(item.Permissions, permission.String())
		}
	}
	if typ.Grantee == schema.Role {
		name, _ := jsontext.FindText(item.JSON, "name")
		err := p.options.checkGrant(casefold.String(name), item.Permissions)
		replacesApplication := p.options.export != nil && p.options.export.Only == "" && p.options.replace
		if fault.Is(err, fault.IllegalArgument) && replacesApplication {
			err = p.options.target.lockOthers(b, "the restored roles let anyone join the groups in its rules", func(_ string, rules *entity.RowRules) (bool, error) {
				return directory.ReferencesGroups(rules)
			})
		}
		if err != nil {
			return item, err
		}
	}
	if typ.Grantee == schema.User {
		if slices.ContainsFunc(e.Credentials, func(c transfer.Credential) bool { return c.Kind == transfer.SecondFactor }) {
			if err := p.disableWithoutFactor(b, &item); err != nil {
				return item, err
			}
		}
		item.Credentials, err = p.credentialsOf(e, item.JSON)
	}
	return item, err
}

// disableWithoutFactor disables an imported user who had a second factor, unless the user still has
// one. Exports omit its secret, so a password or a password reset would otherwise be sufficient.
func (p *planner) disableWithoutFactor(b *batch, item *command.ImportItem) error {
	var exists, enrolled bool
	app := p.options.target.app.Number
	err := p.options.target.read(func(v *storage.View) (err error) {
		_, exists, err = storage.LocateID(v, app, item.ID)
		if err != nil {
			return err
		}
		enrolled, err = storage.HasSecondFactor(v, app, item.ID)
		return err
	})
	if err != nil {
		return err
	}
	if enrolled || (exists && !p.options.replace) {
		return nil
	}
	b.itemWarnings[item.Line] = []string{"users who had a second factor are disabled, because an export omits it; enable them, and have them enroll again"}
	item.JSON, err = new(jsontext.Merger).Merge(item.JSON, []byte(`{"disabled":true}`), nil)
	return err
}

// credentialsOf returns the credentials of an imported user, which can include a password hash and
// verified and unverified email addresses. If foreign input has no unverified address,
// credentialsOf uses the user's "email" property for it.
func (p *planner) credentialsOf(e *transfer.Entity, properties []byte) (list []command.Credential, err error) {
	hasEmail := false
	for _, c := range e.Credentials {
		kind := byte(0)
		ok := len(c.Value) <= maxHash
		switch c.Kind {
		case transfer.Password:
			kind = entity.CredentialPassword
			ok = ok && c.Value != ""
			if ok && !p.options.credentials {
				continue
			}
		case transfer.Link, transfer.Marker:
			if c.Kind == transfer.Link && !p.options.credentials {
				continue
			}
			c.Value = importedRecord(e.ID, c)
			kind = entity.ImportedRecord
			ok = c.Value != "" && len(e.Credentials) <= 2*entity.MaxLinks
		case transfer.SecondFactor:
			continue
		case transfer.UnverifiedEmail:
			kind = entity.CredentialUnverifiedEmail
			ok = auth.IsPlausibleEmail(c.Value)
			hasEmail = true
		case transfer.RetiredEmail:
			kind = entity.CredentialUnverifiedEmail
			ok = auth.IsPlausibleEmail(c.Value)
			hasEmail = true
			c.Value = stored.RetiredPrefix + c.Value
		case transfer.Origin:
			flags, err := strconv.ParseUint(c.Value, 10, 2)
			kind = stored.OriginKind
			ok = err == nil
			c.Value = string([]byte{byte(flags)})
		case transfer.VerifiedEmail:
			kind, ok = entity.CredentialVerifiedEmail, auth.IsPlausibleEmail(c.Value)
		}
		if !ok || kind == 0 {
			return nil, fault.New(fault.IllegalArgument, "entity %s has an invalid or unknown credential of kind %.40q", e.ID, c.Kind)
		}
		list = append(list, command.Credential{Kind: kind, Value: []byte(c.Value)})
	}
	if hasEmail || p.options.export != nil {
		return list, nil
	}
	initial, err := signUpCredentials(properties, false)
	return append(list, initial...), err
}

// signUpCredentials returns the credentials that store the state of a new user. Unless assigned is
// set, the account's origin is unknown, because anyone may have registered it in another system.
func signUpCredentials(properties []byte, assigned bool) ([]command.Credential, error) {
	signUp := account.Event{Kind: account.SignUp, Evidence: account.Administrator, Profile: stored.ProfileOf(entity.FirstApp, properties)}
	next, _, err := account.Step(account.State{}, account.Policy{}, signUp)
	next.Assigned = assigned
	return stored.Credentials(entity.FirstApp, &account.State{}, &next), err
}

// importedRecord returns the value of the [entity.ImportedRecord] for a link or a marker, or ""
// if it is invalid. The record's name is derived here, so a file cannot create arbitrary records.
func importedRecord(user entity.ID, c transfer.Credential) string {
	var link entity.IdentityLink
	switch {
	case c.Kind == transfer.Marker && c.Value == transfer.MarkerAnonymous:
		return entity.AnonymousRecord(user) + "\x00{}"
	case c.Kind == transfer.Marker && c.Value == transfer.MarkerManualLinks:
		return entity.ManualLinksRecord(user) + "\x00{}"
	case c.Kind == transfer.Link && len(c.Value) <= entity.MaxRecordSize && json.Unmarshal([]byte(c.Value), &link) == nil && strings.Contains(link.Identity, "\x00"):
		return link.Name() + "\x00" + c.Value
	}
	return ""
}

// maxHash is the maximum length of a password hash, in bytes.
const maxHash = 1 << 10

func (p *planner) addEdge(b *batch, e *transfer.Edge, line uint64) error {
	edge := command.ImportEdge{Verb: e.Verb, Line: line}
	var err error
	if edge.Source, err = p.refOf(&e.Source); err != nil {
		return err
	}
	if edge.Target, err = p.refOf(&e.Target); err != nil {
		return err
	}
	if e.Member {
		verb, from, to, ok := entity.Membership(e.Verb)
		validSource := !edge.Source.Any && slices.Contains(from, edge.Source.Collection)
		validTarget := !edge.Target.Any && edge.Target.Collection == to
		if !ok || !validSource || !validTarget {
			return fault.New(fault.IllegalArgument, "invalid membership %.60q from collection %.60q to %.60q", e.Verb, edge.Source.Collection, edge.Target.Collection)
		}
		edge.Verb = verb
		edge.HasSession = e.HasSession && verb == entity.VerbDevices
	} else if entity.ReservedVerb(e.Verb) {
		return fault.New(fault.IllegalArgument, "verb %.60q is reserved and cannot be used for a connection", e.Verb)
	}
	size := len(e.Verb) + len(e.Source.Collection) + len(e.Source.Name) + len(e.Target.Collection) + len(e.Target.Name)
	op, err := extendBatch[command.ImportEdges](b, line, size, limit{batchEdges, batchBytes})
	if err == nil {
		op.Edges = append(op.Edges, edge)
		op.WithSessions = op.WithSessions || edge.HasSession
	}
	return err
}

// refOf returns a reference to the source or target entity of an edge.
func (p *planner) refOf(end *transfer.EdgeEnd) (command.Ref, error) {
	if end.Collection == "" {
		return command.Ref{Any: true, Target: command.Target{ID: end.ID}}, nil
	}
	typ, err := schema.Lookup(end.Collection, p.options.renames)
	if err != nil {
		return command.Ref{}, err
	}
	r := command.Ref{Collection: typ.Collection, Target: command.Target{ID: end.ID}}
	if end.ID.IsZero() {
		if len(typ.Aliases) == 0 || end.Name == "" {
			return command.Ref{}, fault.New(fault.IllegalArgument, "source or target of the connection is missing a uuid")
		}
		r.Target.Aliases = []command.Alias{{Property: typ.Aliases[0], Value: end.Name}}
	}
	return r, nil
}

// addData adds one chunk of an attached file. Each chunk is a separate batch.
func (p *planner) addData(b *batch, line *transfer.Line) error {
	hasData, err := p.options.hasData(line.Data)
	if err != nil {
		return err
	}
	if hasData {
		if line.Data.Last() {
			b.hadData++
		}
		return nil
	}
	data, err := extendBatch[transfer.Data](b, line.Number, 0, limit{items: 1})
	if err == nil {
		*data = *line.Data
	}
	return err
}

func (p *planner) addFeed(b *batch, line *transfer.Line) error {
	f := line.Feed
	typ, err := schema.Of(f.Collection)
	if err != nil {
		return err
	}
	if typ.Grantee != schema.User && typ.Grantee != schema.Group {
		return fault.New(fault.IllegalArgument, "activity feed must belong to a user or group (got collection %.60q)", f.Collection)
	}
	part := command.FeedPart{
		Owner: command.Ref{Collection: typ.Collection, Target: command.Target{ID: f.ID}}, List: keys.Feed, Activities: f.Activities, Line: line.Number,
	}
	if f.List == transfer.ListOutbox {
		part.List = keys.Outbox
	}
	op, err := extendBatch[command.ImportFeeds](b, line.Number, len(f.Activities), limit{batchActivities, batchActivities})
	if err == nil {
		op.Parts = append(op.Parts, part)
	}
	return err
}

func (p *planner) addCounter(b *batch, line *transfer.Line) error {
	c := line.Counter
	part := command.CounterPart{
		Name: casefold.String(c.Name), Named: c.Named, Resets: c.Resets, Dimensions: c.Dimensions, Cells: c.Cells, Line: line.Number,
	}
	if err := part.Valid(); err != nil {
		return err
	}
	op, err := extendBatch[command.ImportCounters](b, line.Number, len(c.Cells), limit{batchBuckets, batchBuckets})
	if err == nil {
		op.Replace, op.Parts = p.options.replace, append(op.Parts, part)
	}
	return err
}
