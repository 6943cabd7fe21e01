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

// cgroupParent returns the directory in which a process creates memory cgroups, given the contents
// of its /proc/PID/cgroup. The version is 0 if the memory controller is unavailable.
func cgroupParent(membership string) (dir string, version int) {
	const controller = "memory"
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

// limitMemory creates the node's cgroup with a memory limit in bytes and without swap. The caller
// must call removeCgroup even after an error.
func (n *node) limitMemory(limit int64) error {
	membership, err := os.ReadFile("/proc/self/cgroup")
	if err != nil {
		return err
	}
	parent, version := cgroupParent(string(membership))
	if version == 0 {
		return errors.New("process has no memory cgroup")
	}
	if n.cgroup, err = os.MkdirTemp(parent, "trellis-bench-"); err != nil {
		return err
	}
	files := map[string]int64{"memory.max": limit, "memory.swap.max": 0}
	if version == 1 {
		files = map[string]int64{"memory.limit_in_bytes": limit, "memory.swappiness": 0}
	}
	for name, value := range files {
		err = errors.Join(err, os.WriteFile(filepath.Join(n.cgroup, name), fmt.Append(nil, value), 0o600))
	}
	return err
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
