package transfer

import (
	"strings"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/jsontext"
	"github.com/trellisdb/trellis/query/model"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
)

// reviewTrustedValues rejects the accounts and groups of b that have a property which users cannot
// write here, although they may have chosen its value at the source. Rules and functions would trust
// it. The import must be confirmed, unless the file has also brought the collection's settings.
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
		b.reject(line, fault.New(fault.ConfirmationRequired, "rules and functions would trust the property %.100q of collection %s, which users may have chosen at the source; "+
			"list it in the setting writable, or review its values and repeat the import with --yes (allowWidening=true)", name, op.Rules.Collection))
	}
	b.removeLines(rejected)
	return nil
}

// trustedProperty returns the name of a property that users cannot write, or "" if there is none.
func trustedProperty(collection string, m *entity.Model, properties []byte) string {
	for member := range jsontext.Members(properties) {
		name, _, _ := strings.Cut(member.Folded(), ".")
		if model.IsTrustedIn(collection, m, name) {
			return member.Name()
		}
	}
	return ""
}
