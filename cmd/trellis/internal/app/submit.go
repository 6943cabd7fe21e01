package app

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/trellisdb/trellis/cmd/trellis/internal/bundle"
	"github.com/trellisdb/trellis/cmd/trellis/internal/client"
	"github.com/trellisdb/trellis/internal/fault"
)

// This file submits, polls and cancels deployments through the REST API.

const (
	// The interval between the polls of a build doubles from minBuildPoll up to maxBuildPoll.
	minBuildPoll = 10 * time.Millisecond
	maxBuildPoll = 500 * time.Millisecond
	// maxBuildOutage is the time for which failed polls are retried, for example during a failover.
	maxBuildOutage = time.Minute
	// dryRunCancelTimeout is the timeout for canceling a dry run after an interrupt.
	dryRunCancelTimeout = 5 * time.Second
)

// States of a deployment. A dry run that succeeds has the state "passed".
const (
	stateBuilding = "building"
	stateActive   = "active"
	stateFailed   = "failed"
)

// deploymentStatus is the server's description of a deployment.
type deploymentStatus struct {
	ID               uint64 // 0 if the server has not recorded the deployment
	State, By, Error string
	DryRun           bool
	Bundle, Release  uint64 // numbers of the activated functions and site release, if any
	Progress         struct{ Scanned, Total uint64 }
	Violations       struct {
		Count, Tolerable uint64
		First            []struct{ Collection, UUID, Reason string }
	}
}

// deploymentResult is the response to a submission.
type deploymentResult struct {
	deploymentStatus
	Changes             []configChange
	Migrations          []migrationStatus
	Unmanaged, Warnings []string
	Access              []collectionAccess
}

// migratesEntities reports whether the deployment passes stored entities through migrations.
func (r *deploymentResult) migratesEntities() bool {
	return len(r.Migrations) > 0 && r.Progress.Total > 0
}

// needsConfirmation reports whether the deployment has failed only because of violations that a
// confirmation waives.
func (s *deploymentStatus) needsConfirmation() bool {
	return s.State == stateFailed && s.Violations.Count > 0 && s.Violations.Tolerable == s.Violations.Count
}

// err returns the error of a deployment that has ended, or nil if it has succeeded.
func (s *deploymentStatus) err() error {
	switch {
	case s.State == stateFailed && s.DryRun:
		return fmt.Errorf("the dry run failed, and nothing was changed: %s", s.Error)
	case s.State == stateFailed:
		return fmt.Errorf("deployment %d failed, and nothing was changed: %s", s.ID, s.Error)
	case s.State == stateActive && s.Error != "":
		return fmt.Errorf("deployment %d is active, but a setting could not be applied: %s", s.ID, s.Error)
	}
	return nil
}

// submission holds the options of one request that submits a deployment.
type submission struct {
	consent
	dryRun bool
	etag   string // required version of the stored settings; empty means any
}

// submit sends the parts, prints the plan, waits until the deployment has ended, and prints its
// violations. A deployment that fails is a result, not an error.
func (d *deployment) submit(ctx context.Context, s submission) (*deploymentResult, error) {
	result, err := d.post(ctx, s)
	if err == nil {
		d.printPlan(result)
		err = d.await(ctx, &result.deploymentStatus)
	}
	switch {
	case err == nil:
		d.printViolations(result)
		return result, nil
	case s.dryRun && result != nil:
		// If this request fails too, the dry run ends by itself and changes nothing.
		_ = d.DoWithTimeout(context.WithoutCancel(ctx), dryRunCancelTimeout, http.MethodDelete, d.deploymentPath(result.ID), nil, nil)
	case result != nil:
		err = d.explainPending(fmt.Sprintf("deployment %d continues on the server", result.ID), err)
	case !s.dryRun && ctx.Err() != nil:
		err = d.explainPending("the deployment may continue on the server", err)
	}
	return nil, err
}

// dryRun is like [deployment.submit] for a dry run, but returns an error if the deployment would
// fail even with confirmation.
func (d *deployment) dryRun(ctx context.Context) (*deploymentResult, error) {
	result, err := d.submit(ctx, submission{dryRun: true})
	if err != nil {
		return result, err
	}
	if result.needsConfirmation() {
		return result, nil
	}
	return result, result.err()
}

// post sends the request that submits the deployment. The result is nil after an error.
func (d *deployment) post(ctx context.Context, s submission) (*deploymentResult, error) {
	request := struct {
		Config    json.RawMessage `json:"config,omitempty"`
		Functions *bundle.Bundle  `json:"functions,omitempty"`
		Site      uint64          `json:"site,omitempty"`
	}{Functions: d.functions, Site: d.upload.Release}
	if d.settings != nil {
		request.Config = d.settings.json
	}
	api := d.Client
	api.IfMatch = s.etag
	path := d.AppPath(fmt.Sprintf("/deployments?dryRun=%t&prune=%t&allowDestructive=%t&allowWidening=%t", s.dryRun, d.prune, s.destructive, s.widening))
	var response struct{ Data deploymentResult }
	err := api.Exchange(ctx, callTimeout, http.MethodPost, path, request, &response)
	if rejected, ok := errors.AsType[*client.RequestError](err); ok && len(rejected.Data) > 0 {
		err = json.Unmarshal(rejected.Data, &response.Data) // A small build has failed.
	}
	switch {
	case err == nil:
		return &response.Data, nil
	case s.etag != "" && hasStatus(err, http.StatusPreconditionFailed):
		return nil, errors.New("the settings were changed concurrently, so nothing was changed; run the command again to see the new differences")
	case d.settings != nil:
		return nil, d.settings.locate(err)
	}
	return nil, err
}

// await shows the progress of a deployment, and updates status until the deployment has ended.
func (d *deployment) await(ctx context.Context, status *deploymentStatus) error {
	task := fmt.Sprint("deployment ", status.ID)
	if status.DryRun {
		task = "dry run"
	}
	var bar client.Progress
	defer bar.Clear()
	bar.StartEntities(d.cmd.ErrOrStderr(), task, status.Progress.Scanned)
	responded := time.Now()
	for delay := minBuildPoll; status.State == stateBuilding; delay = min(2*delay, maxBuildPoll) {
		if !waitFor(ctx, delay) {
			return context.Cause(ctx)
		}
		var next deploymentStatus
		err := d.Do(ctx, http.MethodGet, d.deploymentPath(status.ID), &next)
		if isTransient(err) && time.Since(responded) < maxBuildOutage {
			continue
		}
		if err != nil {
			return err
		}
		*status, responded = next, time.Now()
		bar.Total = status.Progress.Total
		bar.Add(max(status.Progress.Scanned, bar.Done) - bar.Done)
	}
	return nil
}

// explainPending returns the error for a deployment whose result the command has not awaited.
func (d *deployment) explainPending(state string, cause error) error {
	return fmt.Errorf("%w\n%s; run the same command again to wait for it, or cancel it with %s", cause, state, d.cancelCommand())
}

func (d *deployment) cancelCommand() string { return `"trellis deploy --cancel` + d.AppFlags + `"` }

func (d *deployment) deploymentPath(id uint64) string {
	return d.AppPath(fmt.Sprint("/deployments/", id))
}

// findPending returns the application's deployment that is building, or nil if there is none.
func (d *deployment) findPending(ctx context.Context) (pending *deploymentStatus, err error) {
	var list []deploymentStatus
	err = d.Do(ctx, http.MethodGet, d.AppPath("/deployments"), &list)
	if at := slices.IndexFunc(list, func(s deploymentStatus) bool { return s.State == stateBuilding }); at >= 0 {
		pending = &list[at]
	}
	return pending, err
}

// awaitPending waits until the pending deployment has ended. It ignores a dry run, because the next
// submission cancels that.
func (d *deployment) awaitPending(ctx context.Context) error {
	pending, err := d.findPending(ctx)
	if pending == nil || pending.DryRun {
		return err
	}
	fmt.Fprintf(d.cmd.ErrOrStderr(), "Waiting for deployment %d by %s; to cancel it, run %s\n", pending.ID, client.EscapeLine(pending.By), d.cancelCommand())
	return d.await(ctx, pending)
}

// cancelPending implements "trellis deploy --cancel".
func (d *deployment) cancelPending(ctx context.Context) error {
	pending, err := d.findPending(ctx)
	if err != nil {
		return err
	}
	if pending == nil {
		return fmt.Errorf("no deployment of %s/%s is building", d.Org, d.App)
	}
	if err := d.Do(ctx, http.MethodDelete, d.deploymentPath(pending.ID), nil); err != nil {
		return err
	}
	d.printf("Canceled deployment %d of %s/%s; nothing was changed", pending.ID, d.Org, d.App)
	return nil
}

// hasCode reports whether err is an error response with the given code.
func hasCode(err error, code fault.Code) bool {
	rejected, ok := errors.AsType[*client.RequestError](err)
	return ok && rejected.Code == string(code)
}

// destructiveReasons returns the lines with which the server explains why changes need
// confirmation, or "" if err is another error.
func destructiveReasons(err error) string {
	rejected, ok := errors.AsType[*client.RequestError](err)
	if !ok || rejected.Code != string(fault.ConfirmationRequired) {
		return ""
	}
	_, reasons, _ := strings.Cut(rejected.Description, "\n")
	return reasons
}

// withReasons appends the [destructiveReasons] of a rejection to err.
func withReasons(err, rejection error) error {
	for reason := range strings.Lines(destructiveReasons(rejection)) {
		err = fmt.Errorf("%w\n  %s", err, client.EscapeLine(strings.TrimSuffix(reason, "\n")))
	}
	return err
}

// mayBeContention reports whether another deployment can have caused a rejection: by still
// building, by changing the settings or creating a listed group during the request, or by replacing
// the uploaded release.
func mayBeContention(err error) bool {
	return hasCode(err, fault.Conflict) || hasCode(err, fault.PreconditionFailed) || hasCode(err, fault.Duplicate) || hasCode(err, fault.EntityNotFound)
}
