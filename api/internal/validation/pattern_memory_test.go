package validation

import (
	"regexp"
	"runtime"
	"strings"
	"testing"
)

// TestPatternsDoNotCopyClasses fails if the regexp package starts to ignore noOnePass.
func TestPatternsDoNotCopyClasses(t *testing.T) {
	var class []rune
	for i := range rune(5000) {
		class = append(class, 0x4e00+2*i)
	}
	allocated := func(prefix string) uint64 {
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		regexp.MustCompile(prefix + "^" + strings.Repeat("()", 100) + "[" + string(class) + "]$")
		runtime.ReadMemStats(&after)
		return after.TotalAlloc - before.TotalAlloc
	}
	if got := allocated(noOnePass); got > 3<<20 {
		t.Errorf("compiling allocated %d bytes, and %d without the prefix", got, allocated(""))
	}
}
