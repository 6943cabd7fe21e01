package measure

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"strings"
	"time"

	"github.com/spf13/pflag"

	"github.com/trellisdb/trellis/bench/internal/client"
	"github.com/trellisdb/trellis/bench/internal/harness"
	"github.com/trellisdb/trellis/bench/internal/limit"
	"github.com/trellisdb/trellis/bench/internal/load"
	"github.com/trellisdb/trellis/bench/internal/report"
	"github.com/trellisdb/trellis/bench/internal/server"
	"github.com/trellisdb/trellis/bench/internal/workload"
)

// driver runs the measurements of every benchmark command. A command is a scenario: a
// [harness.Job] that embeds the driver, loads its data and describes each [measurement].
type driver struct {
	*harness.TestCluster
	connections []int
	duration    time.Duration
	warmUp      time.Duration
	operations  uint64
	jsonFile    string
	mdFile      string
	htmlFile    string
	svgFile     string

	table report.Report // rows and notes of a scenario that has no report format of its own
}

// measurement describes the load for one row of a report.
type measurement struct {
	name     string
	label    string // distinguishes measurements with the same name in the progress output
	plan     load.Plan
	worker   func(connection int) load.Worker
	usage    func() []server.Usage // reads the servers' resource usage; nil selects the first node
	baseline report.Limit          // throughput with which the row is compared, if any
}

// measure runs a measurement and prints a summary.
func (d *driver) measure(ctx context.Context, m measurement) (report.Row, harness.UsageSpan, error) {
	if m.usage == nil {
		m.usage = d.FirstNodeUsage
	}
	row, spent, err := harness.Measure(ctx, m.name, m.plan, m.usage, func(i int) (load.Worker, error) { return m.worker(i), nil })
	if err == nil {
		row.Label = m.label
		row.CompareWithLimit(m.baseline)
		harness.PrintProgress(row, m.label)
	}
	return row, spent, err
}

// measureStrictly is like [driver.measure], but returns an error if any request fails.
func (d *driver) measureStrictly(ctx context.Context, m measurement) (report.Row, error) {
	row, _, err := d.measure(ctx, m)
	if err != nil {
		return row, err
	}
	if len(row.Errors) > 0 {
		return row, fmt.Errorf("requests to %s failed: %v, for example: %s", m.label, row.Errors, row.FirstError)
	}
	return row, nil
}

// measureNodes is like [driver.measure], but reports the resource usage of the given nodes of a
// cluster, and their sum.
func (d *driver) measureNodes(ctx context.Context, m measurement, c *harness.TestCluster, nodes []int) (report.ClusterRow, error) {
	m.usage = func() []server.Usage { return c.Usage(nodes...) }
	row, spent, err := d.measure(ctx, m)
	result := report.ClusterRow{Row: row}
	result.SetUsage(nodes, spent.Before, spent.After, spent.Client)
	return result, err
}

// record runs a measurement and adds its row to the table.
func (d *driver) record(ctx context.Context, m measurement) (report.Row, error) {
	row, _, err := d.measure(ctx, m)
	d.table.Rows = append(d.table.Rows, row)
	return row, err
}

// note adds a line to the settings at the top of the table.
func (d *driver) note(name, format string, args ...any) {
	d.table.Settings[name] = fmt.Sprintf(format, args...)
}

// rotate measures each variant once, and returns the rows in the order of the variants. Each round
// starts with a different variant, so that a trend affects all of them equally.
func rotate[V any](round int, variants []V, measure func(V) (report.Row, error)) (rows []report.Row, err error) {
	rows = make([]report.Row, len(variants))
	for i := range variants {
		which := (i + round) % len(variants)
		if rows[which], err = measure(variants[which]); err != nil {
			return nil, err
		}
	}
	return rows, nil
}

// measureFlags registers the flags common to all benchmarks, with the given defaults.
func (d *driver) measureFlags(f *pflag.FlagSet, duration, warmUp time.Duration, connections ...int) {
	f.IntSliceVar(&d.connections, "connections", connections, "connection counts to measure")
	f.DurationVar(&d.duration, "duration", duration, "duration of each measurement")
	f.DurationVar(&d.warmUp, "warm-up", warmUp, "duration of the unmeasured warm-up before each measurement")
	f.StringVar(&d.jsonFile, "json", "", "write the report to this file as JSON")
	f.StringVar(&d.mdFile, "markdown", "", "also write the printed Markdown report to this file")
	f.StringVar(&d.htmlFile, "html", "", "write the report to this file as an HTML page with plots")
	f.StringVar(&d.svgFile, "svg", "", "write the plots to this file as an SVG image")
}

// plan returns a load plan in which the given number of connections send requests back to back.
func (d *driver) plan(connections int) load.Plan {
	return load.Plan{Connections: connections, WarmUp: d.warmUp, Duration: d.duration, Operations: d.operations, Grace: 10 * time.Second}
}

// validate checks the common flags, and joins their errors with those of the scenario's flags.
func (d *driver) validate(errs ...error) error {
	err := errors.Join(errs...)
	for _, n := range d.connections {
		err = errors.Join(err, d.plan(n).Validate())
	}
	return err
}

// checkFlag returns an error that states the requirement for a flag's value, unless it is valid.
func checkFlag(name string, value any, valid bool, requirement string) error {
	if valid {
		return nil
	}
	return fmt.Errorf("--%s must be %s (got %v)", name, requirement, value)
}

func atLeast(name string, value, least int) error {
	return checkFlag(name, value, value >= least, fmt.Sprint("at least ", least))
}

func between(name string, value, least, most int) error {
	return checkFlag(name, value, value >= least && value <= most, fmt.Sprintf("between %d and %d", least, most))
}

// head returns a report header that lists the given settings, which are passed as alternating names
// and values.
func (d *driver) head(settings ...any) report.Head {
	all := map[string]string{"measurement": d.duration.String() + " after " + d.warmUp.String() + " of warm-up"}
	for i := 0; i < len(settings); i += 2 {
		all[fmt.Sprint(settings[i])] = fmt.Sprint(settings[i+1])
	}
	return report.Head{Started: time.Now(), Machine: report.ThisMachine(), Settings: all}
}

// writeReport prints a report and writes it to the files requested by --json, --markdown, --html
// and --svg.
func (d *driver) writeReport(r interface{ WriteMarkdown(io.Writer) error }) error {
	if err := r.WriteMarkdown(d.Out); err != nil {
		return err
	}
	return errors.Join(writeToFile(d.jsonFile, func(w io.Writer) error { return report.WriteJSON(w, r) }), writeToFile(d.mdFile, r.WriteMarkdown),
		writeToFile(d.htmlFile, func(w io.Writer) error { return report.WriteHTML(w, r) }),
		writeToFile(d.svgFile, func(w io.Writer) error { return report.WriteSVG(w, r) }))
}

func writeToFile(name string, write func(io.Writer) error) error {
	if name == "" {
		return nil
	}
	f, err := os.Create(name)
	if err != nil {
		return fmt.Errorf("write report: %w", err)
	}
	return errors.Join(write(f), f.Close())
}

// startBaseline runs this binary's limit subcommand as a child process.
func startBaseline(ctx context.Context, args ...string) (*exec.Cmd, io.ReadCloser, error) {
	self, err := os.Executable()
	if err != nil {
		return nil, nil, fmt.Errorf("locate current executable: %w", err)
	}
	return startProcess(ctx, append([]string{self, "limit"}, args...)...)
}

// startProcess starts a process and returns a pipe connected to its standard output.
func startProcess(ctx context.Context, args ...string) (*exec.Cmd, io.ReadCloser, error) {
	cmd := exec.CommandContext(ctx, args[0], args[1:]...)
	cmd.Stderr = os.Stderr
	out, err := cmd.StdoutPipe()
	if err == nil {
		err = cmd.Start()
	}
	if err != nil {
		return nil, nil, fmt.Errorf("start subprocess %v: %w", args, err)
	}
	return cmd, out, nil
}

// startHandler starts a baseline that serves HTTP. The caller must call stop.
func startHandler(ctx context.Context, args ...string) (addr string, pid int, stop func(), err error) {
	cmd, out, err := startBaseline(ctx, args...)
	if err != nil {
		return "", 0, nil, err
	}
	stop = func() {
		_ = cmd.Process.Kill() // The process may have exited already.
		_ = cmd.Wait()
	}
	line, err := bufio.NewReader(out).ReadString('\n')
	if err != nil {
		stop()
		return "", 0, nil, fmt.Errorf("read address of baseline HTTP server: %w", err)
	}
	return strings.TrimSpace(line), cmd.Process.Pid, stop, nil
}

// measureBareHandler measures a minimal HTTP handler in a separate process. The handler's responses
// have the same size as the server's response for path.
func (d *driver) measureBareHandler(ctx context.Context, connections int, name, path string) (report.Row, error) {
	target := d.Apps[0]
	bytes, err := workload.ResponseSize(target, path)
	if err != nil {
		return report.Row{}, err
	}
	addr, pid, stop, err := startHandler(ctx, "http")
	if err != nil {
		return report.Row{}, err
	}
	defer stop()
	request := client.AppendRequest(nil, "GET", limit.Path(bytes), addr, target.Token, nil)
	worker := func(int) load.Worker {
		return workload.NewWorker(addr, func() []byte { return request }, func(resp []byte) error {
			if len(resp) != bytes {
				return fmt.Errorf("response has %d bytes, want %d", len(resp), bytes)
			}
			return nil
		})
	}
	name = fmt.Sprintf("limit: %s, %d bytes", name, bytes)
	row, _, err := d.measure(ctx, measurement{name: name, plan: d.plan(connections), worker: worker, usage: processUsage(pid)})
	return row, err
}

// processUsage returns a function that reads the resource usage of a process without metrics.
func processUsage(pid int) func() []server.Usage {
	return func() []server.Usage {
		u, err := server.Read(pid, "", "")
		if err != nil {
			return nil
		}
		return []server.Usage{u}
	}
}
