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
	"github.com/trellisdb/trellis/api/internal/ext/functions/sandbox"
	"github.com/trellisdb/trellis/api/schema"
	"github.com/trellisdb/trellis/internal/fairshare"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/storagetest"
	"github.com/trellisdb/trellis/storage/tables"
)

func TestMaskingDoesNotCopySecretsForEachLine(t *testing.T) {
	engine, err := sandbox.New(sandbox.Config{Memory: 64 << 20})
	if err != nil {
		t.Fatal(err)
	}
	defer engine.Close()
	s, secrets := &Service{engine: engine, masking: fairshare.NewQueue(1, 1)}, map[string]string{}
	mask := func(text string) string {
		rec := logRecord{Error: text}
		s.maskRecord(&wire.Application{}, &rec, secrets)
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

func TestLogsOfManyOrganizationsLeaveMemoryForRuns(t *testing.T) {
	const memory = 1 << 20
	engine, err := sandbox.New(sandbox.Config{Memory: memory})
	if err != nil {
		t.Fatal(err)
	}
	defer engine.Close()
	l := logs{engine: engine, limit: memory / 4, orgLimit: memory / 16, orgs: map[entity.ID]*orgLog{}}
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
	if !engine.Reserve(entity.NewID(), memory/2) {
		t.Error("logs hold more than half of the pool")
	}
}

func TestManifestsLeaveMemoryForRuns(t *testing.T) {
	const memory = 1 << 20
	engine, err := sandbox.New(sandbox.Config{Memory: memory})
	if err != nil {
		t.Fatal(err)
	}
	defer engine.Close()
	p := programs{engine: engine, limit: memory / 8, byApp: map[entity.AppID]*deployed{}}
	add := func(d *deployed) {
		if !engine.Reserve(d.org, d.size) {
			t.Fatalf("no memory for the manifest of application %d", d.app)
		}
		p.add(d)
	}
	small, org := &deployed{app: 1, org: entity.NewID(), size: 1000}, entity.NewID()
	add(small)
	for app := range entity.AppID(100) {
		add(&deployed{app: 2 + app, org: org, size: memory / 64})
	}
	if !engine.Reserve(org, memory/4) {
		t.Error("manifests hold the organization's share of the pool")
	}
	if small.dropped {
		t.Error("the deployment of another organization was dropped")
	}
}

func TestSitesNeedNoMemoryForFunctions(t *testing.T) {
	engine, err := sandbox.New(sandbox.Config{Memory: 1 << 20})
	if err != nil {
		t.Fatal(err)
	}
	defer engine.Close()
	state, app := storagetest.Open(t, storagetest.NewDisk()).State(), &wire.Application{Number: entity.FirstApp}
	batch := state.NewBatch(1)
	tables.Bundle.In(app.Number).Put(batch, entity.Bundle{Number: 1, Live: true})
	tables.Manifest.In(app.Number).Put(batch, entity.Manifest{Functions: []entity.Function{{Name: "m", Kind: entity.FunctionMutation}}})
	if err := batch.Commit(); err != nil {
		t.Fatal(err)
	}
	v, p := state.View(1), &programs{engine: engine, byApp: map[entity.AppID]*deployed{}}
	defer v.Close()
	for app.Organization = entity.NewID(); engine.Reserve(app.Organization, 64); {
	}
	if _, err := p.get(v, app); !fault.Is(err, fault.Overloaded) {
		t.Fatalf("got %v, want a full pool", err)
	}
	if m, err := p.manifest(v, app); err != nil || m.Function("m") == nil {
		t.Errorf("got manifest %v and error %v", m, err)
	}
}

func TestOutputIsWithheldWithoutAMaskingSlot(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, rec := &Service{masking: fairshare.NewQueue(1, 1)}, logRecord{Error: "text"}
		s.masking.Enter(t.Context(), fairshare.Client{}, 1)
		if s.maskRecord(&wire.Application{}, &rec, map[string]string{}); rec.Error != withheldText {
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

func TestValuesOfHooksNeedMemory(t *testing.T) {
	s := &Service{hookValues: fairshare.NewPool(1 << 20), converting: fairshare.NewQueue(1, 1)}
	h := hookRunner{s: s, app: new(wire.Application)}
	large := `{"a":"` + strings.Repeat("x", 1<<20) + `"}`
	if _, _, err := h.run(t.Context(), nil, nil, "item", &command.HookVersion{Entity: []byte(large)}); !fault.Is(err, fault.Overloaded) {
		t.Errorf("arguments: got %v", err)
	}
	v := &command.HookVersion{Entity: []byte(`{"a":10000000000000000.` + strings.Repeat("0", 80) + "1}")}
	for name, replacement := range map[string]string{"result": large, "patch": `{"a":[` + strings.Repeat("1e16,", 20_000) + "1]}"} {
		if _, err := h.resultOf(t.Context(), "items", v, []byte("["+replacement+"]")); !fault.Is(err, fault.Overloaded) {
			t.Errorf("%s: got %v", name, err)
		}
	}
	if h.release(); s.hookValues.Used() != 0 {
		t.Errorf("leaked %d bytes", s.hookValues.Used())
	}
}

func TestValuesOfHooksAreSharedByOrganization(t *testing.T) {
	s := &Service{hookValues: fairshare.NewPool(1 << 20)}
	value := make([]byte, 128<<10)
	hold := func(organization entity.ID) error {
		h := hookRunner{s: s, app: new(wire.Application)}
		h.app.ID, h.app.Organization = entity.NewID(), organization
		return h.hold(value)
	}
	for greedy := entity.NewID(); hold(greedy) == nil; {
	}
	if err := hold(entity.NewID()); err != nil {
		t.Errorf("another organization got %v", err)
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
