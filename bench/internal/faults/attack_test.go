package faults

import (
	"errors"
	"slices"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/bench/internal/report"
)

func TestAttackReportsEachMissedGoal(t *testing.T) {
	for want, change := range map[string]func(*attackReport){
		"":                               func(*attackReport) {},
		"sent no request":                func(r *attackReport) { r.attacks[0].Sent = 0 },
		"did not reach its target":       func(r *attackReport) { r.attacks[0].Reached = 0 },
		"node 0 exited":                  func(r *attackReport) { r.nodes[0].exited = true },
		"used 1500 MB of memory":         func(r *attackReport) { r.nodes[0].peakBytes = maxResidentBytes },
		"2 unexpected leader elections":  func(r *attackReport) { r.elections = 2 },
		"failed (error counts: 3 × 503)": func(r *attackReport) { r.attacked[0].Errors = map[string]uint64{"503": 3} },
		"p99 latency of 500ms":           func(r *attackReport) { r.attacked[0].Latency.P99 = 500_000 },
	} {
		r := &attackReport{
			names: []string{"writes"}, attacks: []attackResult{{Sent: 1, Reached: 1}},
			nodes: []nodeResult{{peakBytes: maxResidentBytes - 1}}, attacked: []report.Row{{Latency: report.Latency{P99: 499_000}}},
		}
		change(r)
		err := errors.Join(r.missedGoals()...)
		if (err == nil) != (want == "") || err != nil && !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
}

func TestOnlyResponsesCountAsReachingTheTarget(t *testing.T) {
	for timesOut, want := range map[bool]int{false: 2, true: 3} {
		a := attacker{attackPlan: attackPlan{TimesOut: timesOut}, result: &attackResult{Outcomes: map[string]int{}}}
		for _, outcome := range []string{"200", "503 overloaded", "408 request_timeout", "connection failed", "no response"} {
			a.record(t.Context(), outcome, 0)
		}
		if a.result.Reached != want {
			t.Errorf("TimesOut is %t: got %d, want %d", timesOut, a.result.Reached, want)
		}
	}
}

func TestEveryAttackAndEveryClientRuns(t *testing.T) {
	for _, clients := range []int{1, 3, 4, 30} {
		job := attackJob{Plans: make([]attackPlan, 4), Clients: clients}
		busy := make([]bool, clients)
		for plan := range job.Plans {
			assigned := job.clientsOf(plan)
			if len(assigned) == 0 {
				t.Errorf("%d clients: attack %d has no client", clients, plan)
			}
			for _, c := range assigned {
				busy[c] = true
			}
		}
		if idle := slices.Index(busy, false); idle >= 0 {
			t.Errorf("%d clients: client %d has no attack", clients, idle)
		}
	}
}
