package server

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os/exec"
	"regexp"
	"strconv"
	"strings"
)

// CheckReport is the result of running "trellis check" on a data directory.
type CheckReport struct {
	Clean   bool
	Output  string // last part of the command's output
	Digests []Digest
}

// Digest is the state hash that "trellis check" prints for a partition.
type Digest struct {
	Partition int
	Applied   uint64 // index of the last applied log entry
	Sum       string

	Applications int // number of stored applications, including the copies of moves
}

// Check runs "check --data-dir" on the data directory of a stopped server.
func Check(ctx context.Context, binary, dataDir string) (CheckReport, error) {
	cmd := exec.CommandContext(ctx, binary, "check", "--data-dir", dataDir)
	out, err := cmd.CombinedOutput()
	const maxOutputBytes = 2000
	tail := string(bytes.TrimSpace(out[max(0, len(out)-maxOutputBytes):]))
	var exit *exec.ExitError
	if err != nil && !errors.As(err, &exit) {
		return CheckReport{}, fmt.Errorf("run trellis check: %w", err)
	}
	return CheckReport{Clean: err == nil, Output: strings.ToValidUTF8(tail, "?"), Digests: parseDigests(out)}, nil
}

// parseDigests parses lines of the form "partition 3: replica 1, applied 17, …, digest 5e1f", in
// which the replica is optional, and ignores all other lines.
func parseDigests(out []byte) []Digest {
	line := regexp.MustCompile(`(?m)^partition (\d+): (?:replica \d+, )?applied (\d+),.*?(?: (\d+) applications?,)? digest ([0-9a-f]+)\b`)
	var all []Digest
	for _, m := range line.FindAllSubmatch(out, -1) {
		p, errP := strconv.Atoi(string(m[1]))
		applied, errA := strconv.ParseUint(string(m[2]), 10, 64)
		if errP == nil && errA == nil {
			apps, _ := strconv.Atoi(string(m[3])) // The number is optional.
			all = append(all, Digest{Partition: p, Applied: applied, Sum: string(m[4]), Applications: apps})
		}
	}
	return all
}

// CompareDigests compares the partition digests of all nodes. It returns a description of each pair
// of replicas whose digests differ at the same applied index, and the number of pairs compared.
// Replicas at different applied indexes cannot be compared and are skipped.
func CompareDigests(nodes [][]Digest) (differences []string, compared int) {
	type position struct {
		partition int
		applied   uint64
	}
	type replica struct {
		node int
		sum  string
	}
	first := make(map[position]replica)
	for node, digests := range nodes {
		for _, d := range digests {
			at := position{d.Partition, d.Applied}
			other, found := first[at]
			if !found {
				first[at] = replica{node, d.Sum}
				continue
			}
			compared++
			if other.sum != d.Sum {
				differences = append(differences, fmt.Sprintf("partition %d at applied index %d: node %d has digest %s, node %d has %s",
					d.Partition, d.Applied, other.node, other.sum, node, d.Sum))
			}
		}
	}
	return differences, compared
}
