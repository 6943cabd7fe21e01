package functions_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/api/internal/resttest"
)

// A function's thread runs the plan that builds and scans the columns of a large collection.
func TestFunctionsSeeWritesThroughColumns(t *testing.T) {
	s := resttest.NewShop(t, resttest.Evaluators)
	for range 3 {
		s.AsAdmin("POST", "/tickets", "["+strings.Repeat(`{"agent":"Ana","minutes":2},`, 499)+`{"agent":"Bo","minutes":2}]`)
	}
	const sum = "return (await c('tickets').aggregate`select agent, sum(minutes) where minutes > 1 group by agent`.rows()).map(r => r.agent + r.sum)"
	for i := range 6 {
		s.AsAdmin("PUT", "/tickets/changed", fmt.Sprintf(`{"agent":"Bo","minutes":%d}`, 10+i))
		s.Returns(fmt.Sprintf(`["Ana2994","Bo%d"]`, 16+i), s.Eval([]string{"read", "write"}[i%2], sum))
	}
	if s.Metric(t, "trellis_queries_from_columns_total") == 0 {
		t.Error("no result came from columns")
	}
}
