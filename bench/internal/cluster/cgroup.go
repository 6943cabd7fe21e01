package cluster

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
)

const cgroupRoot = "/sys/fs/cgroup"

// cgroupLayout describes where and how the harness creates memory cgroups.
type cgroupLayout struct {
	parent    string // directory in which cgroups are created
	limitFile string
	swapFile  string // file in which 0 disables swapping
}

// cgroupLayoutOf returns the layout for a process, given the contents of its /proc/PID/cgroup.
func cgroupLayoutOf(membership string) (layout cgroupLayout, err error) {
	err = errors.New("process has no memory cgroup")
	for line := range strings.Lines(membership) {
		line = strings.TrimSpace(line)
		if _, own, ok := strings.Cut(line, ":memory:"); ok {
			return cgroupLayout{filepath.Join(cgroupRoot, "memory", own), "memory.limit_in_bytes", "memory.swappiness"}, nil
		}
		// In version 2, a cgroup with processes cannot limit its children, so use siblings.
		if own, ok := strings.CutPrefix(line, "0::"); ok {
			layout, err = cgroupLayout{filepath.Join(cgroupRoot, filepath.Dir(own)), "memory.max", "memory.swap.max"}, nil
		}
	}
	return layout, err
}

// createCgroup creates the node's cgroup with a memory limit in bytes and without swap. The caller
// must call removeCgroup even after an error.
func (n *node) createCgroup(limit int64) error {
	membership, err := os.ReadFile("/proc/self/cgroup")
	if err != nil {
		return err
	}
	layout, err := cgroupLayoutOf(string(membership))
	if err != nil {
		return err
	}
	if n.cgroup, err = os.MkdirTemp(layout.parent, "trellis-bench-"); err != nil {
		return err
	}
	return errors.Join(
		os.WriteFile(filepath.Join(n.cgroup, layout.limitFile), strconv.AppendInt(nil, limit, 10), 0o600),
		os.WriteFile(filepath.Join(n.cgroup, layout.swapFile), []byte("0"), 0o600))
}

// cgroupWrapper returns a command-line prefix that enters the node's cgroup, if it has one. The
// server must start in the cgroup, because it derives its memory budget from the limit.
func (n *node) cgroupWrapper() []string {
	if n.cgroup == "" {
		return nil
	}
	return []string{"sh", "-c", `echo $$ >"$0/cgroup.procs" && exec "$@"`, n.cgroup}
}

// removeCgroup removes the cgroup of a stopped node, if it has one.
func (n *node) removeCgroup() error {
	if n.cgroup == "" {
		return nil
	}
	if err := os.Remove(n.cgroup); err != nil {
		return fmt.Errorf("remove cgroup: %w", err)
	}
	n.cgroup = ""
	return nil
}
