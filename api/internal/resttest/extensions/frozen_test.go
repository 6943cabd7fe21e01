package extensions_test

import (
	"bytes"
	"encoding/base64"
	"errors"
	"fmt"
	"hash/crc32"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/server"
	"github.com/trellisdb/trellis/internal/protocol"
	"github.com/trellisdb/trellis/node"
	"github.com/trellisdb/trellis/node/backup"
	"github.com/trellisdb/trellis/node/recovery"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
)

// earlyProtocol is the protocol of commit 1d0ac1b, which predates release 0.1.0.
const earlyProtocol = 4

// frozenCommits has the commits that wrote the fixtures up to protocol.Oldest.
var frozenCommits = map[uint32]string{earlyProtocol: "1d0ac1b", 9: "17420338", 11: "1152d594", 12: "203ae993", 13: "83aa519f"}

// eachFrozen runs a test for the fixture of each protocol. A new protocol needs a fixture by the
// time that the next one begins.
func eachFrozen(t *testing.T, description string, test func(f *frozen, version uint32)) {
	t.Parallel()
	for version := uint32(earlyProtocol); version <= protocol.Newest; version++ {
		if _, isFrozen := frozenCommits[version]; version < protocol.Oldest && !isFrozen {
			continue
		}
		if _, err := os.Stat(fmt.Sprintf("testdata/frozen/protocol-%d.tar.zst", version)); err != nil && version == protocol.Newest {
			continue
		}
		t.Run(fmt.Sprint(version), func(t *testing.T) {
			simulateFrozen(t, version, description, func(f *frozen) { test(f, version) })
		})
	}
}

func TestFrozenStoppedNode(t *testing.T) {
	eachFrozen(t, "node.json", func(f *frozen, version uint32) {
		if version == earlyProtocol {
			f.wantRejected("stopped", version, "trellis export")
			return
		}
		c := f.start("stopped")
		f.must(c.Nodes[0].Close()) // This interrupts the conversions.
		c.StartFirst(1, f.configure)
		f.wantWhole(c)
	})
}

func TestFrozenKilledNode(t *testing.T) {
	eachFrozen(t, "node.json", func(f *frozen, version uint32) {
		switch {
		case version == earlyProtocol:
			f.wantRejected("killed", version, "trellis export")
		case version < protocol.Oldest:
			f.wantRejected("killed", version, "SIGTERM")
		default:
			f.wantWhole(f.start("killed"))
		}
	})
}

func TestFrozenCluster(t *testing.T) {
	eachFrozen(t, "cluster.json", func(f *frozen, version uint32) {
		if version < protocol.Oldest {
			remedy := "trellis backup"
			if version == earlyProtocol {
				remedy = "trellis export"
			}
			for _, name := range []string{"node0", "node1", "node2"} {
				f.wantRejected(name, version, remedy)
			}
			return
		}
		// A majority serves without the third node, even if that still counts as an old member.
		c := apitest.NewSimulatedCluster(f.T, f.path("node2"), f.path("node1"), f.path("node0"))
		c.StartFirst(2, f.configure)
		f.wantReads(c.Nodes[0].Server)
		if got, want := c.Nodes[0].Node.Protocol(), max(version, protocol.OldestPeer); got != want {
			f.Errorf("two nodes use protocol %d, want %d", got, want)
		}
		f.must(c.Start(2, f.configure))
		time.Sleep(10 * time.Second)
		f.wantWhole(c)
	})
}

func TestFrozenBackup(t *testing.T) {
	eachFrozen(t, "node.json", func(f *frozen, version uint32) {
		_, err := recovery.Restore(f.Context(), f.restoreConfig(), bytes.NewReader(f.read("backup.tar")))
		if version == earlyProtocol {
			f.wantNotRestored(err, version, "trellis export")
			return
		}
		f.must(err)
		f.wantWhole(f.start("restored"))
	})
}

func TestFrozenLogArchive(t *testing.T) {
	eachFrozen(t, "node.json", func(f *frozen, version uint32) {
		if version <= protocol.OldestState {
			return // These releases have no log archive.
		}
		err := f.restoreArchive()
		if version < protocol.Oldest {
			f.wantNotRestored(err, version+1, "run the same command")
			return
		}
		f.must(err)
		f.wantWhole(f.start("restored"))
	})
}

// The old timeline must end at the upgrade, because this release cannot replay it.
func TestFrozenNodeStartsANewArchive(t *testing.T) {
	simulateFrozen(t, 11, "node.json", func(f *frozen) {
		c := apitest.NewSimulatedCluster(f.T, f.path("stopped"))
		c.StartFirst(1, f.configureArchive)
		time.Sleep(time.Minute)
		f.must(errors.Join(c.Nodes[0].Close(), f.restoreArchive()))
		f.wantWhole(f.start("restored"))
	})
}

// A node that joins must get a snapshot, because it could not apply the old log.
func TestFrozenNodeGrows(t *testing.T) {
	simulateFrozen(t, 11, "node.json", func(f *frozen) {
		c := apitest.NewSimulatedCluster(f.T, f.path("stopped"), f.TempDir(), f.TempDir())
		c.StartFirst(1, f.configure)
		join := func(cfg *server.Config) {
			f.configure(cfg)
			cfg.Node.Expect = 1
		}
		f.must(errors.Join(c.Start(1, join), c.Start(2, join)))
		time.Sleep(time.Minute)
		f.wantWhole(c)
	})
}

func TestFrozenExport(t *testing.T) {
	eachFrozen(t, "node.json", func(f *frozen, version uint32) {
		s := f.startEmpty()
		root := []string{"Authorization: " + basicAuthorization(f.Superuser, f.Password)}
		post := func(target, body string, headers ...string) apitest.Response {
			return f.send(s, frozenCheck{Method: "POST", Target: target, Body: []byte(body), Headers: append(headers, root...)})
		}
		org, app, _ := strings.Cut(f.App[1:], "/")
		post("/management/orgs", fmt.Sprintf(`{"organization":%q,"username":"dana","name":"Dana","email":"dana@example.test","password":"dana-secret"}`, org))
		post("/management/orgs/"+org+"/apps", fmt.Sprintf(`{"name":%q,"access":"owner"}`, app))
		if version == earlyProtocol { // Without its trailer, the file is only a part.
			lines := strings.SplitAfter(strings.TrimSpace(string(f.read("export.ndjson"))), "\n")
			token := post("/management/token", `{"grant_type":"password","username":"dana","password":"dana-secret"}`).Fields["access_token"]
			a, err := s.Do("POST", "/management/orgs/"+org+"/apps/"+app+"/import?part=entities", fmt.Sprint(token), strings.Join(lines[:len(lines)-1], ""))
			if err != nil || a.Status != 412 {
				f.Errorf("a part without an application line: got %d %.200s, %v; want 412", a.Status, a.Body, err)
			}
		}
		for _, part := range []string{"entities", "edges"} {
			target := "/management/orgs/" + org + "/apps/" + app + "/import?credentials=true&part=" + part
			if a := post(target, string(f.read("export.ndjson")), "Content-Type: application/x-ndjson"); strings.Contains(a.Body, `"line"`) {
				f.Errorf("%s: %.500s", part, a.Body)
			}
		}
		time.Sleep(10 * time.Second)
		f.wantAcknowledged(s, root)
		// Only the mode "open" rejects the remote users of roles and collections without restrictions.
		access := "/management/orgs/" + org + "/apps/" + app + "/access"
		f.send(s, frozenCheck{Method: "GET", Target: access, Headers: root, Want: map[string]any{"data": map[string]any{"access": "open"}}})
		post(f.App+"/token", `{"grant_type":"password","username":"ann","password":"secret-ann"}`)
		for _, read := range f.Reads {
			if isExported(read, f.Reads[0]) {
				read.Headers, read.Want = append(read.Headers[1:], root...), withoutFields(read.Want, "application", "etag")
				f.send(s, read)
			}
		}
	})
}

func (f *frozen) startEmpty() *apitest.Server {
	return apitest.StartWith(f, apitest.Options{Simulated: true, Empty: true, Config: func(cfg *server.Config) {
		f.configure(cfg)
		cfg.Node.Secret = nil
	}})
}

// isExported reports whether an export has the result of a read. first is a read with the
// credentials of the application, to which no rules apply.
func isExported(read, first frozenCheck) bool {
	for _, omitted := range []string{"/credentials", "/_functions", "cursor="} {
		if strings.Contains(read.Target, omitted) {
			return false
		}
	}
	return len(read.Headers) > 0 && read.Headers[0] == first.Headers[0]
}

func withoutFields(v any, names ...string) any {
	switch v := v.(type) {
	case map[string]any:
		for _, name := range names {
			delete(v, name)
		}
		for _, member := range v {
			withoutFields(member, names...)
		}
	case []any:
		for _, element := range v {
			withoutFields(element, names...)
		}
	}
	return v
}

func basicAuthorization(name, password string) string {
	return "Basic " + base64.StdEncoding.EncodeToString([]byte(name+":"+password))
}

func (f *frozen) configureArchive(cfg *server.Config) {
	f.configure(cfg)
	cfg.Node.Archive = &node.ArchiveConfig{Store: backup.Dir(f.path("store")), Interval: time.Second, HoldBytes: 64 << 20}
}

func (f *frozen) restoreConfig() recovery.Config {
	return recovery.Config{Storage: storage.DefaultConfig(f.path("restored"))}
}

func (f *frozen) restoreArchive() error {
	store := backup.Dir(f.path("store"))
	clusters, err := backup.Clusters(f.Context(), store)
	f.must(err)
	archive, err := backup.OpenArchive(f.Context(), store, clusters[0], func(err error) { f.Error(err) })
	f.must(err)
	_, err = recovery.RestoreArchive(f.Context(), f.restoreConfig(), archive, time.Time{}, func(recovery.Loaded) {})
	return err
}

// wantConverted checks that the protocol is the newest, and that no conversion has work left.
func (f *frozen) wantConverted(s *apitest.Server) {
	f.Helper()
	if got := s.Node.Protocol(); got != protocol.Newest {
		f.Errorf("the cluster uses protocol %d", got)
	}
	for p := entity.Partition(1); p <= entity.Partition(s.Node.Cluster().Partitions); p++ {
		view, err := s.Node.LocalView(p)
		f.must(err)
		errSettings := storage.EachSettings(view, nil, func(_ entity.AppID, _ entity.CollectionID, encoded []byte) (bool, error) {
			settings, err := entity.DecodeSettings(encoded)
			if settings.LacksSearch() || settings.Plan.LacksSymbols() || len(settings.Older) > 0 {
				f.Errorf("the search indexes %v are not rebuilt", settings.Model.Search)
			}
			return true, err
		})
		errUsage := storage.EachUsage(view, 0, func(app entity.AppID, usage entity.Usage, isEnabled bool) bool {
			if !isEnabled || usage.Counting() {
				f.Errorf("the usage of application %d is not counted", app)
			}
			return true
		})
		f.must(errors.Join(errSettings, errUsage, view.Close()))
	}
	tasks, err := s.Node.Tasks(f.Context())
	f.must(err)
	for _, listed := range tasks.Tasks {
		if listed.Task.LastError != "" {
			f.Errorf("task %s has failed: %s", listed.Task.Kind, listed.Task.LastError)
		}
	}
}

func (f *frozen) wantRemedy(err error, version uint32, remedy string) {
	f.Helper()
	if message := fmt.Sprint(err); !strings.Contains(message, frozenCommits[version]) || !strings.Contains(message, remedy) {
		f.Errorf("got %v, want the commit %s and %q", err, frozenCommits[version], remedy)
	}
}

func (f *frozen) wantNotRestored(err error, version uint32, remedy string) {
	f.Helper()
	f.wantRemedy(err, version, remedy)
	if _, err := os.Stat(f.path("restored")); !errors.Is(err, os.ErrNotExist) {
		f.Errorf("the directory was not deleted: %v", err)
	}
}

// wantRejected checks that a node does not start on the named directory, and changes no file in it.
func (f *frozen) wantRejected(name string, version uint32, remedy string) {
	f.Helper()
	before := f.checksums(name)
	c := apitest.NewSimulatedCluster(f.T, f.path(name))
	f.wantRemedy(c.Start(0, f.configure), version, remedy)
	if after := f.checksums(name); !maps.Equal(before, after) {
		f.Errorf("the files of %s have changed from\n%v\nto\n%v", name, before, after)
	}
}

func (f *frozen) checksums(name string) map[string]uint32 {
	sums := map[string]uint32{}
	files := os.DirFS(f.path(name))
	f.must(fs.WalkDir(files, ".", func(path string, entry fs.DirEntry, err error) error {
		if err != nil || entry.IsDir() {
			return err
		}
		sums[path] = crc32.ChecksumIEEE(f.read(filepath.Join(name, path)))
		return nil
	}))
	return sums
}

// A webhook of 0.2 or 0.3 must continue after the conversion of its collection's search index.
func TestFrozenPositionSurvivesANewPlan(t *testing.T) {
	simulateFrozen(t, 12, "node.json", func(f *frozen) {
		s := f.start("stopped").Nodes[0].Server
		root := []string{"Authorization: " + basicAuthorization(f.Superuser, f.Password)}
		f.send(s, frozenCheck{Method: "PUT", Target: f.App + "/notes/_settings", Headers: root, Body: []byte(`{"search":["text"]}`)})
		time.Sleep(10 * time.Second)
		for _, step := range f.Resumes[:2] {
			f.send(s, step)
		}
	})
}
