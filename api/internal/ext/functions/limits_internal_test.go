package functions

import (
	"fmt"
	"log/slog"
	goruntime "runtime"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/trellisdb/trellis/api/internal/base/document"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/api/schema"
	"github.com/trellisdb/trellis/internal/fairshare"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
)

func TestMaskingDoesNotCopySecretsForEachLine(t *testing.T) {
	secrets := map[string]string{}
	mask := func(text string) string {
		rec := logRecord{Error: text}
		new(Service).maskRecord(&wire.Application{}, &rec, secrets, nil)
		return rec.Error
	}
	for i := range 100 {
		secrets[fmt.Sprint("S", i)] = fmt.Sprint(i, strings.Repeat("\x01", 8000))
	}
	if got := mask(`a 7\u0001\u00`); got != "a ***" {
		t.Errorf("got %q", got)
	}
	var before, after goruntime.MemStats
	goruntime.ReadMemStats(&before)
	for range 200 {
		mask("x")
	}
	goruntime.ReadMemStats(&after)
	if n := after.TotalAlloc - before.TotalAlloc; n > 200<<20 {
		t.Errorf("masking 200 bytes allocated %d bytes", n)
	}
}

func TestRepeatedMembersRetainNoMemory(t *testing.T) {
	long := strings.Repeat("x", 60_000)
	m := &entity.Manifest{Functions: []entity.Function{{Name: "m", Kind: entity.FunctionMutation}}}
	call, _, err := parseSchedule(`{"name":"m","args":"`+long+`","ARGS":1}`, m)
	if err != nil || cap(call.Args) > 64 {
		t.Errorf("got capacity %d and error %v", cap(call.Args), err)
	}
	in, err := parseRequest(`{"body":"` + long + `","BODY":1,"bodies":["` + long + `"],"BODIES":[1]}`)
	if err != nil {
		t.Fatal(err)
	}
	if n := cap(in.Body) + cap(in.Bodies[0]); n > 64 {
		t.Errorf("got capacity %d", n)
	}
}

func TestMutationCountsEncodedIncrements(t *testing.T) {
	op := command.When{Exact: true, Op: command.UpdateEntity{}}
	for i := range 100 {
		op.Add = append(op.Add, command.Addend{Property: strings.Repeat("x", 1000), Nested: []string{fmt.Sprint(i)}, Amount: "1"})
	}
	tx := &transaction{size: maxCommand - command.MaxResult - 100_000}
	if err := tx.buffer(op); guestFailure(err) == nil {
		t.Errorf("got %v, want an exceeded limit", err)
	}
}

func TestDecodeRejectsLongLists(t *testing.T) {
	many := strings.Repeat("[],", maxListElements+1) + "[]"
	for text, valid := range map[string]bool{
		`{"bodies":[` + many + `]}`: false, `{"ql":"\"","bodies":[` + many + `]}`: false,
		`{"ql":"\"[` + many + `"}`: true, `{"body":{"a":[` + many + `]}}`: true, `{"bodies":[{"a":[` + many + `]}]}`: true,
	} {
		if err := decode([]byte(text), new(request)); (err == nil) != valid {
			t.Errorf("%.30s: got %v", text, err)
		}
	}
}

func TestLogsOfManyOrganizationsAreLimited(t *testing.T) {
	const memory = 1 << 20
	l := logs{limit: memory / 4, orgs: map[entity.ID]*orgLog{}}
	for range 40 {
		app := new(wire.Application)
		app.ID, app.Organization = entity.NewID(), entity.NewID()
		for range 20 {
			l.add(app, &logRecord{Error: strings.Repeat("x", 4000)})
		}
		if len(l.find(&logFilter{Org: app.Organization, App: app.ID, Limit: 1})) == 0 {
			t.Error("the newest organization has no log")
		}
	}
	if l.size > l.limit {
		t.Error("logs exceed their limit")
	}
}

func TestManifestsAreLimited(t *testing.T) {
	const memory = 1 << 20
	p := programs{limit: memory / 8, byApp: map[entity.AppID]*deployed{}}
	small, org := &deployed{app: 1, org: entity.NewID(), size: 1000}, entity.NewID()
	p.add(small)
	for app := range entity.AppID(100) {
		p.add(&deployed{app: 2 + app, org: org, size: memory / 64})
	}
	if p.size > p.limit {
		t.Error("manifests exceed their limit")
	}
	if small.dropped {
		t.Error("the deployment of another organization was dropped")
	}
}

func TestOutputIsWithheldWithoutACPUSlot(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &Service{parts: Parts{Resources: &fairshare.Resources{CPU: fairshare.NewQueue(0)}}}
		rec := logRecord{Error: "text"}
		s.maskRecord(&wire.Application{}, &rec, map[string]string{}, nil)
		if rec.Error != withheldText {
			t.Errorf("got %q", rec.Error)
		}
	})
}

func TestPanicOfAQueuedCallIsContained(t *testing.T) {
	var log strings.Builder
	s := &Service{parts: Parts{Log: slog.New(slog.NewTextHandler(&log, nil))}} // It has no cluster.
	s.runCall(t.Context(), &wire.Application{}, entity.NewID())
	if !strings.Contains(log.String(), "attemptCall") {
		t.Errorf("log has no stack: %s", &log)
	}
}

func TestLargeExportsAreNotDecoded(t *testing.T) {
	_, err := new(Service).parseManifest(t.Context(), "["+strings.Repeat("0,", maxExportsBytes/2)+"0]", 0)
	if err == nil || !strings.Contains(err.Error(), "at most") {
		t.Errorf("got %v, want an error about the size", err)
	}
}

func TestArgumentsOfHooksNeedMemory(t *testing.T) {
	budget := fairshare.NewResources(4<<20, nil).NewBudget(fairshare.Client{})
	large := &command.HookVersion{Entity: []byte(`{"a":"` + strings.Repeat("x", 1<<20) + `"}`)}
	_, _, err := new(hookRunner).run(fairshare.WithBudget(t.Context(), budget), nil, nil, "item", large, nil)
	if !fault.Is(err, fault.QueryTooCostly) || budget.Used() != 0 {
		t.Errorf("got %v with %d bytes charged", err, budget.Used())
	}
}

func TestNewEntityKeepsNoSpaceForNullProperties(t *testing.T) {
	doc, err := document.NormalizeStrict(&schema.Type{}, []byte(`{"`+strings.Repeat("x", 1<<20)+`":null}`), document.ForCreate, 1)
	if err != nil {
		t.Fatal(err)
	}
	if text, err := doc.JSON(document.ForCreate); err != nil || cap(text) > 2048 {
		t.Errorf("capacity %d, error %v", cap(text), err)
	}
}
