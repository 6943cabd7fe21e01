package transfer_test

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"strings"
	"testing"

	"github.com/hashicorp/raft"

	"github.com/trellisdb/trellis/api/internal/ext/transfer/export"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/testutil/goldentest"
	"github.com/trellisdb/trellis/raftfsm"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/raftfsm/command/commandtest"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
	"github.com/trellisdb/trellis/storage/storagetest"
	"github.com/trellisdb/trellis/storage/tables"
	"github.com/trellisdb/trellis/storage/transfer"
)

const (
	partition entity.Partition = 1
	app       entity.AppID     = 20
	day                        = int64(86_400_000)
)

func id(n int) entity.ID {
	var id entity.ID
	binary.BigEndian.PutUint64(id[8:], uint64(n))
	return id
}

func ref(collection string, n int) command.Ref {
	return command.Ref{Collection: collection, Target: command.Target{ID: id(n)}}
}

// items returns a command that imports the given JSON objects as entities with the consecutive IDs
// from, from+1 and so on.
func items(collection string, from int, objects ...string) command.ImportEntities {
	op := command.ImportEntities{Rules: command.Rules{Collection: collection, Type: strings.TrimSuffix(collection, "s")}}
	for i, text := range objects {
		op.Items = append(op.Items, command.ImportItem{NewEntity: command.NewEntity{ID: id(from + i), Created: int64(from + i), Modified: 900, JSON: []byte(text)}})
	}
	return op
}

// data returns a command that imports one chunk of the file attached to an entity.
func data(owner, blob int, size, chunk uint64, number uint32) command.ImportData {
	content := bytes.Repeat([]byte{'a' + byte(number)}, int(min(chunk, size-uint64(number)*chunk)))
	return command.ImportData{
		Owner: ref("items", owner), Blob: id(blob), Size: size, Chunk: chunk, Number: number, Bytes: content,
		Metadata: fmt.Appendf(nil, `{"content-length":%d}`, size), Expires: 1 << 40,
	}
}

// populatedView returns a view of an application that contains every kind of exportable data.
func populatedView(t *testing.T) *storage.View {
	t.Helper()
	state := storagetest.Open(t, storagetest.NewDisk()).State()
	machine, err := raftfsm.Open(raftfsm.Config{Partition: partition, State: state, DedupEntries: 100, Halt: func(err error) { t.Errorf("halted: %v", err) }})
	if err != nil {
		t.Fatal(err)
	}
	users := items("users", 1, `{"username":"ann"}`, `{"username":"bob"}`)
	users.Items[0].Permissions = []string{"get:/items/*", "put:/items/*"}
	users.Items[0].Credentials = []command.Credential{{Kind: entity.CredentialPassword, Value: []byte("$2a$hash")}}
	cells := func(list ...entity.CounterCell) []entity.CounterCell { return list }
	minute := func(at, value int64) entity.CounterCell {
		return entity.CounterCell{Resolution: entity.Minute, Bucket: at * 60_000, Value: value}
	}
	composites, direct := [][]entity.CompositeKey{{{Property: "n"}, {Property: "m", Desc: true}}}, "direct"
	for i, op := range []command.Op{
		command.PutSettings{Collection: "items", Task: id(99), Replace: true, By: "test", Fields: &command.Fields{List: []string{"n"}}, Composites: &composites, QueueIndex: &direct},
		users,
		items("groups", 10, `{"path":"staff"}`),
		items("roles", 15, `{"name":"admin"}`),
		items("items", 20, `{"n":1}`, `{"n":2}`, `{"n":3}`, `{"n":4}`, `{"n":5}`),
		items("activities", 30, `{"verb":"post","published":1000}`, `{"verb":"post","published":3000}`, `{"verb":"post","published":2000}`),
		command.DeleteEntity{Collection: "items", Target: command.Target{ID: id(24)}},
		data(20, 50, 0, 10, 0),
		data(21, 51, 25, 10, 0), data(21, 51, 25, 10, 1), data(21, 51, 25, 10, 2),
		data(22, 52, 900<<10, 900<<10, 0),
		command.ImportEdges{Edges: []command.ImportEdge{
			{Source: ref("users", 1), Target: ref("items", 20), Verb: "likes"},
			{Source: ref("users", 2), Target: ref("roles", 15), Verb: "\x00roles"},
			{Source: ref("items", 22), Target: ref("items", 21), Verb: "li\"kes"},
			{Source: ref("users", 1), Target: ref("items", 21), Verb: "likes"},
			{Source: ref("users", 2), Target: ref("groups", 10), Verb: "\x00groups"},
		}},
		command.ImportFeeds{Parts: []command.FeedPart{
			{Owner: ref("users", 1), List: keys.Outbox, Activities: []entity.ID{id(30), id(31), id(32)}},
			{Owner: ref("users", 2), List: keys.Feed, Activities: []entity.ID{id(31), id(32)}},
			{Owner: ref("groups", 10), List: keys.Feed, Activities: []entity.ID{id(30)}},
		}},
		command.ImportCounters{Parts: []command.CounterPart{
			{Name: "clicks", Named: true, Cells: cells(minute(0, 5), minute(7, -2))},
			{Name: "clicks", Named: true, Cells: cells(minute(1440, 1))},
			{Name: "clicks.top", Named: true, Dimensions: entity.Dimensions{User: id(1), Category: "ads"}, Cells: cells(minute(3, 4))},
			{Name: "reset", Named: true, Resets: 2, Cells: cells(entity.CounterCell{Resolution: entity.Day, Bucket: day, Value: 9, Reset: 1},
				entity.CounterCell{Resolution: entity.Day, Bucket: day, Reset: 2, Clears: true})},
		}},
	} {
		entry := commandtest.Entry(command.Command{App: app, Time: int64(1000 + i), Request: command.RequestID{1, byte(i)}, Op: op})
		outcomes, ok := machine.Apply(&raft.Log{Index: uint64(i + 1), Term: 1, Type: raft.LogCommand, Data: entry}).([]command.Outcome)
		if !ok || outcomes[0].Fault != nil || len(outcomes[0].Errors) > 0 {
			t.Fatalf("%T: %+v", op, outcomes)
		}
	}
	view := state.View(partition)
	t.Cleanup(func() {
		if err := view.Close(); err != nil {
			t.Error(err)
		}
	})
	return view
}

func options() export.Options {
	return export.Options{App: app, Credentials: true, EdgeBatchSize: 2, Header: transfer.Header{Organization: "acme", Application: "shop", UUID: id(7).String(), Exported: 5}}
}

// abbreviate truncates the long lines of text and annotates them with their lengths.
func abbreviate(text string) string {
	var b strings.Builder
	for line := range strings.Lines(text) {
		if len(line) > 500 {
			line = fmt.Sprintf("%s… %d bytes\n", line[:300], len(line))
		}
		b.WriteString(line)
	}
	return b.String()
}

// TestWrite compares complete exports with golden files.
func TestWrite(t *testing.T) {
	view := populatedView(t)
	for name, change := range map[string]func(*export.Options){
		"whole.txt":       func(*export.Options) {},
		"collection.txt":  func(o *export.Options) { o.Only, o.NoData, o.Credentials = "items", true, false },
		"connections.txt": func(o *export.Options) { o.Only, o.NoData, o.Connections = "items", true, true },
	} {
		o := options()
		change(&o)
		var b bytes.Buffer
		if err := export.Write(t.Context(), view, o, transfer.NewWriter(&b)); err != nil {
			t.Fatal(err)
		}
		goldentest.Compare(t, "export/"+name, abbreviate(b.String())+fmt.Sprintf("%x\n", sha256.Sum256(b.Bytes())))
	}
}

// denyingBudget denies each charge for a value of the maximum size. A streaming view calls no other
// method for small values.
type denyingBudget struct{ storage.ReadBudget }

var errDenied = errors.New("charge denied")

func (denyingBudget) Charge(_ []byte, size int) error {
	if size >= command.MaxEntity {
		return errDenied
	}
	return nil
}

func (denyingBudget) Close() error { return nil }

func TestWriteReservesMemoryForReverseScan(t *testing.T) {
	view := populatedView(t)
	view.SetBudget(denyingBudget{})
	if err := export.Write(t.Context(), view.Streaming(), options(), transfer.NewWriter(io.Discard)); !errors.Is(err, errDenied) {
		t.Errorf("got %v, want the error of the budget", err)
	}
}

func TestWriteStopsOnCancel(t *testing.T) {
	view := populatedView(t)
	ctx, cancel := context.WithCancelCause(t.Context())
	cancel(context.DeadlineExceeded)
	if err := export.Write(ctx, view, options(), transfer.NewWriter(&bytes.Buffer{})); err == nil {
		t.Error("canceled export ran to completion")
	}
}

func TestListOfCollectionsIsLimited(t *testing.T) {
	state := storagetest.Open(t, storagetest.NewDisk()).State()
	machine, err := raftfsm.Open(raftfsm.Config{Partition: partition, State: state, DedupEntries: 100, Halt: func(err error) { t.Errorf("halted: %v", err) }})
	if err != nil {
		t.Fatal(err)
	}
	// Only release 0.2 could create so many collections, so the test disables the limit on writes.
	b := state.NewBatch(partition)
	tables.CollectionListSize.In(app).Put(b, -1<<40)
	if err := errors.Join(b.Commit(), b.Close()); err != nil {
		t.Fatal(err)
	}
	for i := range 8000 {
		op := command.CreateEntities{Rules: command.Rules{Collection: fmt.Sprintf("c%01000ds", i), Type: "c"}}
		entry := commandtest.Entry(command.Command{App: app, Time: 1000, Request: command.RequestID{1, byte(i), byte(i >> 8)}, Op: op})
		machine.Apply(&raft.Log{Index: uint64(i + 1), Term: 1, Type: raft.LogCommand, Data: entry})
	}
	view := state.View(partition)
	defer view.Close()
	if err := export.Write(t.Context(), view, options(), transfer.NewWriter(io.Discard)); !fault.Is(err, fault.QueryTooCostly) {
		t.Errorf("got %v, want %s", err, fault.QueryTooCostly)
	}
}
