package appconfig

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"time"

	"github.com/trellisdb/trellis/api/internal/base/cluster"
	"github.com/trellisdb/trellis/api/internal/base/directory"
	"github.com/trellisdb/trellis/api/internal/ext"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/jsontext"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
)

// saveCheckTimeout limits the delay of a save whose application's partition is unavailable.
const saveCheckTimeout = 2 * time.Second

// pendingPath is the path of the peer call that [saveGuard.servePending] handles.
const pendingPath = "/deployments/pending"

// recordPaths maps the properties of an application's record to their paths in the document. The
// other properties of [remaining.Record] belong to the branding.
var recordPaths = map[string]string{
	"registration_requires_email_confirmation": "auth.requireEmailConfirmation",
	"registration_requires_admin_approval":     "auth.requireApproval",
	directory.SignInProperty:                   "auth.signIn",
	"accesstokenttl":                           "auth.tokenTtl",
	directory.RedirectURIs:                     "auth.redirectUris",
	directory.RateOfAddress:                    "rateLimits.address",
	directory.RateOfUser:                       "rateLimits.user",
	directory.RateOfAll:                        "rateLimits.all",
}

// saveGuard fails a building deployment if an administrator saves one of the [remaining] settings
// that it changes. [Service.CheckRemaining] compares values, so it misses a save of the current
// value, although that also states what the setting must be. It is safe for concurrent use.
type saveGuard struct {
	service *Service
	node    ext.Cluster
	api     ext.API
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
				setting = max(setting, cmp.Or(recordPaths[name], "branding"))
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
	pending, err := g.readPending(ctx, app.Number)
	if fault.Is(err, fault.NoReplica) {
		pending, err = g.fetchPending(ctx, app.Number, err)
	}
	if err != nil {
		return err
	}
	if pending.Remaining == nil {
		return nil
	}
	setting := overlap(pending.Remaining)
	if setting == "" {
		return nil
	}
	reason := fmt.Sprintf("%.300s was changed during the build; review the change and deploy again", setting)
	return g.service.propose(ctx, app.Number, command.EndDeployment{Deployment: pending.Deployment, Error: reason})
}

// pendingSettings names the settings that a building deployment changes. Nodes exchange it as JSON.
type pendingSettings struct {
	Deployment uint64 `json:"deployment"`
	// Remaining has only the keys of its maps, because the values can be large. It is nil if no
	// building deployment has such settings.
	Remaining *remaining `json:"remaining"`
}

// readPending reads from this node's replica. It returns a NoReplica error if there is none.
func (g *saveGuard) readPending(ctx context.Context, app entity.AppID) (pendingSettings, error) {
	var deployment uint64
	var submission command.SubmitDeployment
	err := cluster.Read(ctx, g.service.Cluster, app, func(v *storage.View) (err error) {
		deployment, submission, err = cluster.PendingSubmission(v, app)
		return err
	})
	if err != nil {
		return pendingSettings{}, err
	}
	if len(submission.Remaining) == 0 {
		return pendingSettings{}, nil
	}
	r, err := decodeRemaining(submission.Remaining)
	if err != nil {
		return pendingSettings{}, err
	}
	clearValues(r.Record)
	clearValues(r.Webhooks)
	clearValues(r.Transitions)
	if r.Providers != nil {
		clearValues(*r.Providers)
	}
	return pendingSettings{Deployment: deployment, Remaining: r}, nil
}

func clearValues[V any](m map[string]V) {
	var zero V
	for key := range m {
		m[key] = zero
	}
}

// fetchPending calls [saveGuard.readPending] on the first node with a replica that responds.
// noReplica is the error of the local read.
func (g *saveGuard) fetchPending(ctx context.Context, app entity.AppID, noReplica error) (pendingSettings, error) {
	lastErr := noReplica
	for _, node := range g.node.ForwardTargets(noReplica) {
		text, err := g.api.CallPeer(ctx, node, pendingPath, mustMarshal(app))
		if err != nil {
			lastErr = err
			continue
		}
		var pending pendingSettings
		err = json.Unmarshal(text, &pending)
		return pending, err
	}
	return pendingSettings{}, lastErr
}

// servePending handles another node's [saveGuard.fetchPending].
func (g *saveGuard) servePending(body []byte) ([]byte, error) {
	var app entity.AppID
	if err := json.Unmarshal(body, &app); err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(context.Background(), saveCheckTimeout)
	defer cancel()
	pending, err := g.readPending(ctx, app)
	if err != nil {
		return nil, err
	}
	return json.Marshal(pending)
}
