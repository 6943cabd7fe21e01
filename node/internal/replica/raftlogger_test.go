package replica

import (
	"io"
	"log/slog"
	"strings"
	"testing"

	"github.com/hashicorp/raft"
)

func TestTruncatedEntryIsNotLoggedAsAnError(t *testing.T) {
	for err, want := range map[error]bool{raft.ErrLogNotFound: false, io.ErrUnexpectedEOF: true} {
		var out strings.Builder
		newRaftLogger(slog.New(slog.NewTextHandler(&out, nil))).Error("failed to get log", "index", 1, "error", err)
		if got := strings.Contains(out.String(), "ERROR"); got != want {
			t.Errorf("%v: logged %q, want an error = %t", err, out.String(), want)
		}
	}
}
