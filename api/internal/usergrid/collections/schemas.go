package collections

import (
	"context"
	"encoding/json"

	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/api/internal/usergrid/entities"
	"github.com/trellisdb/trellis/api/schema"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/storage"
)

// Schemas checks the JSON Schemas in the settings of collections. An extension implements it.
type Schemas interface {
	// ParseSchema validates the "schema" field of the settings, and returns the value to store.
	ParseSchema(ctx context.Context, t *schema.Type, text json.RawMessage) (*string, error)
	// CheckSatisfiable returns an error if no entity can conform to a result of ParseSchema.
	CheckSatisfiable(ctx context.Context, text *string) error
	// AddReport validates the collection's stored entities, and adds a [ValidationReport] to resp.
	AddReport(c *entities.Call, v *storage.View, resp *wire.Response) error
}

// UseSchemas enables schemas. It must be called before the first request.
func (h *Handlers) UseSchemas(s Schemas) { h.schemas = s }

// noSchemas implements [Schemas] for a server without the extension.
type noSchemas struct{}

var errNoSchemas = fault.New(fault.NotSupported, "this server does not support schemas")

func (noSchemas) ParseSchema(context.Context, *schema.Type, json.RawMessage) (*string, error) {
	return nil, errNoSchemas
}

func (noSchemas) CheckSatisfiable(context.Context, *string) error { return nil }

func (noSchemas) AddReport(*entities.Call, *storage.View, *wire.Response) error { return errNoSchemas }

// ValidationReport is the result of validating stored entities against a schema. Entities can be
// invalid if they were written before the schema was set or replaced.
type ValidationReport struct {
	Compared int               `json:"compared"`
	Count    int               `json:"count"`
	First    []SchemaViolation `json:"first"`
}

// SchemaViolation identifies an invalid entity.
type SchemaViolation struct {
	UUID   string `json:"uuid"`
	Reason string `json:"reason"`
}
