package appconfig

import (
	"context"
	"fmt"
	"log/slog"
	"time"

	"github.com/trellisdb/trellis/api/internal/base/cluster"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/jsontext"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
)

// saveCheckTimeout limits the delay of a save whose application's partition is unavailable.
const saveCheckTimeout = 2 * time.Second

// saveGuard fails a building deployment if an administrator saves one of the [remaining] settings
// that it changes. [Service.CheckRemaining] compares values, so it misses a save of the current
// value, although that also states what the setting must be. It is safe for concurrent use.
type saveGuard struct {
	service *Service
	log     *slog.Logger
}

// recordSaves is a [cluster.Proposer] that reports each patch of an application's record to a
// [saveGuard].
type recordSaves struct {
	next  cluster.Proposer
	guard *saveGuard
}

// Propose implements [cluster.Proposer].
func (p recordSaves) Propose(ctx context.Context, app entity.AppID, cmd command.Command) (command.Outcome, error) {
	out, err := p.next.Propose(ctx, app, cmd)
	if err != nil {
		return out, err
	}
	if out.Fault != nil || app != entity.Management {
		return out, nil
	}
	for part := range command.All(cmd.Op) {
		update, isUpdate := part.(command.UpdateEntity)
		if isUpdate && update.Rules.Collection == command.Applications().Collection {
			p.guard.recordSaved(ctx, update.Target.ID, update.Patch)
		}
	}
	return out, nil
}

func (g *saveGuard) recordSaved(ctx context.Context, app entity.ID, patch []byte) {
	g.saved(ctx, app, func(r *remaining) (setting string) {
		for name := range r.Record {
			if _, found := jsontext.Find(patch, name); found {
				setting = max(setting, name)
			}
		}
		return setting
	})
}

func (g *saveGuard) webhookSaved(ctx context.Context, app entity.ID, name string) {
	g.saved(ctx, app, func(r *remaining) string {
		if _, planned := r.Webhooks[name]; planned {
			return "webhooks." + name
		}
		return ""
	})
}

func (g *saveGuard) providerSaved(ctx context.Context, app entity.ID, name string) {
	g.saved(ctx, app, func(r *remaining) string {
		if r.Providers != nil && r.changesProvider(name) {
			return providerPrefix + name
		}
		return ""
	})
}

// saved calls [saveGuard.failDeployment]. It only logs an error, because the save has succeeded,
// and the settings in the registry must stay writable while the application is unavailable.
func (g *saveGuard) saved(ctx context.Context, app entity.ID, overlap func(*remaining) string) {
	ctx, cancel := context.WithTimeout(ctx, saveCheckTimeout)
	defer cancel()
	err := g.failDeployment(ctx, app, overlap)
	if err != nil && fault.ClientError(err) == nil { // The application or the build may have ended.
		g.log.Warn("failed to compare a saved setting with the pending deployment", "app", app, "error", err)
	}
}

// failDeployment ends the application's building deployment if overlap names a setting.
func (g *saveGuard) failDeployment(ctx context.Context, id entity.ID, overlap func(*remaining) string) error {
	app, err := g.service.Directory.ApplicationByID(ctx, id)
	if err != nil {
		return err
	}
	var deployment uint64
	var submission command.SubmitDeployment
	err = cluster.Read(ctx, g.service.Cluster, app.Number, func(v *storage.View) (err error) {
		deployment, submission, err = cluster.PendingSubmission(v, app.Number)
		return err
	})
	if err != nil {
		return err
	}
	if len(submission.Remaining) == 0 {
		return nil
	}
	r, err := decodeRemaining(submission.Remaining)
	if err != nil {
		return err
	}
	setting := overlap(r)
	if setting == "" {
		return nil
	}
	reason := fmt.Sprintf("%.300s was changed during the build; review the change and deploy again", setting)
	return g.service.propose(ctx, app.Number, command.EndDeployment{Deployment: deployment, Error: reason})
}
