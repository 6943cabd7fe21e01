package collections

import (
	"context"
	"encoding/binary"
	"errors"
	"time"

	"github.com/trellisdb/trellis/api/internal/compiled"
	"github.com/trellisdb/trellis/api/internal/entities"
	"github.com/trellisdb/trellis/api/internal/wire"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/fault"
	"github.com/trellisdb/trellis/storage/keys"
)

// Limits on the number of stored entities that one request validates against a schema. The response
// includes a cursor for the remaining entities.
const (
	maxValidated          = 100_000
	validationTimeLimit   = 2 * time.Second
	maxReportedViolations = 10 // maximum number of invalid entities listed in a response
)

// validationReport is the result of validating stored entities against their collection's schema.
// Entities can be invalid if they were written before the schema was set or replaced.
type validationReport struct {
	Compared int               `json:"compared"`
	Count    int               `json:"count"`
	First    []schemaViolation `json:"first"`
}

type schemaViolation struct {
	UUID   string `json:"uuid"`
	Reason string `json:"reason"`
}

// addValidationReport validates the collection's entities against its schema and its declared
// paths, newest first, and adds the result to the response. Invalid entities are not modified.
func (h *Handlers) addValidationReport(c *entities.Call, v *storage.View, resp *wire.Response) error {
	col, ok, err := storage.ReadCollectionID(v, c.Req.App.Number, c.Type.Collection)
	if err != nil || !ok {
		return err
	}
	settings, err := storage.ReadSettings(v, c.Req.App.Number, col)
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
	found, last, err := h.validateStored(c, v, col, &settings, after)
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

// validateStored validates stored entities against a schema, resuming the scan after the given
// sequence number. If it stops before the end of the collection, it returns the sequence number of
// the last entity that it validated.
func (h *Handlers) validateStored(c *entities.Call, v *storage.View, col entity.CollectionID, s *entity.Settings, after entity.Seq) (found validationReport, last entity.Seq, err error) {
	found.First = []schemaViolation{}
	paths, err := compiled.Paths(c.Req, c.Type.Collection, s)
	if err != nil {
		return found, 0, err
	}
	lower, upper := keys.EntityRange(v.Partition(), c.Req.App.Number, col)
	if after != 0 {
		lower = append(keys.AppendEntity(nil, v.Partition(), c.Req.App.Number, col, after), 0)
	}
	it, err := v.Streaming().Scan(lower, upper)
	if err != nil {
		return found, 0, err
	}
	defer func() { err = errors.Join(err, it.Close()) }()
	session := h.schemas.Start(c.Req.Context())
	defer session.Close()
	until := time.Now().Add(validationTimeLimit)
	for more := it.First(); more; more = it.Next() {
		if found.Compared == maxValidated || found.Compared > 0 && time.Now().After(until) {
			return found, last, nil
		}
		if c.Req.Context().Err() != nil {
			return found, 0, context.Cause(c.Req.Context())
		}
		e, err := entity.DecodeRecord(it.Value())
		if err != nil {
			return found, 0, err
		}
		found.Compared++
		last = e.Seq
		reason, err := session.ValidateStored(s, paths, e.JSON)
		if err != nil {
			return found, 0, err
		}
		if reason != "" {
			if found.Count++; len(found.First) < maxReportedViolations {
				found.First = append(found.First, schemaViolation{e.ID.String(), reason})
			}
		}
	}
	return found, 0, it.Err()
}
