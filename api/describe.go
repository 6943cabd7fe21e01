package api

import (
	"sync"

	"github.com/trellisdb/trellis/api/internal/base/route"
	"github.com/trellisdb/trellis/api/internal/base/wire"
)

// openAPIHandler returns the handler that serves the OpenAPI document. The document is built on the
// first request, because building it takes longer than the rest of the server's startup.
func (p *Parts) openAPIHandler() route.Handler {
	document := sync.OnceValue(func() []byte { return p.apiDoc.Document() })
	return func(*route.Call) (*wire.Response, error) {
		return wire.Raw(200, "application/json", document()).Unbudgeted(), nil
	}
}

// describeApplication serves the OpenAPI document of an application, limited to the collections
// that the caller may see.
func (p *Parts) describeApplication(c *route.Call) (*wire.Response, error) {
	collections, err := p.Collections(c.Req) // It also charges the memory for the document.
	if err != nil {
		return nil, err
	}
	name := c.Req.App.OrganizationName + "/" + c.Req.App.Name
	var document []byte
	// Compute treats work as CPU-intensive if its first argument, a size in bytes, is large.
	// Building the document is always CPU-intensive, so pass the maximum response size.
	err = c.Req.Compute(wire.MaxResponseBytes, func() error {
		document = p.apiDoc.Application(name, c.Req.BaseURL()+"/"+name, collections)
		return nil
	})
	if err != nil {
		return nil, err
	}
	return wire.Raw(200, "application/json", document), nil
}
