package server

import (
	"context"
	"net/url"
	"path/filepath"
	"slices"

	"github.com/trellisdb/trellis/api/internal/ext"
	"github.com/trellisdb/trellis/api/internal/ext/apikeys"
	"github.com/trellisdb/trellis/api/internal/ext/appconfig"
	"github.com/trellisdb/trellis/api/internal/ext/audit"
	"github.com/trellisdb/trellis/api/internal/ext/batches"
	"github.com/trellisdb/trellis/api/internal/ext/certificates"
	"github.com/trellisdb/trellis/api/internal/ext/changes"
	"github.com/trellisdb/trellis/api/internal/ext/deployments"
	"github.com/trellisdb/trellis/api/internal/ext/docsite"
	"github.com/trellisdb/trellis/api/internal/ext/functions"
	"github.com/trellisdb/trellis/api/internal/ext/portal"
	"github.com/trellisdb/trellis/api/internal/ext/quotas"
	"github.com/trellisdb/trellis/api/internal/ext/sdkfiles"
	"github.com/trellisdb/trellis/api/internal/ext/signin"
	"github.com/trellisdb/trellis/api/internal/ext/signin/providers"
	"github.com/trellisdb/trellis/api/internal/ext/sites"
	"github.com/trellisdb/trellis/api/internal/ext/teams"
	"github.com/trellisdb/trellis/api/internal/ext/thumbnail"
	"github.com/trellisdb/trellis/api/internal/ext/transfer"
	"github.com/trellisdb/trellis/api/internal/ext/uploads"
	"github.com/trellisdb/trellis/api/internal/ext/validation"
	"github.com/trellisdb/trellis/api/internal/ext/webhooks"
	"github.com/trellisdb/trellis/internal/buildinfo"
)

// thumbnailsName is the subdirectory of the data directory that holds cached thumbnails.
const thumbnailsName = "thumbnails"

// Extensions holds the configuration of each extension.
type Extensions struct {
	Changes    changes.Config
	Functions  functions.Config
	Identity   providers.Config
	Sites      sites.Config // Start adds HTTPS.Domains and the host of API.BaseURL to Sites.APINames
	Thumbnails thumbnail.Config
	Transfer   transfer.Config
	Resumable  uploads.Config
	Validation validation.Config
	Webhooks   webhooks.Config

	// WithoutExtensions starts only the Usergrid API, to test that it needs no extension. It is not a
	// setting, because the data of an ordinary server depends on the extensions.
	WithoutExtensions bool
	// TestExtension, if not nil, installs a further extension for a test.
	TestExtension func(*ext.Host)
}

// defaultExtensions returns the defaults of the fields that are not settings.
func defaultExtensions() Extensions {
	return Extensions{
		Changes:    changes.DefaultConfig(),
		Functions:  functions.DefaultConfig(),
		Sites:      sites.Config{Development: true, CacheBytes: 32 << 20},
		Thumbnails: thumbnail.DefaultConfig(),
		Transfer:   transfer.DefaultConfig(),
		Resumable:  uploads.DefaultConfig(),
		Validation: validation.DefaultConfig(),
		Webhooks:   webhooks.DefaultConfig(),
	}
}

// installExtensions installs every extension, each after those that it depends on.
func (s *Server) installExtensions(ctx context.Context, h *ext.Host) error {
	cfg := &s.cfg

	apikeys.Install(h)
	s.AuditLog = audit.Install(h)
	quotas.Install(h)

	batches.Install(h)
	teams.Install(h)
	thumbnail.Install(h, cfg.Thumbnails, filepath.Join(cfg.Node.Storage.Dir, thumbnailsName))
	uploads.Install(h, cfg.Resumable, cfg.Objects)
	schemas, writes := validation.Install(h, cfg.Validation)
	functionsConfig := cfg.Functions
	if cfg.API.BaseURL != "" {
		functionsConfig.BaseURL = cfg.API.BaseURL
	}
	runner, err := functions.Install(h, functionsConfig, schemas, writes)
	if err != nil {
		return err
	}
	// The write path is now complete, so extensions may start goroutines that write.
	settings := signin.Install(h, cfg.Identity)
	feeds := changes.Install(h, cfg.Changes, runner)
	hooks := webhooks.Install(h, cfg.Webhooks, feeds)
	config := appconfig.Install(h, hooks, schemas, settings)
	transfer.Install(h, cfg.Transfer, settings, schemas)

	s.Sites = sites.Install(h, cfg.sitesConfig())
	deployments.Install(h, deployments.Parts{Config: config, Functions: runner, Sites: s.Sites, Schemas: schemas})
	certificates.Install(ctx, h, s.certificateManager(), s.Sites)
	sdkfiles.Install(h)
	docsite.Install(h, docsite.Config{Files: cfg.Docs, Version: buildinfo.Version, Portal: cfg.API.Portal})
	if cfg.API.Portal {
		portal.Install(h)
	}
	if cfg.TestExtension != nil {
		cfg.TestExtension(h)
	}
	return nil
}

// sitesConfig returns c.Sites with all configured host names of the API.
func (c *Config) sitesConfig() sites.Config {
	sc := c.Sites
	sc.BaseURL = c.API.BaseURL
	if base, err := url.Parse(c.API.BaseURL); err == nil && base.Host != "" {
		sc.APINames = append(slices.Clone(sc.APINames), base.Host)
	}
	sc.APINames = slices.Concat(sc.APINames, c.HTTPS.Domains)
	return sc
}
