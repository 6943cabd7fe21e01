package management

import (
	"strings"

	"github.com/trellisdb/trellis/api/internal/auth"
	"github.com/trellisdb/trellis/api/internal/transfer"
	"github.com/trellisdb/trellis/api/internal/transfer/rows"
	"github.com/trellisdb/trellis/api/internal/wire"
	"github.com/trellisdb/trellis/api/schema"
	"github.com/trellisdb/trellis/storage/fault"
)

// Details of the audit events of exports and imports.
const withHashes, withoutHashes = "with password hashes", "without password hashes"

// exportApplication streams all of an application's data, or the results of a query on one
// collection.
func (c *call) exportApplication() (*wire.Response, error) {
	switch format := rows.Format(strings.ToLower(c.Req.Query("format"))); format {
	case rows.JSON, rows.CSV:
		c.Req.Audit.Detail = withoutHashes
		return c.Transfer.ExportQuery(c.Req, c.Req.App, c.Req.Query("collection"), format)
	case "", "zip", "ndjson":
	default:
		return nil, fault.New(fault.IllegalArgument, "unknown export format %q; must be zip, ndjson, json or csv", fault.Ellipsize(string(format), 20))
	}
	o, err := c.exportOptions(c.Req.Query("collection"))
	if err != nil {
		return nil, err
	}
	o.Connections = o.Collection != "" && c.Req.Query("connections") == "true"
	return c.Transfer.Export(c.Req, c.Req.App, o)
}

// exportOptions returns the request's export options. If collection is not empty, the export is
// limited to that collection.
func (c *call) exportOptions(collection string) (o transfer.ExportOptions, err error) {
	o.NoData = c.Req.Query("data") == "false"
	if o.Credentials, err = c.includeCredentials(); err != nil || collection == "" {
		return o, err
	}
	t, err := schema.Of(collection)
	if err != nil {
		return o, err
	}
	o.Collection = t.Collection
	return o, nil
}

// includeCredentials reports whether the caller requested that password hashes be exported or
// imported. Only the superuser may request this.
func (c *call) includeCredentials() (bool, error) {
	if c.Req.Query("credentials") != "true" {
		c.Req.Audit.Detail = withoutHashes
		return false, nil
	}
	c.Req.Audit.Detail = withHashes
	if c.Req.Principal.Kind != auth.Superuser {
		return false, fault.New(fault.Unauthorized, "only the superuser may export or import credentials")
	}
	return true, nil
}

// importLines imports the newline-delimited JSON in the request body.
func (c *call) importLines() (*wire.Response, error) {
	credentials, err := c.includeCredentials()
	if err != nil {
		return nil, err
	}
	return c.Transfer.Import(c.Req, &c.app.Application, credentials)
}
