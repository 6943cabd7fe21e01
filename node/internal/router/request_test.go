package router

import (
	"testing"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/raftfsm/command"
)

func TestEvictedOutcomeIsNotARejection(t *testing.T) {
	for code, want := range map[fault.Code]bool{fault.PreconditionFailed: true, fault.Conflict: true, fault.Timeout: false} {
		if got := isRejected(&command.Outcome{Fault: &fault.Error{Code: code}}); got != want {
			t.Errorf("%s: got %t, want %t", code, got, want)
		}
	}
	if isRejected(new(command.Outcome)) {
		t.Error("a success counts as a rejection")
	}
}
