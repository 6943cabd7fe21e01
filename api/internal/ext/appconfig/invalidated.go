package appconfig

import (
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/trellisdb/trellis/api/internal/base/cluster"
	"github.com/trellisdb/trellis/api/internal/ext/validation"
	"github.com/trellisdb/trellis/api/internal/usergrid/collections"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/work"
	"github.com/trellisdb/trellis/query/model"
	"github.com/trellisdb/trellis/query/rule"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
)

// Invalidated counts the valid entities of a collection that a configuration would make invalid.
type Invalidated struct {
	Collection string `json:"collection"`
	collections.ValidationReport
}

// scanCursor is the position at which a dry run continues to validate entities. It is not signed,
// because the caller may read the whole application.
type scanCursor struct {
	collection string
	after      entity.Seq // zero means the start of the collection
}

func (c scanCursor) String() string { return fmt.Sprintf("%d.%s", c.after, c.collection) }

func parseScanCursor(text string) (scanCursor, error) {
	number, collection, _ := strings.Cut(text, ".")
	after, err := strconv.ParseUint(number, 10, 64)
	if text != "" && (err != nil || collection == "") {
		return scanCursor{}, invalid("invalid cursor; pass the cursor of the previous dry run")
	}
	return scanCursor{collection, entity.Seq(after)}, nil
}

// countInvalidated validates one page of stored entities against the changed schemas, and sets
// res.Invalidated and res.Cursor.
func (s *Service) countInvalidated(st *state, t *target, cursor string, res *Result) error {
	from, err := parseScanCursor(cursor)
	if err != nil {
		return err
	}
	scan := validation.NewScan(st.req, s.Schemas, st.app.Number)
	for _, name := range slices.Sorted(maps.Keys(t.changes)) {
		stored, next := st.settings[name], settingsOf(t.changes[name])
		if name < from.collection || st.counts[name] == 0 || next.Schema == "" || equal(t.Collections[name], st.Collections[name]) {
			continue
		}
		err := st.req.Compute(memoryFactor*len(next.Schema), func() error {
			stamp, err := rule.ParseStamp(next.Stamp)
			if err != nil {
				return err
			}
			next.Plan.Stamped = stamp.Folded()
			return model.Complete(&work.Meter{Limit: command.DefaultBudget}, name, &next, t.teams.Roles)
		})
		if err != nil {
			return at(err, "collections", name)
		}
		// Removing a stamp or a default exposes its property to an unchanged schema.
		if equal(t.Collections[name].Schema, json.RawMessage(stored.Schema)) && slices.Equal(next.Unvalidated, stored.Unvalidated) {
			continue
		}
		if name != from.collection {
			from = scanCursor{collection: name}
		}
		if !scan.Exhausted() {
			report := Invalidated{Collection: name}
			err = cluster.Read(st.req.Context(), s.Cluster, st.app.Number, func(v *storage.View) (err error) {
				report.ValidationReport, from.after, err = scan.Validate(v, name, &next, &stored, from.after)
				return err
			})
			if res.Invalidated = append(res.Invalidated, report); err == nil && from.after == 0 {
				continue
			}
		}
		res.Cursor = from.String()
		return err
	}
	return nil
}

// checkHarmless returns a ConfirmationRequired error if a change is destructive, or may make
// entities invalid.
func (r *Result) checkHarmless() error {
	const advice = "set allowDestructive=true to apply it (nothing was changed)"
	for _, change := range r.Changes {
		if change.Destructive {
			return fault.New(fault.ConfirmationRequired, "change of %.300s is destructive; %s", change.Path, advice)
		}
	}
	for _, found := range r.Invalidated {
		if found.Count > 0 {
			return fault.New(fault.ConfirmationRequired, "change of collections.%s would make %d of %d checked entities invalid, such as %s (%.300s); %s",
				found.Collection, found.Count, found.Compared, found.First[0].UUID, found.First[0].Reason, advice)
		}
	}
	if r.Cursor != "" {
		return fault.New(fault.ConfirmationRequired, "schema change affects more entities than one request can check; follow the cursor of a dry run, and then %s", advice)
	}
	return nil
}
