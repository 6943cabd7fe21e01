package extensions_test

import (
	"strings"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/internal/resttest"
)

func TestStrictEventAddsZero(t *testing.T) {
	r := resttest.NewModeledApp(apitest.NewSharedRest(t), "zeros", "").Rest
	for _, step := range []struct{ query, value, want string }{
		{"?strict=true", "5", `"value":5`},
		{"?strict=true", "0", `"value":5`},
		{"?strict=true", `"reset"`, `"name":"sales"`},
		{"", "2", `"value":2`},
	} {
		r.OK("POST", "/events"+step.query, `{"timestamp":0,"counters":{"sales":`+step.value+`}}`)
		if a := r.OK("GET", "/counters?counter=sales", ""); !strings.Contains(a.Body, step.want) {
			t.Errorf("after the value %s: got %s, want %s", step.value, a.Body, step.want)
		}
	}
}
