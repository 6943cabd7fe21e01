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
	"github.com/trellisdb/trellis/query/model"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
)

// AddReport validates the collection's entities against its schema and its declared
// paths, newest first, and adds the result to the response. Invalid entities are not modified.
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
	found, last, err := NewScan(c.Req, v, c.Req.App.Number).Validate(view, c.Type.Collection, &settings, nil, after)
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

// Scan validates the stored entities of one or more collections within the limits of one request.
type Scan struct {
	req      *wire.Request
	schemas  *Validator
	app      entity.AppID
	deadline time.Time
	compared int
}

// NewScan returns a scan whose time limit starts now.
func NewScan(req *wire.Request, schemas *Validator, app entity.AppID) *Scan {
	return &Scan{req: req, schemas: schemas, app: app, deadline: time.Now().Add(validationTimeLimit)}
}

// Exhausted reports whether the scan has reached a limit.
func (s *Scan) Exhausted() bool {
	return s.compared >= maxValidated || s.compared > 0 && time.Now().After(s.deadline)
}

// Validate validates the entities that follow the given sequence number against settings. If
// previous is not nil, it ignores the entities that also violate those settings. If it stops before
// the end of the collection, it returns the sequence number of the last entity that it validated.
func (s *Scan) Validate(v *storage.View, collection string, settings, previous *entity.Settings, after entity.Seq) (found collections.ValidationReport, last entity.Seq, err error) {
	found.First = []collections.SchemaViolation{}
	col, exists, err := storage.ReadCollectionID(v, s.app, collection)
	if err != nil || !exists {
		return found, 0, err
	}
	var inner []model.RulePath
	if previous == nil { // Otherwise the settings are not stored yet, so their dependents are unknown.
		inner, err = compiledsettings.InnerPaths(v, s.app, collection, settings)
		if err != nil {
			return found, 0, err
		}
	}
	var previousPaths *model.Paths
	paths, err := compiledsettings.Paths(s.req, collection, settings, inner...)
	if err == nil && previous != nil {
		previousPaths, err = compiledsettings.Paths(s.req, collection, previous)
	}
	if err != nil {
		return found, 0, err
	}
	it, err := storage.ScanEntities(v.Streaming(), s.app, col, 0, after)
	if err != nil {
		return found, 0, err
	}
	defer func() { err = errors.Join(err, it.Close()) }()
	session := s.schemas.Start(s.req.Context())
	defer session.Close()
	for more := it.First(); more; more = it.Next() {
		if found.Compared > 0 && s.Exhausted() {
			return found, last, nil
		}
		if s.req.Context().Err() != nil {
			return found, 0, context.Cause(s.req.Context())
		}
		e, err := entity.DecodeRecord(it.Value())
		if err != nil {
			return found, 0, err
		}
		found.Compared++
		s.compared++
		last = e.Seq
		var previousReason string
		reason, err := session.ValidateStored(settings, paths, e.JSON)
		if err == nil && reason != "" && previous != nil {
			previousReason, err = session.ValidateStored(previous, previousPaths, e.JSON)
		}
		if err != nil {
			return found, 0, err
		}
		if reason != "" && previousReason == "" {
			if found.Count++; len(found.First) < maxReportedViolations {
				found.First = append(found.First, collections.SchemaViolation{UUID: e.ID.String(), Reason: reason})
			}
		}
	}
	return found, 0, it.Err()
}
