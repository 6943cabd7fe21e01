package fcm

import (
	"strings"
	"testing"

	"github.com/trellisdb/trellis/internal/egress"
)

func TestErrorWithTooManyValuesIsNotDecoded(t *testing.T) {
	body := `{"error":{"status":"INTERNAL","details":[` + strings.Repeat("{},", egress.MaxValues) + `{}]}}`
	if got := parseError([]byte(body)); got.code != "" {
		t.Errorf("decoded %+v", got)
	}
}
