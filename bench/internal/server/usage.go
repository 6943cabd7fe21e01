package server

import (
	"bytes"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/trellisdb/trellis/bench/internal/client"
)

// mallocsMetric is the metric that counts the heap objects allocated since the process started.
const mallocsMetric = "go_memstats_mallocs_total"

// ticksPerSecond is USER_HZ, the unit of CPU times in /proc. It is 100 on all Linux platforms that
// Go supports.
const ticksPerSecond = 100

// Usage is the cumulative resource usage and current memory size of a process.
type Usage struct {
	CPU           time.Duration // user plus system CPU time
	ResidentBytes int64
	PeakBytes     int64   // highest value of ResidentBytes so far
	Mallocs       float64 // number of heap objects allocated; negative if unknown
	WrittenBytes  int64   // bytes written to block devices; negative if unknown
}

// Read returns the resource usage of a process from /proc. If metricsPath is not empty, it also
// fetches the allocation count from that URL path of the server at addr. Each header has the form
// "Name: value". The metrics endpoint requires the superuser's Authorization header.
func Read(pid int, addr, metricsPath string, headers ...string) (Usage, error) {
	u := Usage{Mallocs: -1, WrittenBytes: -1}
	stat, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
	if err != nil {
		return u, fmt.Errorf("read resource usage: %w", err)
	}
	if u.CPU, err = parseCPU(stat); err != nil {
		return u, err
	}
	u.CPU = max(u.CPU, threadCPUTime(pid))
	status, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", pid))
	if err != nil {
		return u, fmt.Errorf("read resource usage: %w", err)
	}
	u.ResidentBytes, u.PeakBytes = int64(findValue(status, "VmRSS:"))<<10, int64(findValue(status, "VmHWM:"))<<10
	if io, err := os.ReadFile(fmt.Sprintf("/proc/%d/io", pid)); err == nil { // Some systems deny access to this file.
		u.WrittenBytes = int64(findValue(io, "write_bytes:"))
	}
	if metricsPath != "" {
		u.Mallocs = readMetric(addr, metricsPath, mallocsMetric, headers...)
	}
	return u, nil
}

// threadCPUTime returns the CPU time of a process's threads. It is more precise than the clock
// ticks in /proc/PID/stat, but omits the threads that have exited.
func threadCPUTime(pid int) (total time.Duration) {
	files, _ := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/schedstat", pid)) // The pattern is valid.
	for _, file := range files {
		var used time.Duration
		if stat, err := os.ReadFile(file); err == nil {
			_, _ = fmt.Sscan(string(stat), &used)
		}
		total += used
	}
	return total
}

// readMetric returns the value of a metric without labels, or -1 if it is unavailable. The other
// arguments are the same as for [Read].
func readMetric(addr, metricsPath, name string, headers ...string) float64 {
	c := client.NewConn(addr, 5*time.Second)
	defer c.Close() //nolint:errcheck // there are no pending writes
	status, page, err := c.Do(client.AppendRequest(nil, "GET", metricsPath, addr, "", nil, headers...))
	if err != nil {
		return -1
	}
	if status != 200 {
		return -1
	}
	return findValue(page, name)
}

// parseCPU returns the sum of utime and stime, fields 14 and 15 of /proc/PID/stat. The command name
// in field 2 may contain spaces, so fields are counted from its closing parenthesis.
func parseCPU(stat []byte) (time.Duration, error) {
	i := bytes.LastIndexByte(stat, ')')
	fields := strings.Fields(string(stat[i+1:]))
	if i < 0 || len(fields) < 13 {
		return 0, fmt.Errorf("read resource usage: malformed /proc stat line: %.60q", stat)
	}
	var ticks int64
	for _, f := range fields[11:13] {
		n, err := strconv.ParseInt(f, 10, 64)
		if err != nil {
			return 0, fmt.Errorf("read resource usage: parse CPU time: %w", err)
		}
		ticks += n
	}
	return time.Duration(ticks) * time.Second / ticksPerSecond, nil
}

// findValue returns the number that follows name at the start of a line, or -1 if there is no such
// line.
func findValue(text []byte, name string) float64 {
	for line := range bytes.Lines(text) {
		fields := bytes.Fields(line)
		if len(fields) < 2 || string(fields[0]) != name {
			continue
		}
		if n, err := strconv.ParseFloat(string(fields[1]), 64); err == nil {
			return n
		}
	}
	return -1
}

// TreeCPUTime returns the CPU time of a process and all of its descendants, including those that
// have exited.
func TreeCPUTime(pid int) time.Duration {
	children := map[string][]string{}
	used := map[string][4]time.Duration{}          // utime, stime, cutime and cstime
	files, _ := filepath.Glob("/proc/[0-9]*/stat") // The pattern is valid.
	for _, file := range files {
		stat, err := os.ReadFile(file)
		if err != nil {
			continue // The process has exited.
		}
		fields := strings.Fields(string(stat[bytes.LastIndexByte(stat, ')')+1:]))
		if len(fields) < 15 {
			continue
		}
		id := filepath.Base(filepath.Dir(file))
		parent := fields[1]
		children[parent] = append(children[parent], id)
		var times [4]time.Duration
		for i := range times {
			n, _ := strconv.Atoi(fields[11+i])
			times[i] = time.Duration(n) * time.Second / ticksPerSecond
		}
		used[id] = times
	}
	var total time.Duration
	for queue := []string{strconv.Itoa(pid)}; len(queue) > 0; queue = append(queue[1:], children[queue[0]]...) {
		times := used[queue[0]]
		id, _ := strconv.Atoi(queue[0])
		total += max(times[0]+times[1], threadCPUTime(id)) + times[2] + times[3]
	}
	return total
}

// SelfCPUTime returns the CPU time that the current process has used.
func SelfCPUTime() time.Duration {
	var r syscall.Rusage
	if err := syscall.Getrusage(syscall.RUSAGE_SELF, &r); err != nil {
		return 0
	}
	return time.Duration(r.Utime.Nano() + r.Stime.Nano())
}

// DiskBytes returns the disk space occupied by the files under dir.
func DiskBytes(dir string) (int64, error) {
	var total int64
	err := filepath.WalkDir(dir, func(_ string, d fs.DirEntry, err error) error {
		if err != nil {
			return ignoreNotExist(err)
		}
		if !d.Type().IsRegular() {
			return nil
		}
		info, err := d.Info()
		if err != nil {
			return ignoreNotExist(err)
		}
		if st, ok := info.Sys().(*syscall.Stat_t); ok {
			total += st.Blocks * 512
		}
		return nil
	})
	if err != nil {
		return 0, fmt.Errorf("measure disk usage of %s: %w", dir, err)
	}
	return total, nil
}

// ignoreNotExist returns nil if err indicates a missing file, and err otherwise. A running server
// may delete files while DiskBytes walks its data directory.
func ignoreNotExist(err error) error {
	if os.IsNotExist(err) {
		return nil
	}
	return err
}
