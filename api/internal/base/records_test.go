package base_test

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/api/internal/base/cluster"
	"github.com/trellisdb/trellis/api/internal/base/records"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/node/nodetest"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
)

type note struct{ Edits int }

var (
	notes = records.Declare[note]("note/", 3)
	flags = records.Declare[records.Empty]("notf/", records.Unlimited) // sorts directly after the notes
)

const app = entity.FirstApp

var ann, bob = entity.ID{1}, entity.ID{2}

// testStore is a [Store] for one state machine, which has the users ann and bob.
type testStore struct {
	*nodetest.Machines

	t         *testing.T
	beforeRun func()    // if not nil, runs once before the next command
	request   entity.ID // if not zero, the request ID of every command, as in a repeated request
}

func newStore(t *testing.T) *testStore {
	s := &testStore{t: t, Machines: nodetest.StartMachines(t, nodetest.MachinesConfig{Partitions: []entity.Partition{1}, MemtableBytes: 1 << 20})}
	t.Cleanup(s.Close)
	s.do(command.CreateEntities{
		Rules: command.Rules{Collection: "users", Type: "user"},
		Items: []command.NewEntity{{ID: ann, JSON: []byte("{}")}, {ID: bob, JSON: []byte("{}")}},
	})
	return s
}

func (s *testStore) Read(_ entity.AppID, f func(*storage.View) error) error {
	return cluster.WithView(s.View(1), f)
}

func (s *testStore) Run(by command.Caller, cmd command.Command) (command.Outcome, error) {
	if before := s.beforeRun; before != nil {
		s.beforeRun = nil
		before()
	}
	cmd.By, cmd.Request = by, command.RequestID(cmp.Or(s.request, entity.NewID()))
	out := s.Apply(1, cmd)
	if out.Fault != nil {
		return out, out.Fault
	}
	return out, nil
}

func (s *testStore) do(op command.Op) {
	s.t.Helper()
	_, err := s.Run(command.Unrestricted(), command.Command{App: app, Op: op})
	s.want("", err)
}

func (s *testStore) want(code fault.Code, err error) {
	s.t.Helper()
	if fault.CodeOf(err) != code || code == "" && err != nil {
		s.t.Fatalf("got error %v, want %q", err, code)
	}
}

func (s *testStore) edit(key string, owner entity.ID, expires int64) error {
	return notes.Update(s, app, key, func(r *records.Record[note]) error {
		r.Owner, r.Expires = owner, expires
		r.Value.Edits++
		return nil
	})
}

// wantList compares a page with the keys and numbers of edits in want.
func (s *testStore) wantList(page records.Page, want string) {
	s.t.Helper()
	list, err := notes.List(s, app, page)
	var got []string
	for _, r := range list {
		got = append(got, fmt.Sprint(r.Key, r.Value.Edits))
	}
	if err != nil || strings.Join(got, " ") != want {
		s.t.Errorf("%+v: got %q and error %v, want %q", page, got, err, want)
	}
}

func TestListFollowsOwnersExpiryAndDeletion(t *testing.T) {
	s := newStore(t)
	s.want("", errors.Join(s.edit("a", ann, 0), s.edit("b", ann, 1), s.edit("c", bob, 0), s.edit("d", entity.ID{}, 0)))
	s.want("", flags.Update(s, app, "x", func(r *records.Record[records.Empty]) error { r.Owner = ann; return nil }))
	s.want(fault.ServiceResourceNotFound, s.edit("e", entity.ID{3}, 0))
	s.wantList(records.Page{}, "a1 c1 d1")
	s.wantList(records.Page{After: "a", Limit: 1}, "c1")
	s.wantList(records.Page{Owner: ann}, "a1")

	s.want("", s.edit("b", bob, 0)) // The expired value is not visible.
	s.do(command.DeleteEntity{Collection: "users", Target: command.Target{ID: ann}})
	for _, want := range []bool{true, false} {
		if existed, err := notes.Delete(s, app, "c"); err != nil || existed != want {
			t.Errorf("Delete returned %v and error %v, want %v", existed, err, want)
		}
	}
	s.wantList(records.Page{}, "b1 d1")
	s.do(command.PurgeApplication{})
	s.wantList(records.Page{}, "")
}

func TestRepeatedDeleteReportsThatTheRecordExisted(t *testing.T) {
	s := newStore(t)
	s.want("", s.edit("a", ann, 0))
	s.request = entity.NewID()
	for attempt := range 2 {
		if existed, err := notes.Delete(s, app, "a"); err != nil || !existed {
			t.Errorf("attempt %d: Delete returned %v and error %v, want true", attempt, existed, err)
		}
	}
}

func TestUpdateRetriesOnlyConcurrentChanges(t *testing.T) {
	s := newStore(t)
	s.beforeRun = func() { s.want("", s.edit("a", ann, 0)) }
	s.want("", s.edit("a", ann, 0))
	s.want(fault.Conflict, notes.Update(s, app, "a", func(*records.Record[note]) error { return fault.New(fault.Conflict, "note exists") }))
	s.wantList(records.Page{}, "a2")
	s.want(fault.TooManyRequests, notes.Update(s, app, "a", func(*records.Record[note]) error { return s.edit("a", ann, 0) }))
}

func TestLimitHoldsForConcurrentCreations(t *testing.T) {
	for _, owner := range []entity.ID{{}, ann} {
		s := newStore(t)
		s.want("", errors.Join(s.edit("a", owner, 0), s.edit("b", owner, 0), s.edit("z", bob, 0)))
		s.beforeRun = func() { s.want("", s.edit("c", owner, 0)) }
		s.want(fault.IllegalArgument, s.edit("d", owner, 0))
		s.want(fault.IllegalArgument, s.edit("z", owner, 0))
		s.want("", s.edit("a", owner, 0))
		s.wantList(records.Page{}, "a2 b1 c1 z1")
	}
	r := notes.Absent("a")
	if _, err := r.Put(); err == nil {
		t.Error("Put bypasses the limit")
	}
}

// prefixSealer binds a secret to its owner and kind without encrypting it.
type prefixSealer struct{}

func (prefixSealer) Seal(owner entity.ID, kind byte, secret []byte) ([]byte, error) {
	return slices.Concat(owner[:], []byte{kind}, secret), nil
}

func (prefixSealer) Open(owner entity.ID, kind byte, sealed []byte) ([]byte, error) {
	return bytes.TrimPrefix(sealed, append(owner[:], kind)), nil
}

func TestSecretIsBoundToItsOwner(t *testing.T) {
	s := newStore(t)
	s.want("", notes.Update(s, app, "a", func(r *records.Record[note]) error {
		r.Owner = ann
		return r.Seal(prefixSealer{}, []byte("secret"))
	}))
	s.want("", s.edit("a", ann, 0))
	if s.edit("a", bob, 0) == nil {
		t.Error("stored a secret that key rotation could not decrypt")
	}
	r, err := notes.Get(s, app, "a")
	s.want("", err)
	if secret, err := r.Open(prefixSealer{}); err != nil || string(secret) != "secret" {
		t.Errorf("got secret %q and error %v", secret, err)
	}
}

func TestOverlappingPrefixesPanic(t *testing.T) {
	for _, prefix := range []string{"note/", "note", "note/x/", "limit/", ""} {
		func() {
			defer func() {
				if recover() == nil {
					t.Errorf("prefix %q was accepted", prefix)
				}
			}()
			records.Declare[note](prefix, 1)
		}()
	}
}
