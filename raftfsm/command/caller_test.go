package command

import (
	"bytes"
	"testing"
)

func TestHideOrphansIsEncodedFromProtocol14(t *testing.T) {
	cmd := Command{App: 16, Protocol: 13, Budget: DefaultBudget, Op: DeleteEntity{Collection: "posts"}}
	released := AppendCommand(nil, &cmd)
	cmd.HideOrphans = true
	if got := AppendCommand(nil, &cmd); !bytes.Equal(got, released) {
		t.Errorf("protocol 13: got %x, want %x", got, released)
	}
	cmd.Protocol = 14
	decoded, err := DecodeEntry(AppendEntry(nil, []Command{cmd}))
	if err != nil || !decoded[0].HideOrphans {
		t.Errorf("protocol 14: got %+v, %v, want HideOrphans", decoded, err)
	}
}
