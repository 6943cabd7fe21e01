package main

import (
	"bytes"
	"crypto/md5"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/trellisdb/trellis/cmd/internal/importer"
	"github.com/trellisdb/trellis/internal/testutil/testscale"
	"github.com/trellisdb/trellis/internal/testutil/waittest"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/transfer"
)

// generateExport returns an export with many entities and edges, and some files, feeds and
// counters. It omits the entities that every new application already has.
func generateExport(entities int) string {
	var b bytes.Buffer
	w := transfer.NewWriter(&b)
	w.Header(transfer.Header{Organization: "acme", Application: "elsewhere", UUID: entity.NewID().String()})
	activities, items, people, users := transfer.MustMarshal("activities"), transfer.MustMarshal("items"), transfer.MustMarshal("people"), transfer.MustMarshal("users")
	w.Collection(transfer.Collection{Name: "activities", Entities: feedActivities})
	w.Collection(transfer.Collection{Name: "items", Entities: uint64(entities)})
	w.Collection(transfer.Collection{Name: "people", Entities: uint64(entities)})
	w.Collection(transfer.Collection{Name: "users", Entities: 1})
	posts := make([]entity.ID, feedActivities)
	for i := range posts {
		e := entity.Entity{ID: entity.NewID(), Created: int64(1_600_000_000_000 + i), Modified: int64(1_600_000_000_000 + i)}
		e.JSON = fmt.Appendf(nil, `{"verb":"post","content":"p%d","published":%d,"actor":{"displayName":"ann"}}`, i, 1_600_000_000_000+i)
		w.Entity(activities, &e, nil, nil)
		posts[feedActivities-1-i] = e.ID
	}
	ids := make([]entity.ID, entities)
	for _, c := range [][]byte{items, people} {
		for i := range ids {
			e := entity.Entity{ID: entity.NewID(), Created: int64(1_600_000_000_000 + i), JSON: fmt.Appendf(nil, `{"name":"n%d","word":"%d of many","n":%d}`, i, i%7, i)}
			e.Modified = e.Created + 5
			data := transfer.Data{ID: e.ID, Blob: entity.NewID(), Size: 1<<20 + 1, Chunk: 512 << 10}
			var content []byte
			if bytes.Equal(c, items) && i < entitiesWithFiles {
				content = fakeJPEG(byte(i), int(data.Size))
				data.Metadata = fmt.Appendf(nil, `{"content-type":"image/jpeg","content-length":%d,"last-modified":%d}`, data.Size, e.Created)
				e.JSON = fmt.Appendf(e.JSON[:len(e.JSON)-1], `,"file-metadata":%s}`, data.Metadata)
			}
			w.Entity(c, &e, nil, nil)
			for ; content != nil && data.Offset < data.Size; data.Offset += data.Chunk {
				data.Bytes = content[data.Offset:min(data.Offset+data.Chunk, data.Size)]
				w.Data(c, &data)
			}
			if bytes.Equal(c, items) {
				ids[i] = e.ID
			}
		}
	}
	ann := entity.Entity{ID: entity.NewID(), Created: 1_600_000_000_000, Modified: 1_600_000_000_000, JSON: []byte(`{"username":"ann"}`)}
	w.Entity(users, &ann, nil, nil)
	for i := range entities {
		w.Edge(transfer.Connection, items, ids[i], transfer.MustMarshal("likes"), items, ids[(7*i+1)%entities])
	}
	w.Feed(users, &transfer.Feed{ID: ann.ID, List: transfer.ListFeed, Activities: posts})
	for day := range int64(400) {
		w.Counter(&transfer.Counter{Name: "clicks", Named: true, Cells: []entity.CounterCell{
			{Resolution: entity.Minute, Bucket: day * 86_400_000, Value: day}, {Resolution: entity.Minute, Bucket: day*86_400_000 + 60_000, Value: 1}}})
	}
	w.End()
	return b.String()
}

// These constants specify how many feed activities and how many entities with files generateExport
// produces.
const (
	feedActivities    = 100
	entitiesWithFiles = 12
)

// comparableLines returns the sorted lines of an export, without the header, the trailer and the
// roles that every application has.
func comparableLines(text string) []string {
	lines := strings.Split(strings.TrimSpace(text), "\n")
	lines = slices.DeleteFunc(lines[1:len(lines)-1], func(line string) bool {
		return strings.Contains(line, `"collection":"roles"`) || strings.Contains(line, `"name":"roles"`) || strings.Contains(line, `"kind":"application"`)
	})
	return lines
}

// TestImportSurvivesLeaderKill kills the leader during an import. The import must still create
// every entity with its original ID and timestamps, and must create every connection exactly once
// and in order.
func TestImportSurvivesLeaderKill(t *testing.T) {
	if testing.Short() {
		t.Skip("kills the leader of a cluster of processes")
	}
	t.Parallel()
	entities := testscale.Pick(600, 3000)
	c := startTestCluster(t)
	client := newClient()
	c.createOrganization(client)
	token, _ := c.request(0, "POST", "/management/token", "", `{"grant_type":"password","username":"dana","password":"s3same"}`).Fields["access_token"].(string)
	text := generateExport(entities)
	file := filepath.Join(t.TempDir(), "export.ndjson")
	if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}

	leader := c.leader(1)
	other := (leader + 1) % 3
	cmd := exec.Command(binary, "import", "--url", "http://"+c.http[other], "--org", "acme", "--app", "sandbox", file)
	cmd.Env = append(os.Environ(), "TRELLIS_TOKEN="+token)
	out := &syncBuffer{}
	cmd.Stdout, cmd.Stderr = out, out
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	waittest.Until(t, "the first file has been imported", func() bool {
		return c.request(other, "GET", "/acme/sandbox/items/n0", token, "").Entity()["file-metadata"] != nil
	}, out)
	_ = c.running[leader].stop(syscall.SIGKILL) // the process is expected to exit with an error
	c.start(leader)
	if err := cmd.Wait(); err != nil {
		t.Errorf("import: %v\n%s", err, out)
	}
	c.waitReady(leader)

	path := filepath.Join(t.TempDir(), "sandbox.ndjson.gz")
	if out, err := c.trellis(leader, "export", "--org", "acme", "--app", "sandbox", "-o", path); err != nil {
		t.Fatalf("export: %v\n%s", err, out)
	}
	if got, want := readCompressedExport(t, path), comparableLines(text); !slices.Equal(got, want) {
		t.Errorf("export has %d lines, want %d; missing or extra lines: %.1000q", len(got), len(want), difference(got, want))
	}
	out2, err := c.trellis(other, "import", "--org", "acme", "--app", "sandbox", file)
	if err != nil || !strings.Contains(out2, fmt.Sprintf("imported 0 entities (%d already existed), %d connections", 2*entities+feedActivities+1, entities)) ||
		!strings.Contains(out2, fmt.Sprintf("0 files (%d already existed), %d feed activities and 0 counter records", entitiesWithFiles, feedActivities)) {
		t.Errorf("repeated import: %v\n%s", err, out2)
	}
}

// readCompressedExport verifies a gzip-compressed export and returns its lines.
func readCompressedExport(t *testing.T, path string) []string {
	t.Helper()
	files, err := importer.Find([]string{path})
	if err != nil {
		t.Fatal(err)
	}
	defer files.Close()
	r, err := files.List[0].Open()
	if err != nil {
		t.Fatal(err)
	}
	defer r.Close()
	var b bytes.Buffer
	if _, err := b.ReadFrom(r); err != nil {
		t.Fatal(err)
	}
	if _, _, err := transfer.Verify(bytes.NewReader(b.Bytes())); err != nil {
		t.Error(err)
	}
	return comparableLines(b.String())
}

// difference returns a sample of the lines that occur in only one of a and b.
func difference(a, b []string) (list []string) {
	in := map[string]int{}
	for _, line := range a {
		in[line]++
	}
	for _, line := range b {
		in[line]--
	}
	for line, n := range in {
		if n != 0 && len(list) < 5 {
			list = append(list, fmt.Sprintf("%+d %s", n, line))
		}
	}
	return list
}

// TestLargeFileTransferUsesBoundedMemory exports and imports an application with a large file,
// and verifies that neither the node nor the commands hold the whole file in memory.
func TestLargeFileTransferUsesBoundedMemory(t *testing.T) {
	t.Parallel()
	if testing.Short() {
		t.Skip("exports and imports a file of at least 64 MiB")
	}
	size := testscale.Pick(64<<20, 200<<20)
	p := launch(t, t.TempDir(), "TRELLIS_SUPERUSER_PASSWORD="+clusterPassword, "TRELLIS_MAX_ASSET_MB=256", "TRELLIS_CACHE_MB=8", "GOMEMLIMIT=150MiB")
	send := func(method, path, kind string, body []byte) {
		t.Helper()
		req, err := http.NewRequest(method, p.url+path, bytes.NewReader(body))
		if err != nil {
			t.Fatal(err)
		}
		req.Header.Set("Content-Type", kind)
		req.SetBasicAuth("superuser", clusterPassword)
		res, err := http.DefaultClient.Do(req)
		if err != nil {
			t.Fatal(err)
		}
		text, err := io.ReadAll(res.Body)
		_ = res.Body.Close() // the body was fully read
		if err != nil || res.StatusCode != http.StatusOK {
			t.Fatalf("%s %s: %v %d %s", method, path, err, res.StatusCode, text)
		}
	}
	send("POST", "/management/orgs", "application/json", []byte(`{"organization":"acme","username":"dana","email":"dana@example.org","password":"s3same"}`))
	send("POST", "/management/orgs/acme/apps", "application/json", []byte(`{"name":"copy"}`))
	send("POST", "/acme/sandbox/items", "application/json", []byte(`{"name":"large"}`))
	sum := func() []byte {
		data := fakeJPEG(3, size)
		send("PUT", "/acme/sandbox/items/large", "image/jpeg", data)
		return md5Of(data)
	}()
	before, peak := residentBytes(t, p), int64(0)
	stop := make(chan struct{})
	var sampler sync.WaitGroup
	sampler.Go(func() {
		for {
			select {
			case <-stop:
				return
			case <-time.After(100 * time.Millisecond):
				peak = max(peak, residentBytes(t, p))
			}
		}
	})
	file := filepath.Join(t.TempDir(), "large.ndjson")
	for _, args := range [][]string{{"export", "--app", "sandbox", "-o", file}, {"import", "--app", "copy", file}} {
		cmd := exec.Command(binary, append(args, "--url", p.url, "--org", "acme")...)
		cmd.Env = append(os.Environ(), "TRELLIS_SUPERUSER_PASSWORD="+clusterPassword, "GOMEMLIMIT=50MiB")
		out := &syncBuffer{}
		cmd.Stdout, cmd.Stderr = out, out
		if err := cmd.Start(); err != nil {
			t.Fatal(err)
		}
		done := make(chan error, 1)
		go func() { done <- cmd.Wait() }()
		had, running := int64(0), true
		for running {
			select {
			case err := <-done:
				if running = false; err != nil {
					t.Fatalf("%v: %v\n%s", args, err, out)
				}
			case <-time.After(100 * time.Millisecond):
				if text, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", cmd.Process.Pid)); err == nil {
					had = max(had, parseResidentBytes(string(text)))
				}
			}
		}
		t.Logf("%s: %d MiB at most; %s", args[0], had>>20, out)
		if had > 120<<20 {
			t.Errorf("%s had %d MiB of memory", args[0], had>>20)
		}
	}
	close(stop)
	sampler.Wait()
	t.Logf("the node: %d MiB before, %d MiB at most", before>>20, peak>>20)
	if peak-before > 150<<20 { // Allow 150 MiB of growth for the database's in-memory write buffers.
		t.Errorf("memory grew by %d MiB", (peak-before)>>20)
	}
	req, err := http.NewRequest(http.MethodGet, p.url+"/acme/copy/items/large", nil)
	if err != nil {
		t.Fatal(err)
	}
	req.Header.Set("Accept", "image/jpeg")
	req.SetBasicAuth("superuser", clusterPassword)
	res, err := http.DefaultClient.Do(req)
	if err != nil {
		t.Fatal(err)
	}
	defer res.Body.Close()
	got := md5.New()
	if n, err := io.Copy(got, res.Body); err != nil || n != int64(size) || !bytes.Equal(got.Sum(nil), sum) {
		t.Errorf("the copy: %v, %d bytes", err, n)
	}
}
