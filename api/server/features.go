package server

import (
	"slices"

	"github.com/trellisdb/trellis/api/internal/accounts"
	"github.com/trellisdb/trellis/api/internal/accounts/activation"
	"github.com/trellisdb/trellis/api/internal/accounts/adminusers"
	"github.com/trellisdb/trellis/api/internal/accounts/anonymous"
	"github.com/trellisdb/trellis/api/internal/accounts/appusers"
	"github.com/trellisdb/trellis/api/internal/accounts/authorize"
	"github.com/trellisdb/trellis/api/internal/accounts/branding"
	"github.com/trellisdb/trellis/api/internal/accounts/emailcode"
	"github.com/trellisdb/trellis/api/internal/accounts/mfa"
	"github.com/trellisdb/trellis/api/internal/accounts/passkeys"
	"github.com/trellisdb/trellis/api/internal/accounts/passwords"
	"github.com/trellisdb/trellis/api/internal/accounts/providers"
	"github.com/trellisdb/trellis/api/internal/accounts/sessions"
	"github.com/trellisdb/trellis/api/internal/apikeys"
	"github.com/trellisdb/trellis/api/internal/appconfig"
	"github.com/trellisdb/trellis/api/internal/assets"
	"github.com/trellisdb/trellis/api/internal/background"
	"github.com/trellisdb/trellis/api/internal/batches"
	"github.com/trellisdb/trellis/api/internal/certificates"
	"github.com/trellisdb/trellis/api/internal/collections"
	"github.com/trellisdb/trellis/api/internal/connections"
	"github.com/trellisdb/trellis/api/internal/counters"
	"github.com/trellisdb/trellis/api/internal/docsite"
	"github.com/trellisdb/trellis/api/internal/notifications"
	"github.com/trellisdb/trellis/api/internal/quotas"
	"github.com/trellisdb/trellis/api/internal/roles"
	"github.com/trellisdb/trellis/api/internal/route"
	"github.com/trellisdb/trellis/api/internal/teams"
	"github.com/trellisdb/trellis/internal/buildinfo"
)

// feature holds the routes and the kinds of background tasks that one package declares.
type feature struct {
	routes []route.Route
	tasks  []background.Kind
}

// features lists every feature of the server. It is called once, after the node and the shared
// services have started.
func (s *Server) features() []feature {
	config := appconfig.Service{Cluster: s.Node, Directory: s.Directory, Accounts: s.Accounts, Webhooks: s.webhooks, Schemas: s.validator}
	return []feature{
		{routes: s.Accounts.Routes()},
		{routes: activation.Routes(s.Accounts)},
		{routes: adminusers.Routes(s.Accounts)},
		{routes: anonymous.Routes(s.Accounts)},
		{routes: appusers.Routes()},
		{routes: authorize.Routes(s.Accounts)},
		{routes: branding.Routes(s.Accounts)},
		{routes: emailcode.Routes(s.Accounts)},
		{routes: mfa.Routes(s.Accounts)},
		{routes: passkeys.Routes(s.Accounts)},
		{routes: passwords.Routes(s.Accounts)},
		{routes: providers.Routes(s.Accounts)},
		{routes: sessions.Routes(s.Accounts)},
		{routes: apikeys.Routes()},
		{routes: config.Routes()},
		{routes: assets.Routes()},
		{routes: s.AuditLog.Routes()},
		{routes: batches.New(s.Data).Routes()},
		{routes: certificates.Routes(s.certificateManager())},
		{routes: s.changes.Routes()},
		{routes: s.clusterRoutes()},
		{routes: s.verifyRoutes()},
		{routes: collections.Routes()},
		{routes: connections.Routes(s.Data.Kinds())},
		{routes: counters.Routes()},
		{routes: notifications.Routes()},
		{routes: s.Data.Routes()},
		{routes: s.diagnostics.routes()},
		{routes: docsite.Routes(docsite.Config{Files: s.cfg.Docs, Version: buildinfo.Version, Portal: s.cfg.API.Portal})},
		{routes: s.functions.Routes(), tasks: s.functions.Tasks()},
		{routes: s.management.Routes()},
		{routes: quotas.Routes()},
		{routes: roles.Routes(s.Data.Kinds())},
		{routes: s.Sites.Routes()},
		{routes: teams.New(s.Data, s.Accounts).Routes()},
		{routes: s.transfer.Routes(), tasks: s.transfer.Tasks()},
		{routes: s.webhooks.Routes(), tasks: s.webhooks.Tasks()},
	}
}

// grantTypes lists the grant types of every sign-in method.
func (s *Server) grantTypes() []accounts.GrantType {
	return slices.Concat(
		anonymous.GrantTypes(&s.cfg.Accounts), emailcode.GrantTypes(), mfa.GrantTypes(), passkeys.GrantTypes(), passwords.GrantTypes(),
	)
}

// Routes returns the server's complete route table, including the operations of the data route.
func (s *Server) Routes() []*route.Entry { return s.front.Routes() }
