package server

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

func TestCPUTimeIsParsedAfterAnyCommandName(t *testing.T) {
	stat := []byte("123 (a (b) c d) S 1 2 3 4 5 6 7 8 9 10 250 50 0 0 20 0 8 0 100 1000 2000")
	got, err := parseCPU(stat)
	if err != nil || got != 3*time.Second {
		t.Errorf("%s, %v; want 3s", got, err)
	}
	for _, bad := range []string{"", "1 (x) S", "no parenthesis 1 2 3 4 5 6 7 8 9 10 11 12 13 14", "1 (x) S 1 2 3 4 5 6 7 8 9 10 a b 0"} {
		if _, err := parseCPU([]byte(bad)); err == nil {
			t.Errorf("%q was accepted", bad)
		}
	}
}

func TestMetricIsFoundByItsWholeName(t *testing.T) {
	text := []byte("# HELP go_memstats_mallocs_total x\ngo_memstats_mallocs_total_more 1\ngo_memstats_mallocs_total{a=\"b\"} 2\ngo_memstats_mallocs_total 1.5e+06\n")
	if got := findValue(text, mallocsMetric); got != 1.5e6 {
		t.Errorf("%g, want 1.5e6", got)
	}
	if got := findValue([]byte("other 1\n"), mallocsMetric); got != -1 {
		t.Errorf("absent metric gives %g, want -1", got)
	}
}

func TestUsageOfThisProcess(t *testing.T) {
	for SelfCPUTime() < 30*time.Millisecond { // Spin until the process has used measurable CPU time.
	}
	u, err := Read(os.Getpid(), "", "")
	if err != nil {
		t.Fatal(err)
	}
	if u.CPU < 10*time.Millisecond || u.ResidentBytes < 1<<20 || u.PeakBytes < u.ResidentBytes || u.Mallocs != -1 {
		t.Errorf("%+v", u)
	}
	if SelfCPUTime() < u.CPU-20*time.Millisecond {
		t.Errorf("SelfCPUTime returned %s, but /proc reports %s", SelfCPUTime(), u.CPU)
	}
	if _, err := Read(1<<30, "", ""); err == nil {
		t.Error("Read succeeded for a nonexistent process")
	}
}

func TestDiskBytesIncludesSubdirectories(t *testing.T) {
	dir := t.TempDir()
	if err := os.MkdirAll(filepath.Join(dir, "a", "b"), 0o755); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(filepath.Join(dir, "a", "b", "f"), make([]byte, 100_000), 0o644); err != nil {
		t.Fatal(err)
	}
	n, err := DiskBytes(dir)
	if err != nil || n < 100_000 || n > 200_000 {
		t.Errorf("%d bytes, %v", n, err)
	}
}

func TestDigestsAreComparedAtTheSameIndex(t *testing.T) {
	const a = "node a, cluster x, 2 application partitions\npartition 0: replica 1, applied 7, log 1 to 9, 3 keys, 12 applications, digest aa01\npartition 1: replica 1, applied 4, log 1 to 4, 0 keys, digest bb\nclean\n"
	const b = "partition 0: replica 1, applied 7, log 2 to 7, 3 keys, digest aa01\npartition 1: replica 1, applied 5, log 1 to 5, 1 keys, digest cc\nclean"
	const c = "partition 0: applied 8, log 2 to 8, 4 keys, digest dd\npartition 1: applied 5, log 1 to 5, 1 keys, digest ce\npartition 1: key lost\n1 problems"
	nodes := [][]Digest{parseDigests([]byte(a)), parseDigests([]byte(b)), parseDigests([]byte(c))}
	if want := (Digest{Partition: 0, Applied: 7, Sum: "aa01", Applications: 12}); len(nodes[0]) != 2 || nodes[0][0] != want {
		t.Fatalf("got digests %+v, want two, starting with %+v", nodes[0], want)
	}
	differences, compared := CompareDigests(nodes)
	if compared != 2 || len(differences) != 1 || !strings.Contains(differences[0], "partition 1 at applied index 5") {
		t.Errorf("%d compared, differences %q", compared, differences)
	}
}

func TestWrittenBytesAreFound(t *testing.T) {
	if n := findValue([]byte("rchar: 1\nwrite_bytes: 4096\ncancelled_write_bytes: 7\n"), "write_bytes:"); n != 4096 {
		t.Errorf("%g bytes, want 4096", n)
	}
	if n := findValue([]byte("rchar: 1\n"), "write_bytes:"); n != -1 {
		t.Errorf("got %g bytes from a file without write_bytes", n)
	}
}
