package measure

import (
	"testing"

	"github.com/trellisdb/trellis/bench/internal/report"
)

func TestRotateChangesTheOrderButNotTheRows(t *testing.T) {
	order := ""
	rows, err := rotate(4, []string{"a", "b", "c"}, func(name string) (report.Row, error) {
		order += name
		return report.Row{Workload: name}, nil
	})
	if err != nil || order != "bca" || rows[0].Workload+rows[1].Workload+rows[2].Workload != "abc" {
		t.Errorf("got the order %q, rows %v and error %v", order, rows, err)
	}
}
