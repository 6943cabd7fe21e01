package main

import (
	"bytes"
	"crypto/md5"
	"encoding/json"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/trellisdb/trellis/internal/testutil/waittest"
)

// fakeJPEG returns random data of the given size that starts with a JPEG signature.
func fakeJPEG(seed byte, size int) []byte {
	b := make([]byte, size)
	_, _ = rand.NewChaCha8([32]byte{seed}).Read(b)
	copy(b, "\xff\xd8\xff\xe0\x00\x10JFIF\x00\x01")
	return b
}

// upload sends a file to node i. It retries only while a node is down.
func (c *testCluster) upload(client *http.Client, i int, path string, data []byte) {
	c.t.Helper()
	var status int
	var respBody []byte
	var err error
	c.retryDuringFault(func() bool {
		var req *http.Request
		if req, err = http.NewRequest("PUT", "http://"+c.http[i]+path, bytes.NewReader(data)); err != nil {
			return true
		}
		req.Header.Set("Content-Type", "image/jpeg")
		var res *http.Response
		if res, err = client.Do(req); err != nil {
			return false
		}
		defer res.Body.Close()
		status = res.StatusCode
		respBody, err = io.ReadAll(res.Body)
		return err == nil && status < 500
	})
	if err != nil || status != http.StatusOK {
		c.t.Errorf("upload through node %d: status %d, error %v: %s", i+1, status, err, respBody)
	}
}

// download fetches a file from node i.
func (c *testCluster) download(client *http.Client, i int, path string) (status int, data []byte, err error) {
	req, err := http.NewRequest("GET", "http://"+c.http[i]+path, nil)
	if err != nil {
		return 0, nil, err
	}
	req.Header.Set("Accept", "image/jpeg")
	res, err := client.Do(req)
	if err != nil {
		return 0, nil, err
	}
	data, err = io.ReadAll(res.Body)
	_ = res.Body.Close() // the body was fully read
	return res.StatusCode, data, err
}

// waitForUpload blocks until node i is storing an upload or done is closed.
func (c *testCluster) waitForUpload(client *http.Client, i int, done <-chan struct{}) {
	c.t.Helper()
	waittest.Until(c.t, fmt.Sprintf("node %d stores an upload", i+1), func() bool {
		select {
		case <-done:
			return true
		default:
		}
		_, text, err := httpGet("http://"+c.http[i]+"/metrics", clusterPassword)
		return err == nil && strings.Contains(text, "\ntrellis_uploads_storing 1")
	})
}

// TestFilesAreReplicatedToEveryNode verifies that a file uploaded through any node can be read
// through every node. If the leader is killed during an upload, the entity must have either the
// complete new file or the complete old file. A node that rejoins with an empty disk must receive
// the files, and "trellis check" must pass on all nodes.
func TestFilesAreReplicatedToEveryNode(t *testing.T) {
	if testing.Short() {
		t.Skip("kills the leader of a cluster of processes")
	}
	t.Parallel()
	c := startTestCluster(t)
	client := newClient()
	defer client.CloseIdleConnections()
	c.createOrganization(client)
	has := map[string][]byte{}
	for i := range 3 {
		path := fmt.Sprintf("/acme/sandbox/items/n%d", i)
		if status, respBody := c.send(client, i, path, "PUT", path, `{"a":1}`); status != 200 {
			t.Fatalf("%d %s", status, respBody)
		}
		has[path] = fakeJPEG(byte(i), 2<<20+i)
		c.upload(client, i, path, has[path])
	}
	same := func(when string) {
		t.Helper()
		for path, want := range has {
			for i := range 3 {
				if status, got, err := c.download(client, i, path); err != nil || status != 200 || !bytes.Equal(got, want) {
					t.Errorf("%s: %s through node %d: %v %d, %d bytes", when, path, i+1, err, status, len(got))
				}
			}
		}
	}
	same("uploaded")

	for round := range 2 {
		leader := c.leader(1)
		through, path, next := (leader+1)%3, "/acme/sandbox/items/n0", fakeJPEG(byte(10+round), 12<<20)
		done := make(chan struct{})
		var sending sync.WaitGroup
		sending.Go(func() {
			defer close(done)
			c.upload(client, through, path, next)
		})
		c.waitForUpload(client, through, done)
		_ = c.running[leader].stop(syscall.SIGKILL)
		other := 3 - leader - through
		for seen := false; !seen; {
			status, got, err := c.download(client, other, path)
			if sum := md5.Sum(got); err == nil && status == 200 && sum != md5.Sum(has[path]) && sum != md5.Sum(next) {
				t.Errorf("a partial upload is visible: %d bytes", len(got))
			}
			select {
			case <-done:
				seen = true
			default:
			}
		}
		sending.Wait()
		has[path] = next
		if round == 1 {
			if err := os.RemoveAll(c.dirs[leader]); err != nil {
				t.Fatal(err)
			}
		}
		c.start(leader)
		c.waitReady(leader)
		same(fmt.Sprint("after round ", round))
	}
	c.stopAndCheck()
}

// stopAndCheck stops all nodes and verifies their data directories.
func (c *testCluster) stopAndCheck() {
	c.t.Helper()
	for i := range 3 {
		if err := c.running[i].stop(syscall.SIGTERM); err != nil {
			c.t.Errorf("stop node %d: %v\n%s", i+1, err, c.running[i].out)
		}
	}
	for i := range 3 {
		if out, err := exec.Command(binary, "check", "--data-dir", c.dirs[i]).CombinedOutput(); err != nil {
			c.t.Errorf("node %d: %v\n%s", i+1, err, out)
		}
		if left, err := os.ReadDir(filepath.Join(c.dirs[i], "uploads")); err != nil || len(left) > 0 {
			c.t.Errorf("node %d: error %v, %d leftover upload files", i+1, err, len(left))
		}
	}
}

// residentBytes returns the resident set size of a process.
func residentBytes(t *testing.T, p *process) int64 {
	t.Helper()
	text, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", p.cmd.Process.Pid))
	if err != nil {
		t.Skip("the operating system does not report process memory usage")
	}
	n := parseResidentBytes(string(text))
	if n == 0 {
		t.Fatal("no VmRSS")
	}
	return n
}

// liveHeapBytes makes a process collect its garbage, and returns the size of its heap.
func liveHeapBytes(t *testing.T, p *process) (n int64) {
	t.Helper()
	_, profile, err := httpGet("http://"+p.pprofAddr+"/debug/pprof/heap?gc=1&debug=1", "")
	if err == nil {
		_, value, _ := strings.Cut(profile, "# HeapAlloc = ")
		_, err = fmt.Sscan(value, &n)
	}
	if err != nil {
		t.Errorf("read heap profile: %v", err)
	}
	return n
}

// parseResidentBytes extracts the resident set size from the contents of /proc/PID/status. It
// returns 0 if the field is missing.
func parseResidentBytes(status string) int64 {
	for line := range strings.Lines(status) {
		var kb int64
		if _, err := fmt.Sscanf(line, "VmRSS: %d kB", &kb); err == nil {
			return kb << 10
		}
	}
	return 0
}

// TestLargeFilesUseBoundedMemory concurrently uploads and downloads several hundred megabytes of
// files, and verifies that the node uses little memory beyond its memtables.
func TestLargeFilesUseBoundedMemory(t *testing.T) {
	t.Parallel()
	if testing.Short() {
		t.Skip("writes a gigabyte")
	}
	dir := t.TempDir()
	p := launch(t, dir, "TRELLIS_SUPERUSER_PASSWORD="+clusterPassword, "TRELLIS_MAX_ASSET_MB=256", "TRELLIS_CACHE_MB=8", "GOMEMLIMIT=150MiB")
	res, err := http.Post(p.url+"/management/orgs", "application/json",
		strings.NewReader(`{"organization":"acme","username":"dana","email":"dana@example.org","password":"s3same"}`))
	if err != nil {
		t.Fatal(err)
	}
	_ = res.Body.Close() // if creating the organization failed, the next request fails the test
	size, files := 64<<20, 3
	put := func(name string, data []byte, method, kind string) map[string]any {
		req, err := http.NewRequest(method, p.url+"/acme/sandbox/items/"+name, bytes.NewReader(data))
		if err != nil {
			t.Fatal(err)
		}
		req.Header.Set("Content-Type", kind)
		res, err := http.DefaultClient.Do(req)
		if err != nil {
			t.Fatal(err)
		}
		text, err := io.ReadAll(res.Body)
		_ = res.Body.Close() // the body was fully read
		if err != nil || res.StatusCode != 200 {
			t.Fatalf("%s %s: %v %d %s", method, name, err, res.StatusCode, text)
		}
		var respBody map[string]any
		_ = json.Unmarshal(text, &respBody) // ignore the error, because the response to a raw upload need not be JSON
		return respBody
	}
	for i := range files {
		put(fmt.Sprint(i), []byte(`{"a":1}`), "PUT", "application/json")
	}
	put("0", fakeJPEG(9, 150<<20), "PUT", "image/jpeg") // Fill the memtables before measuring the baseline memory use.
	heapBefore, heapPeak := liveHeapBytes(t, p), int64(0)
	before, peak := residentBytes(t, p), int64(0)
	stop := make(chan struct{})
	var sampler, work sync.WaitGroup
	sampler.Go(func() {
		for {
			select {
			case <-stop:
				return
			case <-time.After(200 * time.Millisecond):
				heapPeak = max(heapPeak, liveHeapBytes(t, p))
				peak = max(peak, residentBytes(t, p))
			}
		}
	})
	for i := range files {
		work.Go(func() {
			name, data := fmt.Sprint(i), fakeJPEG(byte(i), size)
			put(name, data, "PUT", "image/jpeg")
			req, err := http.NewRequest("GET", p.url+"/acme/sandbox/items/"+name, nil)
			if err != nil {
				t.Error(err)
				return
			}
			req.Header.Set("Accept", "image/jpeg")
			res, err := http.DefaultClient.Do(req)
			if err != nil {
				t.Error(err)
				return
			}
			sum := md5.New()
			n, err := io.Copy(sum, res.Body)
			_ = res.Body.Close() // the body was fully read
			if err != nil || n != int64(size) || !bytes.Equal(sum.Sum(nil), md5Of(data)) {
				t.Errorf("%s: %v, %d bytes", name, err, n)
			}
		})
	}
	work.Wait()
	close(stop)
	sampler.Wait()
	t.Logf("resident: %d MiB before, %d MiB at most; heap: %d MiB before, %d MiB at most", before>>20, peak>>20, heapBefore>>20, heapPeak>>20)
	// Each sample starts with a garbage collection, so the result does not depend on whether the
	// collector keeps up on a busy machine.
	if grown := max(peak-before, heapPeak-heapBefore); grown > 100<<20 {
		t.Errorf("memory grew by %d MiB for %d MiB of data", grown>>20, size*files>>20)
	}
}

func md5Of(b []byte) []byte {
	sum := md5.Sum(b)
	return sum[:]
}
