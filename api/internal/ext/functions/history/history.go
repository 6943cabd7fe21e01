// Package history stores the progress of an application's data migrations, and compares it with
// the migrations that an export lists. Package functions runs the migrations.
package history

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/trellisdb/trellis/api/internal/base/records"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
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
	latest, err := Latest(v, app)
	if err != nil {
		return op, err
	}
	now := max(time.Now().UnixMilli(), latest+1) // [CheckNoneSince] must not depend on the clocks.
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
			r.Value.Processed = c.Count
			r.Value.Changed = build.Copies[at].Changed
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
