package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http"
	"path/filepath"
	"slices"
	"time"

	"github.com/trellisdb/trellis/bench/internal/client"
	"github.com/trellisdb/trellis/bench/internal/server"
)

const (
	blobTestFiles     = 6
	blobTestFileBytes = 2 << 20
	// minCompactionRounds is the number of flushes that the older version always makes, because the
	// first blob file to disappear may already have been obsolete.
	minCompactionRounds = 2
	// maxCompactionRounds is the number of flushes within which Pebble must compact a table.
	maxCompactionRounds = 12
)

// blobTestFile returns the path and the incompressible content of the n'th file.
func blobTestFile(app client.Target, n int) (path string, content []byte) {
	content = make([]byte, blobTestFileBytes)
	_, _ = rand.NewChaCha8([32]byte{byte(n)}).Read(content) // Read never fails.
	return app.Path("attachments", fmt.Sprintf("file%d", n)), content
}

// verifyBlobFileDowngrade checks that the older version can read and compact the Pebble blob files
// that the newer version writes. Only node 0 must be upgraded, and it is upgraded again at the end.
func (u *upgrader) verifyBlobFileDowngrade(ctx context.Context) error {
	app := u.apps[0].At(u.cluster.Addr(0))
	retry := func(do func() error) error { return client.Retry(ctx, u.convergeTimeout, do) }
	upload := func(n int) error {
		path, content := blobTestFile(app, n)
		caller := u.application(0).Caller(0)
		return errors.Join(caller.Call(ctx, http.MethodPut, path, map[string]int{"n": n}, "", nil), caller.Close(),
			retry(func() error { return uploadFile(app, path, content) }))
	}
	compare := func() (err error) {
		for n := 0; n < blobTestFiles && err == nil; n++ {
			path, content := blobTestFile(app, n)
			err = retry(func() error { return compareFile(app, path, content) })
		}
		return err
	}
	for n := range blobTestFiles + 1 {
		if err := upload(n); err != nil {
			return err
		}
	}
	// Delete the additional file, so that the older version also finds deletion records and garbage.
	extra, _ := blobTestFile(app, blobTestFiles)
	caller := u.application(0).Caller(0)
	if err := errors.Join(caller.Call(ctx, http.MethodDelete, extra, nil, "delete-file", nil), caller.Close()); err != nil {
		return err
	}
	// Reading the files makes node 0 apply them, and stopping it flushes its memtables.
	if err := errors.Join(compare(), u.cluster.Stop(0)); err != nil {
		return err
	}
	written := u.blobFiles()
	if len(written) == 0 {
		return errors.New("the newer version wrote no blob files")
	}
	if err := errors.Join(u.replace(ctx, 0, u.from), compare()); err != nil {
		return err
	}
	// Replacing a file creates garbage in a blob file. The older version stores values in its
	// tables, so it deletes a blob file when it has compacted all tables that refer to the file.
	isDeleted := func(name string) bool { return !slices.Contains(u.blobFiles(), name) }
	rounds := 0
	for ; rounds < minCompactionRounds || !slices.ContainsFunc(written, isDeleted); rounds++ {
		if rounds == maxCompactionRounds {
			return fmt.Errorf("no blob file was compacted after %d flushes", rounds)
		}
		if err := errors.Join(upload(rounds%blobTestFiles), u.exitError(), u.replace(ctx, 0, u.from)); err != nil {
			return err
		}
	}
	if err := errors.Join(compare(), u.exitError(), u.cluster.Stop(0)); err != nil {
		return err
	}
	report, err := server.Check(ctx, u.from, u.cluster.DataDir(0))
	if err != nil || !report.Clean {
		return errors.Join(fmt.Errorf("check by the older version failed: %s", report.Output), err)
	}
	fmt.Fprintf(u.out, "the older version read %d blob files, and compacted them after %d flushes\n", len(written), rounds)
	return errors.Join(u.replace(ctx, 0, u.to), compare())
}

// blobFiles returns the paths of the blob files in the state database of node 0.
func (u *upgrader) blobFiles() []string {
	paths, _ := filepath.Glob(filepath.Join(u.cluster.DataDir(0), "state", "*.blob")) // A malformed pattern matches nothing.
	return paths
}

// quota holds the fields of an application's quota that the harness uses.
type quota struct {
	Used, UsedByFiles int
	Counting          bool
}

// fixtureQuota returns the quota of the fixture's application, as node 0 reports it.
func (u *upgrader) fixtureQuota() (quota, error) {
	var v struct{ Data quota }
	path := fmt.Sprintf("/management/orgs/%s/apps/%s/quota", u.fixture.app.Org, u.fixture.app.App)
	err := u.superuserRequest(u.cluster.Addr(0), http.MethodGet, path, &v)
	return v.Data, err
}

// verifyNothingIsArchivedOrCounted checks that the log archive and quotas are unavailable while the
// cluster still has a node of the older version.
func (u *upgrader) verifyNothingIsArchivedOrCounted(ctx context.Context) error {
	if logs, err := filepath.Glob(filepath.Join(u.storeDir(), "log-*")); err != nil || len(logs) > 0 {
		return errors.Join(fmt.Errorf("logs were archived before the last node was upgraded: %v", logs), err)
	}
	return client.Retry(ctx, u.convergeTimeout, func() error {
		if _, err := u.fixtureQuota(); client.StatusOf(err) != http.StatusNotImplemented {
			return errors.Join(errors.New("reading a quota must return status 501 until the last node is upgraded"), err)
		}
		return nil
	})
}

// verifyUsage waits until the data that the older version wrote is counted. It checks the usage of
// files exactly; "trellis check" later recounts all usage.
func (u *upgrader) verifyUsage(ctx context.Context) error {
	return client.Retry(ctx, archiveTimeout, func() error {
		q, err := u.fixtureQuota()
		files := len(fileContent())
		if err == nil && (q.Counting || q.UsedByFiles != files || q.Used < files+len(wideNote())) {
			err = fmt.Errorf("got %+v, want a completed count with %d bytes of files and at least %d other bytes", q, files, len(wideNote()))
		}
		return err
	})
}

// verifyPointInTimeRestore restores the upgraded cluster from its archive. The result must be
// paused, and must contain the fixture.
func (u *upgrader) verifyPointInTimeRestore(ctx context.Context) error {
	check, err := newRestoreCheck(ctx, u.testCluster, u.to, "ledgers")
	if err != nil {
		return err
	}
	fixture := *u.fixture // Record the responses again, because verifyResume changed the data.
	if fixture.responses, err = fixture.readAll(ctx, u.cluster.Addr(0)); err != nil {
		return err
	}
	if err := errors.Join(check.runWhile(ctx, func() error { return client.Sleep(ctx, 2*time.Second) }), check.checkpoint(ctx)); err != nil {
		return err
	}
	return check.verify(ctx, rand.New(rand.NewPCG(u.seed, 0)), 1, func(addr string) error {
		var v struct{ Data struct{ Paused bool } }
		if err := u.superuserRequest(addr, http.MethodGet, "/system/cluster", &v); err != nil || !v.Data.Paused {
			return errors.Join(errors.New("restored cluster is not paused"), err)
		}
		return fixture.compare(ctx, addr)
	})
}
