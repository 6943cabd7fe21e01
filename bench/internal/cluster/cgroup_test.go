package cluster

import "testing"

func TestCgroupLayout(t *testing.T) {
	for membership, want := range map[string]cgroupLayout{
		"0::/\n4:memory:/a/b\n": {"/sys/fs/cgroup/memory/a/b", "memory.limit_in_bytes", "memory.swappiness"},
		"0::/a/b\n":             {"/sys/fs/cgroup/a", "memory.max", "memory.swap.max"},
		"0::/\n":                {"/sys/fs/cgroup", "memory.max", "memory.swap.max"},
		"1:cpu:/\n":             {},
	} {
		if got, err := cgroupLayoutOf(membership); got != want || (err != nil) != (want.parent == "") {
			t.Errorf("%q: got %v and error %v, want %v", membership, got, err, want)
		}
	}
}
