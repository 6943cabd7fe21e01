package report

import (
	"strings"
	"testing"
)

func TestPeersAreRankedFromWorstToBest(t *testing.T) {
	r := Peers{Targets: map[string]float64{"fast": 0.5, "slow": 2}}
	add := func(name string, cpuTimes ...float64) {
		var rows []Row
		for _, cpu := range cpuTimes {
			rows = append(rows, Row{Workload: name, Label: "other", Connections: 1, Usage: Usage{ServerCPU: cpu}})
		}
		r.AddRound(rows)
	}
	add("alone", 100)
	add("fast", 1, 4)
	add("untargeted", 3, 3)
	for _, cpu := range []float64{8, 20, 6} {
		add("slow", cpu, 2)
	}
	var out strings.Builder
	if err := r.WriteMarkdown(&out); err != nil {
		t.Fatal(err)
	}
	const want = `|
| slow | 1 | other | 8.000 | 2.000 | 4.00 | 3.00–10.00 | 2, **missed** | 0 |
| untargeted | 1 | other | 3.000 | 3.000 | 1.00 | 1.00–1.00 | – | 0 |
| fast | 1 | other | 1.000 | 4.000 | 0.25 | 0.25–0.25 | 0.5, met | 0 |

`
	if !strings.Contains(out.String(), want) || !strings.Contains(out.String(), "| alone | 1 | – |") {
		t.Errorf("got report:\n%s\nwant a row for alone, and this ranking:\n%s", &out, want)
	}
}
