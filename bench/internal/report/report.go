package report

import (
	"encoding/json"
	"fmt"
	"io"
	"os"
	"runtime"
	"strings"
	"time"

	"github.com/HdrHistogram/hdrhistogram-go"

	"github.com/trellisdb/trellis/bench/internal/load"
	"github.com/trellisdb/trellis/bench/internal/server"
)

// Head holds the fields common to all reports.
type Head struct {
	Started  time.Time         `json:"started"`
	Machine  Machine           `json:"machine"`
	Settings map[string]string `json:"settings"`
}

// Report holds the results of one run of workloads.
type Report struct {
	Head
	Rows    []Row    `json:"rows"`
	Cluster *Cluster `json:"cluster,omitempty"` // multi-node results; nil if no cluster was measured
}

// Machine describes the machine on which a benchmark ran.
type Machine struct {
	CPUs   int    `json:"cpus"`
	Model  string `json:"model"`
	Kernel string `json:"kernel"`
	Go     string `json:"go"`
}

// Row is the measurement of one workload at one connection count.
type Row struct {
	Workload    string `json:"workload"`
	Label       string `json:"label,omitempty"` // names the system or build, if several are compared
	Connections int    `json:"connections"`
	// Rate is the target rate of an open loop, in operations per second. It is 0 for a closed loop.
	Rate       float64           `json:"rate,omitempty"`
	Seconds    float64           `json:"seconds"`
	Attempts   uint64            `json:"attempts"`
	Succeeded  uint64            `json:"succeeded"`
	Errors     map[string]uint64 `json:"errors,omitempty"`
	FirstError string            `json:"firstError,omitempty"`
	Throughput float64           `json:"throughput"` // successful operations per second
	Latency    Latency           `json:"latencyMicros"`
	Usage      Usage             `json:"usage"`
	// BackgroundWrites is the rate of concurrent writes that the row does not count, per second.
	BackgroundWrites float64 `json:"backgroundWrites,omitempty"`
	// Limit is the name of the baseline that the workload is compared with.
	Limit string `json:"limit,omitempty"`
	// LimitRate is the throughput of the baseline at the same connection count.
	LimitRate float64 `json:"limitThroughput,omitempty"`
	// Ratio is Throughput divided by LimitRate. It is set only for closed loops.
	Ratio    float64       `json:"ratio,omitempty"`
	Timeline []load.Sample `json:"timeline,omitempty"`
}

// Latency summarizes a latency distribution, in microseconds.
type Latency struct {
	P50  float64 `json:"p50"`
	P90  float64 `json:"p90"`
	P99  float64 `json:"p99"`
	P999 float64 `json:"p999"`
	Max  float64 `json:"max"`
	Mean float64 `json:"mean"`
}

// Usage is the resource usage of a measurement. CPU times are in seconds per 1,000 operations.
// Negative values mean unknown.
type Usage struct {
	ServerCPU     float64 `json:"serverCPUSecondsPer1000"`
	ClientCPU     float64 `json:"clientCPUSecondsPer1000"`
	ResidentBytes int64   `json:"residentBytes"`
	Allocs        float64 `json:"allocationsPerOperation"`
}

// NewRow converts a load result to a report row. The resource usage is initially unknown.
func NewRow(workload string, plan load.Plan, r *load.Result) Row {
	row := Row{Workload: workload, Connections: plan.Connections, Rate: plan.Rate, Seconds: r.Elapsed.Seconds(),
		Attempts: r.Attempts, Succeeded: r.Succeeded, Throughput: r.Throughput(), Latency: latency(r.Latency), Timeline: r.Timeline,
		Usage: Usage{ServerCPU: -1, ClientCPU: -1, ResidentBytes: -1, Allocs: -1}}
	if len(r.Errors) > 0 {
		row.Errors = r.Errors
	}
	if r.FirstErr != nil {
		row.FirstError = r.FirstErr.Error()
	}
	return row
}

func latency(h *hdrhistogram.Histogram) Latency {
	micros := func(nanos int64) float64 { return float64(nanos) / 1000 }
	return Latency{P50: micros(h.ValueAtQuantile(50)), P90: micros(h.ValueAtQuantile(90)), P99: micros(h.ValueAtQuantile(99)),
		P999: micros(h.ValueAtQuantile(99.9)), Max: micros(h.Max()), Mean: h.Mean() / 1000}
}

// SetUsage computes the row's resource usage from the server's usage before and after the
// measurement and from the client's CPU time.
func (r *Row) SetUsage(before, after server.Usage, clientCPU time.Duration) {
	if r.Attempts == 0 {
		return
	}
	thousands := float64(r.Attempts) / 1000
	r.Usage.ClientCPU = clientCPU.Seconds() / thousands
	r.Usage.ServerCPU = (after.CPU - before.CPU).Seconds() / thousands
	r.Usage.ResidentBytes = after.ResidentBytes
	if before.Mallocs >= 0 && after.Mallocs >= before.Mallocs {
		r.Usage.Allocs = (after.Mallocs - before.Mallocs) / float64(r.Attempts)
	}
}

// Limit is the throughput of a baseline at one connection count.
type Limit struct {
	Name        string
	Connections int
	Throughput  float64
}

// AsLimit returns the row's throughput as a baseline with the given name.
func (r *Row) AsLimit(name string) Limit {
	return Limit{Name: name, Connections: r.Connections, Throughput: r.Throughput}
}

// MixedLimit returns the baseline for a workload that mixes two kinds of operations. The given
// fraction of the operations has baseline a, and the rest have baseline b. The resulting throughput
// is the weighted harmonic mean of the two baselines' throughputs.
func MixedLimit(fraction float64, a, b Limit) Limit {
	m := Limit{Name: fmt.Sprintf("%.0f %% %s, %.0f %% %s", fraction*100, a.Name, (1-fraction)*100, b.Name), Connections: a.Connections}
	if a.Throughput > 0 && b.Throughput > 0 {
		m.Throughput = 1 / (fraction/a.Throughput + (1-fraction)/b.Throughput)
	}
	return m
}

// CompareWithLimit sets the ratio of the row's throughput to a baseline. It does nothing for an
// open loop, whose throughput is configured instead of measured.
func (r *Row) CompareWithLimit(l Limit) {
	if r.Rate > 0 || l.Throughput <= 0 || l.Connections != r.Connections {
		return
	}
	r.Limit = l.Name
	r.LimitRate = l.Throughput
	r.Ratio = r.Throughput / l.Throughput
}

// ThisMachine returns a description of the local machine.
func ThisMachine() Machine {
	m := Machine{CPUs: runtime.NumCPU(), Go: runtime.Version(), Model: "unknown", Kernel: "unknown"}
	if info, err := os.ReadFile("/proc/cpuinfo"); err == nil {
		for line := range strings.Lines(string(info)) {
			if key, value, ok := strings.Cut(line, ":"); ok && strings.TrimSpace(key) == "model name" {
				m.Model = strings.TrimSpace(value)
				break
			}
		}
	}
	if release, err := os.ReadFile("/proc/sys/kernel/osrelease"); err == nil {
		m.Kernel = strings.TrimSpace(string(release))
	}
	return m
}

// WriteJSON writes a report as JSON.
func WriteJSON(w io.Writer, report any) error {
	e := json.NewEncoder(w)
	e.SetIndent("", "  ")
	if err := e.Encode(report); err != nil {
		return fmt.Errorf("write report: %w", err)
	}
	return nil
}
