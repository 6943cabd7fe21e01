package validation

import (
	"encoding/json"
	"fmt"
	"testing"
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
