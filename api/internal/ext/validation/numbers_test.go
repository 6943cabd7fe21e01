package validation

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/raftfsm/command"
)

func FuzzIntegersSurviveJavaScript(f *testing.F) {
	f.Add(int64(1234567890123456789), int16(1), "\"1234567890123456790")
	f.Add(int64(999999999999999999), int16(1), "")
	f.Add(int64(-1<<53), int16(-1), "1e")
	f.Fuzz(func(t *testing.T, a int64, distance int16, malformed string) {
		NewNumberMap([]byte(malformed)).fromJavaScript([]byte(malformed))
		b := a + int64(distance)
		stored := fmt.Appendf(nil, "[%d,%d]", a, b)
		numbers := NewNumberMap(stored)
		var seen []float64
		if err := json.Unmarshal(numbers.ToJavaScript(stored), &seen); err != nil {
			t.Fatal(err)
		}
		if seen[0] < seen[1] != (a < b) {
			t.Errorf("%s became %v", stored, seen)
		}
		returned, err := json.Marshal([]float64{seen[1], seen[0]})
		if got, want := string(numbers.fromJavaScript(returned)), fmt.Sprintf("[%d,%d]", b, a); err != nil || got != want {
			t.Errorf("got %s (%v), want %s", got, err, want)
		}
	})
}

func TestLongNumbersInHooksAreLimited(t *testing.T) {
	numbers := func(n int) []byte { return []byte(`{"a":[` + strings.Repeat("1e16,", n) + "1]}") }
	most, excess := numbers(maxLongNumbers), numbers(maxLongNumbers+1)
	for name, v := range map[string]*command.HookVersion{
		"update": {Entity: most, Former: most}, "shrink": {Entity: numbers(1), Former: excess}, "delete": {Former: excess},
	} {
		if _, _, err := HookVersions(v); err != nil {
			t.Errorf("%s: %v", name, err)
		}
	}
	if _, _, err := HookVersions(&command.HookVersion{Entity: excess}); !fault.Is(err, fault.EntityTooLarge) {
		t.Errorf("too many numbers: %v", err)
	}
	if _, err := HookPatch("items", &command.HookVersion{Entity: numbers(0), Former: excess}, numbers(1)); err == nil {
		t.Error("accepted a number whose digits may be lost")
	}
	if _, err := RestoreDigits(excess, numbers(1), nil); !fault.Is(err, fault.EntityTooLarge) {
		t.Errorf("too many stored numbers: %v", err)
	}
	for _, patch := range []string{string(excess), `{"a":[1],"b":1e16}`} {
		if got, err := RestoreDigits(excess, []byte(patch), nil); string(got) != patch {
			t.Errorf("%.20s: got %.20s (%v)", patch, got, err)
		}
	}
	long := []byte(`{"a":10000000000000000.` + strings.Repeat("0", 80) + "1}")
	if _, err := RestoreDigits(long, numbers(100_000), nil); !fault.Is(err, fault.EntityTooLarge) {
		t.Errorf("repeated long number: %v", err)
	}
}
