package transfer

import (
	"encoding/json"
	"reflect"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/trellisdb/trellis/api/internal/transfer/export"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/transfer"
)

// TestTaskBodyFieldNamesAreStable verifies that the stored field names of task bodies do not
// change, so that a running import or export can resume after an upgrade.
func TestTaskBodyFieldNamesAreStable(t *testing.T) {
	a := bucketAccess{"e", "r", "b", "k", "s", true}
	for text, body := range map[string]any{
		`{"Access":{"Endpoint":"e","Region":"r","Bucket":"b","Key":"k","Secret":"s","PathStyle":true},"Prefix":"p","Replace":true,"Phase":3,"After":"a",` +
			`"Files":3,"File":2,"Point":{"Place":{"Source":1,"At":5,"Number":6},"Within":7},"Saved":"eA==","Application":[1,0,0,0,0,0,0,0,0,0,0,0,0,0,0,0]}`: importTaskBody{
			Access: a, Prefix: "p", Replace: true, Phase: importingEdges, After: "a", Files: 3, File: 2,
			Point: checkpoint{transfer.Position{Source: transfer.Trellis, Offset: 5, Number: 6}, 7}, Saved: []byte("x"), Application: entity.ID{1},
		},
		`{"Access":{"Endpoint":"e","Region":"r","Bucket":"b","Key":"k","Secret":"s","PathStyle":true},"Prefix":"p","Job":[2,0,0,0,0,0,0,0,0,0,0,0,0,0,0,0],` +
			`"Only":"o","Credentials":true,"NoData":true,"Apps":[{"Number":5,"ID":[3,0,0,0,0,0,0,0,0,0,0,0,0,0,0,0],"Name":"a/b"}],"Next":1,"File":2,"Slice":3,` +
			`"Bytes":4,"Lines":5,"At":{"begun":true,"collection":"c","seq":6,"edges":true,"edge":7,"parts":8,"blob":[4,0,0,0,0,0,0,0,0,0,0,0,0,0,0,0],"piece":9,` +
			`"key":"aw==","owners":"o","counter":"c","cleared":true}}`: exportTaskBody{
			Access: a, Prefix: "p", Job: entity.ID{2}, Only: "o", Credentials: true, NoData: true, Apps: []App{{5, entity.ID{3}, "a/b"}}, Next: 1, File: 2, Slice: 3, Bytes: 4, Lines: 5,
			At: export.Checkpoint{
				Started: true, Collection: "c", Seq: 6, Edges: true, Edge: 7, Parts: 8, Blob: entity.ID{4}, Chunk: 9, Key: []byte("k"), Owners: "o", Counter: "c", Cleared: true,
			},
		},
	} {
		got, err := json.Marshal(body)
		if err != nil {
			t.Fatal(err)
		}
		if d := cmp.Diff(text, string(got)); d != "" {
			t.Errorf("%T (-want +got):\n%s", body, d)
		}
		read := reflect.New(reflect.TypeOf(body))
		if err := json.Unmarshal([]byte(text), read.Interface()); err != nil || !reflect.DeepEqual(read.Elem().Interface(), body) {
			t.Errorf("read again: %v, %+v", err, read.Elem())
		}
	}
}
