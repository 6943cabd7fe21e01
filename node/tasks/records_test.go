package tasks

import (
	"bytes"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/trellisdb/trellis/internal/testutil/waittest"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/tables"
)

// TestRecordsAreSweptAndResealed uses more records than one step of either task can handle.
func TestRecordsAreSweptAndResealed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newFakeHost(t, appPartition)
		defer w.Close()
		const records = 2*command.MaxRecordChanges + 10
		apps, now := []entity.AppID{someApp, someApp + 1}, time.Now()
		for _, app := range apps {
			w.do(appPartition, app, command.PutToken{Hash: [32]byte{1}, Token: entity.Token{Expires: 5}})
			for i := range records {
				r := entity.NamedRecord{Revision: entity.ID{1}, Expires: now.UnixMilli() - 1, Value: []byte("value")}
				if i%2 == 1 {
					r.Expires, r.Sealed = now.Add(24*time.Hour).UnixMilli(), []byte("old")
				}
				w.do(appPartition, app, command.ChangeRecords{Changes: []command.RecordChange{{Name: fmt.Sprint(i), Record: &r}}})
			}
		}
		_, stop := w.run(pollRarely, ExpireTokens(), Reseal(Resealer{Value: func(_ entity.ID, kind byte, sealed []byte) ([]byte, bool, error) {
			return []byte("new"), kind == entity.RecordSealKind && bytes.Equal(sealed, []byte("old")), nil
		}}, constantEpoch))
		waittest.Pass(3 * time.Hour)
		stop()
		v := w.Machines.View(appPartition)
		defer v.Close()
		for _, app := range apps {
			for i := range records {
				r, found, err := tables.Records.In(app).Get(v, fmt.Sprint(i))
				if err != nil || found != (i%2 == 1) || found && (string(r.Sealed) != "new" || string(r.Value) != "value" || r.Revision == entity.ID{1}) {
					t.Fatalf("record %d of application %d: %+v, found %v, %v", i, app, r, found, err)
				}
			}
		}
	})
}
