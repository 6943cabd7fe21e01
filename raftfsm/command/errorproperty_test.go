package command

import (
	"bytes"
	"testing"

	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/fault"
)

func TestErrorPropertiesAreEncodedFromProtocol12(t *testing.T) {
	encode := func(protocol uint32, property string) []byte {
		validated := &Validated{
			Results:  []ValidationResult{{Violation: "bad", Property: property}},
			Verdicts: []HookVerdict{{Action: HookReject, Property: property}},
		}
		commands, err := DecodeEntry(AppendEntry(nil, []Command{
			{Protocol: protocol, Budget: DefaultBudget, Op: Commit{Result: FunctionResult{Rejected: true, Property: property}}, Validated: validated},
			{Protocol: protocol, Budget: DefaultBudget, Op: RecordNoOp{Code: fault.Duplicate, Property: property}},
		}))
		if err != nil {
			t.Fatal(err)
		}
		f := RejectionCause(RejectProperty(property, fault.Duplicate, "taken")).ForProtocol(protocol)
		return AppendRecord(AppendEntry(nil, commands), &Record{Outcome: Outcome{Fault: f}})
	}
	if !bytes.Equal(encode(11, "email"), encode(11, "")) {
		t.Error("the property changes the bytes of protocol 11")
	}
	if n := bytes.Count(encode(12, "email"), []byte("email")); n != 5 {
		t.Errorf("protocol 12 encodes %d properties, want 5", n)
	}
}

func TestEndpointPathsRequireProtocol12(t *testing.T) {
	c := Command{Op: Deploy{Manifest: entity.Manifest{Functions: []entity.Function{{Paths: []string{"/*"}}}}}}
	if got := c.MinProtocol(); got != 12 {
		t.Errorf("got protocol %d, want 12", got)
	}
}
