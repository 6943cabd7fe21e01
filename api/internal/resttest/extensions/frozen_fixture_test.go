package extensions_test

import (
	"archive/tar"
	"bytes"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/klauspost/compress/zstd"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/server"
	"github.com/trellisdb/trellis/raftfsm/verify"
	"github.com/trellisdb/trellis/storage/entity"
)

// frozen is the data that "bench freeze" has saved from the binary of one protocol. See
// docs/contributing/releases.md.
type frozen struct {
	*testing.T
	dir string

	Time                        int64
	Superuser, Password, Secret string
	App                         string
	Acknowledged                []string
	Reads, Resumes              []frozenCheck
}

type frozenCheck struct {
	Method, Target string
	Headers        []string
	Body           []byte
	Want           any
	SHA256         string
}

// thaw extracts the fixture of a protocol, and reads the description with the given name.
func thaw(t *testing.T, version uint32, description string) *frozen {
	t.Helper()
	f := &frozen{T: t, dir: t.TempDir()}
	file, err := os.Open(fmt.Sprintf("testdata/frozen/protocol-%d.tar.zst", version))
	f.must(err)
	defer file.Close()
	stream, err := zstd.NewReader(file, zstd.WithDecoderConcurrency(1))
	f.must(err)
	defer stream.Close()
	for archive := tar.NewReader(stream); ; {
		header, err := archive.Next()
		if errors.Is(err, io.EOF) {
			break
		}
		f.must(err)
		if header.Typeflag == tar.TypeDir {
			f.must(os.MkdirAll(f.path(header.Name), 0o700))
			continue
		}
		data, err := io.ReadAll(archive)
		f.must(errors.Join(err, os.WriteFile(f.path(header.Name), data, 0o600)))
	}
	f.must(json.Unmarshal(f.read(description), f))
	return f
}

// simulateFrozen calls test on a simulated clock, shortly after the data was saved, so that its
// tokens, positions and uploads never expire.
func simulateFrozen(t *testing.T, version uint32, description string, test func(*frozen)) {
	t.Parallel()
	apitest.Simulate(t, func(t *testing.T) {
		f := thaw(t, version, description)
		time.Sleep(time.Until(time.UnixMilli(f.Time).Add(time.Minute)))
		test(f)
	})
}

func (f *frozen) must(err error) {
	f.Helper()
	if err != nil {
		f.Fatal(err)
	}
}

func (f *frozen) path(name string) string { return filepath.Join(f.dir, name) }

func (f *frozen) read(name string) []byte {
	data, err := os.ReadFile(f.path(name))
	f.must(err)
	return data
}

func (f *frozen) configure(cfg *server.Config) {
	cfg.Node.Name = ""
	cfg.Node.Secret = []byte(f.Secret)
	cfg.Directory.Keys = [][]byte{cfg.Node.Secret}
	cfg.Accounts.SuperuserName = f.Superuser
	cfg.SuperuserPassword = f.Password
	cfg.CheckPush = nil
}

// start starts a single node on the named directory.
func (f *frozen) start(name string) *apitest.SimulatedCluster {
	c := apitest.NewSimulatedCluster(f.T, f.path(name))
	c.StartFirst(1, f.configure)
	return c
}

// send reports an error unless the response matches the check. It returns the response.
func (f *frozen) send(s *apitest.Server, check frozenCheck) apitest.Response {
	f.Helper()
	body := bytes.ReplaceAll(check.Body, []byte("{soon}"), fmt.Append(nil, time.Now().UnixMilli()+500))
	req, err := http.NewRequestWithContext(f.Context(), check.Method, s.URL+check.Target, bytes.NewReader(body))
	f.must(err)
	req.Header.Set("Content-Type", "application/json")
	for _, header := range check.Headers {
		name, value, _ := strings.Cut(header, ": ")
		req.Header.Set(name, value)
	}
	a, err := s.Send(req)
	f.must(err)
	var got any
	_ = json.Unmarshal([]byte(a.Body), &got) // Not every response is JSON.
	switch {
	case a.Status/100 != 2:
		f.Errorf("%s %s: %d %.300s", check.Method, check.Target, a.Status, a.Body)
	case check.SHA256 != "" && fmt.Sprintf("%x", sha256.Sum256([]byte(a.Body))) != check.SHA256:
		f.Errorf("%s: the file has changed", check.Target)
	case check.Want != nil:
		for _, difference := range missingFrom(got, check.Want, "") {
			if !slices.Contains(intendedChanges, difference) {
				f.Errorf("%s %s: %.300s", check.Method, check.Target, difference)
			}
		}
	}
	return a
}

// missingFrom describes how got differs from want, except for additional members of objects.
func missingFrom(got, want any, path string) (differences []string) {
	switch want := want.(type) {
	case map[string]any:
		if object, ok := got.(map[string]any); ok {
			for name, value := range want {
				differences = append(differences, missingFrom(object[name], value, path+"."+name)...)
			}
			return differences
		}
	case []any:
		if list, ok := got.([]any); ok && len(list) == len(want) {
			for i := range want {
				differences = append(differences, missingFrom(list[i], want[i], path+"[]")...)
			}
			return differences
		}
	default:
		if got == want {
			return nil
		}
	}
	return []string{fmt.Sprintf("%s is %v, want %v", path, got, want)}
}

// intendedChanges lists the differences that a later release has on purpose.
var intendedChanges = []string{
	".data[].total is <nil>, want 1", // Only 0.3 reported the progress of a finished migration.
}

// wantReads compares a node's responses with those of the release that wrote the data, and looks
// for every write that this release has acknowledged.
func (f *frozen) wantReads(s *apitest.Server) {
	f.Helper()
	for _, read := range f.Reads {
		f.send(s, read)
	}
	f.wantAcknowledged(s, f.Reads[0].Headers)
}

func (f *frozen) wantAcknowledged(s *apitest.Server, headers []string) {
	f.Helper()
	list := f.send(s, frozenCheck{Method: "GET", Target: f.App + "/writes?limit=1000", Headers: headers}).Body
	if len(f.Acknowledged) == 0 {
		f.Error("the fixture lists no write")
	}
	for _, name := range f.Acknowledged {
		if !strings.Contains(list, `"`+name+`"`) {
			f.Fatalf("the acknowledged write %s is lost", name)
		}
	}
}

// wantWhole checks the data before and after its conversions, continues the work that the old
// release has begun, and verifies all replicas.
func (f *frozen) wantWhole(c *apitest.SimulatedCluster) {
	f.Helper()
	f.wantReads(c.Nodes[0].Server)
	time.Sleep(10 * time.Second)
	last := c.Nodes[len(c.Nodes)-1].Server
	f.wantReads(last)
	f.wantConverted(last)
	isRestored := last.Node.Paused()
	if isRestored {
		f.must(last.Node.Resume(f.Context()))
	}
	for _, step := range f.Resumes {
		if isRestored && strings.Contains(step.Target, "/_changes") {
			step.Want = map[string]any{"reset": true} // The positions of the original cluster are invalid.
		}
		f.send(last, step)
		time.Sleep(2 * time.Second)
	}
	for p := range entity.Partition(last.Node.Cluster().Partitions) + 1 {
		if _, agree, err := last.Node.Verifier().Verify(f.Context(), p); err != nil || !agree {
			f.Errorf("the replicas of partition %d differ: %v", p, err)
		}
		view, err := last.Node.LocalView(p)
		f.must(err)
		report, err := verify.Partition(f.Context(), view)
		if err := errors.Join(err, view.Close()); err != nil || report.Found > 0 {
			f.Errorf("verification of partition %d: %v %v", p, err, report.Problems)
		}
	}
}
