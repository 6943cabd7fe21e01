package transfer

import (
	"context"
	"strings"

	"github.com/trellisdb/trellis/api/schema"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/jsontext"
	"github.com/trellisdb/trellis/query/model"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
)

// reviewTrustedValues rejects the accounts and groups of b that have a property which users cannot
// write here, although they may have chosen its value at the source. Rules and functions would
// trust it. The import must be confirmed, unless the file has also brought the collection's
// settings.
func (o *options) reviewTrustedValues(b *batch) error {
	op, isEntities := b.op.(*command.ImportEntities)
	if !isEntities || !entity.HasAllowList(op.Rules.Collection) {
		return nil
	}
	if o.allowWidening || o.isOwnExport() {
		return nil
	}
	var s entity.Settings
	err := o.target.read(func(v *storage.View) (err error) {
		s, _, err = storage.SettingsByName(v, o.target.app.Number, op.Rules.Collection)
		return err
	})
	if err != nil {
		return err
	}
	if isLocked(&s) || (s.UpdatedBy == "import" && !s.Model.LimitsWrites()) {
		return nil
	}
	rejected := map[uint64]bool{}
	for i := range op.Items {
		name := trustedProperty(op.Rules.Collection, &s.Model, op.Items[i].JSON)
		if name == "" {
			continue
		}
		line := op.Items[i].Line
		rejected[line] = true
		delete(b.itemWarnings, line)
		b.reject(line, errTrusted(op.Rules.Collection, name))
	}
	b.removeLines(rejected)
	return nil
}

// trustedProperty returns the name of a property that users cannot write, or "" if there is none.
func trustedProperty(collection string, m *entity.Model, properties []byte) string {
	for member := range jsontext.Members(properties) {
		name, _, _ := strings.Cut(member.Folded(), ".")
		if model.IsTrustedIn(collection, m, name) && !jsontext.IsEmpty(member.Value) {
			return member.Name()
		}
	}
	return ""
}

func errTrusted(collection, property string) *fault.Error {
	return fault.New(fault.ConfirmationRequired, "rules and functions would trust the property %.100q of collection %s; "+
		"if users cannot have chosen its values at the source, repeat the import with --yes (allowWidening=true)", property, collection)
}

// accountRows prepares the rows of one step of an import into users or groups.
type accountRows struct {
	collection string
	model      entity.Model
	respell    func(name *string) error // nil for groups
}

// newAccountRows returns nil for any other collection.
func (h *Handlers) newAccountRows(ctx context.Context, v *storage.View, app entity.AppID, typ *schema.Type) (*accountRows, error) {
	if !entity.HasAllowList(typ.Collection) {
		return nil, nil
	}
	s, _, err := storage.SettingsByName(v, app, typ.Collection)
	a := &accountRows{collection: typ.Collection, model: s.Model}
	if typ.Grantee == schema.User {
		a.respell = func(name *string) error { return h.dir.Respell(ctx, app, name) }
	}
	return a, err
}

// checkNew returns the error for a row that would create an entity with a trusted value, or nil.
func (a *accountRows) checkNew(object []byte, confirmed bool) *fault.Error {
	if a == nil || confirmed {
		return nil
	}
	if name := trustedProperty(a.collection, &a.model, object); name != "" {
		return errTrusted(a.collection, name)
	}
	return nil
}

// respelled returns a row whose username and address are spelled as in a request.
func (a *accountRows) respelled(row []byte) ([]byte, error) {
	if a == nil || a.respell == nil || !isObject(row) {
		return row, nil
	}
	var respelled jsontext.Builder
	for m := range jsontext.Members(row) {
		name, isText := m.Text()
		if isText && (m.Is("username") || m.Is("email")) {
			if err := a.respell(&name); err != nil {
				return nil, err
			}
			m.Value = model.Quote(name)
		}
		respelled.Key(m.Key).Raw(m.Value)
	}
	return respelled.Finish(), nil
}
