package appconfig

import (
	"github.com/trellisdb/trellis/api/internal/ext"
	"github.com/trellisdb/trellis/api/internal/ext/signin/providers"
	"github.com/trellisdb/trellis/api/internal/ext/validation"
	"github.com/trellisdb/trellis/api/internal/ext/webhooks"
)

// Install adds the routes that read and apply the configuration of an application.
func Install(h *ext.Host, hooks *webhooks.Service, schemas *validation.Validator, settings providers.Settings) {
	s := &Service{Cluster: h.Node, Directory: h.Directory, Accounts: h.Accounts, Providers: settings, Webhooks: hooks, Schemas: schemas}
	h.AddRoutes(s.Routes()...)
}
