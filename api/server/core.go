package server

import (
	"context"
	"crypto/subtle"
	"slices"

	"github.com/trellisdb/trellis/api/internal/base/auth"
	"github.com/trellisdb/trellis/api/internal/base/cluster"
	"github.com/trellisdb/trellis/api/internal/base/directory"
	"github.com/trellisdb/trellis/api/internal/base/password"
	"github.com/trellisdb/trellis/api/internal/base/readbudget"
	"github.com/trellisdb/trellis/api/internal/base/requestlog"
	"github.com/trellisdb/trellis/api/internal/ext"
	"github.com/trellisdb/trellis/api/internal/usergrid/accounts"
	"github.com/trellisdb/trellis/api/internal/usergrid/accounts/activation"
	"github.com/trellisdb/trellis/api/internal/usergrid/accounts/adminusers"
	"github.com/trellisdb/trellis/api/internal/usergrid/accounts/appusers"
	"github.com/trellisdb/trellis/api/internal/usergrid/accounts/authorize"
	"github.com/trellisdb/trellis/api/internal/usergrid/accounts/pages"
	"github.com/trellisdb/trellis/api/internal/usergrid/accounts/passwords"
	"github.com/trellisdb/trellis/api/internal/usergrid/accounts/sessions"
	"github.com/trellisdb/trellis/api/internal/usergrid/activities"
	"github.com/trellisdb/trellis/api/internal/usergrid/assets"
	"github.com/trellisdb/trellis/api/internal/usergrid/collections"
	"github.com/trellisdb/trellis/api/internal/usergrid/connections"
	"github.com/trellisdb/trellis/api/internal/usergrid/counters"
	"github.com/trellisdb/trellis/api/internal/usergrid/counters/requests"
	"github.com/trellisdb/trellis/api/internal/usergrid/entities"
	"github.com/trellisdb/trellis/api/internal/usergrid/management"
	"github.com/trellisdb/trellis/api/internal/usergrid/notifications"
	"github.com/trellisdb/trellis/api/internal/usergrid/roles"
	"github.com/trellisdb/trellis/query"
	"github.com/trellisdb/trellis/query/cursor"
	"github.com/trellisdb/trellis/storage/entity"
)

// startCore creates the services of the Usergrid API, and stores them in s.host with their routes.
func (s *Server) startCore() (err error) {
	cfg, h := &s.cfg, &s.host
	commands := &cluster.Chain{Proposer: s.Node}
	*h = ext.Host{
		Commands: commands,
		Node:     dataNode{s.Node, commands}, Email: cfg.EmailSender, API: s, Resources: s.Resources, LowMemory: cfg.API.LowMemory,
		Backoff: cfg.Node.Tasks.Backoff, MaxBackoff: cfg.Node.Tasks.MaxBackoff, Log: cfg.Log, Metrics: s.registry,
	}
	h.Writes = &cluster.Chain{Proposer: roles.ProtectBans(commands, s.Node)}
	h.DataWrites = &cluster.Chain{Proposer: h.Writes}
	if cfg.Proposer != nil {
		h.DataWrites.Wrap(cfg.Proposer)
	}
	h.Cluster = dataNode{s.Node, h.DataWrites}
	s.startQueries()
	s.diagnostics = diagnostics{server: s, queries: h.Queries, requests: new(requestlog.Log)}
	h.Hooks.PeerCalls = s.diagnostics.peerCalls()
	h.AddRoutes(slices.Concat(s.clusterRoutes(), s.diagnostics.routes())...)

	signing, err := s.signingKeys()
	if err != nil {
		return err
	}
	if err := s.startAccounts(signing); err != nil {
		return err
	}
	return s.startData(signing)
}

// startQueries creates the query engine.
func (s *Server) startQueries() {
	cfg := &s.cfg
	cfg.Query.CursorKey = cursor.Key(auth.DeriveKey(s.Node.Cluster().Key, "cursor"))
	budgets := readbudget.Source{Resources: s.Resources}
	cfg.Query.Budget = func(ctx context.Context, app entity.AppID) query.ResourceBudget { return budgets.BudgetFor(ctx, app) }
	cfg.Query.Log = cfg.Log.With("part", "query")
	s.host.Queries = query.New(cfg.Query)
}

// startAccounts creates the services for organizations, applications and accounts.
func (s *Server) startAccounts(signing auth.SigningKeys) error {
	cfg, h := &s.cfg, &s.host
	checker, err := password.New(cfg.Accounts.Config)
	if err != nil {
		return err
	}
	s.Directory, err = s.openDirectory(checker)
	if err != nil {
		return err
	}
	s.stopUses = s.Directory.StartRecordingUses(cfg.Log.With("part", "directory"), s.registry)
	s.Accounts, err = s.openAccounts(h.Writes, checker, signing)
	if err != nil {
		return err
	}
	s.Accounts.AddGrantTypes(passwords.GrantTypes()...)
	s.Accounts.AddPageMethod(passwords.ForgotPassword())
	h.Directory = s.Directory
	h.Accounts = s.Accounts
	h.SigningKeys = signing
	managementConfig := cfg.Management
	managementConfig.ReservedOrganizations = slices.Concat(cfg.Functions.Organizations, cfg.Accounts.TemplateOrganizations)
	h.Management = management.New(managementConfig, management.Parts{
		Cluster: dataNode{s.Node, h.Commands}, Directory: s.Directory, Accounts: s.Accounts, Passwords: checker, Engine: h.Queries, Log: cfg.Log,
	})
	h.AddRoutes(slices.Concat(
		s.Accounts.Routes(),
		activation.Routes(s.Accounts),
		adminusers.Routes(s.Accounts),
		appusers.Routes(),
		authorize.Routes(s.Accounts),
		passwords.Routes(s.Accounts),
		sessions.Routes(s.Accounts),
		h.Management.Routes(),
	)...)
	return nil
}

// startData creates the services for the entities of applications.
func (s *Server) startData(signing auth.SigningKeys) (err error) {
	cfg, h := &s.cfg, &s.host
	s.requests, err = requests.Start(cfg.RequestCounter, s.Node, cfg.Log)
	if err != nil {
		return err
	}
	uploads, err := assets.OpenSpool(cfg.Uploads)
	if err != nil {
		return err
	}
	s.Assets = assets.New(h.Cluster, uploads, s.registry)
	if cfg.Objects != nil {
		cfg.Objects = s.guardBucket(cfg.Objects)
		s.Assets.WithObjects(cfg.Objects, cfg.NewObjects)
	}
	s.Recipients = notifications.NewRecipients(h.Queries)
	pushes, err := s.startPush()
	if err != nil {
		return err
	}
	cfg.Notifications.Push = pushes
	cfg.Notifications.Secrets = s.Directory
	cfg.Notifications.Engine = h.Queries
	cfg.Notifications.Protocol = h.Node.Protocol

	kinds := slices.Concat(
		roles.Kinds(),
		appusers.Kinds(s.Accounts),
		activities.Kinds(),
		assets.Kinds(),
		counters.Kinds(s.requests, cfg.Counters),
		notifications.Kinds(cfg.Notifications),
	)
	roleHandlers := roles.New(s.Directory)
	h.Collections = collections.New(h.Cluster, s.Directory)
	h.AddTasks(collections.CheckTask())
	h.Files = assets.NewFiles(s.Assets, assets.FilesConfig{Keys: signing.Derive("file URL"), Redirect: cfg.Bucket.Redirect, Metrics: s.registry})
	s.Data = entities.New(entities.Parts{
		Cluster:      h.Cluster,
		Engine:       h.Queries,
		Blobs:        h.Files,
		Connections:  &connections.Handler{Dictionary: roleHandlers.Dictionary},
		Root:         h.Collections.Root,
		Commands:     roleHandlers.Commands(),
		Subresources: append(h.Collections.Subresources(), h.Files.Subresource()),
	}, kinds...)
	h.Entities, h.Assets = s.Data, s.Assets
	s.Accounts.AddPageMethod(authorize.SignUp(s.Data.Handle))
	h.AddRoutes(slices.Concat(
		assets.Routes(),
		collections.Routes(),
		connections.Routes(s.Data.Kinds()),
		counters.Routes(),
		notifications.Routes(),
		s.Data.Routes(),
		roles.Routes(s.Data.Kinds()),
	)...)
	return nil
}

func (s *Server) openDirectory(passwords *password.Checker) (*directory.Directory, error) {
	dc := s.cfg.Directory
	if s.cfg.TestAccount.Enabled {
		dc.TestUsername = s.cfg.TestAccount.Username
	}
	if s.cfg.Management.NewApplications == management.AccessOpen {
		dc.OpenApplications = []string{directory.AllApplicationsEntry}
	}
	dc.RecordsOpenChoice = s.recordsOpenChoice
	dc.Warn = func(app entity.ID) {
		s.cfg.Log.Warn("default role grants unrestricted access to all users of the application", "part", "directory", "application", app.String())
	}
	dc.IsPendingReset = func(given string) bool {
		isPending := s.cfg.Accounts.ResetSuperuserMFA && s.cfg.SuperuserPassword != "" && !s.started.Load()
		return isPending && subtle.ConstantTimeCompare([]byte(given), []byte(s.cfg.SuperuserPassword)) == 1
	}
	return directory.New(dc, s.Node.Cluster().Key, dataNode{s.Node, s.host.Commands}, passwords)
}

// openAccounts creates the account service and its HTML pages.
func (s *Server) openAccounts(proposer cluster.Proposer, checker *password.Checker, signing auth.SigningKeys) (*accounts.Accounts, error) {
	pc := pages.DefaultConfig(signing.Derive("form"))
	if s.cfg.Challenge != nil {
		pc.Challenge = s.cfg.Challenge
	}
	site, err := pages.New(pc)
	if err != nil {
		return nil, err
	}
	if s.cfg.AccountProposer != nil {
		proposer = s.cfg.AccountProposer(proposer)
	}
	return accounts.New(s.cfg.Accounts, accounts.Parts{
		Cluster: dataNode{s.Node, proposer}, Key: s.Node.Cluster().Key, SigningKeys: signing,
		Directory: s.Directory, Passwords: checker, Mailer: mailer{s.Directory}, Pages: site,
		Log: s.cfg.Log, Metrics: s.registry, BaseURL: s.cfg.API.BaseURL,
		// s.Data is created later, because it depends on the accounts.
		CheckUsername: func(username string) error { return s.Data.CheckUsername(username) },
	})
}
