package server

import (
	"slices"

	"github.com/trellisdb/trellis/api/internal/base/background"
	"github.com/trellisdb/trellis/api/internal/base/route"
	"github.com/trellisdb/trellis/api/internal/ext/apikeys"
	"github.com/trellisdb/trellis/api/internal/ext/appconfig"
	"github.com/trellisdb/trellis/api/internal/ext/batches"
	"github.com/trellisdb/trellis/api/internal/ext/certificates"
	"github.com/trellisdb/trellis/api/internal/ext/docsite"
	"github.com/trellisdb/trellis/api/internal/ext/quotas"
	"github.com/trellisdb/trellis/api/internal/ext/signin/anonymous"
	"github.com/trellisdb/trellis/api/internal/ext/signin/branding"
	"github.com/trellisdb/trellis/api/internal/ext/signin/emailcode"
	"github.com/trellisdb/trellis/api/internal/ext/signin/mfa"
	"github.com/trellisdb/trellis/api/internal/ext/signin/passkeys"
	"github.com/trellisdb/trellis/api/internal/ext/signin/providers"
	"github.com/trellisdb/trellis/api/internal/ext/teams"
	"github.com/trellisdb/trellis/api/internal/usergrid/accounts"
	"github.com/trellisdb/trellis/api/internal/usergrid/accounts/activation"
	"github.com/trellisdb/trellis/api/internal/usergrid/accounts/adminusers"
	"github.com/trellisdb/trellis/api/internal/usergrid/accounts/appusers"
	"github.com/trellisdb/trellis/api/internal/usergrid/accounts/authorize"
	"github.com/trellisdb/trellis/api/internal/usergrid/accounts/passwords"
	"github.com/trellisdb/trellis/api/internal/usergrid/accounts/sessions"
	"github.com/trellisdb/trellis/api/internal/usergrid/assets"
	"github.com/trellisdb/trellis/api/internal/usergrid/collections"
	"github.com/trellisdb/trellis/api/internal/usergrid/connections"
	"github.com/trellisdb/trellis/api/internal/usergrid/counters"
	"github.com/trellisdb/trellis/api/internal/usergrid/notifications"
	"github.com/trellisdb/trellis/api/internal/usergrid/roles"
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
