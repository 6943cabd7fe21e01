// Package plan defines the faults that can be injected into a cluster (see [Faults]) and generates
// fault schedules. A generated schedule depends only on the seed and the [Config], so a printed
// seed reproduces the same faults.
//
// A schedule identifies the target of a fault by role and by a random number, because the leader is
// not known until the fault is injected.
package plan

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"time"
)

// Config describes the cluster and the time span for which a schedule is generated.
type Config struct {
	Nodes    int
	Duration time.Duration // duration of the whole schedule
	Network  bool          // whether the nodes run in network namespaces
	Wipe     bool          // whether faults may delete a node's data
	Disks    bool          // whether each node has its own file system
	Clock    bool          // whether the nodes' clocks can be offset
	Only     []string      // names of the allowed faults; empty means all
}

// possible returns the faults that the configuration allows.
func (c Config) possible() []Fault {
	isMet := map[requirement]bool{requiresNothing: true, requiresNetwork: c.Network, requiresWipe: c.Wipe, requiresDisks: c.Disks, requiresClock: c.Clock}
	return slices.DeleteFunc(Faults(), func(f Fault) bool {
		isSupported := c.Nodes >= f.minNodes && isMet[f.requirement]
		isSelected := len(c.Only) == 0 || slices.Contains(c.Only, f.Name)
		return !isSupported || !isSelected
	})
}

const (
	timePerFault     = 6500 * time.Millisecond // average time between two faults in a generated schedule
	maxFaultDuration = 10 * time.Second
	minFaultDuration = time.Second
)

// Generate returns a random schedule of non-overlapping faults in chronological order, with a
// fault-free period before and after each. It returns an error if the configuration allows no
// fault.
func Generate(rng *rand.Rand, c Config) ([]Injection, error) {
	faults := c.possible()
	if len(faults) == 0 {
		return nil, fmt.Errorf("plan: none of the faults %v is possible with nodes=%d, network=%t, wipe=%t, disks=%t, clock=%t", c.Only, c.Nodes, c.Network, c.Wipe, c.Disks, c.Clock)
	}
	n := max(1, int(c.Duration/timePerFault))
	slot := c.Duration / time.Duration(n)
	var all []Injection
	for i := range n {
		delay := slot/10 + randomDuration(rng, slot/10)
		maxLength := min(maxFaultDuration, slot*6/10)
		length := maxLength
		if maxLength > minFaultDuration {
			length = minFaultDuration + randomDuration(rng, maxLength-minFaultDuration)
		}
		all = append(all, Injection{
			Fault: faults[rng.IntN(len(faults))],
			At:    time.Duration(i)*slot + delay,
			For:   length,
			Seed:  rng.Uint64(),
		})
	}
	return all, nil
}

// Schedule parses a list of faults with start times, such as kill-leader@10s. Each fault lasts for
// the given duration and must end before the next one starts.
func Schedule(faults []string, duration time.Duration, c Config) ([]Injection, error) {
	if len(faults) == 0 {
		return nil, errors.New("plan: no faults specified")
	}
	var all []Injection
	earliest := time.Duration(0)
	for i, text := range faults {
		name, at, _ := strings.Cut(text, "@")
		when, err := time.ParseDuration(at)
		isInRange := earliest <= when && when < c.Duration
		if err != nil || !isInRange {
			return nil, fmt.Errorf("plan: invalid fault %q: must be NAME@TIME, with TIME between %s (the end of the previous fault) and %s", text, earliest, c.Duration)
		}
		c.Only, err = Parse([]string{name})
		if err != nil {
			return nil, err
		}
		possible := c.possible()
		if len(possible) == 0 {
			return nil, fmt.Errorf("plan: fault %s is not possible with nodes=%d, network=%t, disks=%t, clock=%t", c.Only[0], c.Nodes, c.Network, c.Disks, c.Clock)
		}
		all = append(all, Injection{Fault: possible[0], At: when, For: duration, Seed: uint64(i)})
		earliest = when + duration
	}
	return all, nil
}

func randomDuration(rng *rand.Rand, d time.Duration) time.Duration {
	return time.Duration(rng.Int64N(int64(d) + 1))
}

// Parse validates fault names, in which words may be separated by dashes or spaces, and returns
// their canonical forms.
func Parse(names []string) ([]string, error) {
	var all []string
	for _, name := range names {
		name = strings.ReplaceAll(strings.TrimSpace(name), "-", " ")
		if !slices.ContainsFunc(Faults(), func(f Fault) bool { return f.Name == name }) {
			return nil, fmt.Errorf("plan: unknown fault %q; valid faults are %v", name, Faults())
		}
		all = append(all, name)
	}
	return all, nil
}
