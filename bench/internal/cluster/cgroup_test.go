package cluster

import "testing"

func TestCgroupParent(t *testing.T) {
	for _, tc := range []struct {
		membership, dir string
		version         int
	}{
		{"0::/\n4:memory:/a/b\n", "/sys/fs/cgroup/memory/a/b", 1},
		{"3:cpuset:/b\n2:cpu,memory:/a\n", "/sys/fs/cgroup/memory/a", 1},
		{"0::/a/b\n", "/sys/fs/cgroup/a", 2},
		{"0::/\n", "/sys/fs/cgroup", 2},
		{"1:cpu:/\n", "", 0},
	} {
		if dir, version := cgroupParent(tc.membership, "memory"); dir != tc.dir || version != tc.version {
			t.Errorf("%+v: got %q and version %d", tc, dir, version)
		}
	}
}
