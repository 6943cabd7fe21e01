package validation

import (
	"context"
	"encoding/json"
	"fmt"
	"strings"
	"sync"
	"testing"

	"github.com/hashicorp/raft"

	"github.com/trellisdb/trellis/api/internal/base/cluster"
	"github.com/trellisdb/trellis/internal/fairshare"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/raftfsm"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/raftfsm/command/commandtest"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/storagetest"
)

var hookedItems = command.Rules{Collection: "items", Type: "item", Unique: []string{"name"}}

// hookedApp is a real state machine with one application, whose hook is a Go function.
type hookedApp struct {
	*Proposer
	hook func(v *command.HookVersion) (HookResult, error)

	mu       sync.Mutex
	machine  *raftfsm.Machine
	state    *storage.State
	attempts uint64
	runs     int
}

type machineOf struct{ *hookedApp }

func (a machineOf) Propose(_ context.Context, _ entity.AppID, cmd command.Command) (command.Outcome, error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.attempts++
	cmd.Time = int64(a.attempts)
	return a.machine.Apply(&raft.Log{Index: a.attempts, Data: commandtest.Entry(cmd)}).([]command.Outcome)[0], nil
}

func (a machineOf) View(context.Context, entity.AppID) (*storage.View, error) {
	return a.state.View(3), nil
}

func (a *hookedApp) NewSession(entity.AppID) HookSession { return a }

func (a *hookedApp) Run(_ context.Context, call *HookCall, yield func(HookResult) bool) error {
	for i := range call.Versions {
		a.mu.Lock()
		a.runs++
		a.mu.Unlock()
		if result, err := a.hook(&call.Versions[i]); err != nil || !yield(result) {
			return err
		}
	}
	return nil
}

func (a *hookedApp) do(op command.Op) (command.Outcome, error) {
	return cluster.Do(context.Background(), a.Proposer, command.Unrestricted(), 16, op)
}

func (a *hookedApp) deploy() {
	a.do(command.Deploy{Code: []byte("code"), FirstDue: []int64{0}, Manifest: entity.Manifest{Functions: []entity.Function{{Name: "check", Kind: entity.FunctionBefore, Collection: "items"}}}})
}

func newHookedApp(t *testing.T, hook func(v *command.HookVersion) (HookResult, error)) *hookedApp {
	state := storagetest.Open(t, storagetest.NewDisk()).State()
	machine, err := raftfsm.Open(raftfsm.Config{Partition: 3, State: state, Halt: func(err error) { t.Error(err) }})
	if err != nil {
		t.Fatal(err)
	}
	a := &hookedApp{machine: machine, state: state, hook: hook}
	a.Proposer = NewProposer(machineOf{a}, NewValidator(DefaultConfig(), nil), peers(0))
	a.SetHooks(a)
	a.deploy()
	return a
}

func replacedBy(v *command.HookVersion, replacement string) HookResult {
	patch, err := HookPatch("items", v, []byte(replacement))
	return HookResult{Patch: patch, Invalid: fault.ClientError(err)}
}

func createItems(bodies ...string) command.CreateEntities {
	op := command.CreateEntities{Rules: hookedItems, Partial: len(bodies) > 1}
	for i, body := range bodies {
		op.Items = append(op.Items, command.NewEntity{ID: entity.ID{byte(i + 1)}, JSON: []byte(body)})
	}
	return op
}

func TestHookAndSchemaTakeOneExtraAttempt(t *testing.T) {
	a := newHookedApp(t, func(v *command.HookVersion) (HookResult, error) {
		return map[string]HookResult{
			`{"a":1}`: replacedBy(v, `{"b": 1}`), `{"a":2}`: {Rejected: true, Reason: "two"}, `{"b":3}`: replacedBy(v, `{}`), `{"a":4}`: replacedBy(v, `{"created":7}`),
		}[string(v.Entity)], nil
	})
	schema := `{"required":["b"]}`
	a.do(command.PutSettings{Collection: "items", Schema: &schema})
	before := a.attempts
	out, err := a.do(createItems(`{"a":1}`, `{"a":2}`, `{"b":3}`, `{"a":4}`, `{"b":5}`))
	if err != nil || len(out.Entities) != 2 || string(out.Entities[0].JSON) != `{"b":1}` || len(out.Errors) != 3 || out.Errors[0].Reason != "two" {
		t.Fatalf("outcome %+v, error %v", out, err)
	}
	if a.attempts-before != 2 || a.runs != 5 {
		t.Errorf("%d attempts and %d runs, want 2 and 5", a.attempts-before, a.runs)
	}
}

func TestHookFailuresWriteNothing(t *testing.T) {
	a := newHookedApp(t, func(*command.HookVersion) (HookResult, error) {
		return HookResult{}, fault.New(fault.FunctionFailed, "failed")
	})
	for _, want := range []fault.Code{fault.FunctionFailed, fault.FunctionsDisabled} {
		if out, err := a.do(createItems(`{}`)); !fault.Is(err, want) || out.Fault == nil {
			t.Errorf("outcome %+v, error %v, want %s", out, err, want)
		}
		a.SetHooks(nil)
	}
	a.do(command.Deploy{})
	if _, err := a.do(createItems(`{}`)); err != nil {
		t.Errorf("the entity was written: %v", err)
	}
}

func TestVerdictOfReplacedDeploymentIsNotUsed(t *testing.T) {
	var a *hookedApp
	a = newHookedApp(t, func(*command.HookVersion) (HookResult, error) {
		if a.runs > 2 {
			return HookResult{Rejected: true}, nil
		}
		if a.deploy(); a.runs == 1 {
			return HookResult{}, ErrDeploymentChanged
		}
		return HookResult{}, nil
	})
	if _, err := a.do(createItems(`{}`)); !fault.Is(err, fault.Rejected) {
		t.Errorf("got %v", err)
	}
}

func TestContendedHookedWritesAreSerializable(t *testing.T) {
	a := newHookedApp(t, func(v *command.HookVersion) (HookResult, error) {
		var former struct{ N int }
		json.Unmarshal(v.Former, &former)
		return replacedBy(v, fmt.Sprintf(`{"n":%d}`, former.N+1)), nil
	})
	a.do(createItems(`{}`))
	update := command.UpdateEntity{Rules: hookedItems, Target: command.Target{ID: entity.ID{1}}, Patch: []byte(`{"a":1}`)}
	var clients sync.WaitGroup
	for range 32 {
		clients.Go(func() {
			if _, err := a.do(update); err != nil {
				t.Error(err)
			}
		})
	}
	clients.Wait()
	if out, err := a.do(update); err != nil || string(out.Entities[0].JSON) != `{"n":34}` {
		t.Errorf("outcome %+v, error %v", out, err)
	}
}

func TestVerdictsOfOneCommandAreBounded(t *testing.T) {
	large := []byte(`{"a":"` + strings.Repeat("x", 2_600_000) + `"}`)
	a := newHookedApp(t, func(*command.HookVersion) (HookResult, error) { return HookResult{Patch: large}, nil })
	array := createItems(`{}`, `{}`)
	atomic := array
	atomic.Partial = false
	if _, err := a.do(atomic); !fault.Is(err, fault.RequestTooLarge) {
		t.Errorf("atomic command: %v", err)
	}
	if out, err := a.do(array); err != nil || len(out.Entities) != 2 {
		t.Errorf("array: %d entities, errors %v, %v", len(out.Entities), out.Errors, err)
	}
}

var sampleVersion = command.HookVersion{ID: entity.ID{1}, Created: 5, Modified: 6, Entity: []byte(`{"big":9007199254740993,"text":"a","file-metadata":{"size":1}}`)}

func TestHookPatch(t *testing.T) {
	for replacement, want := range map[string]string{
		`{"uuid":"` + sampleVersion.ID.String() + `","type":"item","created":5,"modified":6,"big":9007199254740992,"text":"a"}`: ``,
		` { "TEXT" : "a", "list" : [ 1, 2 ], "empty" : "" } `:                                                                   `{"big":null,"list":[1,2]}`,
		`{"big":1,"text":"a","Text":"b"}`:                                                                                       "error",
		`{"big":1,"text":"b","Text":"a"}`:                                                                                       "error",
		`{"modified":7}`:                                                                                                        "error", `{"file-metadata":{}}`: "error", `null`: "error", `{`: "error",
	} {
		patch, err := HookPatch("items", &sampleVersion, []byte(replacement))
		if err != nil {
			patch = []byte("error")
		}
		if string(patch) != want {
			t.Errorf("%s: got %s (%v), want %s", replacement, patch, err, want)
		}
	}
}

func FuzzHookPatch(f *testing.F) {
	f.Add([]byte(`{"text":{"a":[1, 2]},"big":null,"timestamp":0}`))
	f.Fuzz(func(t *testing.T, replacement []byte) {
		if patch, err := HookPatch("items", &sampleVersion, replacement); err == nil && patch != nil && !json.Valid(patch) {
			t.Errorf("invalid patch %q", patch)
		}
	})
}

func TestPatchesAreCharged(t *testing.T) {
	patch := []byte(`{"a":"` + strings.Repeat("x", 1<<20) + `"}`)
	a := newHookedApp(t, func(*command.HookVersion) (HookResult, error) { return HookResult{Patch: patch}, nil })
	for _, size := range []int64{1 << 20, 1 << 30} {
		budget := fairshare.NewResources(size, nil).NewBudget(fairshare.Client{})
		_, err := cluster.Do(fairshare.WithBudget(t.Context(), budget), a.Proposer, command.Unrestricted(), 16, createItems(`{}`))
		if fits := size > 1<<20; fault.Is(err, fault.QueryTooCostly) == fits || budget.Used() != 0 {
			t.Errorf("pool of %d bytes: leaked %d, error %v", size, budget.Used(), err)
		}
	}
}
