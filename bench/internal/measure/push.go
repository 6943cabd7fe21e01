package measure

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/trellisdb/trellis/bench/internal/apns"
	"github.com/trellisdb/trellis/bench/internal/client"
	"github.com/trellisdb/trellis/bench/internal/harness"
	"github.com/trellisdb/trellis/bench/internal/report"
	"github.com/trellisdb/trellis/bench/internal/workload"
)

// pushBench implements the push command. At each size, it alternates between a broadcast of the
// server and one of a plain client.
type pushBench struct {
	*harness.TestCluster
	sizes  []int
	rounds int

	service *apns.Service
	devices int // number of registered devices
}

// broadcastRound holds the measurements of one broadcast, and of the plain client after it.
type broadcastRound struct {
	took, cpu           time.Duration
	plainTook, plainCPU time.Duration
	residentBytes       int64 // memory of the node before the broadcast
	peakBytes           int64
	singles             []time.Duration // delays of the single messages
}

func (r *broadcastRound) ratio() float64 { return r.cpu.Seconds() / r.plainCPU.Seconds() }

func (p *pushBench) Flags(f *pflag.FlagSet) {
	f.IntSliceVar(&p.sizes, "devices", []int{10_000, 1_000_000}, "numbers of devices, in ascending order")
	f.IntVar(&p.rounds, "rounds", 3, "number of broadcasts at each size")
}

func (p *pushBench) Prepare(context.Context) (err error) {
	ascending := len(p.sizes) > 0 && slices.IsSorted(p.sizes) && p.sizes[0] > 0
	if err := errors.Join(atLeast("rounds", p.rounds, 1), checkFlag("devices", p.sizes, ascending, "positive and ascending")); err != nil {
		return err
	}
	p.service, err = p.StartAPNs()
	return err
}

func (p *pushBench) Run(ctx context.Context) error {
	notifier, err := p.service.Notifier("bell")
	if err != nil {
		return err
	}
	if err := p.call(ctx, "POST", "notifiers", notifier, nil); err != nil {
		return err
	}
	fmt.Fprintln(p.Out, "| Devices | Deliveries/s | Plain client | CPU, µs each | Plain client | Ratio (range) | Memory before, MiB | Peak, MiB | Single message, median (maximum) |")
	fmt.Fprintln(p.Out, "| --- | --- | --- | --- | --- | --- | --- | --- | --- |")
	for _, size := range p.sizes {
		if err := p.register(ctx, size); err != nil {
			return err
		}
		rounds := make([]broadcastRound, p.rounds)
		for i := range rounds {
			if err := p.measureRound(ctx, &rounds[i]); err != nil {
				return fmt.Errorf("broadcast to %d devices: %w", size, err)
			}
		}
		p.printRow(rounds)
	}
	return p.ExitError()
}

func (p *pushBench) call(ctx context.Context, method, path string, in, out any) error {
	app := p.Application(0)
	caller := app.Caller(0)
	err := caller.Call(ctx, method, app.Path()+"/"+path, in, "", out)
	return errors.Join(err, caller.Close())
}

// register adds devices until there are size of them. The first one is named "first".
func (p *pushBench) register(ctx context.Context, size int) error {
	first := p.devices
	p.devices = size
	return workload.Entities{Collection: "devices", Append: func(dst []byte, n uint64) []byte {
		k := first + int(n) // #nosec G115 -- less than size
		dst = fmt.Appendf(dst, `{"bell.notifier.id":%q,"deviceModel":"Phone %d"`, apns.Token(k), k%17)
		if k == 0 {
			dst = append(dst, `,"name":"first"`...)
		}
		return append(dst, '}')
	}}.Fill(ctx, p.Application(0), size-first, nil)
}

func (p *pushBench) measureRound(ctx context.Context, round *broadcastRound) error {
	if _, err := p.idleCPU(ctx); err != nil {
		return err
	}
	requests, err := p.broadcast(ctx, round)
	if err != nil {
		return err
	}
	return p.runPlainClient(ctx, requests, round)
}

// idleCPU waits until the node has finished its background work, and returns its CPU time.
func (p *pushBench) idleCPU(ctx context.Context) (time.Duration, error) {
	const interval = 250 * time.Millisecond
	for previous := -interval; ; {
		usage := p.FirstNodeUsage()
		if usage == nil {
			return 0, errors.New("cannot read the node's resource usage")
		}
		if usage[0].CPU-previous < interval/10 {
			return usage[0].CPU, nil
		}
		previous = usage[0].CPU
		if err := client.Sleep(ctx, interval); err != nil {
			return 0, err
		}
	}
}

// runPlainClient sends the requests from a child process, whose CPU time is therefore known.
func (p *pushBench) runPlainClient(ctx context.Context, requests *apns.Broadcast, round *broadcastRound) error {
	self, err := os.Executable()
	if err != nil {
		return err
	}
	input, err := json.Marshal(requests)
	if err != nil {
		return err
	}
	seen := watchArrivals(p.service, p.devices)
	child := exec.CommandContext(ctx, self, "limit", "push") // #nosec G204 -- this program
	child.Stdin = bytes.NewReader(input)
	child.Stderr = os.Stderr
	start := time.Now()
	if err := child.Run(); err != nil {
		return fmt.Errorf("run plain client: %w", err)
	}
	round.plainTook = time.Since(start)
	round.plainCPU = child.ProcessState.UserTime() + child.ProcessState.SystemTime()
	return seen.check()
}

func sendPlainBroadcast(c *cobra.Command, _ []string) error {
	var requests apns.Broadcast
	if err := json.NewDecoder(c.InOrStdin()).Decode(&requests); err != nil {
		return err
	}
	return requests.Send(c.Context())
}

// printRow prints the round with the median ratio, and the extremes of all rounds.
func (p *pushBench) printRow(rounds []broadcastRound) {
	slices.SortFunc(rounds, func(a, b broadcastRound) int { return cmp.Compare(a.ratio(), b.ratio()) })
	var singles []time.Duration
	before, peak := rounds[0].residentBytes, int64(0)
	for i := range rounds {
		singles = append(singles, rounds[i].singles...)
		before = min(before, rounds[i].residentBytes)
		peak = max(peak, rounds[i].peakBytes)
	}
	slices.Sort(singles)
	median := &rounds[len(rounds)/2]
	n := float64(p.devices)
	fmt.Fprintf(p.Out, "| %s | %.0f | %.0f | %.1f | %.1f | %.2f (%.2f–%.2f) | %d | %d | %s (%s) |\n",
		report.FormatCount(p.devices), n/median.took.Seconds(), n/median.plainTook.Seconds(),
		float64(median.cpu.Microseconds())/n, float64(median.plainCPU.Microseconds())/n,
		median.ratio(), rounds[0].ratio(), rounds[len(rounds)-1].ratio(), before>>20, peak>>20,
		singles[len(singles)/2].Round(time.Millisecond), slices.Max(singles).Round(time.Millisecond))
}
