package command

import (
	"reflect"
	"slices"
	"testing"

	"github.com/trellisdb/trellis/storage/entity"
)

func TestAllVisitsEveryFieldThatHoldsOperations(t *testing.T) {
	var inner Op = TermStart{Term: 7}
	for _, s := range specs {
		if s.op == nil {
			continue
		}
		outer, want := reflect.New(reflect.TypeOf(s.op)).Elem(), 1
		for field, value := range outer.Fields() {
			switch field.Type {
			case reflect.TypeFor[Op]():
				value.Set(reflect.ValueOf(inner))
				want++
			case reflect.TypeFor[[]Op]():
				value.Set(reflect.ValueOf([]Op{inner, inner}))
				want += 2
			}
		}
		if got := len(slices.Collect(All(outer.Interface().(Op)))); got != want {
			t.Errorf("%T: All yields %d operations, want %d; add a case to nested", s.op, got, want)
		}
	}
}

func TestNestedOperations(t *testing.T) {
	op := StepTask{Effect: Together{First: When{Op: DeleteEntity{}}, Then: []Op{PutToken{}, RevokeToken{}, PutTask{}}}}
	var got []Kind
	for inner := range All(op) {
		if got = append(got, inner.kind()); inner.kind() == KindRevokeToken {
			break
		}
	}
	if want := []Kind{KindStepTask, KindTogether, KindWhen, KindDeleteEntity, KindPutToken, KindRevokeToken}; !slices.Equal(got, want) {
		t.Errorf("All yields the kinds %v, want %v", got, want)
	}
	cmd := Command{Op: op}
	if main := Main(op); main.kind() != KindDeleteEntity || cmd.Writes() != 4 {
		t.Errorf("got the main operation %T and %d writes, want DeleteEntity and 4", main, cmd.Writes())
	}
	if n := testing.AllocsPerRun(10, func() { _, _, _ = cmd.Writes(), cmd.MinProtocol(), cmd.KeepsVersion() }); n != 0 {
		t.Errorf("inspecting a command allocates %v times, want 0", n)
	}
}

func TestNestedKindRaisesMinProtocol(t *testing.T) {
	defer func(s spec) { specs[KindSeedRoles] = s }(specs[KindSeedRoles])
	specs[KindSeedRoles].since = 99
	cmd := Command{Op: StepTask{Effect: Configure{Before: []Op{SeedRoles{}}}}}
	if got := cmd.MinProtocol(); got != 99 {
		t.Errorf("got protocol %d, want 99", got)
	}
}

func TestReadMatchesRequiresProtocol12(t *testing.T) {
	for kind, want := range map[ReadKind]uint32{ReadQuery: 11, ReadMatches: 12} {
		cmd := Command{Op: Commit{Reads: []Read{{Kind: kind}}}}
		if got := cmd.MinProtocol(); got != want {
			t.Errorf("read kind %d: got protocol %d, want %d", kind, got, want)
		}
	}
}

func TestMigrationsRequireProtocol12(t *testing.T) {
	var deploy Deploy
	deploy.Manifest.Functions = []entity.Function{{Kind: entity.FunctionMigration}}
	for _, op := range []Op{deploy, Commit{Progress: &RecordChange{}}} {
		if got := (&Command{Op: op}).MinProtocol(); got != 12 {
			t.Errorf("%T: got protocol %d, want 12", op, got)
		}
	}
}
