package transfer

import (
	"bytes"
	"encoding/json"
	"testing"

	"github.com/trellisdb/trellis/api/schema"
	"github.com/trellisdb/trellis/internal/jsontext"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/transfer"
)

// FuzzRestoredEntity verifies that a restored entity has no secrets or system properties, and that
// restoring it again does not change it.
func FuzzRestoredEntity(f *testing.F) {
	f.Add([]byte(`{"username":"a", "Password":"x","uuid":1,"deactivated":1.5,"disabled":"1","a.b":{"k":1,"K":2}}`))
	f.Add([]byte(`{"username":7,"file-metadata":{"last-modified":1,"content-length":"x","etag":"\n"}}`))
	p, users := &planner{options: &options{now: 1}}, schema.User.Type()
	f.Fuzz(func(t *testing.T, text []byte) {
		if jsontext.First(text) != '{' {
			return
		}
		item, err := p.restoredEntity(users, &transfer.Entity{ID: entity.ID{1}, JSON: text})
		if err != nil {
			return
		}
		for m := range jsontext.Members(item.JSON) {
			if users.Secret(m.Name()) || schema.Dropped(m.Name()) && !m.Is(command.FileMetadata) {
				t.Errorf("%s keeps %s", text, m.Key)
			}
		}
		again, err := p.restoredEntity(users, &transfer.Entity{ID: entity.ID{1}, JSON: item.JSON})
		if err != nil || !json.Valid(item.JSON) || !bytes.Equal(again.JSON, item.JSON) {
			t.Errorf("%s becomes %s and then %s: %v", text, item.JSON, again.JSON, err)
		}
	})
}
