package cluster

import "testing"

func TestCgroupParent(t *testing.T) {
	for _, tc := range []struct {
		membership, controller, dir string
		version                     int
	}{
		{"0::/\n4:memory:/a/b\n", "memory", "/sys/fs/cgroup/memory/a/b", 1},
		{"3:cpuset:/b\n2:cpu,cpuacct:/a\n", "cpu", "/sys/fs/cgroup/cpu/a", 1},
		{"0::/a/b\n", "memory", "/sys/fs/cgroup/a", 2},
		{"0::/\n", "cpu", "/sys/fs/cgroup", 2},
		{"1:cpu:/\n", "memory", "", 0},
	} {
		if dir, version := cgroupParent(tc.membership, tc.controller); dir != tc.dir || version != tc.version {
			t.Errorf("%+v: got %q and version %d", tc, dir, version)
		}
	}
}
