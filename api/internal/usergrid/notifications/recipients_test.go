package notifications

import (
	"runtime"
	"strings"
	"testing"
)

func TestLongTargetIsRejectedWithoutDecodingIt(t *testing.T) {
	const valid = `{"pathTokens":[{"collection":"groups"},{"collection":"users"},{"collection":"devices"}`
	if steps, _, err := parseTarget([]byte(valid + "]}")); err != nil || len(steps) != 3 {
		t.Fatalf("the longest valid target has %d steps: %v", len(steps), err)
	}
	target := []byte(valid + strings.Repeat(",null", 100_000) + "]}")
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	_, _, err := parseTarget(target)
	runtime.ReadMemStats(&after)
	if n := after.TotalAlloc - before.TotalAlloc; err == nil || n > 2<<20 {
		t.Errorf("allocated %d bytes and returned %v, want at most 2 MiB and an error", n, err)
	}
}

func TestStoredTargetQueryIsLimited(t *testing.T) {
	if _, err := targetQuery("a=1" + strings.Repeat(" or a=1", maxTargetQuery/7) + " or a=1"); err == nil || !strings.Contains(err.Error(), "bytes long") {
		t.Errorf("got %v, want an error about the length", err)
	}
}
