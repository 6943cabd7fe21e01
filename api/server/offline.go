package server

import (
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/trellisdb/trellis/api/internal/base/cluster"
	"github.com/trellisdb/trellis/api/internal/base/directory"
	"github.com/trellisdb/trellis/api/internal/ext/signin/providers"
	"github.com/trellisdb/trellis/api/internal/ext/transfer"
	"github.com/trellisdb/trellis/api/internal/ext/transfer/export"
	"github.com/trellisdb/trellis/api/internal/usergrid/accounts"
	"github.com/trellisdb/trellis/api/internal/usergrid/assets"
	"github.com/trellisdb/trellis/api/schema"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/tables"
	format "github.com/trellisdb/trellis/storage/transfer"
)

// ExportOptions selects the contents of an export.
type ExportOptions = transfer.ExportOptions

// ExportState writes an export of an application from a restored state, without running a server.
// The state must contain the system partition and the application's partition, as of the given
// time. The settings provide the bucket of files, which is only read, and the keys that decrypt
// the settings of identity providers.
func (c *Config) ExportState(ctx context.Context, state *storage.State, org, name string, at time.Time, o ExportOptions, w io.Writer) error {
	if o.Collection != "" {
		t, err := schema.Of(o.Collection)
		if err != nil {
			return err
		}
		o.Collection = t.Collection
	}
	restored := restoredState{state}
	dir, err := c.openRestoredDirectory(ctx, restored)
	if err != nil {
		return err
	}
	app, err := dir.Application(ctx, org, name)
	if err != nil {
		return err
	}
	bucket, err := c.Bucket.Open()
	if err != nil {
		return err
	}
	if bucket != nil {
		defer bucket.Close()
	}
	openObject := func(ctx context.Context, _ entity.AppID, _ entity.ID, b *entity.Blob, offset, size int64) (io.ReadCloser, error) {
		if bucket == nil {
			return nil, errors.New("file is stored in a bucket; provide the asset-s3-… settings, or pass --without-data")
		}
		return assets.Bucket{Client: bucket}.Get(ctx, b.Object, offset, size)
	}
	options := o.For(transfer.App{Number: app.Number, ID: app.ID, Name: app.FullName()}, at, providers.Settings{Accounts: accounts.ForExport(restored, dir)}, openObject)
	if o.Collection == "" {
		if _, err := options.Settings(ctx); err != nil {
			return fmt.Errorf("read application settings, which may require the secret-key-file or cluster-secret that was in use: %w", err)
		}
	}
	return cluster.Read(ctx, restored, app.Number, func(v *storage.View) error {
		return export.Write(ctx, v, options, format.NewWriter(w))
	})
}

func (c *Config) openRestoredDirectory(ctx context.Context, restored restoredState) (*directory.Directory, error) {
	if err := c.readKeys(); err != nil {
		return nil, err
	}
	var record entity.Cluster
	err := cluster.Read(ctx, restored, entity.Management, func(v *storage.View) (err error) {
		record, _, err = tables.Cluster.Get(v)
		return err
	})
	if err != nil {
		return nil, err
	}
	return directory.New(c.Directory, record.Key, restored, nil)
}

// restoredState implements [directory.Cluster] for a state that never changes.
type restoredState struct{ state *storage.State }

// View implements [cluster.Viewer].
func (r restoredState) View(_ context.Context, app entity.AppID) (*storage.View, error) {
	system := r.state.View(entity.System)
	if app == entity.Management {
		return system, nil
	}
	route, found, err := tables.Routes.Get(system, app)
	if err = errors.Join(err, system.Close()); err != nil {
		return nil, err
	}
	if !found {
		return nil, fmt.Errorf("application %d has no route", app)
	}
	return r.state.View(route.Partition), nil
}

// Propose implements [cluster.Proposer]. It always fails.
func (restoredState) Propose(context.Context, entity.AppID, command.Command) (command.Outcome, error) {
	return command.Outcome{}, errors.New("restored state is read-only")
}

// Version implements [directory.Cluster].
func (restoredState) Version(context.Context, entity.AppID) (v entity.Version, err error) {
	return v, nil
}
