package app

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"net/url"
	"time"

	"github.com/trellisdb/trellis/cmd/internal/importer"
	"github.com/trellisdb/trellis/internal/backoff"
)

// putSettings applies a restriction to its collection, but adds no unique keys or references. The
// targets of references may not have been imported yet.
func (im *importCommand) putSettings(ctx context.Context, r importer.Restriction) error {
	current, err := im.readModel(ctx, r)
	if err == nil {
		err = im.deploySettings(ctx, r.Collection, r.WithoutNewConstraints(&current.Model).Settings(&current))
	}
	if err != nil {
		return fmt.Errorf("set the rules of collection %s: %w", r.Collection, err)
	}
	return nil
}

// deployConstraints deploys the unique keys and references of a restriction, if it has any.
func (im *importCommand) deployConstraints(ctx context.Context, r importer.Restriction) error {
	if !r.HasConstraints() {
		return nil
	}
	err := im.deploySettings(ctx, r.Collection, map[string]any{"unique": r.Model.Unique, "references": r.Model.References})
	if err != nil {
		return fmt.Errorf("deploy the constraints of collection %s: %w", r.Collection, err)
	}
	return nil
}

// readModel returns the current settings of a restriction's collection, if it changes the model.
func (im *importCommand) readModel(ctx context.Context, r importer.Restriction) (current importer.Settings, err error) {
	if r.Model != nil {
		err = im.get(ctx, url.PathEscape(r.Collection)+"/_settings", &current)
	}
	return current, err
}

// deploySettings changes some settings of a collection, and waits until they are active.
func (im *importCommand) deploySettings(ctx context.Context, collection string, settings map[string]any) error {
	body, err := json.Marshal(settings)
	if err != nil {
		return err
	}
	var stored struct {
		Status struct {
			State      string `json:"state"`
			Deployment uint64 `json:"deployment"`
		} `json:"status"`
	}
	org := url.PathEscape(im.Org)
	app := url.PathEscape(im.App)
	path := fmt.Sprintf("/%s/%s/%s/_settings?replace_all=false", org, app, url.PathEscape(collection))
	if im.replace || im.yes { // Protecting a property makes the values of existing accounts trusted.
		path += "&allowDestructive=true&allowWidening=true"
	}
	err = im.requestJSON(ctx, http.MethodPut, path, body, &stored)
	if err != nil {
		return err
	}
	if stored.Status.Deployment == 0 {
		return nil
	}
	path = fmt.Sprintf("/management/orgs/%s/apps/%s/deployments/%d", org, app, stored.Status.Deployment)
	for polls := 0; ; polls++ {
		var deployment struct {
			State      string `json:"state"`
			Error      string `json:"error"`
			Violations struct {
				First []struct{ UUID, Reason string } `json:"first"`
			} `json:"violations"`
		}
		err := im.requestJSON(ctx, http.MethodGet, path, nil, &deployment)
		switch {
		case err != nil:
			return err
		case deployment.State == "failed":
			if first := deployment.Violations.First; len(first) > 0 {
				deployment.Error += fmt.Sprintf("; see entity %s (%s)", first[0].UUID, first[0].Reason)
			}
			return fmt.Errorf("deployment %d failed: %s", stored.Status.Deployment, deployment.Error)
		case deployment.State != "building":
			return nil
		case !backoff.Sleep(ctx, backoff.Delay(20*time.Millisecond, time.Second, polls)):
			return ctx.Err()
		}
	}
}
