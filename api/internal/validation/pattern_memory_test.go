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

func TestPatternsCannotHideGroups(t *testing.T) {
	s := NewValidator(DefaultConfig(), nil).Start(t.Context())
	defer s.Close()
	for text, want := range map[string]string{
		strings.Repeat("(?:(?:", 8) + "()" + strings.Repeat("){0}){512}", 8): "too complex",
		"(?:" + strings.Repeat("()", maxGroups) + "){0}()":                   "capturing groups",
	} {
		if reason, err := s.Validate(`{"pattern":"`+text+`"}`, []byte("{}")); err != nil || !strings.Contains(reason, "not supported") {
			t.Errorf("%s: got %q, %v; want a rejected schema", want, reason, err)
		}
	}
}
