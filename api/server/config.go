package server

import (
	"crypto/tls"
	"log/slog"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/trellisdb/trellis/api"
	"github.com/trellisdb/trellis/api/internal/accounts"
	"github.com/trellisdb/trellis/api/internal/accounts/pages"
	"github.com/trellisdb/trellis/api/internal/assets"
	"github.com/trellisdb/trellis/api/internal/changes"
	"github.com/trellisdb/trellis/api/internal/cluster"
	"github.com/trellisdb/trellis/api/internal/counters/requests"
	"github.com/trellisdb/trellis/api/internal/directory"
	"github.com/trellisdb/trellis/api/internal/email"
	"github.com/trellisdb/trellis/api/internal/functions"
	"github.com/trellisdb/trellis/api/internal/management"
	"github.com/trellisdb/trellis/api/internal/notifications"
	"github.com/trellisdb/trellis/api/internal/sites"
	"github.com/trellisdb/trellis/api/internal/tracing"
	"github.com/trellisdb/trellis/api/internal/transfer"
	"github.com/trellisdb/trellis/api/internal/validation"
	"github.com/trellisdb/trellis/api/internal/webhooks"
	"github.com/trellisdb/trellis/node"
	"github.com/trellisdb/trellis/node/backup"
	"github.com/trellisdb/trellis/node/tasks"
	"github.com/trellisdb/trellis/push"
	"github.com/trellisdb/trellis/push/egress"
	"github.com/trellisdb/trellis/push/provider"
	"github.com/trellisdb/trellis/query"
)

// Config holds the configuration of each server component, and the options that affect several
// components. Use [DefaultConfig] to obtain initial values. [Start] fills in the following, so the
// caller does not need to set them:
//   - the node's address and logger
//   - the cluster keys
//   - the metrics registry
//   - the Directory.Warn callback
type Config struct {
	Addr string      // HOST:PORT on which the REST API listens
	TLS  *tls.Config // TLS configuration of the REST API; nil means plain HTTP
	// HTTPS, if not nil, enables automatic certificates at Addr. Start then sets TLS.
	HTTPS *HTTPSConfig
	// MetricsAddr is the HOST:PORT on which metrics and the node's status are served over plain
	// HTTP, without authentication. If it is empty, they are available only to the superuser, at
	// Addr.
	MetricsAddr string
	// Exposed reports whether other machines can reach the server. It only enables warnings.
	Exposed bool

	Node           node.Config
	API            api.Config
	Query          query.Config
	Directory      directory.Config
	Accounts       accounts.Config
	Management     management.Config
	Transfer       transfer.Config
	RequestCounter requests.Config
	Changes        changes.Config
	Validation     validation.Config
	Push           push.Config
	Webhooks       webhooks.Config
	Functions      functions.Config
	Sites          sites.Config // Start adds HTTPS.Domains and the host of API.BaseURL to Sites.APINames

	// RequirePartitions makes Start fail if the cluster already exists and its number of partitions
	// differs from Node.Partitions.
	RequirePartitions bool

	// SuperuserPassword sets the superuser's password at startup, unless an earlier startup of the
	// cluster has already applied the same value. If SuperuserPassword is empty, the superuser
	// keeps the current password. If there is no current password, the server generates one; see
	// Server.Password.
	SuperuserPassword string
	TestAccount       *management.TestAccount // test account to create at startup; may be nil
	Services          []accounts.Service      // server-wide identity providers; may be empty
	// IdentityProviders is the client used to contact the identity providers that individual
	// applications configure. If it is nil, those providers are disabled.
	IdentityProviders accounts.IdentityProviders
	// Challenge is the CAPTCHA that protects forms that send emails. If it is nil, the forms show a
	// simple arithmetic question instead.
	Challenge   pages.Challenge
	EmailSender email.Sender

	Uploads    assets.SpoolConfig
	Thumbnails assets.ThumbnailConfig
	Objects    Objects // external object store for files; may be nil
	NewObjects bool    // whether new files are stored in Objects
	// ObjectKeep is the minimum time for which an object outlives its file. Zero deletes it
	// immediately.
	ObjectKeep time.Duration

	Traces  *tracing.Config  // export configuration for request traces; nil disables tracing
	Backups *backup.Schedule // backup schedule, which must be the same on all nodes; nil disables scheduled backups
	// BackupLocation is the setting backup-to. It is only displayed to the superuser.
	BackupLocation string

	UniqueTokens bool // whether a push token may be registered to only one device
	ZeroAdds     bool // whether an event that adds 0 to a counter leaves the counter unchanged instead of resetting it
	// CheckPush, if not nil, is used instead of the push engine to validate notifiers, payloads and
	// device tokens. The server then sends no notifications.
	CheckPush notifications.Push

	ChangesBytes uint64 // approximate size limit of each application's change journal, in bytes
	// QueryBytes is the total working memory for all queries. It must be at least 110 MiB, so that
	// one client's share exceeds [query.MaxMemory].
	QueryBytes int64

	// Proposer, if not nil, wraps the cluster.Proposer through which application data is written.
	// Tests use it to interrupt requests.
	Proposer func(cluster.Proposer) cluster.Proposer
	// AccountProposer is like Proposer, but for the writes of sign-ins and credential changes.
	AccountProposer func(cluster.Proposer) cluster.Proposer

	CountTimeout time.Duration // timeout for flushing request counters and audit events during Close
	Log          *slog.Logger
}

// Objects is a bucket in an object store.
type Objects interface {
	assets.Objects
	tasks.ObjectStore
}

// uploadsName is the subdirectory of the data directory that holds uploads in progress.
const uploadsName = "uploads"

// DefaultConfig returns the default configuration for the data directory dir.
func DefaultConfig(dir string) Config {
	return Config{
		Addr:           "127.0.0.1:8080",
		Node:           node.DefaultConfig(dir),
		API:            api.DefaultConfig(),
		Query:          query.DefaultConfig(),
		Directory:      directory.DefaultConfig(),
		Accounts:       accounts.DefaultConfig(),
		Management:     management.DefaultConfig(),
		Transfer:       transfer.DefaultConfig(),
		RequestCounter: requests.DefaultConfig(),
		Changes:        changes.DefaultConfig(),
		ChangesBytes:   1 << 30,
		QueryBytes:     160 << 20,
		Validation:     validation.DefaultConfig(),
		Push:           push.DefaultConfig(),
		Webhooks:       webhooks.Config{Config: egress.DefaultConfig()},
		Functions:      functions.DefaultConfig(),
		Sites:          sites.Config{Development: true, CacheBytes: 32 << 20},
		Uploads:        assets.DefaultSpoolConfig(filepath.Join(dir, uploadsName)),
		Thumbnails:     assets.DefaultThumbnailConfig(),
		CountTimeout:   3 * time.Second,
	}
}

// sitesConfig returns c.Sites with all configured host names of the API.
func (c *Config) sitesConfig() sites.Config {
	sc := c.Sites
	sc.BaseURL = c.API.BaseURL
	if base, err := url.Parse(c.API.BaseURL); err == nil && base.Host != "" {
		sc.APINames = append(slices.Clone(sc.APINames), base.Host)
	}
	if c.HTTPS != nil {
		sc.APINames = slices.Concat(sc.APINames, c.HTTPS.Domains)
	}
	return sc
}

// setDefaults fills in the dependencies that the caller has left nil.
func (c *Config) setDefaults() (err error) {
	if c.Log == nil {
		c.Log = slog.Default()
	}
	if log := c.Log; c.Node.Halt == nil {
		c.Node.Halt = func(err error) {
			log.Error("fatal error; stopping the node (acknowledged writes are safe on disk)", "error", err)
			os.Exit(1)
		}
	}
	if c.EmailSender == nil {
		if c.EmailSender, err = new(AccountSettings).newEmailSender(c.Log); err != nil {
			return err
		}
	}
	if c.Push.Providers == nil {
		c.Push.Providers, err = push.NewProviders(provider.DefaultConfig())
	}
	return err
}
