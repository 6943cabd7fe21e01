package command

import (
	"reflect"
	"slices"
	"testing"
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
	if main := Main(op); main.kind() != KindDeleteEntity {
		t.Errorf("got the main operation %T, want DeleteEntity", main)
	}
	if n := testing.AllocsPerRun(10, func() { _, _ = cmd.MinProtocol(), cmd.KeepsVersion() }); n != 0 {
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
