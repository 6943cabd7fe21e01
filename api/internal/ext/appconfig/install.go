package appconfig

import (
	"github.com/trellisdb/trellis/api/internal/ext"
	"github.com/trellisdb/trellis/api/internal/ext/signin/providers"
	"github.com/trellisdb/trellis/api/internal/ext/validation"
	"github.com/trellisdb/trellis/api/internal/ext/webhooks"
)

// Install adds the routes that read the configuration of an application and drop its collections.
func Install(h *ext.Host, hooks *webhooks.Service, schemas *validation.Validator, settings providers.Settings) *Service {
	s := &Service{Cluster: h.Node, Directory: h.Directory, Accounts: h.Accounts, Providers: settings, Webhooks: hooks, Schemas: schemas, Protocol: h.Node.Protocol}
	h.AddRoutes(s.Routes()...)
	return s
}
