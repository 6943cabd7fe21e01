package cluster

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
)

const cgroupRoot = "/sys/fs/cgroup"

// cgroupParent returns the directory in which a process creates cgroups of a controller, given the
// contents of its /proc/PID/cgroup. The version is 0 if the controller is unavailable.
func cgroupParent(membership, controller string) (dir string, version int) {
	for line := range strings.Lines(membership) {
		_, line, _ = strings.Cut(strings.TrimSpace(line), ":")
		controllers, own, _ := strings.Cut(line, ":")
		if slices.Contains(strings.Split(controllers, ","), controller) {
			return filepath.Join(cgroupRoot, controller, own), 1
		}
		// In version 2, a cgroup with processes cannot limit its children, so use siblings.
		if controllers == "" {
			dir = filepath.Join(cgroupRoot, filepath.Dir(own))
			version = 2
		}
	}
	return dir, version
}

// cpuPeriod is the period of a CPU quota, in microseconds. It is the default of container runtimes.
const cpuPeriod = 100_000

// createCgroups creates the cgroups that enforce the limits in cfg, unless the node has them. The
// caller must call removeCgroups even after an error.
func (n *node) createCgroups(cfg Config) error {
	if len(n.cgroups) > 0 {
		return nil
	}
	if cfg.MemoryBytes != 0 {
		err := n.limit("memory",
			cgroupFiles{"memory.limit_in_bytes": cfg.MemoryBytes, "memory.swappiness": 0},
			cgroupFiles{"memory.max": cfg.MemoryBytes, "memory.swap.max": 0})
		if err != nil {
			return err
		}
	}
	if cfg.CPUs != 0 {
		// The high weight prevents other processes from taking the node's CPU time.
		quota := int64(cfg.CPUs * cpuPeriod)
		return n.limit("cpu",
			cgroupFiles{"cpu.cfs_quota_us": quota, "cpu.shares": 102400},
			cgroupFiles{"cpu.max": quota, "cpu.weight": 10000})
	}
	return nil
}

// cgroupFiles maps the names of a cgroup's files to their values.
type cgroupFiles map[string]int64

// limit writes the files of a controller for the system's cgroup version. It creates the node's
// cgroup if necessary, which several controllers can share.
func (n *node) limit(controller string, version1, version2 cgroupFiles) error {
	membership, err := os.ReadFile("/proc/self/cgroup")
	if err != nil {
		return err
	}
	parent, version := cgroupParent(string(membership), controller)
	if version == 0 {
		return fmt.Errorf("process has no %s cgroup", controller)
	}
	if !slices.ContainsFunc(n.cgroups, func(dir string) bool { return filepath.Dir(dir) == parent }) {
		dir, err := os.MkdirTemp(parent, "trellis-bench-")
		if err != nil {
			return err
		}
		n.cgroups = append(n.cgroups, dir)
	}
	files := version2
	if version == 1 {
		files = version1
	}
	dir := n.cgroups[len(n.cgroups)-1]
	for name, value := range files {
		err = errors.Join(err, os.WriteFile(filepath.Join(dir, name), fmt.Append(nil, value), 0o600))
	}
	return err
}

// cgroupWrapper returns a command-line prefix that enters the node's cgroups. The server must start
// in them, because it derives its memory budget and its number of threads from the limits.
func (n *node) cgroupWrapper() []string {
	var prefix []string
	for _, dir := range n.cgroups {
		prefix = append(prefix, "sh", "-c", `echo $$ >"$0/cgroup.procs" && exec "$@"`, dir)
	}
	return prefix
}

// removeCgroups removes the cgroups of a stopped node.
func (n *node) removeCgroups() error {
	var err error
	for _, dir := range n.cgroups {
		err = errors.Join(err, os.Remove(dir))
	}
	n.cgroups = nil
	return err
}
