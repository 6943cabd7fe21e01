package schema

import (
	"strings"
	"testing"

	"github.com/trellisdb/trellis/internal/jsontext"
)

func TestDepthOfDefaultsIsLimited(t *testing.T) {
	for _, n := range []int{jsontext.MaxDepth, jsontext.MaxDepth + 1} {
		text := `{"defaults":` + strings.Repeat(`{"a":`, n) + "1" + strings.Repeat("}", n+1)
		if _, _, err := Role.Type().ParseModel([]byte(text)); (err != nil) != (n > jsontext.MaxDepth) {
			t.Errorf("%d levels: got %v", n, err)
		}
	}
}
