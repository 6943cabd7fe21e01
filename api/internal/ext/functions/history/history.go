// Package history stores the progress of an application's data migrations, and converts it for
// exports and imports. Package functions runs the migrations.
package history

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/trellisdb/trellis/api/internal/base/records"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/transfer"
)

// MaxRecords is the number of migrations that an application can run in its lifetime.
const MaxRecords = 1000

// Progress is the stored state of a migration. Times are in Unix milliseconds. Only release 0.3 and
// imports of its exports store migrations that have not finished.
type Progress struct {
	Collection string `json:"collection"`
	Processed  uint64 `json:"processed,omitempty"`
	Changed    uint64 `json:"changed,omitempty"`
	Started    int64  `json:"started,omitempty"`
	Finished   int64  `json:"finished,omitempty"`
	CursorLost bool   `json:"cursorLost,omitempty"` // whether an export has listed it as incomplete
}

// HasEffect reports whether starting the migration again could repeat a change.
func (p *Progress) HasEffect() bool { return p.Finished != 0 || p.Changed > 0 || p.CursorLost }

// Record is the progress of the migration whose name is the record's key.
type Record = records.Record[Progress]

// Records holds the progress of all migrations. Deployments and imports enforce [MaxRecords].
var Records = records.Declare[Progress](prefix, records.Unlimited)

const prefix = "migration/"

// Finish returns the changes that record migrations as finished, in their order. build is the zero
// value if their collections are empty.
func Finish(v *storage.View, app entity.AppID, migrations []entity.Function, build *entity.Build) (op command.ChangeRecords, err error) {
	now := time.Now().UnixMilli()
	for i := range migrations {
		r, err := Records.Read(v, app, migrations[i].Name)
		if err != nil {
			return op, err
		}
		r.Value = Progress{Collection: migrations[i].Collection, Started: cmp.Or(build.Created, now), Finished: now}
		if at := slices.IndexFunc(build.Copies, func(c entity.Copy) bool { return c.Collection == r.Value.Collection }); at >= 0 {
			c, _, err := storage.ReadCollection(v, app, r.Value.Collection)
			if err != nil {
				return op, err
			}
			r.Value.Processed, r.Value.Changed = c.Count, build.Copies[at].Changed
		}
		change, err := r.Put()
		if err != nil {
			return op, err
		}
		op.Changes = append(op.Changes, change)
	}
	return op, nil
}

// NameOf returns the name of the migration to which a result of [Finish] belongs.
func NameOf(change *command.RecordChange) string { return strings.TrimPrefix(change.Name, prefix) }

// All returns the records of an application, sorted by name.
func All(v *storage.View, app entity.AppID) (list []Record, err error) {
	err = Records.Scan(v, app, records.Page{}, func(h *records.Header) error {
		r, err := Records.Read(v, app, h.Key)
		list = append(list, r)
		return err
	})
	return list, err
}

// Export returns the migrations that a copy of the application must not repeat.
func Export(v *storage.View, app entity.AppID) (list []transfer.Migration, err error) {
	all, err := All(v, app)
	for i := range all {
		// A running migration can change entities while the later files of the export are written.
		if p := &all[i].Value; p.HasEffect() || p.Processed > 0 {
			list = append(list, transfer.Migration{Name: all[i].Key, Collection: p.Collection, Finished: p.Finished})
		}
	}
	return list, err
}

// Import records the migrations of an export, unless they have already run in the application. It
// is idempotent, and returns a warning for each migration that the entities may have missed.
func Import(store records.Store, app entity.AppID, exported []transfer.Migration) (warnings []string, err error) {
	stored, err := Records.List(store, app, records.Page{})
	if err != nil {
		return nil, err
	}
	hasEffect := map[string]bool{}
	for i := range stored {
		name := stored[i].Key
		hasEffect[name] = stored[i].Value.HasEffect()
		if hasEffect[name] && !slices.ContainsFunc(exported, func(m transfer.Migration) bool { return m.Name == name }) {
			warnings = append(warnings, fmt.Sprintf("the export predates migration %s, which has already run; rerun it to migrate the imported entities", name))
		}
	}
	for _, m := range exported {
		const maxCollection = 1 << 10
		known := hasEffect[m.Name]
		hasEffect[m.Name] = true
		switch {
		case m.Name == "" || len(m.Name) > entity.MaxFunctionName || m.Collection == "" || len(m.Collection) > maxCollection:
			return nil, fault.New(fault.IllegalArgument, "migration %.128q must have a valid name and collection", m.Name)
		case max(len(hasEffect), len(exported)) > MaxRecords:
			return nil, fault.New(fault.IllegalArgument, "an application can have at most %d migrations", MaxRecords)
		}
		var c storage.Collection // Its present entities have not passed through an unknown migration.
		err := store.Read(app, func(v *storage.View) (err error) {
			c, _, err = storage.ReadCollection(v, app, m.Collection)
			return err
		})
		if err != nil {
			return nil, err
		}
		if c.Count > 0 && !known {
			m.Finished = 0
		}
		err = Records.Update(store, app, m.Name, func(r *Record) error {
			if !known {
				r.Value = Progress{Collection: m.Collection, Finished: m.Finished}
			}
			// The imported entities follow the cursor, so resuming would process them again.
			if r.Value.Finished == 0 {
				r.Value.CursorLost, m.Finished = true, 0
			}
			return nil
		})
		if err != nil {
			return nil, err
		}
		if m.Finished == 0 {
			warnings = append(warnings, fmt.Sprintf("migration %s may have processed only some of the entities; rerun it or remove it from the functions", m.Name))
		}
	}
	return warnings, nil
}
