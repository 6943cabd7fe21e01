package appconfig

import (
	"github.com/trellisdb/trellis/api/internal/base/cluster"
	"github.com/trellisdb/trellis/api/internal/ext"
	"github.com/trellisdb/trellis/api/internal/ext/signin/providers"
	"github.com/trellisdb/trellis/api/internal/ext/validation"
	"github.com/trellisdb/trellis/api/internal/ext/webhooks"
)

// Install adds the routes that read the configuration of an application and drop its collections.
func Install(h *ext.Host, hooks *webhooks.Service, schemas *validation.Validator, settings providers.Settings) *Service {
	s := &Service{Cluster: h.Node, Directory: h.Directory, Accounts: h.Accounts, Providers: settings, Webhooks: hooks, Schemas: schemas}
	guard := &saveGuard{service: s, node: h.Node, api: h.API, log: h.Log.With("part", "appconfig")}
	h.Hooks.PeerCalls[pendingPath] = guard.servePending
	hooks.OnSave(guard.webhookSaved)
	settings.OnSave(guard.providerSaved)
	h.Commands.Wrap(func(next cluster.Proposer) cluster.Proposer { return recordSaves{next: next, guard: guard} })
	h.AddRoutes(s.Routes()...)
	return s
}
