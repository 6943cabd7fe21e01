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

// cgroupParent returns the directory in which a process creates cgroups for a controller, given the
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
			dir, version = filepath.Join(cgroupRoot, filepath.Dir(own)), 2
		}
	}
	return dir, version
}

// cgroupFiles maps the files of a cgroup to their values.
type cgroupFiles map[string]any

// createCgroup creates the node's cgroup, and writes the files for the system's cgroup version. The
// caller must call removeCgroup even after an error.
func (n *node) createCgroup(controller string, v1, v2 cgroupFiles) error {
	membership, err := os.ReadFile("/proc/self/cgroup")
	if err != nil {
		return err
	}
	parent, version := cgroupParent(string(membership), controller)
	if version == 0 {
		return fmt.Errorf("process has no %s cgroup", controller)
	}
	if n.cgroup, err = os.MkdirTemp(parent, "trellis-bench-"); err != nil {
		return err
	}
	for name, value := range []cgroupFiles{v1, v2}[version-1] {
		err = errors.Join(err, os.WriteFile(filepath.Join(n.cgroup, name), fmt.Append(nil, value), 0o600))
	}
	return err
}

// limitMemory creates the node's cgroup with a memory limit in bytes and without swap.
func (n *node) limitMemory(limit int64) error {
	return n.createCgroup("memory", cgroupFiles{"memory.limit_in_bytes": limit, "memory.swappiness": 0}, cgroupFiles{"memory.max": limit, "memory.swap.max": 0})
}

// LimitCPU limits each node to a number of cores. All nodes must be running without any limit.
func (c *Cluster) LimitCPU(cores float64) error {
	// The period, in microseconds, is short because a throttled node stops until the next one.
	const period = 20_000
	return c.forEachNode(func(i int) error {
		quota, pid := int(cores*period), c.nodes[i].process.PID()
		return c.nodes[i].createCgroup("cpu", cgroupFiles{"cpu.cfs_period_us": period, "cpu.cfs_quota_us": quota, "cgroup.procs": pid},
			cgroupFiles{"cpu.max": fmt.Sprint(quota, period), "cgroup.procs": pid})
	})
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
