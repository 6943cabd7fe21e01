package validation

import (
	"context"
	"encoding/binary"
	"errors"
	"time"

	compiledsettings "github.com/trellisdb/trellis/api/internal/base/compiled"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/api/internal/usergrid/collections"
	"github.com/trellisdb/trellis/api/internal/usergrid/entities"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/work"
	"github.com/trellisdb/trellis/query/model"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
)

// AddReport validates the collection's entities against its schema and its declared paths, as if a
// user wrote them. It starts with the newest, and adds the result to the response.
func (v *Validator) AddReport(c *entities.Call, view *storage.View, resp *wire.Response) error {
	col, ok, err := storage.ReadCollectionID(view, c.Req.App.Number, c.Type.Collection)
	if err != nil || !ok {
		return err
	}
	settings, err := storage.ReadSettings(view, c.Req.App.Number, col)
	if err != nil {
		return err
	}
	var after entity.Seq // zero means start from the newest entity
	if text := c.Req.Query("cursor"); text != "" {
		position, err := c.QueryEngine().DecodeCursor(validationCursorBinding, text)
		if err != nil {
			return err
		}
		if len(position) != 8 {
			return fault.New(fault.IllegalArgument, "invalid cursor for this listing")
		}
		after = entity.Seq(binary.BigEndian.Uint64(position))
	}
	found, last, err := v.scan(c, view, col, &settings, after)
	if err != nil {
		return err
	}
	resp.Field("unfit", found)
	if last != 0 {
		resp.Cursor(c.QueryEngine().EncodeCursor(validationCursorBinding, binary.BigEndian.AppendUint64(nil, uint64(last))))
	}
	return nil
}

var validationCursorBinding = []byte("unfit")

// Limits on the number of stored entities that one request validates against a schema. The response
// includes a cursor for the remaining entities.
const (
	maxValidated          = 100_000
	validationTimeLimit   = 2 * time.Second
	maxReportedViolations = 10 // maximum number of invalid entities listed in a response
)

// scan validates the entities that follow the given sequence number. If it stops before the end of
// the collection, it returns the sequence number of the last entity that it validated.
func (v *Validator) scan(c *entities.Call, view *storage.View, col entity.CollectionID, settings *entity.Settings, after entity.Seq) (found collections.ValidationReport, last entity.Seq, err error) {
	ctx := c.Req.Context()
	app := c.Req.App.Number
	deadline := time.Now().Add(validationTimeLimit)
	found.First = []collections.SchemaViolation{}
	paths, err := compiledsettings.Paths(c.Req, view, app, c.Type.Collection, settings)
	if err != nil {
		return found, 0, err
	}
	it, err := storage.ScanEntities(view.Streaming(), app, col, 0, after)
	if err != nil {
		return found, 0, err
	}
	defer func() { err = errors.Join(err, it.Close()) }()
	session := v.Start(ctx)
	defer session.Close()
	for more := it.First(); more; more = it.Next() {
		if found.Compared >= maxValidated || (found.Compared > 0 && time.Now().After(deadline)) {
			return found, last, nil
		}
		if ctx.Err() != nil {
			return found, 0, context.Cause(ctx)
		}
		e, err := entity.DecodeRecord(it.Value())
		if err != nil {
			return found, 0, err
		}
		found.Compared++
		last = e.Seq
		reason, err := session.ValidateStored(settings, paths, e.JSON)
		if err != nil {
			return found, 0, err
		}
		if reason == "" {
			_, err := paths.CheckUnambiguous(work.NewMeter(command.DefaultBudget), e.JSON, nil, nil)
			reason = pathReason(err)
		}
		if reason == "" {
			reason = pathReason(model.CheckVectors(nil, settings, nil, e.JSON))
		}
		if reason != "" {
			found.Count++
			if len(found.First) < maxReportedViolations {
				found.First = append(found.First, collections.SchemaViolation{UUID: e.ID.String(), Reason: reason})
			}
		}
	}
	return found, 0, it.Err()
}
