package transfer

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/trellisdb/trellis/api/internal/ext/transfer/rows"
	"github.com/trellisdb/trellis/api/internal/ext/validation"
	"github.com/trellisdb/trellis/api/schema"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/transfer"
)

func testID(n int) string { return fmt.Sprintf("10000000-0000-4000-8000-%012d", n) }

// batchesOf returns a one-line description of each batch of a file.
func batchesOf(t *testing.T, text string, part transfer.Part) (all []string) {
	t.Helper()
	o := &options{part: part, replace: true, now: 1_600_000_000_000, hasData: func(d *transfer.Data) (bool, error) { return d.Blob == (entity.ID{15: 1}), nil },
		keepsSettings: func() (bool, bool, error) { return false, false, nil },
		applySettings: func(*transfer.Application, func(string)) error { return nil }, checkRules: func(*entity.RowRules) error { return nil },
		checkGrant: func(string, []string) error { return nil }, closeRoles: func() error { return nil },
		checkSchema: func(typ *schema.Type, text json.RawMessage) (*string, error) {
			return validation.NewValidator(validation.DefaultConfig(), nil).ParseSchema(t.Context(), typ, text)
		}}
	p := &planner{reader: transfer.NewExcerptReader(strings.NewReader(text)), options: o}
	for {
		b, err := p.next()
		if err != nil {
			t.Fatal(err)
		}
		what := fmt.Sprintf("%T", b.operation())
		switch op := b.op.(type) {
		case *command.ImportEntities:
			what = "command.ImportEntities " + op.Rules.Collection
		case *transfer.Data:
			what = "data"
		case *settings:
			what = "settings"
		case nil:
			what = "nothing"
		}
		text := fmt.Sprintf("%s: %d", what, len(b.lines))
		if len(b.rejected) > 0 {
			text += fmt.Sprintf(", %d rejected from line %d: %s", len(b.rejected), b.rejected[0].Line, b.rejected[0].Code)
		}
		if b.hadData > 0 {
			text += fmt.Sprintf(", %d had data", b.hadData)
		}
		if what != "nothing" || len(b.rejected) > 0 || b.hadData > 0 {
			all = append(all, text)
		}
		if b.end {
			return all
		}
	}
}

// TestPlannerBoundsBatches verifies that batches stay within their size limits, and that settings
// precede the entities that they apply to.
func TestPlannerBoundsBatches(t *testing.T) {
	var ours strings.Builder
	for i := range 40 {
		fmt.Fprintf(&ours, `{"kind":"collection","name":"things%d"}`+"\n", i)
	}
	for i := range 301 {
		fmt.Fprintf(&ours, `{"kind":"entity","collection":"items","uuid":"%s","data":{}}`+"\n", testID(i+1))
	}
	ours.WriteString("{}\n")
	ours.WriteString(`{"kind":"other"}` + "\n")
	for i := range 2 {
		fmt.Fprintf(&ours, `{"kind":"entity","collection":"cats","uuid":"%s","data":{"text":%q}}`+"\n", testID(i+900), strings.Repeat("x", 300<<10))
		fmt.Fprintf(&ours, `{"kind":"data","collection":"cats","uuid":"%s","blob":"00000000-0000-0000-0000-00000000000%d","size":1,"chunk":9,"bytes":"YQ=="}`+"\n", testID(i+900), i+1)
	}
	for i := range 501 {
		fmt.Fprintf(&ours, `{"kind":"connection","verb":"likes","source":["items",%q],"target":["items",%q]}`+"\n", testID(1), testID(i+1))
	}
	fmt.Fprintf(&ours, `{"kind":"feed","collection":"items","uuid":%q,"list":"feed","activities":[]}`+"\n", testID(1))
	fmt.Fprintf(&ours, `{"kind":"feed","collection":"users","uuid":%q,"list":"feed","activities":[%q]}`+"\n", testID(1), testID(2))
	ours.WriteString(`{"kind":"counter","name":"a","day":0,"minutes":[[0,1]]}` + "\n")

	for _, tc := range []struct {
		part transfer.Part
		want []string
	}{
		{transfer.Entities, []string{
			"settings: 32", "settings: 8", "command.ImportEntities items: 300",
			"command.ImportEntities items: 1, 1 rejected from line 343: illegal_argument", "command.ImportEntities cats: 1", "command.ImportEntities cats: 1",
		}},
		{transfer.Edges, []string{
			"data: 1, 1 had data", "command.ImportEdges: 500", "command.ImportEdges: 1, 1 rejected from line 849: illegal_argument",
			"command.ImportFeeds: 1", "command.ImportCounters: 1",
		}},
	} {
		if d := cmp.Diff(tc.want, batchesOf(t, ours.String(), tc.part)); d != "" {
			t.Errorf("%s (-want +got):\n%s", tc.part, d)
		}
	}
}

// TestErrorClassification verifies which errors reject a line, which fail the job, and which are
// retried.
func TestErrorClassification(t *testing.T) {
	for _, tc := range []struct {
		err             error
		line, permanent bool
	}{
		{nil, false, false}, {io.ErrUnexpectedEOF, false, false}, {errFull, false, false},
		{fault.New(fault.IllegalArgument, "x"), true, true},
		{fmt.Errorf("import: %w", fault.New(fault.EntityNotFound, "x")), true, true},
		{fault.New(fault.NotImplemented, "x"), true, false},
		{fault.New(fault.Conflict, "x"), true, false},
		{fault.New(fault.TooManyRequests, "x"), false, false},
		{fault.New(fault.NoQuorum, "x"), false, false}, {fault.New(fault.Corrupt, "x"), false, false},
	} {
		if _, line := asLineError(tc.err); line != tc.line {
			t.Errorf("%v classified as a line error: %t", tc.err, line)
		}
		if tc.err == nil {
			continue
		}
		if got := isPermanent(&entity.Task{}, tc.err); got != tc.permanent {
			t.Errorf("%v is permanent: %t", tc.err, got)
		}
		if !isPermanent(&entity.Task{Attempts: maxStepAttempts - 1}, tc.err) {
			t.Errorf("%v is retried forever", tc.err)
		}
	}
	long := fault.New(fault.IllegalArgument, "%s", strings.Repeat("é", entity.MaxJobText))
	if got := messageOf(long); len(got) > entity.MaxJobText || !strings.HasPrefix(long.Message, got) {
		t.Errorf("a message of %d bytes", len(got))
	}
	if got := messageOf(errors.New("secret path")); strings.Contains(got, "secret") {
		t.Errorf("internal error was exposed to the client: %s", got)
	}
}

func TestBatchSizeIncludesNamesAndPermissions(t *testing.T) {
	p, b := &planner{options: &options{now: 1}}, &batch{}
	end := transfer.EdgeEnd{Collection: "items", Name: strings.Repeat("x", batchBytes/3)}
	for _, want := range []error{nil, errFull} {
		if err := p.addEdge(b, &transfer.Edge{Verb: "likes", Source: end, Target: end}, 1); !errors.Is(err, want) {
			t.Errorf("addEdge = %v, want %v", err, want)
		}
	}
	b = &batch{}
	e := &transfer.Entity{Collection: "groups", JSON: []byte(`{"path":"g"}`), Permissions: []string{"get:/" + strings.Repeat("x", 100)}}
	if err := p.addEntity(b, &transfer.Line{Entity: e}); err != nil || b.size < 100 {
		t.Errorf("addEntity = %v, with size %d", err, b.size)
	}
}

func TestLargeRowIsRejectedBeforeRenaming(t *testing.T) {
	typ, err := schema.Of("items")
	if err != nil {
		t.Fatal(err)
	}
	for _, members := range []string{strings.Repeat(`"a":0,`, 1<<17), `"a":"` + strings.Repeat("x", command.MaxEntity) + `",`} {
		var im fileImport
		err := im.addRow(t.Context(), &planner{options: &options{now: 1}}, &batch{}, typ, nil, rows.Row{JSON: []byte("{" + members + `"a":0}`)})
		if !fault.Is(err, fault.EntityTooLarge) || im.Renamed {
			t.Errorf("%.12s: error %v, renamed %t", members, err, im.Renamed)
		}
	}
}

func TestImportsApplySizeLimitsOfBuiltInCollections(t *testing.T) {
	verbatim := func(_ *schema.Type, e *transfer.Entity) (command.NewEntity, error) {
		return command.NewEntity{JSON: e.JSON}, nil
	}
	for path, rejected := range map[string]bool{
		"users/username": true, "users/email": true, "devices/a.notifier.id": true, "notifiers/name": true, "notifiers/subject": true, "notifiers/sid": true,
		"users/other": false, "devices/other": false, "notifiers/other": false, "things/subject": false,
	} {
		collection, property, _ := strings.Cut(path, "/")
		e := &transfer.Entity{JSON: fmt.Appendf(nil, "{%q:%q}", property, strings.Repeat("x", 20_000))}
		typ, err := schema.Of(collection)
		if err != nil {
			t.Fatal(err)
		}
		if _, err := convertEntity(verbatim, typ, e); fault.Is(err, fault.IllegalArgument) != rejected {
			t.Errorf("%s: got %v, want rejection: %t", path, err, rejected)
		}
	}
}
