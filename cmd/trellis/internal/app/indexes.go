package app

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"time"

	"github.com/trellisdb/trellis/cmd/trellis/internal/client"
)

// indexPollInterval is the interval at which a deployment checks whether an index is ready.
const indexPollInterval = 200 * time.Millisecond

func (d *deployment) collectionPath(name string) string {
	return fmt.Sprintf("/%s/%s/%s", url.PathEscape(d.Org), url.PathEscape(d.App), url.PathEscape(name))
}

// awaitIndexes waits until the reindex of a collection ends. The server fills indexes in the
// background after the activation, unless a rule needs them.
func (d *deployment) awaitIndexes(ctx context.Context, collection string) error {
	path := d.collectionPath(collection)
	for waited, responded := false, time.Now(); ; {
		var job struct{ Status string }
		err := d.Do(ctx, http.MethodGet, path+"/_reindex", client.WholeBody{Value: &job})
		if isTransient(err) && time.Since(responded) < maxBuildOutage && waitFor(ctx, indexPollInterval) {
			continue
		}
		if err != nil {
			return err
		}
		responded = time.Now()
		if job.Status == "FAILED" {
			// An earlier failure is an error only while a composite index is incomplete.
			type index struct{ State string }
			var settings struct{ Indexes []index }
			if err := d.Do(ctx, http.MethodGet, path+"/_settings", &settings); err != nil {
				return err
			}
			if waited || slices.Contains(settings.Indexes, index{stateBuilding}) {
				return errors.New("the reindex has failed; see the tasks of the application")
			}
			fmt.Fprintf(d.cmd.ErrOrStderr(), "warning: the last reindex of collection %s failed; see the tasks of the application\n", client.EscapeLine(collection))
		}
		if job.Status != "STARTED" && job.Status != "INPROGRESS" {
			return nil
		}
		if !waited {
			waited = true
			fmt.Fprintf(d.cmd.ErrOrStderr(), "Waiting for collection %s to be indexed\n", client.EscapeLine(collection))
		}
		if !waitFor(ctx, indexPollInterval) {
			return context.Cause(ctx)
		}
	}
}

// finishCollections calls [deployment.awaitIndexes] for each collection in the deployed settings,
// and reports the entities that --yes has allowed to be invalid.
func (d *deployment) finishCollections(ctx context.Context, changes []configChange) error {
	if d.settings == nil {
		return nil
	}
	var config struct{ Collections map[string]json.RawMessage }
	if err := json.Unmarshal(d.settings.json, &config); err != nil {
		return err
	}
	for _, name := range slices.Sorted(maps.Keys(config.Collections)) {
		if d.yes && mayInvalidate(changes, name) {
			d.printInvalid(ctx, name)
		}
		if err := d.awaitIndexes(ctx, name); err != nil {
			return fmt.Errorf("the deployment is active, but the indexes of collection %s are not ready: %w", name, err)
		}
	}
	return nil
}
