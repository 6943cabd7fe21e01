package faults

import (
	"archive/tar"
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"net/http"
	"os"

	"github.com/klauspost/compress/zstd"

	"github.com/trellisdb/trellis/bench/internal/client"
	"github.com/trellisdb/trellis/bench/internal/harness"
)

// frozenData describes the data that the freeze command has saved. The tests of later releases read
// it as JSON, so only add fields.
type frozenData struct {
	Time                        int64 // of the last write, in Unix milliseconds
	Superuser, Password, Secret string
	App                         string        // path of the main application
	Acknowledged                []string      // names of entities in its collection "writes"
	Reads                       []frozenCheck // as the version that wrote the data has responded
	Resumes                     []frozenCheck // continue, in order, what that version has begun
}

// frozenCheck is a request that must succeed.
type frozenCheck struct {
	Method, Target string
	Headers        []string `json:",omitempty"`
	Body           []byte   `json:",omitempty"` // {soon} stands for a time in the next second
	Want           any      `json:",omitempty"` // JSON that the response must contain
	SHA256         string   `json:",omitempty"` // checksum of the response
}

// describeFixture creates the fixture in a cluster, and returns its description.
func describeFixture(ctx context.Context, b *harness.TestCluster, protocol uint32) (*frozenData, error) {
	root := client.Target{Addr: b.Cluster.Addr(0)} // Checking a password in each test would be slow.
	conn := client.NewConn(root.Addr, client.Timeout)
	if err := errors.Join(root.SignIn(conn, b.Superuser, b.Password), conn.Close()); err != nil {
		return nil, err
	}
	create := createFixture
	if protocol < firstReleaseProtocol {
		create = createEarlyFixture
	}
	s, err := create(ctx, b.Application(0), "Authorization: Bearer "+root.Token, protocol)
	if err != nil {
		return nil, err
	}
	frozen := &frozenData{Superuser: b.Superuser, Password: b.Password, Secret: b.Secret(), App: s.app.Path(), Resumes: s.resumes()}
	for _, r := range s.reads {
		frozen.Reads = append(frozen.Reads, s.check(r, s.responses[r.caller+" "+r.path]))
	}
	frozen.Reads = append(frozen.Reads, s.fileCheck("{app}/items/lamp", fileContent()))
	return frozen, nil
}

// createEarlyFixture is like [createFixture], but omits what a build before 0.1.0 rejects.
func createEarlyFixture(ctx context.Context, app client.Application, root string, _ uint32) (*upgradeFixture, error) {
	s := &upgradeFixture{app: app, callers: map[string]string{"root": root, "app": "Authorization: Bearer " + app.Token}}
	for _, w := range fixtureWrites {
		if err := s.do(ctx, w, nil); err != nil {
			fmt.Fprintf(os.Stderr, "omitted: %.200s\n", err)
		}
	}
	for _, r := range fixtureReads {
		r.method = http.MethodGet
		if r.caller == "app" && s.do(ctx, r, nil) == nil {
			s.reads = append(s.reads, r)
		}
	}
	if err := uploadFile(app.Target, app.Path("items", "lamp"), fileContent()); err != nil {
		return nil, err
	}
	var err error
	s.responses, err = s.readAll(ctx, app.Addr)
	return s, err
}

func (s *upgradeFixture) check(r fixtureRequest, want any, headers ...string) frozenCheck {
	return frozenCheck{
		Method: cmp.Or(r.method, http.MethodGet), Target: s.target(r), Headers: append(s.headersOf(r), headers...),
		Body: []byte(s.expand(r.body)), Want: want,
	}
}

func (s *upgradeFixture) fileCheck(path string, content []byte) frozenCheck {
	check := s.check(fixtureRequest{caller: "app", path: path}, nil, "Accept: application/octet-stream")
	check.SHA256 = fmt.Sprintf("%x", sha256.Sum256(content))
	return check
}

// resumes returns the requests of [upgradeFixture.verifyResume].
func (s *upgradeFixture) resumes() []frozenCheck {
	if s.scheduled == "" {
		return nil
	}
	notification := "{app}/notifications/" + s.scheduled
	checks := []frozenCheck{
		s.check(fixtureRequest{"ann", "PUT", "{app}/notes/mine", `{"text":"later"}`}, nil),
		s.check(fixtureRequest{caller: "app", path: "{app}/notes/_changes?since=" + s.position}, json.RawMessage(`{"changes":[{"set":{"text":"later"}}]}`)),
		s.check(idempotentWrite, nil, idempotencyHeader),
		s.check(fixtureRequest{caller: "app", path: "{app}/orders"}, json.RawMessage(`{"count":1}`)),
		s.check(fixtureRequest{"app", "PUT", notification, `{"deliver":{soon}}`}, nil),
		s.check(fixtureRequest{caller: "app", path: notification}, json.RawMessage(`{"entities":[{"state":"FINISHED","statistics":{"sent":1}}]}`)),
	}
	if s.upload == "" {
		return checks
	}
	patch := s.check(fixtureRequest{"ann", "PATCH", s.upload, uploadEnd}, nil,
		"Tus-Resumable: 1.0.0", fmt.Sprint("Upload-Offset: ", len(uploadStart)), "Content-Type: application/offset+octet-stream")
	return append(checks, patch, s.fileCheck("{app}/clips/surf", []byte(uploadStart+uploadEnd)))
}

// writeArchive writes a compressed tar archive. Its window spans the files, which are similar.
func writeArchive(path string, files fs.FS) error {
	file, err := os.Create(path)
	if err != nil {
		return err
	}
	compressor, err := zstd.NewWriter(file, zstd.WithEncoderLevel(zstd.SpeedBestCompression), zstd.WithWindowSize(64<<20))
	if err != nil {
		return errors.Join(err, file.Close())
	}
	archive := tar.NewWriter(compressor)
	return errors.Join(archive.AddFS(files), archive.Close(), compressor.Close(), file.Close())
}
