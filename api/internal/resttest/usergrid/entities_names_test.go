package usergrid_test

import (
	"bytes"
	"context"
	"testing"

	"github.com/trellisdb/trellis/api/internal/base/cluster"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
)

func TestUnaddressableNamesAreRejected(t *testing.T) {
	_, r := newDefaultApp(t)
	r.OK("POST", "/lists", `{"name":"a"}`)
	for _, name := range []string{"all", " all ", "*", "all;limit=9", "*;ql=select *", ".", "..", "{}", "{x", "_settings", "_clear", "_changes", "_uploads", "indexes", "a\x00b"} {
		body := mustMarshal(map[string]string{"name": name, "username": name, "provider": "noop"})
		for _, path := range []string{"/lists", "/lists/a/has/lists", "/users", "/roles", "/devices", "/notifiers"} {
			r.Fails("POST", path, body, 400, "illegal_argument")
		}
		r.Fails("PUT", "/lists/a", body, 400, "illegal_argument")
		r.Fails("PUT", "/lists?ql=name='a'", body, 400, "illegal_argument")
		r.Fails("PUT", "/lists/"+entity.NewID().String(), body, 400, "illegal_argument")
	}
	r.Fails("PUT", "/lists/%2e%2e", `{}`, 400, "illegal_argument")
	r.Fails("POST", "/users", `{"username":"ALL"}`, 400, "illegal_argument")
	r.Fails("POST", "/users", `{"username":"resetpw"}`, 400, "illegal_argument")
	r.Fails("POST", "/groups", `{"path":"staff/users/all"}`, 400, "illegal_argument")
	for _, name := range []string{"All", "...", "a/b", "a;ql=x", "_mine", entity.NewID().String()} {
		r.OK("POST", "/lists", mustMarshal(map[string]string{"name": name}))
	}
	// A name that is not part of any key never appears in a path.
	r.OK("PUT", "/tags/_settings", `{"uniqueName":false}`)
	r.OK("POST", "/tags", `{"name":"all"}`)
	r.Fails("DELETE", "/tags/all", "", 400, "illegal_argument")
}

// renamingProposer stores "all" instead of "legacy", to create entities as earlier releases did.
type renamingProposer struct{ cluster.Proposer }

func (p renamingProposer) Propose(ctx context.Context, app entity.AppID, cmd command.Command) (command.Outcome, error) {
	if op, ok := cmd.Op.(command.CreateEntities); ok && len(op.Items) > 0 {
		op.Items[0].JSON = bytes.ReplaceAll(op.Items[0].JSON, []byte("legacy"), []byte("all"))
	}
	return p.Proposer.Propose(ctx, app, cmd)
}

func TestExistingNameIsNotASelection(t *testing.T) {
	t.Parallel()
	r := newRestWithProposer(t, func(p cluster.Proposer) cluster.Proposer { return renamingProposer{p} })
	id := r.OK("POST", "/lists", `{"name":"legacy"}`).Entity()["uuid"].(string)
	r.OK("POST", "/users", `{"username":"ana"}`)
	r.OK("POST", "/users/all/likes/lists", `{"name":"b"}`)
	for _, path := range []string{"/lists/all", "/lists/%61ll?limit=5", "/users/ana/likes/lists/all", "/lists/all/likes/users/ana"} {
		r.Fails("PUT", path, `{"n":1}`, 400, "illegal_argument")
		r.Fails("DELETE", path, "", 400, "illegal_argument")
	}
	r.OK("POST", "/notes", `{"name":"legacy;limit=9"}`)
	r.Fails("DELETE", "/notes/all;limit=9", "", 400, "illegal_argument")
	r.OK("DELETE", "/notes/all%3Blimit=9", "")
	r.OK("POST", "/notifiers", `{"name":"web","provider":"noop"}`)
	r.OK("POST", "/devices", `{"name":"legacy"}`)
	r.Fails("POST", "/users/ana/devices/all/notifications", `{"payloads":{"web":"x"}}`, 400, "illegal_argument")

	r.OK("PUT", "/lists/"+id, `{"name":"all","n":2}`)
	r.OK("PUT", "/lists/"+id, `{"name":"everything"}`)
	if a := r.OK("DELETE", "/lists/all", ""); len(a.Entities()) != 2 {
		t.Errorf("selection after the rename: %s", a.Body)
	}
}
