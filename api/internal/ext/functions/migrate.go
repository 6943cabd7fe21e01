package functions

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/trellisdb/trellis/api/internal/base/cluster"
	"github.com/trellisdb/trellis/api/internal/base/records"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/api/internal/ext/functions/history"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/jsontext"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
)

const (
	holdPath    = "/hold-entities"
	holdAfter   = 3 // conflicts after which a step delays the writes of others
	holdTimeout = 100 * time.Millisecond
)

// migrate serves [entity.MigrationsCall] by running one step. The step's commit queues the call
// again. If no migration can run, migrate returns the change that ends the call.
func (s *Service) migrate(ctx context.Context, app *wire.Application) (none command.ChangeCall, err error) {
	var d *deployed
	var unfinished []history.Record
	err = cluster.Read(ctx, s.parts.Cluster, app.Number, func(v *storage.View) (err error) {
		if d, err = s.programs.get(v, app); err == nil {
			unfinished, err = unfinishedMigrations(v, app.Number, &d.manifest)
		}
		return err
	})
	if err != nil {
		return none, err
	}
	if len(unfinished) == 0 || isStopped(stateOf(&unfinished[0].Value, d.number)) {
		return command.ChangeCall{Change: command.FinishCall}, nil
	}
	if err := s.rewindOvertaken(ctx, app.Number, unfinished[1:]); err != nil {
		return none, err
	}
	record := unfinished[0]
	p := &record.Value
	p.Started, p.Failure = cmp.Or(p.Started, time.Now().UnixMilli()), history.Failure{}
	r := s.newStepRun(app, d, d.manifest.Function(record.Key), &migrationStep{chain: []string{record.Key}, after: p.Cursor, limit: cmp.Or(p.StepSize, stepEntities)})
	cause := r.commitStep(ctx, record)
	if errors.Is(cause, errCallChanged) { // The migration was canceled or deployed again.
		return none, nil
	}
	if err := r.finish(r.result, cause); !isMigrationFault(cause) {
		return none, err
	}
	p.Failure = r.stepFailure()
	if err = s.putProgress(ctx, app.Number, record); err == nil {
		s.migrations.WithLabelValues(stateFailed).Inc()
	}
	return none, err
}

// rewindOvertaken returns the waiting migrations that have changed nothing to their first entity,
// because they must see the results of the migration that has overtaken them.
func (s *Service) rewindOvertaken(ctx context.Context, app entity.AppID, waiting []history.Record) error {
	for _, record := range waiting {
		p := &record.Value
		if p.Cursor == 0 || p.HasEffect() {
			continue
		}
		p.Cursor, p.Processed = 0, 0
		if err := s.putProgress(ctx, app, record); err != nil {
			return err
		}
	}
	return nil
}

func (s *Service) putProgress(ctx context.Context, app entity.AppID, record history.Record) error {
	change, err := record.Put()
	if err == nil {
		_, err = cluster.Do(ctx, s.parts.Cluster, command.Unrestricted(), app, records.Change(change))
	}
	return err
}

// commitStep attempts a step until it commits. The commit compares the revision of the migration's
// record, so at most one step from each position takes effect.
func (r *run) commitStep(ctx context.Context, record history.Record) error {
	holds := holdRequest{App: r.app.Number}
	defer func() {
		if len(holds.Targets) > 0 {
			r.s.holdEverywhere(ctx, &holdRequest{App: holds.App})
		}
	}()
	for conflicts := 0; ; {
		failed, err := r.proposeStep(ctx, record)
		if isMigrationFault(err) && r.step.shrink() {
			continue
		}
		if err != nil || failed == nil {
			return err
		}
		r.s.conflicts.Inc()
		// End the step before the changed entity, so that a busy entity gets a step of its own.
		if at := slices.IndexFunc(r.step.entities[:r.step.done], func(e entity.Entity) bool { return e.ID == failed.ID }); at >= 0 {
			r.step.limit = max(at, 1)
		} else {
			r.step.shrink()
		}
		if conflicts++; conflicts == maxConflicts {
			return contentionError{fault.New(fault.Overloaded, "the step conflicted with too many concurrent writes, and will be retried"), describeRead(failed)}
		}
		if conflicts%holdAfter == 0 && !failed.ID.IsZero() {
			if err := r.s.addHold(ctx, &holds, failed); err != nil {
				return err
			}
			r.s.holdEverywhere(ctx, &holds)
		}
	}
}

// proposeStep attempts a step once. After a conflict, it returns the read that failed.
func (r *run) proposeStep(ctx context.Context, record history.Record) (*command.Read, error) {
	ctx, cancel := context.WithTimeout(ctx, r.runtime.elapsed)
	defer cancel()
	tx, err := r.attemptStep(ctx)
	if err != nil {
		return nil, err
	}
	step, p := r.step, &record.Value
	cursor, isLast := step.cursor()
	p.Cursor, p.StepSize, p.Processed, p.Changed = cursor, step.nextLimit(), p.Processed+uint64(step.done), p.Changed+uint64(step.changed)
	if isLast {
		p.Finished = time.Now().UnixMilli()
	}
	change, err := record.Put()
	if err != nil {
		return nil, err
	}
	tx.commit.Result, tx.commit.Progress = *r.result, &change
	out, err := r.propose(ctx, command.RequestID(entity.NewID()), &tx.commit, tx.size+tx.decoded, commitOptions{partition: tx.view.Partition()}, func() {})
	if out.Conflict != nil {
		failed, err := r.resolveConflict(ctx, &tx.commit, out.Conflict)
		if failed == nil {
			err = errCallChanged
		}
		return failed, err
	}
	if err == nil {
		if r.s.migrated.Add(float64(step.done)); isLast {
			r.s.migrations.WithLabelValues(stateFinished).Inc()
		}
	}
	return nil, err
}

// holdRequest replaces the set of an application's entities whose writes a node briefly delays.
// Plain writes never conflict, so they could otherwise starve a step.
type holdRequest struct {
	App     entity.AppID        `json:"app"`
	Targets map[string][]string `json:"targets"` // UUIDs and names, by collection
}

// addHold adds the UUID and the names of the entity that a read observed to a request.
func (s *Service) addHold(ctx context.Context, h *holdRequest, read *command.Read) error {
	typ, err := s.parts.Data.Type(read.Collection)
	if err != nil || slices.Contains(h.Targets[read.Collection], read.ID.String()) {
		return err
	}
	if h.Targets == nil {
		h.Targets = map[string][]string{}
	}
	return cluster.Read(ctx, s.parts.Cluster, h.App, func(v *storage.View) error {
		id, _, err := storage.ReadCollectionID(v, h.App, read.Collection)
		if err != nil {
			return err
		}
		e, found, err := storage.ReadEntityByID(v.Transient(), h.App, id, read.ID)
		if !found {
			return err
		}
		names := slices.Concat(h.Targets[read.Collection], []string{read.ID.String()})
		for _, property := range typ.Aliases {
			if name, ok := jsontext.FindText(e.JSON, property); ok && len(name) <= maxName {
				names = append(names, name)
			}
		}
		h.Targets[read.Collection] = names
		return nil
	})
}

// holdEverywhere sends a request to all nodes. It ignores errors, because a hold only makes
// conflicts less likely, and expires by itself.
func (s *Service) holdEverywhere(ctx context.Context, h *holdRequest) {
	ctx, cancel := context.WithTimeout(ctx, holdTimeout)
	defer cancel()
	body, _ := json.Marshal(h) // Strings and numbers always encode.
	var wg sync.WaitGroup
	for _, node := range s.parts.Cluster.LivePeers() {
		wg.Go(func() { _, _ = s.parts.CallPeer(ctx, node, holdPath, body) })
	}
	_, _ = s.serveHold(body)
	wg.Wait()
}

func (s *Service) serveHold(body []byte) ([]byte, error) {
	var h holdRequest
	if err := json.Unmarshal(body, &h); err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(s.stopping, commitTime)
	defer cancel()
	return nil, s.parts.Hold(ctx, h.App, h.Targets)
}
