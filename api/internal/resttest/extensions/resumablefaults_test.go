package extensions_test

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/internal/base/cluster"
	"github.com/trellisdb/trellis/api/internal/resttest"
	"github.com/trellisdb/trellis/api/server"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/objects"
	"github.com/trellisdb/trellis/internal/testutil/waittest"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/storagetest"
)

// openPatch is a PATCH with a chunked body that has not ended yet.
type openPatch struct {
	*testing.T
	net.Conn
}

func startPatch(u resttest.Upload, offset int) openPatch {
	u.Helper()
	conn, err := u.Dial(u.Context(), nil)
	if err != nil {
		u.Fatal(err)
	}
	u.Cleanup(func() { conn.Close() })
	fmt.Fprintf(conn, "PATCH %s HTTP/1.1\r\nHost: test\r\nAuthorization: Bearer %s\r\nTus-Resumable: 1.0.0\r\nUpload-Offset: %d\r\n"+
		"Content-Type: application/offset+octet-stream\r\nTransfer-Encoding: chunked\r\n\r\n", u.Path, u.Token, offset)
	return openPatch{u.T, conn}
}

func (p openPatch) send(data string) { fmt.Fprintf(p, "%x\r\n%s\r\n", len(data), data) }

func (p openPatch) end() apitest.Response {
	p.Helper()
	p.send("")
	return p.response()
}

func (p openPatch) response() apitest.Response {
	p.Helper()
	resp, err := http.ReadResponse(bufio.NewReader(p), nil)
	if err != nil {
		p.Fatal(err)
	}
	body, _ := io.ReadAll(resp.Body)
	return apitest.NewResponse(resp.StatusCode, resp.Header, body)
}

func (e uploadEnv) awaitSpooled(n int) {
	e.Helper()
	waittest.Until(e.T, fmt.Sprintf("the spool has %d bytes", n), func() bool { return e.Assets.Spool().Used() == int64(n) })
}

func TestBrokenAndSupersededPatches(t *testing.T) {
	withBothStores(t, func(t *testing.T, remote bool) {
		e := openUploadEnv(t, remote, nil)
		u := e.create(e.Rest, randomText(50_000))
		broken := startPatch(u, 0)
		broken.send(u.Content[:20_000])
		e.awaitSpooled(20_000)
		broken.Close()
		waittest.Until(t, "the bytes of the broken request are stored", func() bool { return u.Offset() == 20_000 })
		e.awaitSpooled(0)

		// The first request would store a tail, and the second one the last part.
		for _, stale := range []struct{ offset, size int }{{20_000, 10_000}, {25_000, 25_000}} {
			stalled := startPatch(u, stale.offset)
			stalled.send(strings.Repeat("?", stale.size))
			waittest.Until(t, "the stalled request has been read", func() bool { return e.Assets.Spool().Used() >= int64(stale.size) })
			u.Store(u.Offset(), stale.offset+5000)
			e.awaitSpooled(0)
			wantStatus(t, "superseded request", stalled.response(), 409, "another request")
		}
		deleted := e.create(e.Rest, "hello")
		stalled := startPatch(deleted, 0)
		stalled.send("he")
		e.awaitSpooled(2)
		wantStatus(t, "DELETE", resttest.Tus(e.Rest, "DELETE", deleted.Path, ""), 204, "")
		wantStatus(t, "request for a deleted upload", stalled.response(), 404, "")
		u.Resume()
		e.awaitObjects(1)
		e.check()
	})
}

func TestFinishAuthenticatesAgain(t *testing.T) {
	e := openUploadEnv(t, false, nil)
	u := e.create(e.signUp("ann"), "hello")
	running := startPatch(u, 0)
	running.send("he")
	e.awaitSpooled(2)
	manageSite(e.SiteClient, "PUT", e.App+"/users/ann/revoketokens", "", "", 200)
	running.send("llo")
	wantStatus(t, "revoked token", running.end(), 401, "")
	u.Rest = e.As(e.Login(e.App, "ann", "s3same-open"))
	if offset, n := u.Offset(), e.countClips(); offset != 4 || n != 0 {
		t.Errorf("got offset %d and %d entities, want 4 and 0", offset, n)
	}
	u.Resume()
}

// crashPoint simulates the crash of a node before or after one of the effects of a request. All
// later effects fail too.
type crashPoint struct{ left atomic.Int64 }

const neverCrash = 1 << 60

func (p *crashPoint) around(effect func() error) error {
	if p.left.Add(-1) < 0 {
		return fault.New(fault.Timeout, "injected crash")
	}
	err := effect()
	if p.left.Add(-1) < 0 {
		return fault.New(fault.Timeout, "injected crash")
	}
	return err
}

type crashingProposer struct {
	cluster.Proposer
	*crashPoint
}

func (p crashingProposer) Propose(ctx context.Context, app entity.AppID, cmd command.Command) (out command.Outcome, err error) {
	err = p.around(func() error { out, err = p.Proposer.Propose(ctx, app, cmd); return err })
	return out, err
}

type crashingBucket struct {
	server.Objects
	*crashPoint
}

func (b crashingBucket) Get(ctx context.Context, key string, offset, size int64) (io.ReadCloser, error) {
	if err := b.around(func() error { return nil }); err != nil {
		return nil, err
	}
	return b.Objects.Get(ctx, key, offset, size)
}

func (b crashingBucket) Stat(ctx context.Context, key string) (o objects.Object, err error) {
	err = b.around(func() error { o, err = b.Objects.Stat(ctx, key); return err })
	return o, err
}

func (b crashingBucket) Delete(ctx context.Context, key string) error {
	return b.around(func() error { return b.Objects.Delete(ctx, key) })
}

func (b crashingBucket) StartUpload(ctx context.Context, key string) (id string, err error) {
	err = b.around(func() error { id, err = b.Objects.StartUpload(ctx, key); return err })
	return id, err
}

func (b crashingBucket) PutPart(ctx context.Context, key, upload string, number int, r io.ReaderAt, size int64) (p objects.Part, err error) {
	err = b.around(func() error { p, err = b.Objects.PutPart(ctx, key, upload, number, r, size); return err })
	return p, err
}

func (b crashingBucket) CompleteUpload(ctx context.Context, key, upload string, parts []objects.Part) error {
	return b.around(func() error { return b.Objects.CompleteUpload(ctx, key, upload, parts) })
}

func TestCrashAtEachStepCreatesOneEntity(t *testing.T) {
	withBothStores(t, func(t *testing.T, remote bool) {
		var crash crashPoint
		crash.left.Store(neverCrash)
		e := openUploadEnv(t, remote, func(c *server.Config) {
			c.Proposer = func(p cluster.Proposer) cluster.Proposer { return crashingProposer{p, &crash} }
			if remote {
				c.Objects = crashingBucket{c.Objects, &crash}
			}
		})
		var all []resttest.Upload
		for crashed := true; crashed; {
			u := e.create(e.Rest, "hello, world")
			u.Store(0, 5)
			crash.left.Store(int64(len(all)))
			a := u.Patch(5, 12)
			crashed = crash.left.Swap(neverCrash) < 0
			all = append(all, u)
			if finished := u.Offset() == 12; finished != (a.Status == 204) || finished != (e.countClips() == len(all)) {
				t.Errorf("step %d: got status %d, offset %d and %d entities", len(all), a.Status, u.Offset(), e.countClips())
			}
			u.Resume()
			if n := e.countClips(); n != len(all) {
				t.Fatalf("step %d: got %d entities", len(all), n)
			}
		}
		for _, u := range all {
			resttest.Tus(e.Rest, "DELETE", u.Path, "")
		}
		e.awaitObjects(len(all))
		e.check()
	})
}

func TestResumableUploadSurvivesAnOutageOfS3(t *testing.T) {
	e := openUploadEnv(t, true, nil)
	u := e.create(e.Rest, "hello, world")
	u.Store(0, 5)
	e.store.SetDown(true)
	wantStatus(t, "PATCH", u.Patch(5, 12), 503, "object store")
	if offset := u.Offset(); offset != 5 {
		t.Errorf("offset is %d, want 5", offset)
	}
	e.store.SetDown(false)
	u.Resume()
}

// TestUploadWithoutItsObjectsIsDiscarded creates the states that a restore can leave.
func TestUploadWithoutItsObjectsIsDiscarded(t *testing.T) {
	var bucket server.Objects
	e := openUploadEnv(t, true, func(c *server.Config) { bucket = c.Objects })
	e.allow(1 << 30)
	before := e.used()
	for name, test := range map[string]struct {
		stored int
		lose   func()
	}{
		"missing tail":  {5, func() { bucket.DeleteAll(t.Context(), "") }},
		"missing parts": {objects.MinPart, func() { bucket.AbortUploads(t.Context(), "") }},
		"changed part": {objects.MinPart, func() {
			key, id, _ := strings.Cut(e.store.Uploads(t, "data")[0], " ")
			bucket.PutPart(t.Context(), key, id, 1, strings.NewReader("other"), 5)
		}},
	} {
		u := e.create(e.Rest, randomText(test.stored+5))
		u.Store(0, test.stored)
		test.lose()
		a := u.Patch(test.stored, test.stored+5)
		if name == "changed part" && a.Status == 204 { // SeaweedFS keeps the earlier versions of a part.
			e.OK("DELETE", "/clips/"+u.Resume()["uuid"].(string), "")
			continue
		}
		wantStatus(t, name, a, 404, "discarded")
		wantStatus(t, name, u.Head(), 404, "")
		waittest.Until(t, "the parts are deleted", func() bool { return len(e.store.Uploads(t, "data")) == 0 })
	}
	if used := e.used(); used != before {
		t.Errorf("usage is %d, want %d", used, before)
	}
	e.check()
}

func TestResumableUploadOnAFullDisk(t *testing.T) {
	var free atomic.Uint64
	free.Store(1 << 40)
	e := openUploadEnv(t, false, func(c *server.Config) {
		c.Node.Storage.FS = storagetest.WithFreeSpace(storagetest.NewDisk(), &free)
		c.Node.SpaceInterval = 20 * time.Millisecond
	})
	setFree := func(n uint64) {
		free.Store(n)
		waittest.Until(t, "the node has measured its disk", func() bool { return e.Node.DiskSpace().Free == n })
	}
	kept, deleted := e.create(e.Rest, "hello"), e.create(e.Rest, "hello")
	kept.Store(0, 2)
	setFree(256 << 20) // Deletes are accepted.
	wantStatus(t, "POST", resttest.PostUpload(e.Rest, e.App+"/clips", 5), 503, "disk")
	wantStatus(t, "PATCH", kept.Patch(kept.Offset(), 5), 503, "disk")
	wantStatus(t, "DELETE", resttest.Tus(e.Rest, "DELETE", deleted.Path, ""), 204, "")
	setFree(1 << 40)
	kept.Resume()
}
