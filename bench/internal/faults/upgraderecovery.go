package faults

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http"
	"time"

	"github.com/trellisdb/trellis/bench/internal/client"
)

// quota holds the fields of an application's quota that the harness uses.
type quota struct {
	Used, UsedByFiles int
	Counting          bool
}

// fixtureQuota returns the quota of the fixture's application, as node 0 reports it.
func (u *upgrader) fixtureQuota() (quota, error) {
	var v struct{ Data quota }
	path := fmt.Sprintf("/management/orgs/%s/apps/%s/quota", u.fixture.app.Org, u.fixture.app.App)
	err := u.SuperuserRequest(u.Cluster.Addr(0), http.MethodGet, path, &v)
	return v.Data, err
}

// verifyUsage waits until the data that the older version wrote is counted. It checks the usage of
// files exactly; "trellis check" later recounts all usage.
func (u *upgrader) verifyUsage(ctx context.Context) error {
	return client.Retry(ctx, archiveTimeout, func() error {
		q, err := u.fixtureQuota()
		if err != nil {
			return err
		}
		files := len(fileContent())
		if u.fixture.upload != "" {
			files += len(uploadStart + uploadEnd)
		}
		if q.Counting || q.UsedByFiles != files || q.Used < files+len(wideNote()) {
			return fmt.Errorf("got %+v, want a completed count with %d bytes of files and at least %d other bytes", q, files, len(wideNote()))
		}
		return nil
	})
}

// verifyPointInTimeRestore restores the upgraded cluster from its archive. The result must be
// paused, and must contain the fixture.
func (u *upgrader) verifyPointInTimeRestore(ctx context.Context) error {
	check, err := newRestoreCheck(ctx, u.TestCluster, u.to, "ledgers")
	if err != nil {
		return err
	}
	fixture := *u.fixture // Record the responses again, because earlier steps changed the data.
	if fixture.responses, err = fixture.readAll(ctx, u.Cluster.Addr(0)); err != nil {
		return err
	}
	if err := errors.Join(check.runWhile(ctx, func() error { return client.Sleep(ctx, 2*time.Second) }), check.checkpoint(ctx)); err != nil {
		return err
	}
	// The check waits only for the ledgers, which can be in another partition than the migration.
	err = client.Retry(ctx, archiveTimeout, func() error {
		export, err := offlineTool(ctx, u.TestCluster, u.to, "export", "--from", check.store, "--at", formatTime(check.checkpoints[0]),
			"--org", fixture.app.Org, "--app", "closed", "--collection", "plans", "-o", "-")
		if err != nil {
			return err
		}
		if !bytes.Contains(export, []byte(`"migrated"`)) {
			return errors.New("the archive lacks the migration")
		}
		return nil
	})
	if err != nil {
		return err
	}
	return check.verify(ctx, rand.New(rand.NewPCG(u.Seed, 0)), 1, func(addr string) error {
		var v struct{ Data struct{ Paused bool } }
		if err := u.SuperuserRequest(addr, http.MethodGet, "/system/cluster", &v); err != nil || !v.Data.Paused {
			return errors.Join(errors.New("restored cluster is not paused"), err)
		}
		return fixture.compare(ctx, addr)
	})
}
