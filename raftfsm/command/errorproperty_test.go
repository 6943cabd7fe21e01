package command

import (
	"bytes"
	"testing"

	"github.com/trellisdb/trellis/internal/fault"
)

func TestErrorPropertiesAreEncoded(t *testing.T) {
	const property = "email"
	validated := &Validated{
		Results:  []ValidationResult{{Violation: "bad", Property: property}},
		Verdicts: []HookVerdict{{Action: HookReject, Property: property}},
	}
	commands, err := DecodeEntry(AppendEntry(nil, []Command{
		{Op: Commit{Result: FunctionResult{Rejected: true, Property: property}}, Validated: validated},
		{Op: RecordNoOp{Code: fault.Duplicate, Property: property}},
	}))
	if err != nil {
		t.Fatal(err)
	}
	f := RejectionCause(RejectProperty(property, fault.Duplicate, "taken"))
	encoded := AppendRecord(AppendEntry(nil, commands), &Record{Outcome: Outcome{Fault: f}})
	if n := bytes.Count(encoded, []byte(property)); n != 5 {
		t.Errorf("encoded %d properties, want 5", n)
	}
}
